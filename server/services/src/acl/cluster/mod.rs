//! [`ClusterUsers`]: keeps the users of a node the same as those of its cluster.
//!
//! They are a `cluster_table`, so checking a client never needs another node. Orders become changes
//! of the table (`propose`), and so do edits of the `aclfile` (`import`).
//!
//! Until the first change there is no table, and each node has the users of its own settings. The
//! default user stays the node's own until a change names it, or all files agree on it.

mod import;
mod propose;

use std::path::Path;
use std::sync::Arc;

use bailiwick_authority::cluster_table::ClusterTable;
use bailiwick_cluster::NodeCore;
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_group::service::Service;
use bailiwick_replication::Feature;
use bailiwick_replication::steady_clock::steady_ms;
use bailiwick_settings::clock;
use bailiwick_state_machine::acl::DEFAULT_USER;
use bytes::Bytes;

use super::Users;
use super::change::apply_edits;
use super::definitions::{self, Definitions};
use crate::cluster_table::{CopyState, TableCopy, TableKeeper, TableKind};

/// The table of users.
pub static KIND: TableKind = TableKind {
    noun: "users",
    task: "users-file",
    file: "USERS",
    service: Service::Users,
    feature: Feature::CLUSTER_USERS,
    command: b"_SETUSERS",
    of_root: |state| &state.users,
};

/// Age from which a table counts as late.
const LATE_MS: u64 = 3000;

/// A node's part in the users of its cluster.
pub struct ClusterUsers {
    users: Arc<Users>,
    copy: TableCopy<LocalUsers>,
}

type UsersState = CopyState<LocalUsers>;

/// The users as this node has them from the table and from its own settings.
#[derive(Default)]
pub struct LocalUsers {
    /// The content of the table.
    definitions: Definitions,
    /// The same with the edits of the `aclfile` that wait for their import.
    in_force: Definitions,
    /// The node's own users while there is no table. Those that were removed have no rules.
    own: Definitions,
    /// The `aclfile` as last read, and as it was when its edits were last imported.
    file: Definitions,
    imported: Definitions,
    is_importing: bool,
}

impl ClusterUsers {
    /// Creates the part of a node with this data directory. Nothing happens before
    /// [`ClusterUsers::restore`].
    #[must_use]
    pub fn new(users: Arc<Users>, core: Arc<NodeCore>, data: &Path) -> Self {
        Self {
            users,
            copy: TableCopy::new(&KIND, core, data),
        }
    }

    /// Puts the node's copy of the cluster's users in force, over those of its `aclfile`. A data
    /// directory that `is_copied` does not know which edits of the file were imported since.
    pub fn restore(&self, has_file: bool, is_copied: bool) {
        let mut state = self.copy.state.lock();
        self.announce_own_users(&mut state);
        let Some((table, imported)) = self.copy.read(&mut state) else {
            return;
        };
        let imported = definitions::decode(&imported).unwrap_or_default();
        if !has_file {
            // A start without the setting is no order to remove the file's users.
            state.local.file = imported.clone();
        }
        if !has_file || !is_copied {
            state.local.imported = imported;
        }
        self.install(&mut state, table);
    }

    /// Gives the node the users of the table. Edits of its file hold at once, even if the root group
    /// cannot take them: an operator may need them in order to repair that group.
    fn enforce(&self, state: &mut UsersState, is_late: bool) {
        let mut wanted = state.local.definitions.clone();
        apply_edits(&mut wanted, &state.local.imported, &state.local.file);
        let version = state.exchange.table().version;
        self.users
            .install(version, &wanted, &state.local.in_force, is_late);
        state.local.in_force = wanted;
    }

    /// A table's version is the root group's steady time when it was made. Other nodes cannot know
    /// whether a step of their clock was an error or its correction, and take the nearer reading.
    fn age_ms(&self, version: u64) -> u64 {
        let root = self.copy.core.group_replicas.get(ROOT_GROUP);
        let distance = |ms: &i64| ms.unsigned_abs().abs_diff(version);
        let now_ms = match root.filter(|it| it.standing().shows_copies()) {
            Some(root) => root.now_ms(),
            None => std::cmp::min_by_key(steady_ms(), clock::now_ms(), distance),
        };
        now_ms.unsigned_abs().saturating_sub(version)
    }

    /// Logs the users of the node's own settings that the cluster defines differently, or not at all.
    fn report_overruled(&self, state: &UsersState, of_cluster: &Definitions) {
        let mut own = self.users.definitions();
        own.retain(|name, rules| {
            let will_be_imported = state.local.file.get(name) != state.local.imported.get(name);
            let is_kept = of_cluster
                .get(name)
                .map_or(name == DEFAULT_USER, |held| held == rules);
            let is_given = name != DEFAULT_USER || !self.users.default_user().needs_no_password();
            is_given && !is_kept && !will_be_imported
        });
        if !of_cluster.contains_key(DEFAULT_USER) && self.users.default_user().needs_no_password() {
            tracing::warn!(
                "the cluster has users, but this node accepts the default user without a password; \
                 ACL SETUSER default off ends that on all nodes"
            );
        }
        if !own.is_empty() {
            tracing::warn!(
                users = own.into_keys().collect::<Vec<_>>().join(" "),
                "the cluster's users override this node's aclfile and requirepass; ACL SAVE \
                 updates the file, ACL LOAD the cluster"
            );
        }
    }

    fn announce_own_users(&self, state: &mut UsersState) {
        let mut own = self.users.definitions();
        // A password from `requirepass` must stay changeable by that setting.
        own.retain(|name, _| name != DEFAULT_USER || state.local.file.contains_key(name));
        state.local.own.values_mut().for_each(String::clear);
        state.local.own.extend(own);
        state
            .exchange
            .set_offer(definitions::encode(&state.local.own));
    }
}

impl TableKeeper for ClusterUsers {
    type Local = LocalUsers;

    fn copy(&self) -> &TableCopy<LocalUsers> {
        &self.copy
    }

    fn adopt(&self, state: &mut UsersState, table: ClusterTable) {
        let version = table.version;
        let Some(definitions) = definitions::decode(&table.content) else {
            return tracing::error!(version, "ignoring a malformed table of users");
        };
        if !state.exchange.table().exists() {
            self.report_overruled(state, &definitions);
        }
        tracing::info!(
            version,
            users = definitions.len(),
            removed = missing_from(&definitions, &state.local.definitions),
            "the cluster's users are in force"
        );
        // Clients may have been let in with passwords that the cluster had withdrawn already.
        let age_ms = self.age_ms(version);
        let is_late = !state.is_confirmed || state.exchange.has_missed(version) || age_ms > LATE_MS;
        state.local.definitions = definitions;
        state.exchange.set_table(table);
        self.enforce(state, is_late);
    }

    fn appendix(local: &LocalUsers) -> Bytes {
        definitions::encode(&local.imported)
    }

    fn tick(self: &Arc<Self>, state: &mut UsersState) {
        self.start_import(state);
    }
}

/// Returns the names that `before` has and `after` lacks, for the log.
fn missing_from(after: &Definitions, before: &Definitions) -> Option<String> {
    let missing = before.keys().filter(|name| !after.contains_key(*name));
    let missing: Vec<&str> = missing.map(String::as_str).collect();
    (!missing.is_empty()).then(|| missing.join(" "))
}
