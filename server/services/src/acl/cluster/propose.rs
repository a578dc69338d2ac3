//! Changing the users of a cluster.
//!
//! Everything here waits for other nodes.

use std::time::{Duration, Instant};

use bailiwick_state_machine::commands::{CommandError, Outcome};

use super::{ClusterUsers, KIND};
use crate::acl::UserChange;
use crate::acl::change::first_table;
use crate::acl::definitions::{self, Definitions};
use crate::cluster_table::{self, SPREAD_TIMEOUT};

/// Maximum size of all names and rules: about 7,000 ordinary users. Each change carries all of them.
const TABLE_BYTES_MAX: usize = 1 << 20;
/// Time between two checks whether the node is shutting down.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

const TOO_LARGE: CommandError = CommandError::text(
    "ERR The users of a cluster may take 1 MiB at most; remove some users or rules",
);

/// A function that changes users, and returns the number for the reply.
type EditUsers<'a> = &'a dyn Fn(&mut Definitions) -> Result<usize, CommandError>;

impl ClusterUsers {
    /// Waits until the node knows the cluster's users; false if it does not in time.
    #[must_use]
    pub fn wait_until_ready(&self, deadline: Instant) -> bool {
        let mut state = self.copy.state.lock();
        while !state.is_ready && Instant::now() < deadline && !self.copy.is_closing() {
            self.copy.state_changed.wait_for(&mut state, POLL_INTERVAL);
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
        let mut state = self.copy.state.lock();
        if state.exchange.table().exists() {
            return Err(cluster_table::contended(&KIND));
        }
        let count = self.users.apply(change)?;
        self.announce_own_users(&mut state);
        self.copy.send(&mut state, false);
        tracing::warn!("users were changed on this node only: other nodes run an earlier version");
        Ok(count)
    }

    /// Stores the edited table and distributes it; `None` if the cluster cannot have one yet.
    pub(super) fn update(
        &self,
        edit: EditUsers<'_>,
        deadline: Instant,
    ) -> Result<Option<usize>, CommandError> {
        let mut count = 0;
        let is_stored = cluster_table::update(self, deadline, || {
            let (base, mut users) = self.base();
            count = edit(&mut users)?;
            let users = definitions::encode(&users);
            if users.len() > TABLE_BYTES_MAX {
                return Err(TOO_LARGE);
            }
            Ok((base, users))
        })?;
        Ok(is_stored.then_some(count))
    }

    /// Returns the version and the users that a change starts from. The first table takes over the
    /// users of all linked nodes, so that none of their clients is locked out.
    fn base(&self) -> (u64, Definitions) {
        let mut state = self.copy.state.lock();
        if !state.exchange.table().exists() {
            self.copy.state_changed.wait_while_for(
                &mut state,
                |state| !state.exchange.has_spread(0),
                SPREAD_TIMEOUT,
            );
        }
        match state.exchange.table().version {
            0 => {
                let all = state.exchange.offers();
                let all: Vec<_> = all.filter_map(|own| definitions::decode(own)).collect();
                (0, first_table(&all))
            }
            version => (version, state.local.definitions.clone()),
        }
    }
}
