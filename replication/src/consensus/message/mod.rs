//! Messages between the replicas of a group, and their wire format.
//!
//! Format: a kind byte, then fields, little-endian; entries are preceded by their length (u32).
//! Nothing is trusted: a message that cannot be decoded is an error, upon which the link is cut.
//! From level 8, some messages end with an optional number; a lower level is never sent one.
//! Entries are slices of the received buffer, not copies.

mod decode;
mod encode;

use bailiwick_ids::Mark;
use bytes::Bytes;
use omnipaxos::ballot_leader_election::Ballot;
use omnipaxos::messages::Message as Crate;

use super::entry::LogSlot;
use super::mark::{Marks, Origin, Tail};
use crate::LogIndex;

/// A message between two replicas of a group. The configuration it belongs to is sent beside it.
#[derive(Clone, Debug)]
pub(crate) enum Message {
    /// Opens a session between two replicas, which voids everything that either sent before.
    Hello {
        /// The sender's session with the receiver.
        session: u64,
        /// The receiver's session, as far as the sender knows it; 0 if unknown.
        echo: u64,
    },
    /// A message of consensus, within a session.
    Consensus {
        from_session: u64,
        to_session: u64,
        message: Box<Crate<LogSlot>>,
        /// Marks of the sender's log, with a Prepare or a promise. Needs `Feature::LOG_LINEAGE`.
        marks: Marks,
    },
    /// The leader asks for a lease.
    LeaseRequest(LeaseTerms),
    /// The follower grants the lease.
    LeaseGrant(LeaseTerms),
    /// The leader gives up its lease before it hands over.
    LeaseRelease { ballot: Ballot },
    /// The leader asks whether this is still the highest ballot that the receiver knows.
    ConfirmRequest { ballot: Ballot, round: u64 },
    /// The receiver confirms that it is.
    Confirm { ballot: Ballot, round: u64 },
    /// A follower asks which index it must have applied before it may answer reads.
    ReadRequest { token: u64 },
    /// The leader's answer to [`Message::ReadRequest`].
    ReadReply { token: u64, index: LogIndex },
    /// Asks the receiver to become leader, or to renew its leadership, above this ballot number.
    Lead { above: u32 },
    /// The receiver is too far behind for consensus; it should fetch decided entries first.
    Behind { decided: LogIndex },
    /// Asks for the decided entries behind this one.
    Fetch {
        behind: LogIndex,
        /// The number of bytes that may be in flight; `None` asks for one step.
        window_bytes: Option<u64>,
    },
    /// Decided entries, and the decided index of the sender.
    Entries {
        behind: LogIndex,
        decided: LogIndex,
        entries: Vec<Bytes>,
        /// Needs `Feature::LOG_LINEAGE`.
        origin: Option<Origin>,
    },
    /// The log does not reach back that far, but there is a checkpoint at this index.
    CheckpointNeeded {
        index: LogIndex,
        /// Not sent below level 8.
        origin: Option<Origin>,
    },
    /// The sender is in a later configuration.
    Sealed,
    /// The sender's periodic report about itself.
    Status(Status),
    /// The decided log that the receiver had on disk, and the highest ballot that it promised to
    /// the sender.
    Known { decided: LogIndex, promise: Ballot },
    /// The log that counts, which was accepted in this round, differs from the receiver's decided
    /// log at this index.
    Contradicted {
        round: Ballot,
        index: LogIndex,
        mark: Mark,
    },
    /// The sender has lost a part of its log, and asks for the receiver's entries behind this one.
    AskTail { behind: LogIndex },
    /// The answer to [`Message::AskTail`]. These four messages need `Feature::LOG_LINEAGE`.
    Tail(Tail),
    /// The leader lets the group fall quiet, with its log at this end. From level 7.
    Quiet {
        /// The lease that each beat renews. Its time is the token of this time of quiet.
        terms: LeaseTerms,
        end: LogIndex,
    },
    /// The sender is not quiet. From level 7.
    Wake,
    /// A message of the layer above.
    Application(Bytes),
}

/// A lease that is requested or granted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaseTerms {
    pub(crate) ballot: Ballot,
    /// The time of the request, on the leader's clock.
    pub(crate) sent_at: u64,
    /// Its length in nanoseconds, if that is not the minimum.
    pub(crate) length_ns: Option<u64>,
}

/// A member's report about itself to the others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// Its last applied entry.
    pub applied: LogIndex,
    /// The last entry that it knows to be decided.
    pub decided: LogIndex,
    /// The last entry that it has on disk.
    pub durable: LogIndex,
    /// The index of its newest checkpoint.
    pub checkpoint: LogIndex,
    /// True if its disk takes no more writes.
    pub is_full: bool,
    /// True if it cannot take part in consensus at present: it is catching up, or is no member.
    pub is_idle: bool,
}

/// Bytes that are no message of this version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed message at byte {0}")]
pub struct MessageError(pub usize);

const HELLO: u8 = 1;
const LEASE_REQUEST: u8 = 2;
const LEASE_GRANT: u8 = 3;
const LEASE_RELEASE: u8 = 4;
const CONFIRM_REQUEST: u8 = 5;
const CONFIRM: u8 = 6;
const READ_REQUEST: u8 = 7;
const READ_REPLY: u8 = 8;
const LEAD: u8 = 9;
const BEHIND: u8 = 10;
const FETCH: u8 = 11;
const ENTRIES: u8 = 12;
const CHECKPOINT_NEEDED: u8 = 13;
const SEALED: u8 = 14;
const STATUS: u8 = 15;
const APPLICATION: u8 = 16;
const KNOWN: u8 = 17;
const CONTRADICTED: u8 = 18;
const ASK_TAIL: u8 = 19;
const TAIL: u8 = 20;
const ENTRIES_OF: u8 = 21;
const QUIET: u8 = 22;
const WAKE: u8 = 23;
const HEARTBEAT_REQUEST: u8 = 32;
const HEARTBEAT_REPLY: u8 = 33;
const PREPARE_REQUEST: u8 = 34;
const PREPARE: u8 = 35;
const PROMISE: u8 = 36;
const ACCEPT_SYNC: u8 = 37;
const ACCEPT_DECIDE: u8 = 38;
const ACCEPTED: u8 = 39;
const NOT_ACCEPTED: u8 = 40;
const DECIDE: u8 = 41;
/// Followed by marks, and then by the message they belong to.
const MARKED: u8 = 42;

impl Message {
    /// Whether it may overtake messages that were sent before it.
    pub(crate) fn is_urgent(&self) -> bool {
        match self {
            Message::Consensus { message, .. } => matches!(**message, Crate::BLE(_)),
            Message::LeaseRequest { .. }
            | Message::LeaseGrant { .. }
            | Message::ConfirmRequest { .. }
            | Message::Confirm { .. }
            | Message::Quiet { .. }
            | Message::Wake
            | Message::Status(_) => true,
            _ => false,
        }
    }

    /// Whether it is a sign of work, which a quiet replica wakes for.
    pub(crate) fn stirs(&self) -> bool {
        match self {
            Message::Consensus { message, .. } => !matches!(**message, Crate::BLE(_)),
            Message::LeaseGrant { .. } | Message::Status(_) | Message::Application(_) => false,
            _ => true,
        }
    }

    /// Whether it may wait behind others without harm.
    pub(crate) fn is_bulk(&self) -> bool {
        matches!(
            self,
            Message::Fetch { .. } | Message::Entries { .. } | Message::Tail(_)
        )
    }
}
