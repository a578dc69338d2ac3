//! Outgoing messages, and when they are sent.
//!
//! Messages that depend on the log wait for the write that carries it (`late` before it is handed
//! out, `in_write` while it is under way); all others are sent at once. This node's own Prepare
//! also waits until a lease that it granted to another member has ended (`held_prepares`). Entries
//! and Decides that are not needed at once wait for each other (`thrift`).
//!
//! The crate names a long decided prefix without its entries; [`Replica::complete`] inserts those
//! that the receiver lacks.

use bytes::Bytes;
use omnipaxos::messages::Message as CrateMessage;
use omnipaxos::messages::ballot_leader_election::HeartbeatMsg;
use omnipaxos::messages::sequence_paxos::{PaxosMessage, PaxosMsg};
use omnipaxos::storage::SnapshotType;

use super::engine::Engine;
use super::entry::LogSlot;
use super::injected_bug::{self, InjectedBug};
use super::mark::Marks;
use super::message::Message;
use super::outdated::last_entry;
use super::sessions::PeerSession;
use super::{Outgoing, Ready, Replica};
use crate::link::Class;
use crate::{Feature, LogIndex, NodeId};

/// Maximum number of messages that wait for a write; beyond it their sessions begin anew.
const MAX_LATE_MESSAGES: usize = 16_384;

impl Replica {
    /// Returns the messages to send and the write to do now. If there is a write,
    /// [`Replica::persisted`] must be called before the next one is returned.
    pub fn ready(&mut self, now: u64) -> Ready {
        self.stays_quiet();
        self.plan_entry(now);
        self.drain_engine(now);
        self.limit_backlogs();
        self.release_due(now);
        let mut write = None;
        if !self.is_writing {
            write = self.log.lock().take_write();
            self.is_writing = write.is_some();
            self.write_began_at = self.ticks;
            let has_entries = write.as_ref().is_some_and(|it| !it.entries.is_empty());
            self.distance.write_began_at = has_entries.then_some(now);
        }
        let mut messages = self.take_messages();
        if write.is_some() {
            self.in_write = std::mem::take(&mut self.late);
        } else if !self.is_writing {
            let late = std::mem::take(&mut self.late);
            messages.extend(self.leave(late, now));
        }
        Ready { messages, write }
    }

    /// Takes the messages that are ready to be sent, without the other work of [`Replica::ready`].
    pub fn take_messages(&mut self) -> Vec<Outgoing> {
        std::mem::take(&mut self.out)
    }

    /// Notes that the write of [`Replica::ready`] is on disk, and returns the messages that waited
    /// for it.
    pub fn persisted(&mut self, now: u64) -> Vec<Outgoing> {
        assert!(self.is_writing, "nothing was to be written");
        self.is_writing = false;
        self.time_write(now);
        {
            let mut log = self.log.lock();
            log.persisted();
            if matches!(self.engine, Engine::Solo) {
                let durable = log.durable();
                log.note_decided(durable);
            }
        }
        let late = std::mem::take(&mut self.in_write);
        let messages = self.leave(late, now);
        self.handle_held_accepted(now);
        messages
    }

    /// Sends a message of the layer above to another member.
    pub fn send(&mut self, to: NodeId, class: Class, payload: Bytes) {
        self.push(to, class, &Message::Application(payload));
    }

    pub(super) fn push(&mut self, to: NodeId, class: Class, message: &Message) {
        let message = self.outgoing(to, class, message);
        self.enqueue(message);
    }

    fn enqueue(&mut self, message: Outgoing) {
        if message.class == Class::Ordered
            && let Some(peer) = self.peers.get_mut(&message.to)
        {
            peer.held.release(&mut self.out);
        }
        self.out.push(message);
    }

    fn outgoing(&self, to: NodeId, class: Class, message: &Message) -> Outgoing {
        Outgoing {
            to,
            class,
            configuration: self.log.lock().meta.configuration.id,
            payload: message.payload(),
        }
    }

    /// Takes the crate's messages and sorts them by when they may be sent.
    fn drain_engine(&mut self, now: u64) {
        let Engine::Paxos(instance) = &mut self.engine else {
            return;
        };
        let mut messages = Vec::new();
        instance.take_outgoing_messages(&mut messages);
        let round = self.heartbeat_round;
        for mut message in messages {
            if let CrateMessage::BLE(message) = &mut message {
                match &mut message.msg {
                    HeartbeatMsg::Request(request) => {
                        (self.heartbeat_round, self.distance.round_began_at) = (request.round, now);
                    }
                    HeartbeatMsg::Reply(reply) => reply.happy |= self.leads_on(),
                }
            }
            self.route(message, now);
        }
        if self.heartbeat_round != round {
            self.trust_early_candidate();
        }
    }

    fn route(&mut self, mut message: CrateMessage<LogSlot>, now: u64) {
        let Some(to) = self.node_of(message.get_receiver()) else {
            return;
        };
        let Some((from_session, to_session)) = self.peers.get(&to).and_then(PeerSession::open)
        else {
            // Nothing can arrive before a session is open; opening it makes the crate begin anew.
            return;
        };
        if let CrateMessage::SequencePaxos(paxos) = &mut message {
            match &mut paxos.msg {
                PaxosMsg::Promise(promise) => {
                    if !self.admit_promise(to, promise.n, now) {
                        return;
                    }
                    if !self.goes_with(to) {
                        // The log may be very long, and will not be needed.
                        promise.log_sync = None;
                    }
                }
                // The Promise that follows it is a new one, even for the same ballot.
                PaxosMsg::PrepareReq(_) => self.peers.entry(to).or_default().sent_promise = None,
                _ => {}
            }
        }
        if !self.complete(&mut message, to) {
            let decided = LogIndex(self.log.lock().decided());
            self.push(to, Class::Ordered, &Message::Behind { decided });
            return;
        }
        if !self.may_send(to, last_entry(&message)) {
            return;
        }
        let is_early = !waits_for_disk(&message) || injected_early(&message);
        let hold = holder_of(&message);
        let has_entries = matches!(&message, CrateMessage::SequencePaxos(message)
            if matches!(message.msg, PaxosMsg::AcceptDecide(_)));
        let marks = match &message {
            CrateMessage::SequencePaxos(PaxosMessage {
                msg: PaxosMsg::Promise(promise),
                ..
            }) => self.marks_for(to, promise),
            CrateMessage::SequencePaxos(PaxosMessage {
                msg: PaxosMsg::Prepare(prepare),
                ..
            }) if self.knows(to, Feature::LOG_LINEAGE) => Marks {
                own: self.log.lock().mark_at(prepare.decided_idx as u64),
                ..Marks::default()
            },
            _ => Marks::default(),
        };
        let message = Message::Consensus {
            from_session,
            to_session,
            message: Box::new(message),
            marks,
        };
        if let Some(hold) = hold {
            let message = self.outgoing(to, Class::Ordered, &message);
            if has_entries && let Some(peer) = self.peers.get_mut(&to) {
                let end = self.log.lock().end();
                peer.backlog.push(end, message.payload.len());
            }
            if let Some(message) = hold(self, message, now) {
                self.enqueue(message);
            }
        } else if is_early {
            let class = class_of(&message);
            self.push(to, class, &message);
        } else if self.is_writing && self.late.len() >= MAX_LATE_MESSAGES {
            self.open_session(to);
        } else {
            self.late.push((to, message));
        }
    }

    /// Adds the entries that the receiver lacks to a snapshot that only names them. Returns false
    /// if the log no longer has them.
    fn complete(&self, message: &mut CrateMessage<LogSlot>, to: NodeId) -> bool {
        let CrateMessage::SequencePaxos(message) = message else {
            return true;
        };
        let sync = match &mut message.msg {
            PaxosMsg::AcceptSync(message) => Some(&mut message.log_sync),
            PaxosMsg::Promise(message) => message.log_sync.as_mut(),
            _ => None,
        };
        let Some(Some(SnapshotType::Complete(prefix))) =
            sync.map(|sync| sync.decided_snapshot.as_mut())
        else {
            return true;
        };
        let theirs = self.peers.get(&to).map_or(0, |peer| peer.decided);
        let log = self.log.lock();
        let end = prefix.end();
        if theirs < log.trimmed() && theirs < end {
            return false;
        }
        if theirs < prefix.known {
            let mut tail: Vec<LogSlot> = log
                .read(theirs..prefix.known)
                .into_iter()
                .map(LogSlot)
                .collect();
            tail.append(&mut prefix.tail);
            (prefix.known, prefix.tail) = (theirs, tail);
        } else {
            let skip = (theirs.min(end) - prefix.known) as usize;
            prefix.tail.drain(..skip);
            prefix.known += skip as u64;
        }
        true
    }

    /// Releases messages that waited for the disk, except for a Prepare while a lease is granted to
    /// another member; that one is sent when the grant has ended.
    fn leave(&mut self, mut late: Vec<(NodeId, Message)>, now: u64) -> Vec<Outgoing> {
        let own = self.number_of(self.options.member.node).unwrap_or(0);
        if self.lease.holds_back_own(own, now) {
            let (prepares, others) = late
                .into_iter()
                .partition(|(_, message)| is_prepare(message));
            self.held_prepares.extend::<Vec<_>>(prepares);
            late = others;
        } else {
            late.splice(0..0, self.held_prepares.drain(..));
        }
        let before = self.out.len();
        for (to, message) in late {
            let Message::Consensus {
                from_session,
                to_session,
                ..
            } = message
            else {
                continue;
            };
            if self.is_open(to, from_session, to_session) {
                self.push(to, class_of(&message), &message);
            }
        }
        self.out.split_off(before)
    }
}

/// Whether a message may be sent only after all writes before it are on disk.
fn waits_for_disk(message: &CrateMessage<LogSlot>) -> bool {
    let CrateMessage::SequencePaxos(message) = message else {
        return false;
    };
    matches!(
        message.msg,
        PaxosMsg::Prepare(_) | PaxosMsg::Promise(_) | PaxosMsg::Accepted(_)
    )
}

/// A function that holds a message back at some time, or returns it.
type Holder = fn(&mut Replica, Outgoing, u64) -> Option<Outgoing>;

/// Returns the function that decides about a message that may be held.
fn holder_of(message: &CrateMessage<LogSlot>) -> Option<Holder> {
    let CrateMessage::SequencePaxos(message) = message else {
        return None;
    };
    match message.msg {
        PaxosMsg::AcceptDecide(_) => Some(Replica::hold_entry),
        PaxosMsg::Decide(_) => Some(Replica::hold_decide),
        _ => None,
    }
}

fn is_prepare(message: &Message) -> bool {
    let Message::Consensus { message, .. } = message else {
        return false;
    };
    matches!(&**message, CrateMessage::SequencePaxos(message)
        if matches!(message.msg, PaxosMsg::Prepare(_)))
}

/// Whether an injected bug lets the message go too early.
fn injected_early(message: &CrateMessage<LogSlot>) -> bool {
    let CrateMessage::SequencePaxos(message) = message else {
        return false;
    };
    match message.msg {
        PaxosMsg::Accepted(_) => injected_bug::is_on(InjectedBug::AcceptedBeforeSync),
        PaxosMsg::Promise(_) => injected_bug::is_on(InjectedBug::PromiseBeforeSync),
        _ => false,
    }
}

fn class_of(message: &Message) -> Class {
    if message.is_urgent() {
        Class::Urgent
    } else if message.is_bulk() {
        Class::Bulk
    } else {
        Class::Ordered
    }
}
