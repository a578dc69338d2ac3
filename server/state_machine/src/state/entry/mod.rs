//! The log entry: the input of the state machine.
//!
//! ```text
//! entry     = level u8 | time in ms i64 | random seed u64 | proposal*
//! proposal  = origin node u32 | incarnation u64 | sequence u64 | floor u64
//!           | items u32 | bytes of items u32 | item*
//! item      = COMMAND database argument*            one command
//!           | TRANSACTION watched* command*         all or nothing after the watches are checked
//!           | EXPIRE limit                          remove expired keys
//!           | EVICT database key                    evict a key to free memory
//!           | GENESIS databases hash-seed group     begins every log
//!           | SEAL configuration members            the next membership of the group
//!           | DIGEST index digest u64               digest of the state
//!           | REFUSE_GROWTH                         refuse proxied items that need memory
//!           | PROXIED protocol u8 database argument*       a command whose reply is kept
//!           | PROXIED_TRANSACTION protocol u8 watched* step*   a transaction whose reply is
//!           | AUTHOR number                         client that makes the following changes
//!           | AUTHOR 2^63 + 4 requests + flags      the following requests are one pipeline
//!           | BUDGET growth script                  memory for the following items, in bytes
//!           | MOMENT milliseconds                   lead of the entry's moment over its time
//!           | FULL prefix mark u8                   a prefix has room (0), is full (1) or overdrawn (2)
//!           | TIER_FULL                             like REFUSE_GROWTH, because values cannot go to disk
//!           | REPORTER node                         it sends the entry's events to cluster clients
//!           | OFFSET milliseconds i64               visible time minus log time, from here on
//!           | TIERED_BUDGET growth script           like BUDGET, if keys without a rule can go to disk
//!           | FAILED write call error               a call of this proposal meets damage, and fails
//!           | TOO_LONG request                      refuse this request of the proposal: its reply would not fit
//!           | USERS names                           on whose behalf the following requests are made
//! ```
//!
//! Fixed-size numbers are little-endian, the others LEB128; byte strings are preceded by their
//! length. Commands are stored as the client sent them, without translation: apply is a pure
//! function of the state and the entry, whose time and seed replace the clock and random numbers.
//!
//! **Forwarding.** A node that does not lead encodes its clients' writes as a proposal
//! ([`ProposalWriter`]) and sends these bytes; the leader reads only the heads
//! ([`split_proposals`]) and copies the bytes into an entry ([`EntryWriter::append_encoded`]). The
//! length of the items allows skipping them, there and when an entry is applied.
//!
//! **Sequences.** An origin numbers its proposals from 1. The floor says that all proposals up to
//! it are finished at the origin and will not be sent again, so `floor < sequence`, and
//! `sequence - floor <= MAX_PENDING_PROPOSALS` bounds what every replica has to remember of an origin.
//! A proposal that breaks this is malformed.
//!
//! **Proxied items** are reads and writes of a client whose node is not a member of the group.
//! Every replica runs all of them and keeps the replies ([`Origins`](super::Origins)).
//!
//! **Authors** are only recorded for clients that do not want to be notified of their own changes,
//! so that their nodes can recognize these changes. No state depends on it.
//!
//! **Users** ([`UserNames`](crate::author::UserNames)) are named once all nodes have level 9, so
//! the first of them may stand in an entry of level 8, which no earlier build will read.
//!
//! **Pipelines** ([`PipelineHead`]) are written as authors that no client has. So they may be proposed
//! to a group of any level and build, which ignores them below level 7. From level 8, bits 34 to 62
//! hold [`PipelineHead::tracked`].
//!
//! **Levels.** An entry's first byte is its version and also the [`Level`] whose rules apply to it:
//! the effect of a logged command on the state may differ between levels, and a command that was
//! introduced with a level ([`Flag::Level6`](crate::commands::Flag::Level6)) does not occur in
//! entries below it. So replicas of two builds do the same with each entry, and a log is replayed
//! as it was first run. A leader writes entries that all members can read
//! ([`State::next_level`](super::State::next_level)).
//!
//! **Version 8** had no FAILED, TOO_LONG or USERS. **Version 7** had no TIER_FULL, REPORTER, OFFSET or
//! TIERED_BUDGET, and no overdrawn prefixes.
//! **Versions 5 and 6** had no BUDGET, MOMENT or FULL. **Version 4** had no AUTHOR. **Version 3** had no
//! REFUSE_GROWTH. **Version 2** had no group in its GENESIS, as there was only group 0, and left
//! reads out of transactions; it had no fencing. **Version 1**, which single nodes wrote, had
//! neither floor nor length, counted sequences from 0 and never sent anything twice. Its sequence
//! `n` is read as sequence `n + 1` with floor `n`.
//!
//! A decoding error means that the bytes were written by another version, are no entry at all, or
//! come from a faulty peer. No input makes the decoder panic or use more memory than a small
//! multiple of its size. Damaged bytes are detected by the log and by the links, which carry
//! checksums.

mod failures;
mod heads;
mod read;
#[cfg(test)]
mod tests;
mod write;

pub use failures::with_failures;
pub(super) use failures::with_refusals;
pub use heads::{
    ProposalHead, Proposals, decode_head, decode_proposal_head, is_seal, may_move_keys, moment_of,
    proposals_of, split_proposals,
};
pub(crate) use read::{ItemReader, LoggedCall, LoggedItem, LoggedStep, LoggedTransaction};
pub use write::{EntryWriter, ProposalWriter};

use bailiwick_frame::{Args, Splices};
use bailiwick_ids::Level;
use bailiwick_keyspace::WatchState;

/// Newest version of this format. All versions from 1 on can be read.
pub const ENTRY_VERSION: u8 = Level::CURRENT.0;

/// Maximum distance of a proposal's sequence from its floor.
pub const MAX_PENDING_PROPOSALS: u64 = 1 << 20;

/// Size of a proposal's head in bytes.
pub const PROPOSAL_HEAD_BYTES: usize = 4 + 8 + 8 + 8 + 4 + 4;

const COMMAND: u8 = 1;
const TRANSACTION: u8 = 2;
const EXPIRE: u8 = 3;
const EVICT: u8 = 4;
const GENESIS: u8 = 5;
const SEAL: u8 = 6;
const DIGEST: u8 = 7;
const PROXIED_COMMAND: u8 = 8;
const PROXIED_TRANSACTION: u8 = 9;
const REFUSE_GROWTH: u8 = 10;
const AUTHOR: u8 = 11;
const BUDGET: u8 = 12;
const MOMENT: u8 = 13;
const FULL: u8 = 14;
const TIER_FULL: u8 = 15;
const REPORTER: u8 = 16;
const OFFSET: u8 = 17;
const TIERED_BUDGET: u8 = 18;
const FAILED: u8 = 19;
const TOO_LONG: u8 = 20;
const USERS: u8 = 21;

/// The bit of an author that makes it the head of a pipeline.
const PIPELINE: u64 = 1 << 63;
/// The position of [`PipelineHead::tracked`] in such an author.
const TRACKED_SHIFT: u32 = 34;

const STEP_COMMAND: u8 = 0;
const STEP_ANSWERED: u8 = 1;

/// Bit that marks the node of an origin whose proposals are executed by a group of which it need
/// not be a member. Node ids are below it.
pub const PROXIED: u32 = 0x8000_0000;

/// The bytes of an entry. Where it was built, its large arguments may still be in buffers of their
/// own; the log gets them in their places.
#[derive(Clone, Copy)]
pub struct EntryBytes<'a> {
    pub buffer: &'a [u8],
    pub splices: &'a Splices,
}

static NO_SPLICES: Splices = Splices::new();

impl<'a, T: AsRef<[u8]> + ?Sized> From<&'a T> for EntryBytes<'a> {
    fn from(whole: &'a T) -> Self {
        Self {
            buffer: whole.as_ref(),
            splices: &NO_SPLICES,
        }
    }
}

/// Source of a proposal: a node since one of its starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Origin {
    pub node: u32,
    /// Number of the node's start.
    pub incarnation: u64,
}

impl Origin {
    /// Whether the group keeps its replies to this origin.
    #[must_use]
    pub fn is_proxied(self) -> bool {
        self.node & PROXIED != 0
    }
}

/// Precedes consecutive requests of one client. From level 7 on, those behind one that is not
/// served are [postponed](bailiwick_authority::authority::NotServed::Postponed).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PipelineHead {
    /// The number of its commands and transactions in the log.
    pub requests: u32,
    /// True if one of them follows a read that is not logged. Other replicas cannot tell whether that
    /// read meets a lock, so all requests are postponed if the group has any.
    pub hides_reads: bool,
    /// True if its transactions may run across groups.
    pub is_atomic: bool,
    /// From level 8 on: the number of following proxied requests whose replies are kept together
    /// with the keys that their scripts read. `requests` is 0 if they need no order.
    pub tracked: u32,
}

impl PipelineHead {
    fn number(self) -> u64 {
        let flags = u64::from(self.hides_reads) << 1 | u64::from(self.is_atomic);
        PIPELINE | u64::from(self.tracked) << TRACKED_SHIFT | u64::from(self.requests) << 2 | flags
    }

    fn of_number(number: u64) -> Self {
        Self {
            requests: (number >> 2) as u32,
            hides_reads: number & 2 != 0,
            is_atomic: number & 1 != 0,
            tracked: ((number & !PIPELINE) >> TRACKED_SHIFT) as u32,
        }
    }
}

/// One step of a proxied transaction.
#[derive(Clone, Copy)]
pub enum ProxiedStep<'a> {
    /// A command for this database.
    Command(usize, Args<'a>),
    /// The reply of a command that has run already.
    Answered(&'a [u8]),
}

/// Level, time and random seed of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryHead {
    /// The level whose rules apply.
    pub level: Level,
    /// Log time in milliseconds since 1970; never decreases from entry to entry.
    pub time_ms: i64,
    /// Seed for the random numbers of the entry's commands.
    pub seed: u64,
}

/// A key watched by a transaction, with its state at that time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Watched {
    pub database: usize,
    pub key: Vec<u8>,
    /// Its state when WATCH was executed.
    pub state: WatchState,
}
