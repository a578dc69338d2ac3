//! Pushes and crashes that are aimed at a blocked client.
//!
//! An element can get lost if it arrives just as the client's time is up, or while its node is down.
//! Random pushes seldom hit the right key at such a moment.

use std::ops::Range;

use bailiwick_replication::{GroupId, NodeId};

use super::{ClusterEvent, World};
use crate::cluster::MS;
use crate::cluster::agenda::Event;
use crate::cluster::network::BREAK_NOTICED_MS;

/// One in this many blocked clients loses its node, if that can be spared.
const CRASH_ONE_IN: u32 = 4;
/// Time for which the node is down, in nanoseconds: mostly enough for a push to be logged.
const DOWN_NS: Range<u64> = 100 * MS..400 * MS;

/// A step of an ambush on a take of the book.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::cluster) enum Ambush {
    Crash { node: u64 },
    PushAfterCrash,
    PushAtTimeOut,
}

impl World {
    /// Plans an ambush on a take that a group has reported as waiting.
    pub(super) fn lay_ambush(
        &mut self,
        take: usize,
        node: u64,
        group: GroupId,
        deadline: Option<u64>,
    ) {
        if !self.plan.has_ambushes {
            return;
        }
        if self.can_spare(node, group) && self.rng.u32(..CRASH_ONE_IN) == 0 {
            let event = ClusterEvent::Ambush(take, Ambush::Crash { node });
            self.agenda.own_at(self.now, event);
        } else if let Some(deadline) = deadline {
            // The push is to reach the log before the time-out does, and the client after it.
            let hop_ns = self.plan.delay_ns + self.plan.distance_ns + self.plan.write_ns;
            let at = deadline.saturating_sub(self.rng.u64(..hop_ns));
            let event = ClusterEvent::Ambush(take, Ambush::PushAtTimeOut);
            self.agenda.own_at(at.max(self.now), event);
        }
    }

    /// Whether nodes get lost in this run, and the group can go on without this one.
    fn can_spare(&self, node: u64, group: GroupId) -> bool {
        let (weights, configuration) = (&self.plan.weights, self.newest_configuration(group));
        weights.crash + weights.cut + weights.stall > 0
            && self.nodes.keys().all(|id| self.is_awake(*id))
            && (configuration.members.len() > 2 || configuration.member(NodeId(node)).is_none())
    }

    pub(super) fn ambush(&mut self, take: usize, step: Ambush) {
        if !self.faults {
            return;
        }
        match step {
            Ambush::Crash { node } => {
                self.crash(node);
                let back_at = self.now + self.rng.u64(DOWN_NS);
                self.agenda.at(back_at, Event::Start(node));
                // An earlier element may go to the waiter.
                let at = self.now + BREAK_NOTICED_MS * MS;
                let event = ClusterEvent::Ambush(take, Ambush::PushAfterCrash);
                self.agenda.own_at(at, event);
            }
            Ambush::PushAtTimeOut if self.case.book.has_ended(take) => {}
            Ambush::PushAtTimeOut | Ambush::PushAfterCrash => {
                let mut clients = self.clients.iter();
                let pusher = clients.position(|it| it.is_free() && self.is_awake(it.node));
                if let Some(pusher) = pusher {
                    let key = self.case.book.keys_of(take)[0].clone();
                    self.push_into(pusher, &key);
                }
            }
        }
    }
}
