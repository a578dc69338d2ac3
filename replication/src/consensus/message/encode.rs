//! Encoding of messages.

use bytes::{BufMut, Bytes, BytesMut};
use omnipaxos::ballot_leader_election::Ballot;
use omnipaxos::messages::Message as Crate;
use omnipaxos::messages::ballot_leader_election::HeartbeatMsg;
use omnipaxos::messages::sequence_paxos::PaxosMsg;
use omnipaxos::storage::SnapshotType;
use omnipaxos::util::{LogSync, SequenceNumber};

use super::*;
use crate::consensus::entry::LogSlot;
use crate::link::SplitPayload;

impl Message {
    /// The bytes that the receiver gets.
    #[cfg(test)]
    pub(crate) fn encode(&self) -> Bytes {
        self.payload().joined()
    }

    /// The bytes to send. They share the newest entry, or the message of the layer above.
    pub(crate) fn payload(&self) -> SplitPayload {
        // Enough for the heads of the frequent messages.
        let mut out = BytesMut::with_capacity(96);
        let mut body = None;
        match self {
            Message::Hello { session, echo } => {
                out.put_u8(HELLO);
                out.put_u64_le(*session);
                out.put_u64_le(*echo);
            }
            Message::Consensus {
                from_session,
                to_session,
                message,
                marks,
            } => {
                if *marks != Marks::default() {
                    let [own, theirs] = [marks.own, marks.theirs].map(Mark::to_number);
                    put_indexes(&mut out, MARKED, &[own, marks.index, theirs]);
                    put_ballot(&mut out, &marks.lineage);
                }
                body = encode_consensus(&mut out, [*from_session, *to_session], message);
            }
            Message::LeaseRequest(terms) => {
                put_numbered(&mut out, LEASE_REQUEST, &terms.ballot, terms.sent_at);
                put_optional(&mut out, terms.length_ns);
            }
            Message::LeaseGrant(terms) => {
                put_numbered(&mut out, LEASE_GRANT, &terms.ballot, terms.sent_at);
                put_optional(&mut out, terms.length_ns);
            }
            Message::LeaseRelease { ballot } => put_numbered(&mut out, LEASE_RELEASE, ballot, 0),
            Message::ConfirmRequest { ballot, round } => {
                put_numbered(&mut out, CONFIRM_REQUEST, ballot, *round);
            }
            Message::Confirm { ballot, round } => put_numbered(&mut out, CONFIRM, ballot, *round),
            Message::ReadRequest { token } => put_indexes(&mut out, READ_REQUEST, &[*token]),
            Message::ReadReply { token, index } => {
                put_indexes(&mut out, READ_REPLY, &[*token, index.0]);
            }
            Message::Lead { above } => put_indexes(&mut out, LEAD, &[u64::from(*above)]),
            Message::Behind { decided } => put_indexes(&mut out, BEHIND, &[decided.0]),
            Message::Fetch {
                behind,
                window_bytes,
            } => {
                put_indexes(&mut out, FETCH, &[behind.0]);
                put_optional(&mut out, *window_bytes);
            }
            Message::Entries {
                behind,
                decided,
                entries,
                origin,
            } => {
                if let Some(Origin { round, mark }) = origin {
                    put_numbered(&mut out, ENTRIES_OF, round, mark.to_number());
                }
                put_indexes(&mut out, ENTRIES, &[behind.0, decided.0]);
                put_entries(&mut out, entries);
            }
            Message::CheckpointNeeded { index, origin } => {
                if let Some(Origin { round, mark }) = origin {
                    put_numbered(&mut out, ENTRIES_OF, round, mark.to_number());
                }
                put_indexes(&mut out, CHECKPOINT_NEEDED, &[index.0]);
            }
            Message::Quiet { terms, end } => {
                put_numbered(&mut out, QUIET, &terms.ballot, terms.sent_at);
                out.put_u64_le(end.0);
                put_optional(&mut out, terms.length_ns);
            }
            Message::Wake => out.put_u8(WAKE),
            Message::Sealed => out.put_u8(SEALED),
            Message::Status(status) => {
                let numbers = [
                    status.applied.0,
                    status.decided.0,
                    status.durable.0,
                    status.checkpoint.0,
                ];
                put_indexes(&mut out, STATUS, &numbers);
                out.put_u8(u8::from(status.is_full));
                out.put_u8(u8::from(status.is_idle));
            }
            Message::Known { decided, promise } => {
                put_numbered(&mut out, KNOWN, promise, decided.0);
            }
            Message::Contradicted { round, index, mark } => {
                put_numbered(&mut out, CONTRADICTED, round, index.0);
                out.put_u64_le(mark.to_number());
            }
            Message::AskTail { behind } => put_indexes(&mut out, ASK_TAIL, &[behind.0]),
            Message::Tail(tail) => {
                put_numbered(&mut out, TAIL, &tail.round, tail.behind.0);
                let [mark, end_mark] = [tail.mark, tail.end_mark].map(Mark::to_number);
                for number in [mark, tail.decided.0, tail.end.0, end_mark] {
                    out.put_u64_le(number);
                }
                put_entries(&mut out, &tail.entries);
            }
            Message::Application(payload) => {
                out.put_u8(APPLICATION);
                body = Some(payload.clone());
            }
        }
        SplitPayload {
            head: out.freeze(),
            body: body.unwrap_or_default(),
        }
    }
}

/// Returns the entry that has to follow `out`, if any.
fn encode_consensus(
    out: &mut BytesMut,
    sessions: [u64; 2],
    message: &Crate<LogSlot>,
) -> Option<Bytes> {
    let kind = match message {
        Crate::BLE(message) => match message.msg {
            HeartbeatMsg::Request(_) => HEARTBEAT_REQUEST,
            HeartbeatMsg::Reply(_) => HEARTBEAT_REPLY,
        },
        Crate::SequencePaxos(message) => kind(&message.msg),
    };
    put_indexes(out, kind, &sessions);
    match message {
        Crate::BLE(message) => match &message.msg {
            HeartbeatMsg::Request(request) => out.put_u32_le(request.round),
            HeartbeatMsg::Reply(reply) => {
                out.put_u32_le(reply.round);
                put_ballot(out, &reply.ballot);
                put_ballot(out, &reply.leader);
                out.put_u8(u8::from(reply.happy));
            }
        },
        Crate::SequencePaxos(message) => return encode_paxos(out, &message.msg),
    }
    None
}

fn kind(message: &PaxosMsg<LogSlot>) -> u8 {
    match message {
        PaxosMsg::PrepareReq(_) => PREPARE_REQUEST,
        PaxosMsg::Prepare(_) => PREPARE,
        PaxosMsg::Promise(_) => PROMISE,
        PaxosMsg::AcceptSync(_) => ACCEPT_SYNC,
        PaxosMsg::AcceptDecide(_) => ACCEPT_DECIDE,
        PaxosMsg::Accepted(_) => ACCEPTED,
        PaxosMsg::NotAccepted(_) => NOT_ACCEPTED,
        PaxosMsg::Decide(_) => DECIDE,
        PaxosMsg::ProposalForward(_)
        | PaxosMsg::Compaction(_)
        | PaxosMsg::AcceptStopSign(_)
        | PaxosMsg::ForwardStopSign(_) => {
            unreachable!("proposals, compaction and reconfiguration do not go through the crate")
        }
    }
}

/// Returns the entry that has to follow `out`, if any.
fn encode_paxos(out: &mut BytesMut, message: &PaxosMsg<LogSlot>) -> Option<Bytes> {
    match message {
        PaxosMsg::PrepareReq(message) => put_ballot(out, &message.n),
        PaxosMsg::Prepare(message) => {
            put_ballot(out, &message.n);
            put_ballot(out, &message.n_accepted);
            out.put_u64_le(message.decided_idx as u64);
            out.put_u64_le(message.accepted_idx as u64);
        }
        PaxosMsg::Promise(message) => {
            put_ballot(out, &message.n);
            put_ballot(out, &message.n_accepted);
            out.put_u64_le(message.decided_idx as u64);
            out.put_u64_le(message.accepted_idx as u64);
            out.put_u8(u8::from(message.log_sync.is_some()));
            if let Some(sync) = &message.log_sync {
                put_log_sync(out, sync);
            }
        }
        PaxosMsg::AcceptSync(message) => {
            put_ballot(out, &message.n);
            put_sequence(out, message.seq_num);
            out.put_u64_le(message.decided_idx as u64);
            put_log_sync(out, &message.log_sync);
        }
        PaxosMsg::AcceptDecide(message) => {
            put_ballot(out, &message.n);
            put_sequence(out, message.seq_num);
            out.put_u64_le(message.decided_idx as u64);
            out.put_u32_le(message.entries.len() as u32);
            let (LogSlot(newest), earlier) = message.entries.split_last()?;
            out.reserve(earlier.iter().map(|entry| entry.0.len() + 4).sum::<usize>() + 4);
            for entry in earlier {
                put_entry(out, &entry.0);
            }
            out.put_u32_le(newest.len() as u32);
            return Some(newest.clone());
        }
        PaxosMsg::Accepted(message) => {
            put_ballot(out, &message.n);
            out.put_u64_le(message.accepted_idx as u64);
        }
        PaxosMsg::NotAccepted(message) => put_ballot(out, &message.n),
        PaxosMsg::Decide(message) => {
            put_ballot(out, &message.n);
            put_sequence(out, message.seq_num);
            out.put_u64_le(message.decided_idx as u64);
        }
        PaxosMsg::ProposalForward(_)
        | PaxosMsg::Compaction(_)
        | PaxosMsg::AcceptStopSign(_)
        | PaxosMsg::ForwardStopSign(_) => {}
    }
    None
}

fn put_numbered(out: &mut BytesMut, kind: u8, ballot: &Ballot, number: u64) {
    out.put_u8(kind);
    put_ballot(out, ballot);
    out.put_u64_le(number);
}

fn put_indexes(out: &mut BytesMut, kind: u8, numbers: &[u64]) {
    out.put_u8(kind);
    for number in numbers {
        out.put_u64_le(*number);
    }
}

fn put_ballot(out: &mut BytesMut, ballot: &Ballot) {
    out.put_u32_le(ballot.config_id);
    out.put_u32_le(ballot.n);
    out.put_u32_le(ballot.priority);
    out.put_u8(ballot.pid as u8);
}

fn put_sequence(out: &mut BytesMut, number: SequenceNumber) {
    out.put_u64_le(number.session);
    out.put_u64_le(number.counter);
}

fn put_entry(out: &mut BytesMut, entry: &Bytes) {
    out.put_u32_le(entry.len() as u32);
    out.extend_from_slice(entry);
}

fn put_entries(out: &mut BytesMut, entries: &[Bytes]) {
    let bytes: usize = entries.iter().map(|entry| entry.len() + 4).sum();
    out.reserve(bytes + 4);
    out.put_u32_le(entries.len() as u32);
    for entry in entries {
        put_entry(out, entry);
    }
}

fn put_slots(out: &mut BytesMut, entries: &[LogSlot]) {
    let bytes: usize = entries.iter().map(|entry| entry.0.len() + 4).sum();
    out.reserve(bytes + 4);
    out.put_u32_le(entries.len() as u32);
    for entry in entries {
        put_entry(out, &entry.0);
    }
}

fn put_log_sync(out: &mut BytesMut, sync: &LogSync<LogSlot>) {
    let (tag, prefix) = match &sync.decided_snapshot {
        None => (0, None),
        Some(SnapshotType::Complete(prefix)) => (1, Some(prefix)),
        Some(SnapshotType::Delta(prefix)) => (2, Some(prefix)),
    };
    out.put_u8(tag);
    if let Some(prefix) = prefix {
        out.put_u64_le(prefix.known);
        put_slots(out, &prefix.tail);
    }
    out.put_u64_le(sync.sync_idx as u64);
    put_slots(out, &sync.suffix);
}

/// Writes a number with which a message may end.
fn put_optional(out: &mut BytesMut, number: Option<u64>) {
    if let Some(number) = number {
        out.put_u64_le(number);
    }
}
