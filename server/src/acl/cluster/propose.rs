//! Changing the users of a cluster: a compare-and-set of the whole table in the root group.
//!
//! Everything here waits for other nodes.

use std::time::{Duration, Instant};

use bailiwick_cluster::attention::Condition;
use bailiwick_cluster::group::ROOT_GROUP;
use bailiwick_cluster::routing::internal_request::{self, Reply};
use bailiwick_cluster::service::Service;
use bailiwick_keyspace::codec::Reader;
use bailiwick_replication::Level;
use bailiwick_state_machine::commands::{CommandError, Outcome};
use bailiwick_state_machine::user_table::UserTable;
use parking_lot::MutexGuard;

use super::ClusterUsers;
use crate::acl::UserChange;
use crate::acl::change::first_table;
use crate::acl::definitions::{self, Definitions};

/// Maximum size of all names and rules: about 7,000 ordinary users. Each change carries all of them.
const TABLE_BYTES_MAX: usize = 1 << 20;
/// Maximum time that a reply waits for linked nodes to confirm a change.
const SPREAD_TIMEOUT: Duration = Duration::from_secs(1);
/// Time between two checks whether the node is shutting down.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

const TOO_LARGE: CommandError = CommandError::text(
    "ERR The users of a cluster may take 1 MiB at most; remove some users or rules",
);
const CONTENDED: CommandError =
    CommandError::text("TRYAGAIN Other changes of users are in progress; nothing was changed");
const MALFORMED: CommandError = CommandError::text("ERR malformed reply from the root group");

/// A function that changes users, and returns the number for the reply.
type EditUsers<'a> = &'a dyn Fn(&mut Definitions) -> Result<usize, CommandError>;

/// Result of one compare-and-set.
enum CasOutcome {
    Stored(UserTable),
    /// Another change came first, with this result.
    Conflict(UserTable),
    /// Nodes run a version that has no users of a cluster.
    Unsupported,
}

impl ClusterUsers {
    /// Waits until the node knows the cluster's users; false if it does not in time.
    #[must_use]
    pub fn wait_until_ready(&self, deadline: Instant) -> bool {
        let mut state = self.state.lock();
        while !state.is_ready && Instant::now() < deadline && !self.is_closing() {
            self.state_changed.wait_for(&mut state, POLL_INTERVAL);
        }
        state.is_ready
    }

    /// Changes the users of all nodes, or only of this one during an upgrade from a version in which
    /// each node has its own. Returns the number of users that `ACL DELUSER` removed. `check` is
    /// called before each attempt, when the users that it builds on are in force.
    ///
    /// # Errors
    /// A rule is invalid, or the root group does not answer.
    pub fn change(
        &self,
        change: &UserChange,
        check: &dyn Fn() -> Outcome,
        deadline: Instant,
    ) -> Result<usize, CommandError> {
        let own_default = self.users.default_user().rules();
        let edit =
            |users: &mut Definitions| check().and_then(|()| change.apply_to(users, &own_default));
        if let Some(count) = self.update(&edit, deadline)? {
            return Ok(count);
        }
        let mut state = self.state.lock();
        if state.exchange.table().exists() {
            return Err(CONTENDED);
        }
        let count = self.users.apply(change)?;
        self.announce_own_users(&mut state);
        self.send(&mut state, false);
        tracing::warn!("users were changed on this node only: other nodes run an earlier version");
        Ok(count)
    }

    /// Stores the edited table and distributes it; `None` if the cluster cannot have one yet.
    pub(super) fn update(
        &self,
        edit: EditUsers<'_>,
        deadline: Instant,
    ) -> Result<Option<usize>, CommandError> {
        let proposing = self.proposing.try_lock_until(deadline).ok_or(CONTENDED)?;
        let (table, count) = loop {
            let (base, mut users) = self.base();
            let count = edit(&mut users)?;
            match self.compare_and_set(base, &users)? {
                CasOutcome::Stored(table) => break (table, count),
                CasOutcome::Conflict(table) => self.install(&mut self.state.lock(), table),
                CasOutcome::Unsupported => return Ok(None),
            }
            if Instant::now() >= deadline {
                return Err(CONTENDED);
            }
        };
        let (version, mut state) = (table.version, self.state.lock());
        self.install(&mut state, table.clone());
        self.send(&mut state, true);
        drop(proposing);
        MutexGuard::unlocked(&mut state, || self.tell_unlinked(&table));
        self.state_changed.wait_while_for(
            &mut state,
            |state| !state.exchange.has_spread(version),
            SPREAD_TIMEOUT,
        );
        Ok(Some(count))
    }

    /// Sends a table over the ring, and waits until it is in force. Nodes that miss it get it from
    /// their peers.
    fn tell_unlinked(&self, table: &UserTable) {
        if let Some(node) = self
            .core
            .cluster_node()
            .filter(|it| !it.host().links().is_mesh())
        {
            let mut message = Vec::new();
            table.put(&mut message);
            node.overlay
                .tell_all(Service::Users, message, SPREAD_TIMEOUT);
        }
    }

    pub(super) fn is_closing(&self) -> bool {
        self.core.attention.has(Condition::Closing)
    }

    /// Returns the version and the users that a change starts from. The first table takes over the
    /// users of all linked nodes, so that none of their clients is locked out.
    fn base(&self) -> (u64, Definitions) {
        let mut state = self.state.lock();
        if !state.exchange.table().exists() {
            self.state_changed.wait_while_for(
                &mut state,
                |state| !state.exchange.has_spread(0),
                SPREAD_TIMEOUT,
            );
        }
        match state.exchange.table().version {
            0 => {
                let all = state.exchange.own_users_of_all();
                let all: Vec<_> = all.filter_map(|own| definitions::decode(own)).collect();
                (0, first_table(&all))
            }
            version => (version, state.definitions.clone()),
        }
    }

    fn compare_and_set(&self, base: u64, users: &Definitions) -> Result<CasOutcome, CommandError> {
        let host = self.core.host().ok_or(CommandError::Loading)?;
        if base == 0 && host.lowest_level() < Level::V6 {
            return Ok(CasOutcome::Unsupported);
        }
        let users = definitions::encode(users);
        if users.len() > TABLE_BYTES_MAX {
            return Err(TOO_LARGE);
        }
        let base_text = base.to_string();
        let request = [b"_SETUSERS", base_text.as_bytes(), &users];
        match internal_request::run(&self.core, ROOT_GROUP, &request) {
            Ok(Reply::Integer(version)) => Ok(CasOutcome::Stored(UserTable {
                version: version.unsigned_abs(),
                users,
            })),
            Ok(Reply::Bulk(Some(table))) => {
                let table = UserTable::take(&mut Reader::new(&table));
                table.map(CasOutcome::Conflict).map_err(|_| MALFORMED)
            }
            Ok(_) => Err(MALFORMED),
            Err(failure) if base == 0 && failure.is_unsupported() => Ok(CasOutcome::Unsupported),
            Err(failure) => Err(CommandError::composed(format!(
                "{failure} (users are kept by group '{}')",
                self.core.root_name()
            ))),
        }
    }
}
