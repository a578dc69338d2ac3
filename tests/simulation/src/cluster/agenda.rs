//! The planned events, in order of time.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use bailiwick_replication::GroupId;

use super::network;

/// An event at a moment. Those of type `E` exist in one case of the simulation only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Event<E> {
    /// The thread of a group replica continues.
    Turn {
        node: u64,
        group: GroupId,
    },
    /// An event of a link.
    Link(network::LinkEvent),
    /// A client acts.
    Client(usize),
    /// A node that is down starts again.
    Start(u64),
    /// A node that stood still continues.
    Resume(u64),
    /// A disk has free space again.
    MakeRoom(u64),
    /// A group replica begins a checkpoint.
    Checkpoint {
        node: u64,
        group: GroupId,
        starts: u64,
    },
    /// A group replica's checkpoint is complete.
    Checkpointed {
        node: u64,
        group: GroupId,
        starts: u64,
    },
    /// Expired keys are to be removed.
    Expire(u64),
    /// A node sends the heartbeats of its quiet groups.
    Heartbeats(u64),
    /// The next fault.
    Fault,
    /// All machines lose power.
    PowerCut,
    Own(E),
}

/// Events by time; those of one moment in the order in which they were planned.
pub(super) struct Agenda<E> {
    heap: BinaryHeap<Reverse<(u64, u64, Event<E>)>>,
    planned: u64,
}

impl<E: Ord> Default for Agenda<E> {
    fn default() -> Self {
        Self {
            heap: BinaryHeap::new(),
            planned: 0,
        }
    }
}

impl<E: Copy + Ord> Agenda<E> {
    /// Plans an event.
    pub(super) fn at(&mut self, time: u64, event: Event<E>) {
        self.planned += 1;
        self.heap.push(Reverse((time, self.planned, event)));
    }

    /// Plans an event that only this case has.
    pub(super) fn own_at(&mut self, time: u64, event: E) {
        self.at(time, Event::Own(event));
    }

    /// The next event, if it is not after `until`.
    pub(super) fn next(&mut self, until: u64) -> Option<(u64, Event<E>)> {
        let Reverse((time, ..)) = *self.heap.peek()?;
        if time > until {
            return None;
        }
        let Reverse((time, _, event)) = self.heap.pop()?;
        Some((time, event))
    }
}
