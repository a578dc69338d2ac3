//! Keeps transactions across groups from starving a request of one group.
//!
//! On a hot key, one lock follows the other without a gap. So a request that keeps finding a key
//! locked reserves its keys, as a transaction would, and withdraws that when it ends.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use bailiwick_authority::transactions::Priority;
use bailiwick_group::proposal::{ProposalRequest, Target};
use bailiwick_replication::GroupId;
use bailiwick_transaction::{GroupAccess, named_keys, reservation, withdrawal};

use super::node_groups::NodeGroups;
use crate::worker::Worker;

/// The keys are reserved at the second try, and then at every so many. Most locks are over by the
/// second, and a reservation is an entry in the log.
const TRIES_PER_RESERVATION: u32 = 4;
/// Number of pauses that end with the lock. It is limited because the group may refuse a key that
/// looks free here, and the request would then fill the log.
const WAKEFUL_TRIES: u32 = 8;

/// A request that has found a key locked.
pub(super) struct LockWait {
    groups: NodeGroups,
    priority: Priority,
    tries: u32,
    /// The keys that it has found locked; a script need not name them.
    met: BTreeSet<Vec<u8>>,
    reserved_in: BTreeSet<GroupId>,
}

impl LockWait {
    pub(super) fn new(worker: &Rc<Worker>, request: &ProposalRequest) -> Self {
        worker.stats.transactions.add_lock_wait();
        let groups = NodeGroups::new(worker, request);
        Self {
            priority: groups.priority(),
            groups,
            tries: 0,
            met: BTreeSet::new(),
            reserved_in: BTreeSet::new(),
        }
    }

    /// Notes that the request's group has found this key locked.
    pub(super) fn note_locked(&mut self, request: &ProposalRequest, key: Vec<u8>) {
        self.tries += 1;
        // Functions are held. The change may be a step of a MULTI that needs the same keys.
        if key.is_empty() && request.runs_script {
            self.withdraw();
            return;
        }
        self.met.insert(key);
        if let Some(group) = request.target.group()
            && self.tries % TRIES_PER_RESERVATION == 2
        {
            let keys = named_keys(request)
                .into_iter()
                .chain(self.met.iter().map(Vec::as_slice));
            drop(self.groups.send(group, &reservation(self.priority, keys)));
            self.reserved_in.insert(group);
        }
    }

    /// Waits before the next try, but only until this node sees that the key is free.
    pub(super) async fn pause(&self, worker: &Worker, target: Target, key: &[u8], pause: Duration) {
        let group = worker.node.core.group_replicas.get(target);
        match group.filter(|it| it.standing().serves() && self.tries <= WAKEFUL_TRIES) {
            Some(group) => {
                let _ = tokio::time::timeout(pause, group.unlocked(key)).await;
            }
            None => tokio::time::sleep(pause).await,
        }
    }

    fn withdraw(&mut self) {
        for group in std::mem::take(&mut self.reserved_in) {
            drop(self.groups.send(group, &withdrawal(self.priority)));
        }
    }
}

impl Drop for LockWait {
    fn drop(&mut self) {
        self.withdraw();
    }
}
