//! Handling of messages from other nodes.

use bytes::Bytes;
use omnipaxos::ballot_leader_election::Ballot;
use omnipaxos::messages::Message as CrateMessage;
use omnipaxos::messages::ballot_leader_election::{BLEMessage, HeartbeatMsg, HeartbeatReply};
use omnipaxos::messages::sequence_paxos::{PaxosMessage, PaxosMsg};

use super::engine::{Engine, Instance};
use super::entry::LogSlot;
use super::injected_bug::{self, InjectedBug};
use super::message::{Message, MessageError};
use super::{FAR_BEHIND_BYTES, RETRY_TICKS, Replica};
use crate::link::Class;
use crate::{ConfigurationId, LogIndex, NodeId};

/// The rounds of heartbeats in which an instance counts as just started.
const EARLY_ROUNDS: u32 = 8;
/// Further rounds for which such an instance takes a candidate to have a majority.
const TRUSTED_ROUNDS: u32 = 2;

impl Replica {
    /// Keeps trusting a candidate in a new round of heartbeats. The first rounds of a group are lost,
    /// as its sessions are not open yet. So its first leaders report for a while that they lack a
    /// majority, and their own voters would depose them.
    pub(super) fn trust_early_candidate(&mut self) {
        let round = self.heartbeat_round;
        self.early_candidate.take_if(|(_, until)| round > *until);
        if let (Some((ballot, _)), Engine::Paxos(instance)) =
            (self.early_candidate, &mut self.engine)
            && ballot == instance.get_promise()
        {
            note_candidate(instance, round, ballot);
        }
    }

    /// Handles a message that a node sent in this configuration. An error means that the link
    /// carries malformed data and is to be cut.
    pub fn receive(
        &mut self,
        from: NodeId,
        configuration: ConfigurationId,
        payload: &Bytes,
        now: u64,
    ) -> Result<(), MessageError> {
        if self.hears_of_later_era(configuration) {
            return Ok(());
        }
        let own = self.options.member.node;
        let members = [from, own].map(|node| self.number_of(node).unwrap_or(0));
        let message = Message::decode(payload, members)?;
        if message.stirs() {
            self.stir();
        }
        match message {
            Message::Fetch {
                behind,
                window_bytes,
            } => self.serve(from, behind, window_bytes),
            Message::Entries {
                behind,
                decided,
                entries,
                origin,
            } => {
                // A node in an earlier configuration does not know yet that its entries behind the
                // end of that configuration are void. This node is past that end.
                let present = self.log.lock().meta.configuration.id;
                if configuration >= present
                    || injected_bug::is_on(InjectedBug::EntriesOfEarlierConfiguration)
                {
                    self.take_entries(from, configuration, [behind, decided], entries, origin);
                }
            }
            Message::CheckpointNeeded { index, origin } => {
                // Rounds of different configurations cannot be compared.
                let origin = origin.filter(|_| configuration == self.configuration_id());
                self.note_checkpoint(from, index, origin);
            }
            Message::Application(payload) => self.received.push_back((from, payload)),
            message => self.receive_tagged(from, configuration, message, now),
        }
        self.note_epoch(now);
        Ok(())
    }

    /// Handles a message that belongs to one configuration.
    fn receive_tagged(
        &mut self,
        from: NodeId,
        configuration: ConfigurationId,
        message: Message,
        now: u64,
    ) {
        let present = self.log.lock().meta.configuration.id;
        if configuration >= present && matches!(message, Message::Sealed) && !self.is_member() {
            self.invited_at = Some(now);
        }
        if configuration > present {
            return self.fall_behind(from);
        }
        if configuration < present {
            return self.tell_sealed(from);
        }
        let Some(number) = self.number_of(from) else {
            return;
        };
        if self.outdated.contains(&from) {
            return;
        }
        let peer = self.peers.entry(from).or_default();
        peer.heard_at = now.max(1);
        if let Message::Status(status) = message {
            let confirmed = status.decided.min(status.durable).0;
            (peer.status, peer.confirmed) = (status, peer.confirmed.max(confirmed));
            return;
        }
        match message {
            Message::Known { decided, promise } => return self.be_reminded(decided, promise),
            Message::Contradicted { round, index, mark } => {
                return self.hear_contradiction(from, round, index, mark);
            }
            Message::AskTail { behind } => return self.tell_tail(from, behind),
            Message::Tail(tail) => return self.take_tail(from, tail),
            _ => {}
        }
        if matches!(self.engine, Engine::Idle) {
            // An invitation to a node that is to become a member again.
            if matches!(message, Message::Sealed) && !self.is_member() {
                self.fall_behind(from);
            }
            return;
        }
        if let Message::Consensus {
            from_session,
            to_session,
            ..
        } = &message
            && !self.is_open(from, *to_session, *from_session)
        {
            return;
        }
        match message {
            Message::Hello { session, echo } => self.handle_hello(from, session, echo),
            Message::Consensus { message, marks, .. } => {
                let peer = self.peers.entry(from).or_default();
                peer.marks = marks;
                if let CrateMessage::SequencePaxos(PaxosMessage {
                    msg: PaxosMsg::Prepare(prepare),
                    ..
                }) = &*message
                {
                    peer.prepared = (prepare.decided_idx as u64, marks.own);
                }
                if let CrateMessage::BLE(heartbeat) = &*message
                    && let HeartbeatMsg::Reply(reply) = &heartbeat.msg
                    && reply.round == self.heartbeat_round
                {
                    peer.answered_round = reply.round;
                    self.time_heartbeat(from, now);
                }
                self.handle_consensus(from, *message, now);
            }
            Message::LeaseRequest(terms) => {
                self.peers.entry(from).or_default().claim = Some((terms.ballot, now));
                self.grant(from, terms, now);
                self.note_leader(from, terms.ballot);
            }
            Message::LeaseGrant(terms) if self.leads_in(terms.ballot) => {
                self.take_grant(from, number, terms, now);
            }
            Message::Quiet { terms, end } => self.follow_into_quiet(from, terms, end, now),
            Message::LeaseRelease { ballot } => {
                self.lease.release(ballot);
                self.release_prepares(now);
            }
            Message::ConfirmRequest { ballot, round } if self.follows(from, ballot) => {
                self.push(from, Class::Urgent, &Message::Confirm { ballot, round });
            }
            Message::Confirm { ballot, round } if self.leads_in(ballot) => {
                self.finish_round(round, number);
            }
            Message::ReadRequest { token } => self.read_as_leader(Some(from), token, now),
            Message::ReadReply { token, index } => self.reads.answer(token, index),
            Message::Lead { above }
                if now >= self.quarantined_until
                    || injected_bug::is_on(InjectedBug::LeadsInQuarantine) =>
            {
                self.lead(above);
            }
            // A member that takes part has a log that holds everything that counts; the sender may
            // be the one that is wrong.
            Message::Behind { decided }
                if decided.0 > self.log.lock().decided() && !self.takes_part() =>
            {
                self.fall_behind(from);
            }
            _ => {}
        }
    }

    fn tell_sealed(&mut self, to: NodeId) {
        // The other node would turn to this one, which has nothing to give.
        if self.is_vacant() {
            return;
        }
        let ticks = self.ticks;
        let peer = self.peers.entry(to).or_default();
        if peer.told_sealed == 0 || ticks >= peer.told_sealed + RETRY_TICKS {
            peer.told_sealed = ticks.max(1);
            self.push(to, Class::Ordered, &Message::Sealed);
        }
    }

    /// Hands a message to the crate, unless it has to wait or must be dropped.
    pub(super) fn handle_consensus(
        &mut self,
        from: NodeId,
        message: CrateMessage<LogSlot>,
        now: u64,
    ) {
        let Engine::Paxos(instance) = &mut self.engine else {
            return;
        };
        // A stalled member that answered heartbeats would stay leader, or be elected.
        if let CrateMessage::BLE(heartbeat) = &message
            && matches!(heartbeat.msg, HeartbeatMsg::Request(_))
            && self.is_stalled
        {
            return;
        }
        let own = instance.get_promise();
        let leader = instance.get_current_leader();
        let me = instance.get_pid();
        let sender = message.get_sender();
        let peer = self.peers.entry(from).or_default();
        if let CrateMessage::SequencePaxos(paxos) = &message {
            match &paxos.msg {
                PaxosMsg::Prepare(prepare) => {
                    if prepare.n > own {
                        note_candidate(instance, self.heartbeat_round, prepare.n);
                        self.early_candidate = (self.heartbeat_round <= EARLY_ROUNDS)
                            .then_some((prepare.n, self.heartbeat_round + TRUSTED_ROUNDS));
                    }
                    if now < self.quarantined_until || self.lease.holds_back(prepare.n, now) {
                        peer.held_prepare = Some((prepare.n, message));
                        return;
                    }
                    // The leader assumes that this node has not promised, while this node accepts
                    // under its ballot: both would wait for ever. A new session resolves this.
                    if own == prepare.n && leader == Some((sender, true)) {
                        peer.odd_prepares += 1;
                        if peer.odd_prepares >= 2 {
                            self.open_session(from);
                            return;
                        }
                    }
                    peer.decided = prepare.decided_idx as u64;
                    // A candidate that accepted its log in a later round has all entries that are
                    // decided here, and only does not know that they are.
                    let has_all = Some(prepare.n_accepted) > self.log.lock().meta.accepted_round;
                    if prepare.n > own
                        && !has_all
                        && self.goes_with(from)
                        && self.is_far_behind(prepare.decided_idx as u64)
                    {
                        let decided = LogIndex(self.log.lock().decided());
                        self.push(from, Class::Ordered, &Message::Behind { decided });
                        return;
                    }
                }
                PaxosMsg::Promise(promise) => {
                    peer.decided = promise.decided_idx as u64;
                    let index = promise.decided_idx as u64;
                    let goes_along = {
                        let log = self.log.lock();
                        promise.n_accepted <= log.meta.accepted_round.unwrap_or_default()
                            && !log.mark_at(index).contradicts(peer.marks.own)
                    };
                    if promise.log_sync.is_none() && goes_along && self.is_far_behind(index) {
                        let decided = LogIndex(self.log.lock().decided());
                        self.push(from, Class::Ordered, &Message::Behind { decided });
                        return;
                    }
                    if let CrateMessage::SequencePaxos(PaxosMessage {
                        msg: PaxosMsg::Promise(promise),
                        ..
                    }) = message
                        && let Some(peer) = self.peers.get_mut(&from)
                    {
                        peer.promised = Some(promise.n);
                        peer.vowed = peer.vowed.max(promise.n);
                        let marks = peer.marks;
                        self.weigh(from, promise, marks);
                    }
                    return self.note_epoch(now);
                }
                // While in Prepare, a repeated request would reset a promise but keep its log, from
                // which the crate would derive a decided index that is too low.
                PaxosMsg::PrepareReq(_)
                    if leader == Some((me, false)) && peer.promised == Some(own) =>
                {
                    return;
                }
                PaxosMsg::Accepted(accepted) => {
                    // It belongs to an earlier ballot; the crate would ignore it, too.
                    if accepted.n != own {
                        return;
                    }
                    let index = accepted.accepted_idx as u64;
                    // The entries are on that member's disk, whether or not they are on this one.
                    peer.status.durable = peer.status.durable.max(LogIndex(index));
                    peer.accepted = Some((own, index));
                    peer.backlog.confirm(index);
                    let has_accepted = self.log.lock().has_accepted(own, index);
                    if !has_accepted && !injected_bug::is_on(InjectedBug::LeaderNotSynced) {
                        peer.held_accepted = Some((own, index, message));
                        return self.note_accepted(from, index);
                    }
                    self.note_accepted(from, index);
                }
                PaxosMsg::AcceptSync(_) | PaxosMsg::AcceptDecide(_) | PaxosMsg::Decide(_) => {
                    peer.odd_prepares = 0;
                    // The disk has been full or stalled for long: leave consensus until it has
                    // taken what waits.
                    if self.is_overfull() {
                        return self.fall_behind(from);
                    }
                }
                PaxosMsg::NotAccepted(_) | PaxosMsg::PrepareReq(_) => {}
                // The crate would act upon these, but no replica sends them.
                _ => return,
            }
        }
        if let Engine::Paxos(instance) = &mut self.engine {
            instance.handle_incoming(message);
        }
        self.note_epoch(now);
    }

    /// Whether a member with this decided index should fetch the missing entries first.
    fn is_far_behind(&self, decided: u64) -> bool {
        let limit = FAR_BEHIND_BYTES + self.rejoin_allowance_bytes();
        let log = self.log.lock();
        decided < log.decided()
            && (decided < log.trimmed() || log.is_heavy(decided, log.decided(), limit))
    }

    /// Handles Accepted messages that waited for this node's disk.
    pub(super) fn handle_held_accepted(&mut self, now: u64) {
        let nodes: Vec<NodeId> = self.peers.keys().copied().collect();
        for node in nodes {
            let ready = self.peers.get_mut(&node).and_then(|peer| {
                let (round, index, _) = peer.held_accepted.as_ref()?;
                let is_ready = self.log.lock().has_accepted(*round, *index);
                is_ready.then(|| peer.held_accepted.take())?
            });
            if let Some((_, _, message)) = ready {
                self.handle_consensus(node, message, now);
            }
        }
    }
}

/// Tells the crate's election of a candidate at once, as the candidate's next heartbeat would.
/// Otherwise two followers that lose their leader both take over, one after the other: the crate
/// compares heartbeats with the promise only after it has decided to take over.
fn note_candidate(instance: &mut Instance, round: u32, ballot: Ballot) {
    let reply = HeartbeatReply {
        round,
        ballot,
        leader: ballot,
        happy: true,
    };
    instance.handle_incoming(CrateMessage::BLE(BLEMessage {
        from: ballot.pid,
        to: instance.get_pid(),
        msg: HeartbeatMsg::Reply(reply),
    }));
}
