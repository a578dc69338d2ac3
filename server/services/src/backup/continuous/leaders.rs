//! [`LeaderPositions`]: seals quiet groups without waking them.
//!
//! A seal needs a linearizable read, and a follower's read wakes its group. A quiet leader keeps its
//! lease, however, so one request to its node does that read for all groups that it leads.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bailiwick_cluster::NodeCore;
use bailiwick_group::group::Group;
use bailiwick_replication::NodeId;
use bailiwick_runtime::threads;
use parking_lot::{Condvar, Mutex};

use super::peers::ask_for_report;

/// After this time the group itself is asked, which may have another leader by then.
const PATIENCE: Duration = Duration::from_secs(2);

/// The last entry of each group whose state a node can read under a lease.
pub(super) type LeasedPositions = BTreeMap<u32, u64>;

#[derive(Default)]
pub(super) struct LeaderPositions {
    of: Mutex<BTreeMap<NodeId, LeaderAnswer>>,
    answered: Condvar,
}

#[derive(Default)]
struct LeaderAnswer {
    is_awaited: bool,
    /// When the request for `positions` began.
    asked: Option<Instant>,
    positions: LeasedPositions,
}

pub(super) fn leased_positions(core: &NodeCore) -> LeasedPositions {
    let groups = core.group_replicas.all();
    let position = |group: &Arc<Group>| Some((group.id().0, group.readable(false)?.applied.0));
    groups.values().filter_map(position).collect()
}

impl LeaderPositions {
    /// Whether this node has applied all that the group had decided before this call.
    pub(super) fn is_up_to_date(self: &Arc<Self>, core: &Arc<NodeCore>, group: &Group) -> bool {
        let standing = group.standing();
        let Some(leader) = standing.leader().filter(|_| standing.serves()) else {
            return false;
        };
        if standing.leads() {
            return group.readable(false).is_some();
        }
        let position = self.ask(core, leader, group.id().0);
        standing.shows_copies() && position.is_some_and(|it| it <= group.last_applied())
    }

    /// Callers share a request that has begun after their calls.
    fn ask(self: &Arc<Self>, core: &Arc<NodeCore>, leader: NodeId, group: u32) -> Option<u64> {
        let called = Instant::now();
        let mut all = self.of.lock();
        loop {
            let answer = all.entry(leader).or_default();
            if answer.asked > Some(called) {
                return answer.positions.get(&group).copied();
            }
            if !answer.is_awaited {
                let (this, core) = (self.clone(), core.clone());
                threads::spawn("backup-peer", move || this.fetch(&core, leader)).ok()?;
                answer.is_awaited = true;
            }
            if (self.answered.wait_until(&mut all, called + PATIENCE)).timed_out() {
                return None;
            }
        }
    }

    fn fetch(&self, core: &NodeCore, leader: NodeId) {
        let asked = Some(Instant::now());
        let answer = LeaderAnswer {
            is_awaited: false,
            asked,
            positions: ask_for_report(core, leader).unwrap_or_default().leased,
        };
        self.of.lock().insert(leader, answer);
        self.answered.notify_all();
    }
}
