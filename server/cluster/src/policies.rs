//! [`NodePolicies`]: the policies of the cluster, as this node knows them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use arc_swap::{ArcSwap, Guard};
use bailiwick_authority::policy::Policies;
use bailiwick_replication::GroupId;
use parking_lot::Mutex;

/// A node's copy of the policies.
#[derive(Default)]
pub struct NodePolicies {
    newest: ArcSwap<Policies>,
    /// True once there has been a prefix with limits.
    may_have_limits: AtomicBool,
    /// Set while the node serves by its own copy, which may lack the changes since it stopped.
    unconfirmed_since: Mutex<Option<Instant>>,
    /// The versions that groups are known to have logged.
    logged: Mutex<BTreeMap<GroupId, u64>>,
}

impl NodePolicies {
    /// Returns the newest ones, without locking.
    #[inline]
    pub fn load(&self) -> Guard<Arc<Policies>> {
        self.newest.load()
    }

    /// Whether there may be a prefix with limits. It costs less than a look at the policies.
    #[inline]
    pub fn may_have_limits(&self) -> bool {
        self.may_have_limits.load(Ordering::Relaxed)
    }

    /// Puts these in force, unless newer ones are.
    pub fn install(&self, policies: Policies) {
        self.may_have_limits
            .fetch_or(policies.has_limits(), Ordering::Relaxed);
        let policies = Arc::new(policies);
        self.newest
            .rcu(|present| std::cmp::max_by_key(present, &policies, |it| it.version()).clone());
    }

    /// Notes whether the node has yet to hear from another one that its copy is the newest.
    pub fn set_unconfirmed(&self, is_unconfirmed: bool) {
        let mut since = self.unconfirmed_since.lock();
        *since = is_unconfirmed.then(|| since.unwrap_or_else(Instant::now));
    }

    pub(crate) fn unconfirmed_since(&self) -> Option<Instant> {
        *self.unconfirmed_since.lock()
    }

    /// Returns the newest version that a group is known to have logged.
    pub(crate) fn logged_by(&self, group: GroupId) -> u64 {
        self.logged.lock().get(&group).copied().unwrap_or(0)
    }

    pub(crate) fn note_logged(&self, group: GroupId, version: u64) {
        let mut logged = self.logged.lock();
        let known = logged.entry(group).or_default();
        *known = version.max(*known);
    }
}
