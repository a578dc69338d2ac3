//! The queue of work for a replica's thread.

use std::sync::mpsc::Sender;
use std::time::Duration;

use bailiwick_replication::link::{Frame, Hello};
use bailiwick_replication::{LogIndex, NodeId};
use bailiwick_state_machine::state::is_of_clients;
use bytes::Bytes;
use parking_lot::{Condvar, Mutex, MutexGuard};

use super::member::Member;
use super::proposal::Proposal;
use crate::trace::TraceNotice;

/// A function to run on the replica's thread, with the current time.
pub(super) type ReplicaTask = Box<dyn FnOnce(&mut Member, u64) + Send>;

/// Anything but a proposal.
pub(super) enum Event {
    Up(NodeId, Hello),
    Down(NodeId),
    Frames(NodeId, Vec<Frame>),
    /// Entries up to this one are covered by two checkpoints.
    Covered(LogIndex),
    /// Old entries of the group keep files of the log alive that no other group needs.
    KeepsFiles,
    /// A node asks for this proposal to be executed.
    Proxied(NodeId, Bytes),
    /// A node is about to send a traced proposal.
    Traced(NodeId, TraceNotice),
    Call(ReplicaTask),
    /// Notify the sender when everything done before this is on disk.
    Synced(Sender<()>),
    /// Wakes the thread without other work.
    Look,
}

impl Event {
    /// Size of the data that it brings, in bytes.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Frames(_, frames) => frames.iter().map(|frame| frame.payload.len()).sum(),
            Self::Proxied(_, proposal) => proposal.len(),
            _ => 0,
        }
    }
}

/// A queue with one reader.
#[derive(Default)]
pub(super) struct Inbox {
    inner: Mutex<InboxState>,
    filled: Condvar,
}

#[derive(Default)]
struct InboxState {
    proposals: Vec<Box<Proposal>>,
    events: Vec<Event>,
    closed: bool,
    /// While the reader sleeps, the number of proposals at which to wake it; an event always does.
    sleeps_for: Option<usize>,
}

impl Inbox {
    pub(super) fn submit(&self, proposals: &mut Vec<Box<Proposal>>) {
        let mut inner = self.inner.lock();
        inner.proposals.append(proposals);
        let count = inner.proposals.len();
        if inner.sleeps_for.is_some_and(|enough| count >= enough) {
            self.wake(inner);
        }
    }

    /// Takes the proposals that can be turned away, and those of other nodes.
    pub(super) fn take_turned_away(&self) -> (Vec<Box<Proposal>>, Vec<(NodeId, Bytes)>) {
        let mut inner = self.inner.lock();
        let own = inner
            .proposals
            .extract_if(.., |proposal| proposal.may_be_turned_away())
            .collect();
        let mut proxied = Vec::new();
        for event in std::mem::take(&mut inner.events) {
            match event {
                Event::Proxied(from, proposal) if is_of_clients(&proposal) => {
                    proxied.push((from, proposal));
                }
                event => inner.events.push(event),
            }
        }
        (own, proxied)
    }

    pub(super) fn push(&self, event: Event) {
        let mut inner = self.inner.lock();
        inner.events.push(event);
        self.wake(inner);
    }

    pub(super) fn close(&self) {
        let mut inner = self.inner.lock();
        inner.closed = true;
        self.wake(inner);
    }

    /// Waits at most `timeout` for an event or for `enough` proposals, and takes everything. True
    /// once closed.
    pub(super) fn take(
        &self,
        proposals: &mut Vec<Box<Proposal>>,
        events: &mut Vec<Event>,
        (timeout, enough): (Duration, usize),
    ) -> bool {
        let mut inner = self.inner.lock();
        let is_idle = inner.proposals.len() < enough && inner.events.is_empty() && !inner.closed;
        if is_idle && !timeout.is_zero() {
            inner.sleeps_for = Some(enough);
            self.filled.wait_for(&mut inner, timeout);
            inner.sleeps_for = None;
        }
        proposals.append(&mut inner.proposals);
        events.append(&mut inner.events);
        inner.closed
    }

    /// Releases the lock first: the reader may get this thread's processor at once.
    fn wake(&self, inner: MutexGuard<'_, InboxState>) {
        let sleeps = inner.sleeps_for.is_some();
        drop(inner);
        if sleeps {
            self.filled.notify_one();
        }
    }
}
