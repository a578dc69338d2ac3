//! Operators' orders to change the members or the leader of a group.

use std::sync::mpsc::{self, Receiver};

use bailiwick_group::group::Change;
use bailiwick_replication::GroupId;

use super::Simulation;
use super::case::Case;

/// An order that was given to a node.
pub(super) struct Order {
    node: u64,
    starts: u64,
    group: GroupId,
    change: Change,
    outcome: Receiver<Result<(), String>>,
}

impl Order {
    pub(super) fn describe(&self) -> String {
        format!("{:?} in {} at node {}", self.change, self.group, self.node)
    }
}

impl<C: Case> Simulation<C> {
    /// Gives an order to a node.
    pub(super) fn order(&mut self, by: u64, group: GroupId, change: Change) {
        let Some(node) = self.nodes.get_mut(&by) else {
            return;
        };
        let (clock, starts) = (node.clocks.clock(self.now), node.starts);
        let Some(replica) = node.group_replica_mut(group) else {
            return;
        };
        let (reply, outcome) = mpsc::channel();
        replica.member.order(change, reply, clock);
        self.wake(by, group, 100);
        self.tell(|| format!("node {by} is to {change:?} in {group:?}"));
        self.orders.push(Order {
            node: by,
            starts,
            group,
            change,
            outcome,
        });
        self.wake(by, group, 500);
    }

    /// Collects the results of orders.
    pub(super) fn collect_orders(&mut self) {
        let nodes = &self.nodes;
        let mut done = 0;
        self.orders.retain(|order| {
            let node = &nodes[&order.node];
            if node.starts != order.starts || node.running.is_none() {
                return false;
            }
            match order.outcome.try_recv() {
                Ok(Ok(())) => {
                    done += 1;
                    false
                }
                Ok(Err(_)) | Err(mpsc::TryRecvError::Disconnected) => false,
                Err(mpsc::TryRecvError::Empty) => true,
            }
        });
        self.counts.changes += done;
    }
}
