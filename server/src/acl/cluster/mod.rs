//! [`ClusterUsers`]: keeps the users of a node the same as those of its cluster.
//!
//! The root group holds the table of users and puts its changes in order (`propose`). Nodes pass the
//! newest table on to each other (`exchange`, driven by `service`) and keep a copy (`cache`), so that
//! checking a client never needs another node. Edits of the `aclfile` become changes (`import`).
//!
//! Until the first change there is no table, and each node has the users of its own settings. The
//! default user stays the node's own until a change names it, or all files agree on it.
//!
//! Invariants:
//! * A node reports a version only when it is in force there, and never returns to an older one.
//! * A node with a new data directory serves no data before it knows the cluster's users.

mod cache;
mod exchange;
mod import;
mod propose;
mod service;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use bailiwick_cluster::NodeCore;
use bailiwick_state_machine::acl::DEFAULT_USER;
use bailiwick_state_machine::user_table::UserTable;
use parking_lot::{Condvar, Mutex};

use super::Users;
use super::change::apply_edits;
use super::definitions::{self, Definitions};
use crate::clock;
use exchange::TableExchange;
pub use service::UserService;

/// Age from which a table counts as late. Its version is the time when it was made.
const LATE_MS: u64 = 3000;

/// A node's part in the users of its cluster.
pub struct ClusterUsers {
    users: Arc<Users>,
    core: Arc<NodeCore>,
    cache_path: PathBuf,
    state: Mutex<UsersState>,
    state_changed: Condvar,
    /// Held during a change, so that the clients of one node do not compete for the next version.
    proposing: Mutex<()>,
}

#[derive(Default)]
struct UsersState {
    exchange: TableExchange,
    /// The content of the table.
    definitions: Definitions,
    /// The same with the edits of the `aclfile` that wait for their import.
    in_force: Definitions,
    /// The node's own users while there is no table. Those that were removed have no rules.
    own: Definitions,
    /// Time when the table came from another node or from the root group's log.
    received_at: Option<Instant>,
    /// True once the node is as sure of its users as it can be, and serves data.
    is_ready: bool,
    /// True once another node or the root group has confirmed them, since the start.
    is_confirmed: bool,
    /// The `aclfile` as last read, and as it was when its edits were last imported.
    file: Definitions,
    imported: Definitions,
    is_importing: bool,
    cache_is_damaged: bool,
    cache_is_behind: bool,
}

impl ClusterUsers {
    /// Creates the part of a node with this data directory. Nothing happens before
    /// [`ClusterUsers::restore`].
    #[must_use]
    pub fn new(users: Arc<Users>, core: Arc<NodeCore>, data: &Path) -> Self {
        Self {
            users,
            core,
            cache_path: data.join(cache::FILE_NAME),
            state: Mutex::default(),
            state_changed: Condvar::new(),
            proposing: Mutex::default(),
        }
    }

    /// Puts the node's copy of the cluster's users in force, over those of its `aclfile`. A data
    /// directory that `is_copied` does not know which edits of the file were imported since.
    pub fn restore(&self, has_file: bool, is_copied: bool) {
        let mut state = self.state.lock();
        self.announce_own_users(&mut state);
        match cache::read(&self.cache_path) {
            Ok(None) => {}
            Ok(Some((table, imported))) => {
                if !has_file {
                    // A start without the setting is no order to remove the file's users.
                    state.file = imported.clone();
                }
                if !has_file || !is_copied {
                    state.imported = imported;
                }
                self.install(&mut state, table);
            }
            Err(error) => {
                state.cache_is_damaged = true;
                tracing::warn!(
                    file = %self.cache_path.display(),
                    %error,
                    "cannot read the copy of the cluster's users; clients wait until they have been \
                     fetched again"
                );
            }
        }
    }

    /// Puts a table in force if it is newer than the present one.
    fn install(&self, state: &mut UsersState, table: UserTable) {
        let (present, version) = (state.exchange.table().version, table.version);
        if version <= present {
            return;
        }
        let Some(definitions) = definitions::decode(&table.users) else {
            return tracing::error!(version, "ignoring a malformed table of users");
        };
        if present == 0 {
            self.report_overruled(state, &definitions);
        }
        tracing::info!(
            version,
            users = definitions.len(),
            removed = missing_from(&definitions, &state.definitions),
            "the cluster's users are in force"
        );
        // Clients may have been let in with passwords that the cluster had withdrawn already.
        let age_ms = clock::now_ms().unsigned_abs().saturating_sub(version);
        let is_late = !state.is_confirmed || state.exchange.has_missed() || age_ms > LATE_MS;
        state.definitions = definitions;
        state.exchange.set_table(table);
        self.enforce(state, is_late);
        state.received_at = Some(Instant::now());
        self.save(state);
    }

    /// Gives the node the users of the table. Edits of its file hold at once, even if the root group
    /// cannot take them: an operator may need them in order to repair that group.
    fn enforce(&self, state: &mut UsersState, is_late: bool) {
        let mut wanted = state.definitions.clone();
        apply_edits(&mut wanted, &state.imported, &state.file);
        let version = state.exchange.table().version;
        self.users
            .install(version, &wanted, &state.in_force, is_late);
        state.in_force = wanted;
    }

    /// Logs the users of the node's own settings that the cluster defines differently, or not at all.
    fn report_overruled(&self, state: &UsersState, of_cluster: &Definitions) {
        let mut own = self.users.definitions();
        own.retain(|name, rules| {
            let will_be_imported = state.file.get(name) != state.imported.get(name);
            let is_kept = of_cluster
                .get(name)
                .map_or(name == DEFAULT_USER, |held| held == rules);
            let is_given = name != DEFAULT_USER || !self.users.default_user().needs_no_password();
            is_given && !is_kept && !will_be_imported
        });
        if !of_cluster.contains_key(DEFAULT_USER) && self.users.default_user().needs_no_password() {
            tracing::warn!(
                "the cluster has users, but this node lets the user default in without a password; \
                 ACL SETUSER default off ends that on all nodes"
            );
        }
        if !own.is_empty() {
            tracing::warn!(
                users = own.into_keys().collect::<Vec<_>>().join(" "),
                "the cluster's users overrule this node's aclfile and requirepass; ACL SAVE updates \
                 the file, ACL LOAD the cluster"
            );
        }
    }

    fn announce_own_users(&self, state: &mut UsersState) {
        let mut own = self.users.definitions();
        // A password from `requirepass` must stay changeable by that setting.
        own.retain(|name, _| name != DEFAULT_USER || state.file.contains_key(name));
        state.own.values_mut().for_each(String::clear);
        state.own.extend(own);
        state
            .exchange
            .set_own_users(definitions::encode(&state.own));
    }

    fn save(&self, state: &mut UsersState) {
        if !state.exchange.table().exists() {
            return;
        }
        let written = cache::write(&self.cache_path, state.exchange.table(), &state.imported);
        if let (Err(error), false) = (&written, state.cache_is_behind) {
            tracing::warn!(
                file = %self.cache_path.display(),
                %error,
                "cannot write the copy of the cluster's users; they are in force, and the node keeps \
                 trying"
            );
        }
        state.cache_is_behind = written.is_err();
    }
}

/// Returns the names that `before` has and `after` lacks, for the log.
fn missing_from(after: &Definitions, before: &Definitions) -> Option<String> {
    let missing = before.keys().filter(|name| !after.contains_key(*name));
    let missing: Vec<&str> = missing.map(String::as_str).collect();
    (!missing.is_empty()).then(|| missing.join(" "))
}
