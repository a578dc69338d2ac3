//! Encoding of entries and proposals. Nothing here can fail; the log refuses entries that are too
//! long.

use std::sync::Arc;

use bailiwick_authority::configuration::put_members;
use bailiwick_frame::{Args, Protocol, Splices};
use bailiwick_ids::{ConfigurationId, GroupId, LogIndex, NodeId};
use bailiwick_keyspace::ClockOffset;
use bailiwick_keyspace::Fullness;
use bailiwick_keyspace::codec::{put_bytes, put_varint};
use bytes::Bytes;

use super::super::Member;
use super::{
    AUTHOR, BUDGET, COMMAND, DIGEST, EVICT, EXPIRE, EntryHead, FULL, GENESIS,
    MAX_PENDING_PROPOSALS, MOMENT, OFFSET, Origin, PROPOSAL_HEAD_BYTES, PROXIED_COMMAND,
    PROXIED_TRANSACTION, PipelineHead, ProxiedStep, REFUSE_GROWTH, REPORTER, SEAL, STEP_ANSWERED,
    STEP_COMMAND, TIER_FULL, TIERED_BUDGET, TRANSACTION, USERS, Watched,
};
use crate::author::UserNames;
use crate::commands::{Answers, Keys, MemoryBudget, lookup_logged};

/// Size up to which an argument is copied together with the bytes behind it.
const PADDED_BYTES: usize = 32;
/// Size of the head of a pipeline: a tag, and a number whose highest bit is set.
const PIPELINE_BYTES: usize = 1 + 10;

/// Writes one entry: a head and any number of proposals. The buffer is reused from entry to entry,
/// and holds a complete entry after each proposal.
pub struct EntryWriter<'a> {
    out: &'a mut Vec<u8>,
    splices: Option<&'a mut Splices>,
}

impl<'a> EntryWriter<'a> {
    /// Starts an entry, overwriting what `out` held.
    pub fn new(out: &'a mut Vec<u8>, head: EntryHead) -> Self {
        out.clear();
        out.push(head.level.0);
        out.extend_from_slice(&head.time_ms.to_le_bytes());
        out.extend_from_slice(&head.seed.to_le_bytes());
        Self { out, splices: None }
    }

    /// Puts shared arguments into `splices`, instead of copying them.
    pub fn splice_into(&mut self, splices: &'a mut Splices) {
        self.splices = Some(splices);
    }

    /// Begins a proposal in place; its items are added through the returned writer.
    pub fn proposal(&mut self, origin: Origin, sequence: u64, floor: u64) -> ProposalWriter<'_> {
        let splices = self.splices.as_deref_mut();
        ProposalWriter {
            spliced_before: splices.as_ref().map_or(0, |it| it.bytes()),
            splices,
            ..ProposalWriter::new(self.out, origin, sequence, floor)
        }
    }

    /// Adds proposals that were encoded elsewhere. Bytes from a peer must have passed
    /// [`split_proposals`](super::split_proposals) first.
    pub fn append_encoded(&mut self, proposals: &[u8]) {
        self.out.extend_from_slice(proposals);
    }

    /// Returns the size of the entry so far.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.out.len() + self.splices.as_ref().map_or(0, |it| it.bytes())
    }
}

/// Appends one proposal to a buffer.
#[must_use = "a proposal is complete only after finish"]
pub struct ProposalWriter<'a> {
    out: &'a mut Vec<u8>,
    start: usize,
    items: u32,
    given: Option<(Arc<Answers>, bool)>,
    splices: Option<&'a mut Splices>,
    /// Size of the splices of earlier proposals.
    spliced_before: usize,
}

impl<'a> ProposalWriter<'a> {
    /// Starts a proposal. Panics unless `floor < sequence <= floor + MAX_PENDING_PROPOSALS`.
    pub fn new(out: &'a mut Vec<u8>, origin: Origin, sequence: u64, floor: u64) -> Self {
        assert!(
            floor < sequence,
            "proposal {sequence} is not above its floor {floor}"
        );
        assert!(
            sequence - floor <= MAX_PENDING_PROPOSALS,
            "proposal {sequence} is too far above its floor {floor}"
        );
        let start = out.len();
        out.extend_from_slice(&origin.node.to_le_bytes());
        out.extend_from_slice(&origin.incarnation.to_le_bytes());
        out.extend_from_slice(&sequence.to_le_bytes());
        out.extend_from_slice(&floor.to_le_bytes());
        // Count and length are filled in at the end.
        out.extend_from_slice(&[0; 8]);
        Self {
            out,
            start,
            items: 0,
            given: None,
            splices: None,
            spliced_before: 0,
        }
    }

    /// Returns the number of items so far.
    #[must_use]
    pub fn items(&self) -> u32 {
        self.items
    }

    /// Sets the answers that are logged with the scripts added from now on. If the second value is
    /// true, these scripts may ask for more, except in transactions.
    #[inline]
    pub fn give(&mut self, answers: Option<(Arc<Answers>, bool)>) {
        self.given = answers;
    }

    /// Adds a command.
    #[inline(always)]
    pub fn command(&mut self, database: usize, args: Args<'_>) {
        match (
            &self.given,
            u8::try_from(database),
            u8::try_from(args.len()),
        ) {
            // Numbers of one byte each, as nearly always.
            (None, Ok(database @ ..0x80), Ok(count @ ..0x80)) => {
                self.items += 1;
                self.out.extend_from_slice(&[COMMAND, database, count]);
                for (index, (arg, padded)) in args.iter_padded::<PADDED_BYTES>().enumerate() {
                    let Some(padded) = padded else {
                        self.argument(arg, args.shared(index));
                        continue;
                    };
                    let (end, mut field) = (self.out.len() + 1 + arg.len(), [0; 1 + PADDED_BYTES]);
                    field[0] = arg.len() as u8;
                    field[1..].copy_from_slice(padded);
                    self.out.extend_from_slice(&field);
                    self.out.truncate(end);
                }
            }
            _ => {
                self.item(COMMAND);
                self.body(database, args, true);
            }
        }
    }

    /// Adds a transaction. [`ProposalWriter::transaction_command`] must be called `commands` times
    /// afterwards, for reads too, because any command can be the reason why the transaction is not
    /// run.
    pub fn transaction(&mut self, watched: &[Watched], commands: usize) {
        self.item(TRANSACTION);
        self.watched(watched);
        put_varint(self.out, commands as u64);
    }

    /// Adds a command to the transaction begun last.
    pub fn transaction_command(&mut self, database: usize, args: Args<'_>) {
        self.body(database, args, false);
    }

    /// Adds a command, which may be a read, whose reply is kept in this version of the protocol.
    pub fn proxied(&mut self, protocol: Protocol, database: usize, args: Args<'_>) {
        self.item(PROXIED_COMMAND);
        self.out.push(protocol_number(protocol));
        self.body(database, args, true);
    }

    /// Adds a transaction whose reply is kept in this version of the protocol.
    pub fn proxied_transaction<'s>(
        &mut self,
        protocol: Protocol,
        watched: &[Watched],
        steps: impl ExactSizeIterator<Item = ProxiedStep<'s>>,
    ) {
        self.item(PROXIED_TRANSACTION);
        self.out.push(protocol_number(protocol));
        self.watched(watched);
        put_varint(self.out, steps.len() as u64);
        for step in steps {
            match step {
                ProxiedStep::Command(database, args) => {
                    self.out.push(STEP_COMMAND);
                    self.body(database, args, false);
                }
                ProxiedStep::Answered(reply) => {
                    self.out.push(STEP_ANSWERED);
                    put_bytes(self.out, reply);
                }
            }
        }
    }

    /// Adds an item that refuses all later proxied commands of the entry that need memory.
    pub fn refuse_growth(&mut self) {
        self.item(REFUSE_GROWTH);
    }

    /// Like [`ProposalWriter::refuse_growth`], because values cannot go to disk; from level 8 on.
    pub fn tier_full(&mut self) {
        self.item(TIER_FULL);
    }

    /// Adds the node that reports the entry's keyspace events to Redis Cluster clients; from level 8 on.
    pub fn reporter(&mut self, node: NodeId) {
        self.item(REPORTER);
        put_varint(self.out, node.0);
    }

    /// Adds the group's new clock offset; from level 8 on.
    pub fn clock_offset(&mut self, offset: ClockOffset) {
        self.item(OFFSET);
        self.out.extend_from_slice(&offset.0.to_le_bytes());
    }

    /// Adds whether a prefix is over its `MAXMEMORY` until further notice; from level 7 on.
    pub fn full(&mut self, prefix: &[u8], mark: Option<Fullness>) {
        self.item(FULL);
        put_bytes(self.out, prefix);
        self.out.push(match mark {
            None => 0,
            Some(Fullness::Full) => 1,
            Some(Fullness::Overdrawn) => 2,
        });
    }

    /// Adds the lead of the entry's [moment](super::moment_of) over its time, as its first item; from
    /// level 7 on.
    pub fn moment(&mut self, lead_ms: u64) {
        self.item(MOMENT);
        put_varint(self.out, lead_ms);
    }

    /// Adds the memory that the later commands of the entry may take; from level 7 on.
    pub fn budget(&mut self, budget: MemoryBudget) {
        self.item(match budget.is_tiered {
            true => TIERED_BUDGET,
            false => BUDGET,
        });
        put_varint(self.out, budget.growth_bytes);
        put_varint(self.out, budget.script_bytes);
    }

    /// Adds the author of the following items; 0 for none, which is the default in each proposal.
    pub fn author(&mut self, number: u64) {
        self.item(AUTHOR);
        put_varint(self.out, number);
    }

    /// Adds the users of the following items, who are unknown at the start of each proposal.
    pub fn users(&mut self, users: &UserNames) {
        self.item(USERS);
        put_bytes(self.out, users.as_bytes());
    }

    /// Adds the head of a pipeline, and returns its position.
    pub fn pipeline(&mut self, head: PipelineHead) -> usize {
        self.items += 1;
        self.out.extend_from_slice(&pipeline_item(head));
        self.out.len() - PIPELINE_BYTES
    }

    /// Replaces the head at this position, once its requests are known. It is removed if nothing
    /// follows it.
    pub fn revise_pipeline(&mut self, at: usize, head: PipelineHead) {
        if self.out.len() == at + PIPELINE_BYTES {
            self.items -= 1;
            return self.out.truncate(at);
        }
        self.out[at..at + PIPELINE_BYTES].copy_from_slice(&pipeline_item(head));
    }

    /// Adds the removal of up to `limit` keys that have expired.
    pub fn expire(&mut self, limit: u64) {
        self.item(EXPIRE);
        put_varint(self.out, limit);
    }

    /// Adds the removal of a key to make room.
    pub fn evict(&mut self, database: usize, key: &[u8]) {
        self.item(EVICT);
        put_varint(self.out, database as u64);
        put_bytes(self.out, key);
    }

    /// Adds the first item of a group's log.
    pub fn genesis(&mut self, databases: usize, hash_seed: u64, group: GroupId) {
        self.item(GENESIS);
        put_varint(self.out, databases as u64);
        put_varint(self.out, hash_seed);
        put_varint(self.out, u64::from(group.0));
    }

    /// Adds the end of the current configuration and the members of the next one, at most
    /// `MAX_MEMBERS`.
    pub fn seal(&mut self, configuration: ConfigurationId, members: &[Member]) {
        self.item(SEAL);
        put_members(self.out, configuration, members);
    }

    /// Adds the digest of the state right after the entry at `index`.
    pub fn digest(&mut self, index: LogIndex, digest: u64) {
        self.item(DIGEST);
        put_varint(self.out, index.0);
        self.out.extend_from_slice(&digest.to_le_bytes());
    }

    /// Completes the proposal.
    pub fn finish(self) {
        let at = self.start + PROPOSAL_HEAD_BYTES;
        // A size above four gigabytes cannot be encoded, and need not be: the log refuses such
        // entries.
        let spliced = self.splices.map_or(0, |it| it.bytes()) - self.spliced_before;
        let bytes = u32::try_from(self.out.len() - at + spliced).unwrap_or(u32::MAX);
        self.out[at - 8..at - 4].copy_from_slice(&self.items.to_le_bytes());
        self.out[at - 4..at].copy_from_slice(&bytes.to_le_bytes());
    }

    /// Discards the proposal and restores the buffer.
    pub fn discard(self) {
        self.out.truncate(self.start);
        if let Some(splices) = self.splices {
            splices.truncate(self.start);
        }
    }

    #[inline]
    fn item(&mut self, tag: u8) {
        self.items += 1;
        self.out.push(tag);
    }

    fn watched(&mut self, watched: &[Watched]) {
        put_varint(self.out, watched.len() as u64);
        for watched in watched {
            put_varint(self.out, watched.database as u64);
            put_bytes(self.out, &watched.key);
            put_varint(self.out, watched.state.0);
        }
    }

    fn body(&mut self, database: usize, args: Args<'_>, is_single: bool) {
        put_varint(self.out, database as u64);
        match self.given.as_ref().filter(|_| runs_script(args)) {
            None => put_varint(self.out, args.len() as u64),
            Some((answers, may_ask)) => {
                let mut bytes = Vec::new();
                answers.put(*may_ask && is_single, &mut bytes);
                put_varint(self.out, args.len() as u64 + 2);
                put_bytes(self.out, b"_GIVEN");
                put_bytes(self.out, &bytes);
            }
        }
        for (index, arg) in args.iter().enumerate() {
            self.argument(arg, args.shared(index));
        }
    }

    #[inline]
    fn argument(&mut self, arg: &[u8], shared: Option<&Bytes>) {
        put_varint(self.out, arg.len() as u64);
        match (shared, &mut self.splices) {
            (Some(shared), Some(splices)) => splices.push(self.out.len(), shared.clone()),
            _ => self.out.extend_from_slice(arg),
        }
    }
}

fn pipeline_item(head: PipelineHead) -> [u8; PIPELINE_BYTES] {
    let number = head.number();
    std::array::from_fn(|at| match at {
        0 => AUTHOR,
        1..10 => (number >> (7 * (at - 1))) as u8 | 0x80,
        _ => 1,
    })
}

fn runs_script(args: Args<'_>) -> bool {
    let command = lookup_logged(args);
    command.is_ok_and(|command| command.runs_script() && command.keys != Keys::None)
}

fn protocol_number(protocol: Protocol) -> u8 {
    match protocol {
        Protocol::Resp2 => 2,
        Protocol::Resp3 => 3,
    }
}
