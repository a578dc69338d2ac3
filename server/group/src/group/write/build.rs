//! Builds log entries, for a leader and for a node that runs alone.
//!
//! An entry holds the group's own [`Housekeeping`], as a proposal that is sent once and gets no
//! answer, and then the proposals of clients.
//!
//! Invariant: the times of the entries never decrease.

use std::borrow::Cow;

use bailiwick_authority::policy::FEED_DATABASE;
use bailiwick_authority::transactions::Key;
use bailiwick_frame::{RequestBuf, Splices};
use bailiwick_keyspace::{AccessClock, ClockOffset};
use bailiwick_replication::consensus::Member;
use bailiwick_replication::{ConfigurationId, Feature, GroupId, Level, LogIndex};
use bailiwick_state_machine::commands::Shortage;
use bailiwick_state_machine::state::{
    EntryBytes, EntryHead, EntryWriter, MAX_DATABASES, Origin, ProposalWriter, State,
};
use bytes::Bytes;

use super::eviction::{EvictionPlan, make_room};
use super::limits::{LimitKeeper, LimitPlan};
use crate::group::Shared;

/// Proposals beyond this many bytes go into the next entry.
pub(crate) const ENTRY_TARGET_BYTES: usize = 8 << 20;
/// Room for the heads of an entry and of its first proposals.
const HEADS_BYTES: usize = 256;

/// Builds the entries of one group on this node.
pub(crate) struct EntryBuilder {
    /// Generator of the entries' seeds.
    random: fastrand::Rng,
    /// The time of the last entry.
    time_ms: i64,
    /// The offset that it set. An entry that a full disk refuses is built again and again.
    clock_offset: Option<ClockOffset>,
    limits: LimitKeeper,
    /// True if a round has run since the last vote, although memory was short.
    pub(crate) has_overdrawn: bool,
}

/// What the orderer of the log knows about the next entry.
pub(crate) struct Draft<'a> {
    pub(crate) level: Level,
    /// The group's time.
    pub(crate) now_ms: i64,
    /// Origin, sequence and floor of the proposal for the housekeeping.
    pub(crate) own: (Origin, u64, u64),
    pub(crate) housekeeping: Housekeeping<'a>,
    /// Size of the requests that wait; `None` if there are none, or none that may need memory.
    pub(crate) request_bytes: Option<usize>,
    /// The part of them that stays in its buffers.
    pub(crate) spliced_bytes: usize,
    /// Number of earlier entries that the state lacks, and that may have changed the keys.
    pub(crate) entries_in_flight: u64,
}

/// The items that the orderer of the log adds by itself.
#[derive(Default)]
pub(crate) struct Housekeeping<'a> {
    pub(crate) genesis: Option<Genesis>,
    /// The group's new offset.
    pub(crate) clock_offset: Option<ClockOffset>,
    /// Internal commands, for database 0.
    pub(crate) commands: &'a [RequestBuf],
    /// A digest of the state after this entry.
    pub(crate) digest: Option<(LogIndex, u64)>,
    /// The next configuration. It must be the only item of its entry.
    pub(crate) seal: Option<(ConfigurationId, &'a [Member])>,
    /// The moment that it shares with the other entries of a joint commit.
    pub(crate) joint_moment_ms: Option<i64>,
    /// The keys that must not be evicted; sorted.
    pub(crate) spared: &'a [Key],
}

/// The first item of a log.
#[derive(Clone, Copy)]
pub struct Genesis {
    pub databases: usize,
    /// Seed of the tables' hash function.
    pub hash_seed: u64,
    /// The group that owns the log.
    pub group: GroupId,
}

/// A new entry.
pub(crate) struct BuiltEntry {
    pub(crate) bytes: Bytes,
    /// The large arguments, which stay in their buffers.
    pub(crate) splices: Splices,
    /// True if it uses the sequence of [`Draft::own`].
    pub(crate) has_housekeeping: bool,
    /// True if the housekeeping alone would need an entry, as an eviction does.
    pub(crate) has_work: bool,
}

impl BuiltEntry {
    /// The pieces that make up the entry.
    pub(crate) fn pieces(&self) -> Cow<'_, [Bytes]> {
        if self.splices.is_empty() {
            return std::slice::from_ref(&self.bytes).into();
        }
        let parts = self.splices.parts(self.bytes.len());
        let pieces = parts.flat_map(|(part, value)| [Some(self.bytes.slice(part)), value.cloned()]);
        pieces.flatten().collect()
    }

    /// The entry in one buffer, which takes a copy if it has several pieces.
    pub(crate) fn joined(&self) -> Bytes {
        match self.splices.is_empty() {
            true => self.bytes.clone(),
            false => self.pieces().concat().into(),
        }
    }

    pub(crate) fn as_entry(&self) -> EntryBytes<'_> {
        EntryBytes {
            buffer: &self.bytes,
            splices: &self.splices,
        }
    }
}

impl EntryBuilder {
    pub(crate) fn new(seed: u64) -> Self {
        let random = fastrand::Rng::with_seed(seed);
        Self {
            random,
            time_ms: 0,
            clock_offset: None,
            limits: LimitKeeper::default(),
            has_overdrawn: false,
        }
    }

    /// Builds an entry; `None` if it would do nothing. `add` appends the next proposal of clients, or
    /// returns false. It is told whether memory is short.
    pub(crate) fn build(
        &mut self,
        shared: &Shared,
        draft: &Draft<'_>,
        mut add: impl FnMut(&mut EntryWriter<'_>, bool) -> bool,
    ) -> Option<BuiltEntry> {
        let state = shared.state.read();
        let head = EntryHead {
            level: draft.level,
            time_ms: draft.now_ms.max(self.time_ms).max(state.time_ms),
            seed: self.random.u64(..),
        };
        let mut room = match draft.request_bytes {
            Some(_) => self.make_room(shared, &state, head.time_ms, draft.housekeeping.spared),
            None => EvictionPlan::default(),
        };
        let joint_moment_ms = draft.housekeeping.joint_moment_ms;
        // Memory may have become short since the vote, but the other shards run their parts.
        self.has_overdrawn |= room.short && joint_moment_ms.is_some();
        room.short &= joint_moment_ms.is_none();
        self.limits.land(&state, draft.entries_in_flight);
        // The same goes for the mark of a full prefix. It waits for the next entry, which is no round's.
        let limits = match draft.request_bytes.filter(|_| joint_moment_ms.is_none()) {
            Some(bytes) if state.keyspace.ledger.has_due() => self.limits.plan(
                &state,
                shared,
                (head.time_ms, head.seed),
                bytes,
                draft.entries_in_flight,
            ),
            _ => LimitPlan::default(),
        };
        let group = state.authority.group();
        drop(state);
        if draft.entries_in_flight > 0 {
            room.victims.clear();
        }
        let copied_bytes = draft.request_bytes.map_or(0, |it| it - draft.spliced_bytes);
        let mut entry = Vec::with_capacity(copied_bytes.min(ENTRY_TARGET_BYTES) + HEADS_BYTES);
        let mut splices = Splices::new();
        let mut writer = EntryWriter::new(&mut entry, head);
        writer.splice_into(&mut splices);
        let (origin, sequence, floor) = draft.own;
        let mut own = writer.proposal(origin, sequence, floor);
        // A seal is the only item of its entry, and changes no key.
        let may_lead = head.level.has(Feature::CAUSAL_CLOCK) && draft.housekeeping.seal.is_none();
        if let Some(clock) = shared.hooks.causal_clock.filter(|_| may_lead)
            && let lead_ms @ 1.. = joint_moment_ms
                .unwrap_or_else(|| clock.moment_at(head.time_ms))
                .abs_diff(head.time_ms)
        {
            own.moment(lead_ms);
        }
        let idle_items = own.items();
        draft.housekeeping.write(&mut own);
        for trim in limits.trims.iter().chain(&room.trims) {
            own.command(FEED_DATABASE, trim.command().get(0));
        }
        for victim in limits.victims.iter().chain(&room.victims) {
            own.evict(victim.database, &victim.key);
        }
        for (prefix, mark) in &limits.marks {
            own.full(prefix, *mark);
        }
        let has_work = own.items() > idle_items;
        if room.short {
            match shared.shortage() {
                Shortage::TierDisk if head.level.has(Feature::PAGING) => own.tier_full(),
                _ => own.refuse_growth(),
            }
        }
        if let Some(budget) = room
            .budget
            .filter(|_| head.level.has(Feature::MEMORY_BUDGETS))
        {
            own.budget(budget);
        }
        if head.level.has(Feature::PAGING)
            && draft.housekeeping.seal.is_none()
            && let Some(node) = shared.choose_reporter(group)
        {
            own.reporter(node);
        }
        let has_housekeeping = own.items() > 0;
        match has_housekeeping {
            true => own.finish(),
            false => own.discard(),
        }
        let own_bytes = writer.bytes();
        while writer.bytes() - own_bytes < ENTRY_TARGET_BYTES && add(&mut writer, room.short) {}
        if !has_work && writer.bytes() == own_bytes {
            return None;
        }
        self.time_ms = head.time_ms;
        let clock_offset = draft.housekeeping.clock_offset;
        if std::mem::replace(&mut self.clock_offset, clock_offset) != clock_offset
            && let Some(offset) = clock_offset
        {
            tracing::warn!(
                group = shared.name(),
                offset_ms = offset.0,
                "the system clock was stepped; the group's clock offset changes, and keys keep their \
                 time to live"
            );
        }
        // A log may keep it in memory and counts only its length. Reads took no room in it.
        entry.shrink_to(2 * entry.len() + HEADS_BYTES);
        Some(BuiltEntry {
            bytes: entry.into(),
            splices,
            has_housekeeping,
            has_work,
        })
    }

    /// The time of the last entry that was built.
    pub fn time_ms(&self) -> i64 {
        self.time_ms
    }

    /// Finds the feeds to trim and the keys to evict before a write, and whether that is enough.
    pub(crate) fn make_room(
        &mut self,
        shared: &Shared,
        state: &State,
        now_ms: i64,
        spared: &[Key],
    ) -> EvictionPlan {
        let tuning = shared.tuning();
        if tuning.max_memory_bytes == 0 || state.upstream.is_following() {
            return EvictionPlan::default();
        }
        let clock = AccessClock::new(tuning.access, now_ms, self.random.u64(..));
        let (allowance, random) = (shared.allowance(&tuning), || self.random.u64(..));
        let allowance = allowance.with_credit(shared.memory.feed_credit());
        let allowance = allowance.less(state.authority.transactions.memory_bytes() as u64);
        let trims = shared.feeds_to_trim(state, now_ms);
        let allowance = allowance.more(trims.iter().map(|it| it.freed_bytes).sum());
        let mut room = make_room((state, spared), allowance, &tuning, &clock, random);
        room.trims = trims;
        if let Some(budget) = &mut room.budget {
            // A member's other groups see the same free memory, and may be using it at this moment.
            budget.growth_bytes /= shared.memory.most_sharers();
        }
        room
    }
}

impl Housekeeping<'_> {
    fn write(&self, writer: &mut ProposalWriter<'_>) {
        if let Some((configuration, members)) = self.seal {
            writer.seal(configuration, members);
        }
        if let Some(it) = self.genesis {
            writer.genesis(it.databases.min(MAX_DATABASES), it.hash_seed, it.group);
        }
        if let Some(offset) = self.clock_offset {
            writer.clock_offset(offset);
        }
        for command in self.commands {
            writer.command(0, command.get(0));
        }
        if let Some((index, digest)) = self.digest {
            writer.digest(index, digest);
        }
    }
}
