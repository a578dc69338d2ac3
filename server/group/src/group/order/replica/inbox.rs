//! The queue of work for a replica's thread.
//!
//! What other nodes send is limited by `inbox_quota`. Each connection has one proposal here at most,
//! whose size its own limits bound.

use std::sync::mpsc::Sender;
use std::time::Duration;

use bailiwick_replication::link::{Frame, Hello};
use bailiwick_replication::{LogIndex, NodeId};
use bailiwick_state_machine::state::is_of_clients;
use bytes::Bytes;
use parking_lot::{Condvar, Mutex, MutexGuard};

use super::inbox_quota::{Admitted, InboxQuota};
use super::joint::RoundShare;
use crate::group::checkpoint::trimming::TrimUrgency;
use crate::group::order::member::Member;
use crate::proposal::Proposal;
use crate::trace::TraceNotice;

/// A function to run on the replica's thread, with the current time.
pub(crate) type ReplicaTask = Box<dyn FnOnce(&mut Member, u64) + Send>;

/// Anything but a proposal.
pub(crate) enum Event {
    Up(NodeId, Hello),
    Down(NodeId),
    Frames(NodeId, Vec<Frame>),
    /// Frames of this node were dropped; its session has to end.
    Overrun(NodeId),
    /// Entries up to this one are no longer needed.
    Covered(LogIndex, TrimUrgency),
    /// Old entries of the group keep files of the log alive that no other group needs.
    KeepsFiles,
    /// A node asks for this proposal to be executed.
    Proxied(NodeId, Bytes),
    /// A node is about to send a traced proposal.
    Traced(NodeId, TraceNotice),
    Call(ReplicaTask),
    /// A round of a joint commit has begun.
    Joint(RoundShare),
    /// Notify the sender when everything done before this is on disk.
    Synced(Sender<()>),
    /// The group was dropped, and no thread can submit anything any more.
    Abandoned,
    /// Wakes the thread without other work.
    Look,
}

impl Event {
    /// Size of the data that it brings, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Frames(_, frames) => frames.iter().map(|frame| frame.payload.len()).sum(),
            Self::Proxied(_, proposal) => proposal.len(),
            _ => 0,
        }
    }
}

/// A queue with one reader.
#[derive(Default)]
pub(crate) struct Inbox {
    inner: Mutex<InboxState>,
    filled: Condvar,
}

#[derive(Default)]
struct InboxState {
    proposals: Vec<Box<Proposal>>,
    events: Vec<Event>,
    quota: InboxQuota,
    closed: bool,
    /// While the reader sleeps, the number of proposals at which to wake it; an event always does.
    sleeps_for: Option<usize>,
    /// While the reader has no thread, the call that gets it one.
    resume: Option<Box<dyn FnOnce() + Send>>,
}

impl std::task::Wake for Inbox {
    fn wake(self: std::sync::Arc<Self>) {
        self.push(Event::Look);
    }
}

impl Inbox {
    pub(crate) fn submit(&self, proposals: &mut Vec<Box<Proposal>>) {
        let is_urgent = proposals.iter().any(|it| it.request.is_urgent());
        let mut inner = self.inner.lock();
        inner.proposals.append(proposals);
        let count = inner.proposals.len();
        if is_urgent {
            // An event also keeps a reader that is awake from waiting for more proposals.
            inner.events.push(Event::Look);
        }
        if is_urgent
            || inner.resume.is_some()
            || inner.sleeps_for.is_some_and(|enough| count >= enough)
        {
            self.wake(inner);
        }
    }

    /// Takes the proposals that can be turned away, and those of other nodes.
    pub(crate) fn take_turned_away(&self) -> (Vec<Box<Proposal>>, Vec<(NodeId, Bytes)>) {
        let mut inner = self.inner.lock();
        let own = inner
            .proposals
            .extract_if(.., |proposal| proposal.request.may_be_turned_away())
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

    pub(crate) fn push(&self, mut event: Event) {
        let mut inner = self.inner.lock();
        let mut overrun = None;
        match &mut event {
            Event::Up(node, _) => inner.quota.note_session(*node),
            Event::Frames(from, frames) => {
                frames.retain(|frame| {
                    let admitted = inner.quota.admit(*from, frame.payload.len());
                    if admitted == Admitted::Overrun {
                        overrun = Some(Event::Overrun(*from));
                    }
                    admitted == Admitted::Yes
                });
                if frames.is_empty() && overrun.is_none() {
                    return;
                }
            }
            Event::Proxied(from, proposal) => {
                let fits = inner.quota.admit_repeatable(*from, proposal.len());
                if !fits {
                    return;
                }
            }
            _ => {}
        }
        inner.events.push(event);
        inner.events.extend(overrun);
        self.wake(inner);
    }

    pub(super) fn is_closed(&self) -> bool {
        self.inner.lock().closed
    }

    pub(crate) fn close(&self) {
        let mut inner = self.inner.lock();
        inner.closed = true;
        self.wake(inner);
    }

    /// Waits at most `timeout` for an event or for `enough` proposals, and takes everything. True
    /// once closed.
    pub(crate) fn take(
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
        inner.quota.note_emptied();
        inner.closed
    }

    /// Lets the reader give up its thread until something arrives; false if something has.
    pub(crate) fn suspend(&self, resume: Box<dyn FnOnce() + Send>) -> bool {
        let mut inner = self.inner.lock();
        let is_empty = inner.proposals.is_empty() && inner.events.is_empty() && !inner.closed;
        inner.resume = is_empty.then_some(resume);
        is_empty
    }

    /// Releases the lock first: the reader may get this thread's processor at once.
    fn wake(&self, mut inner: MutexGuard<'_, InboxState>) {
        let (sleeps, resume) = (inner.sleeps_for.is_some(), inner.resume.take());
        drop(inner);
        if let Some(resume) = resume {
            resume();
        } else if sleeps {
            self.filled.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use bailiwick_replication::link::Class;
    use bailiwick_replication::{ConfigurationId, GroupId};

    use super::*;

    #[test]
    fn a_thread_that_does_not_run_is_left_a_bounded_amount() {
        let (inbox, payload) = (Inbox::default(), Bytes::from(vec![0; 1 << 20]));
        for _ in 0..1000 {
            let frame = Frame {
                class: Class::Ordered,
                group: GroupId(0),
                configuration: ConfigurationId(1),
                payload: payload.clone(),
            };
            inbox.push(Event::Frames(NodeId(2), vec![frame]));
            inbox.push(Event::Proxied(NodeId(3), payload.clone()));
        }
        let mut events = Vec::new();
        inbox.take(&mut Vec::new(), &mut events, (Duration::ZERO, 1));
        assert!(events.iter().map(Event::bytes).sum::<usize>() <= 66 << 20);
        let overruns = events.iter().filter(|it| matches!(it, Event::Overrun(_)));
        assert_eq!(overruns.count(), 1);
    }
}
