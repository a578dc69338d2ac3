//! Chooses the values that go to disk, and those that come back for good.
//!
//! A walk goes round all segments, like the hand of a clock. Each step looks at a few hundred values in
//! memory and gives up the least used quarter. Values that were read for a single request go first, so a
//! scan does not push out those that are in use.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bailiwick_ids::{Feature, Level, LogIndex};
use bailiwick_keyspace::{
    AccessClock, AccessPolicy, ColdValue, Entry, Object, PageStore, Segment, SegmentCursor,
    TierMove,
};

use super::page_moves::{PageMove, needs_conversion};
use super::residue::{LastResort, Residue};
use super::watched::WatchedValues;
use super::{SpillStep, Tier};
use crate::state::State;

/// A step ends after so many values that could go, or so many segments and keys.
const STEP_CANDIDATES: usize = 512;
const STEP_LOOKS: usize = 2048;
/// It moves at most so much, and one value.
const STEP_BYTES: u64 = 1 << 20;
/// One candidate in this many goes.
const VICTIM_SHARE: usize = 4;
/// Longer keys and larger values go to disk only in pages.
const KEY_MAX_BYTES: usize = 1024;
const VALUE_MAX_BYTES: usize = 64 << 20;
/// While memory is short, one part in this many of a group's is left to the cache of pages, and
/// another to the watched values.
const PAGES_SHARE: u64 = 4;
/// A queue that is mostly on disk keeps no more in memory. The rest would get there anyway, and
/// checkpoints would write it, too.
const BACKLOG_HOT_BYTES: usize = 8 << 20;
/// A paged value counts as idle after so many seconds.
const IDLE_S: u32 = 60;

/// A walk counts as exhausted after so many rounds that have changed nothing. The last resorts take fewer.
const FRUITLESS_ROUNDS: u32 = 8;

/// What a step is to achieve.
#[derive(Clone, Copy)]
pub struct SpillGoal<'a> {
    /// The memory to free.
    pub excess_bytes: u64,
    /// True if writes would soon be refused, or keys evicted.
    pub is_near_maxmemory: bool,
    /// The room on the disk; `None` if only values that have a copy there can go.
    pub writable_bytes: Option<u64>,
    /// True if there is memory for values to come back.
    pub has_room: bool,
    pub clock: &'a AccessClock,
}

/// The walk of a tier.
#[derive(Default)]
pub struct SpillWalk {
    cursor: SegmentCursor,
    /// Whether this round has found anything that could go, or has to come back.
    has_found: bool,
    has_recalled: bool,
    /// The same for the last round, and whether stubs were made during it.
    is_exhausted: bool,
    is_settled: bool,
    /// A state that is being loaded had nothing to spill, and is left alone up to this size.
    spared_bytes: u64,
    watched: WatchedValues,
    /// The size of the pages that it has passed in the present table.
    table_page_bytes: u64,
    residue: Residue,
    /// The last entry and the least memory at the end of the rounds since that entry.
    least_memory: Option<(LogIndex, usize)>,
    fruitless_rounds: u32,
}

/// A value in memory that could go.
struct Candidate<'a> {
    coldness: u32,
    at: SegmentCursor,
    segment: &'a Segment,
    entry: &'a Entry,
    /// False if it would go as a whole.
    in_pages: bool,
}

impl Candidate<'_> {
    /// The memory that it can free without the last resort.
    fn ordinary_bytes(&self) -> u64 {
        let usage = self.entry.page_usage();
        let bytes = match self.entry.cold_value() {
            Some(value) => value.memory_bytes(),
            None if usage.pages > 0 => usage.hot_bytes,
            None => self.entry.memory_bytes(),
        };
        bytes as u64
    }
}

impl SpillWalk {
    /// Whether the last round has found nothing that could go, and this one neither.
    #[must_use]
    pub fn is_exhausted(&self) -> bool {
        self.is_exhausted && !self.has_found
    }

    /// Whether it has nothing to do unless memory is short.
    #[must_use]
    pub fn is_settled(&mut self, tier: &Tier, state: &State) -> bool {
        self.is_settled
            && !tier.has_new_work.load(Relaxed)
            && !self
                .watched
                .entries(&state.keyspace)
                .iter()
                .any(|it| is_hot_backlog(it.1))
    }

    /// Makes it go round again, after the rules or the free memory have changed.
    pub fn unsettle(&mut self) {
        (self.is_settled, self.has_recalled) = (false, true);
    }

    /// Chooses the next moves.
    pub fn plan(&mut self, tier: &Arc<Tier>, state: &State, goal: SpillGoal<'_>) -> SpillStep {
        tier.seed.store(state.keyspace.seed(), Relaxed);
        (tier.keeps_access_clocks).store(state.level.has(Feature::PAGING), Relaxed);
        let (mut step, mut candidates, mut looks) = (SpillStep::default(), Vec::new(), 0);
        let policies = state.authority.policies();
        let is_tiered = |key: &[u8]| policies.stores_on_disk(key).unwrap_or(tier.takes_all_keys);
        let mut recalled_bytes = 0;
        let (has_pages, level) = (tier.usage().pages > 0, state.level);
        let page_room = goal
            .writable_bytes
            .filter(|_| state.level.has(Feature::PAGING));
        let can_page =
            |entry: &Entry| page_room.is_some_and(|room| can_go_in_pages(entry, tier, room, level));
        let last_resort = self.residue.last_resort;
        self.plan_pages(
            tier,
            state,
            goal,
            &|it| is_tiered(it.key()) && can_page(it),
            &mut step,
        );
        while candidates.len() < STEP_CANDIDATES
            && looks < STEP_LOOKS
            && recalled_bytes < STEP_BYTES
        {
            let Some(segment) = state.keyspace.next_segment(&mut self.cursor) else {
                step.ends_round = true;
                break;
            };
            let (at, cold) = (self.cursor, segment.cold_keys());
            let mut offer = |entry, coldness, in_pages| {
                candidates.push(Candidate {
                    coldness,
                    at,
                    segment,
                    entry,
                    in_pages,
                })
            };
            looks += 1;
            if goal.excess_bytes > 0 || cold.is_some() || has_pages {
                segment.prefetch_all();
                for entry in segment.resident() {
                    let has_copy = || cold.is_some_and(|it| it.copy_of(entry).is_some());
                    looks += 1;
                    let is_paged = has_pages && self.note_pages(at, entry, level, &mut step);
                    if !is_tiered(entry.key()) {
                        step.add_if(has_copy(), at, entry, TierMove::Recall);
                        if is_paged && !goal.has_room {
                            // The cache grows into all the room that there is.
                            let released = tier.page_cache.lock().release(u64::MAX, Some(0));
                            self.has_recalled |= released > 0;
                        } else if is_paged && recalled_bytes < STEP_BYTES {
                            step.add_pages(at, entry, PageMove::recall(STEP_BYTES as usize));
                            recalled_bytes += STEP_BYTES.min(entry.booked_bytes());
                        }
                    } else if can_page(entry) {
                        if is_queue(entry) {
                            self.watched.offer(at, entry);
                        }
                        offer(entry, coldness(entry, goal.clock), true);
                    } else if can_go_whole(entry, level)
                        && (goal.writable_bytes.is_some() || has_copy())
                        && (!is_paged || last_resort >= last_resort_for(entry, goal.clock))
                    {
                        offer(entry, coldness(entry, goal.clock), false);
                    }
                }
            }
            if let Some(known) = state.keyspace.page_bytes_at_table_end(at) {
                let bytes = std::mem::take(&mut self.table_page_bytes);
                step.table_sizes
                    .extend((bytes != known).then_some((at, bytes)));
            }
            let Some(cold) = cold else { continue };
            for (stub, value) in cold.lent().filter_map(|it| Some((it, it.cold_value()?))) {
                looks += 1;
                if value.is_loaded() && (value.is_reused() || goal.has_room) {
                    step.add_if(true, at, stub, TierMove::Warm);
                    self.has_found = true;
                } else if !value.is_loaded() {
                    // A request that waits for the value holds a clone.
                    step.add_if(!stub.is_shared(), at, stub, TierMove::Forget);
                } else if !stub.is_shared() {
                    offer(stub, u32::MAX, false);
                }
            }
            let shared = cold.shared_prefix();
            if goal.has_room && (!is_tiered(shared) || policies.keeps_in_memory_under(shared)) {
                looks += cold.len();
                for stub in cold.stubs_where(|key| !is_tiered(key)) {
                    step.add_if(recalled_bytes < STEP_BYTES, at, &stub, TierMove::Recall);
                    recalled_bytes += stub.cold_value().map_or(0, |it| it.locator().bytes.into());
                }
            }
        }

        self.has_recalled |= recalled_bytes > 0;
        self.residue.other_bytes += candidates
            .iter()
            .map(Candidate::ordinary_bytes)
            .sum::<u64>();
        let has_victims = choose_victims(&mut step, tier, candidates, goal.excess_bytes);
        self.has_found |= has_victims || step.freed_bytes > 0 || goal.excess_bytes == 0;

        if step.ends_round {
            // The cache is released before anything has to be written for its memory.
            let is_short = goal.is_near_maxmemory
                && goal.excess_bytes
                    > tier.page_cache_bytes() + self.residue.other_bytes + step.freed_bytes;
            self.has_found |= self.residue.end_round(state.memory_bytes(), is_short);
            if !self.has_found {
                step.freed_bytes += tier.page_cache.lock().release(goal.excess_bytes, None);
                // Readers refill the cache, so writers must not wait until it stays empty.
                self.has_found = step.freed_bytes >= goal.excess_bytes;
            }
            let is_fruitless = self.count_round(state, goal);
            self.is_exhausted = !std::mem::take(&mut self.has_found) || is_fruitless;
            self.is_settled =
                !(std::mem::take(&mut self.has_recalled) | tier.has_new_work.swap(false, Relaxed));
        }
        step
    }

    /// Whether the last rounds have freed nothing, whatever they have found. Entries wait for a walk that
    /// is not exhausted, and only an entry may end what keeps a value in memory.
    fn count_round(&mut self, state: &State, goal: SpillGoal<'_>) -> bool {
        let (applied, bytes) = (state.applied, state.memory_bytes());
        match self.least_memory {
            Some((entry, least)) if entry == applied && bytes >= least && goal.excess_bytes > 0 => {
                self.fruitless_rounds = self.fruitless_rounds.saturating_add(1);
            }
            _ => (self.least_memory, self.fruitless_rounds) = (Some((applied, bytes)), 0),
        }
        self.fruitless_rounds >= FRUITLESS_ROUNDS
    }

    /// Notes that a step did not get the lock of the state, and so says nothing about its values.
    pub fn note_skipped_step(&mut self) {
        self.fruitless_rounds = 0;
    }

    /// Frees what the cache and the watched values have beyond their shares.
    fn plan_pages(
        &mut self,
        tier: &Arc<Tier>,
        state: &State,
        goal: SpillGoal<'_>,
        can_page: &dyn Fn(&Entry) -> bool,
        step: &mut SpillStep,
    ) {
        tier.thawed_bytes.store(0, Relaxed);
        let mut cache = tier.page_cache.lock();
        let share_bytes = (state.memory_bytes() as u64 + cache.bytes()) / PAGES_SHARE;
        step.freed_bytes += cache.release(goal.excess_bytes.min(STEP_BYTES), Some(share_bytes));
        cache.allow(share_bytes, goal.has_room);
        drop(cache);

        let mut watched = self.watched.entries(&state.keyspace);
        for (at, entry) in watched.iter().filter(|it| it.1.page_usage().lent_bytes > 0) {
            step.add_pages(*at, entry, PageMove::EndLoans);
        }
        watched.retain(|it| can_page(it.1));
        let hot_bytes = |it: &(SegmentCursor, &Entry)| it.1.page_usage().hot_bytes as u64;
        if step.freed_bytes >= goal.excess_bytes.min(STEP_BYTES)
            || watched.iter().map(hot_bytes).sum::<u64>() <= share_bytes
        {
            watched.retain(|it| is_hot_backlog(it.1));
        }
        if let Some((at, entry)) = watched.into_iter().max_by_key(hot_bytes) {
            step.spill_pages(tier, at, entry, STEP_BYTES);
        }
    }

    /// Counts the pages of a value that the walk passes. Returns whether it has any.
    fn note_pages(
        &mut self,
        at: SegmentCursor,
        entry: &Entry,
        level: Level,
        step: &mut SpillStep,
    ) -> bool {
        let usage = entry.page_usage();
        if usage.pages == 0 {
            return false;
        }
        self.watched.offer(at, entry);
        self.table_page_bytes += usage.disk_bytes as u64;
        if can_go_whole(entry, level) {
            self.residue.bytes += entry.memory_bytes().saturating_sub(usage.hot_bytes);
        }
        if usage.lent_bytes > 0 {
            step.add_pages(at, entry, PageMove::EndLoans);
            self.has_found |= usage.lent_bytes as u64 >= STEP_BYTES;
        }
        true
    }
}

/// Adds the least used candidates to a step. Returns whether any of them can go.
fn choose_victims(
    step: &mut SpillStep,
    tier: &Arc<Tier>,
    mut all: Vec<Candidate<'_>>,
    excess_bytes: u64,
) -> bool {
    all.sort_unstable_by_key(|it| std::cmp::Reverse(it.coldness));
    let mut victims = 0;
    for &Candidate {
        at,
        segment,
        entry,
        in_pages,
        ..
    } in &all
    {
        let wanted_bytes = excess_bytes
            .min(STEP_BYTES)
            .saturating_sub(step.freed_bytes);
        if wanted_bytes == 0 || victims == all.len().div_ceil(VICTIM_SHARE) {
            break;
        }
        if in_pages {
            victims += usize::from(step.spill_pages(tier, at, entry, wanted_bytes));
            continue;
        }
        let (bytes, to) = match entry.cold_value() {
            Some(value) => (value.memory_bytes(), Some(TierMove::Forget)),
            None => {
                let copy = segment.cold_keys().and_then(|it| it.copy_of(entry));
                (
                    whole_bytes(entry),
                    copy.map(|it| TierMove::Spill(ColdValue::new(tier.clone(), it))),
                )
            }
        };
        step.freed_bytes += bytes as u64;
        step.moves.push((at, entry.clone(), to));
        victims += 1;
    }
    victims > 0
}

impl State {
    /// Like [`State::empty`], with a place for cold values.
    #[must_use]
    pub fn with_tier(tier: Option<Arc<Tier>>) -> Self {
        Self {
            tier,
            ..Self::empty()
        }
    }

    /// Whether any of its keys may go to disk.
    #[must_use]
    pub fn may_spill(&self) -> bool {
        let has_keys = |it: &Tier| it.takes_all_keys || self.authority.policies().has_disk_rules();
        // An older build could not read the checkpoints.
        self.tier.as_deref().is_some_and(has_keys) && self.level.has(Feature::DISK_TIER)
    }

    /// Keeps a state that serves nobody yet within [`Tier::limit_loading`], as far as it can.
    pub fn spill_while_loading(&mut self, access: AccessPolicy) {
        let Some(tier) = self.tier.as_ref().filter(|_| self.may_spill()).cloned() else {
            return;
        };
        let used = |state: &Self| {
            state.memory_bytes() as u64 + tier.stub_bytes.load(Relaxed).max(0) as u64
        };
        let (limit, mut walk) = (tier.loading_limit(), tier.walk());
        tier.thawed_bytes.store(0, Relaxed);
        if used(self) <= limit.max(walk.spared_bytes) {
            return;
        }
        let clock = &AccessClock::new(access, self.time_ms, 0);
        while let excess_bytes @ 1.. = used(self).saturating_sub(limit - limit / 16) {
            let goal = SpillGoal {
                excess_bytes,
                is_near_maxmemory: false,
                writable_bytes: Some(u64::MAX),
                has_room: false,
                clock,
            };
            let mut step = walk.plan(&tier, self, goal);
            // The running node meets a failure again, and reports it.
            let has_failed = step.use_disk(&tier).is_err();
            step.apply(&mut self.keyspace);
            if has_failed || step.ends_round && walk.is_exhausted() {
                walk.spared_bytes = if limit == 0 {
                    0
                } else {
                    used(self) + used(self) / 8
                };
                return;
            }
        }
    }
}

fn can_go_whole(entry: &Entry, level: Level) -> bool {
    entry.key().len() <= KEY_MAX_BYTES
        && whole_bytes(entry) <= VALUE_MAX_BYTES
        && suits_level(entry, level)
}

/// Below level 9, cold records have no place for the expiries of fields.
fn suits_level(entry: &Entry, level: Level) -> bool {
    level.has(Feature::COLD_FIELD_EXPIRY) || entry.next_field_expiry_ms().is_none()
}

fn whole_bytes(entry: &Entry) -> usize {
    entry.memory_bytes() + entry.page_usage().disk_bytes
}

/// A value gets its first pages only if that frees most of it, or if it is too large to go otherwise.
fn can_go_in_pages(entry: &Entry, tier: &Tier, writable_bytes: u64, level: Level) -> bool {
    let Some(value) = entry.resident_object() else {
        return false;
    };
    let (usage, bytes) = (entry.page_usage(), entry.memory_bytes());
    // A conversion that fails frees nothing. That of a sorted set writes each member twice.
    if needs_conversion(value) && 2 * bytes as u64 > writable_bytes {
        return false;
    }
    let hot_bytes = if needs_conversion(value) {
        bytes
    } else {
        usage.hot_bytes
    };
    if usage.pages > 0 || bytes > VALUE_MAX_BYTES {
        return hot_bytes > 0;
    }
    bytes >= 2 * tier.page_bytes_max() && hot_bytes >= bytes / 2 && suits_level(entry, level)
}

/// A large value that is in use would be read and written again and again.
fn last_resort_for(entry: &Entry, clock: &AccessClock) -> LastResort {
    let is_idle = !clock.counts_frequency() && clock.idle_s(entry) >= IDLE_S;
    match is_idle || whole_bytes(entry) as u64 <= STEP_BYTES {
        true => LastResort::Idle,
        false => LastResort::All,
    }
}

/// Most of such a value is idle even while its key is in use.
fn is_queue(entry: &Entry) -> bool {
    matches!(
        entry.resident_object(),
        Some(Object::List(_) | Object::Stream(_))
    )
}

fn is_hot_backlog(entry: &Entry) -> bool {
    let usage = entry.page_usage();
    is_queue(entry) && (BACKLOG_HOT_BYTES..usage.disk_bytes).contains(&usage.hot_bytes)
}

fn coldness(entry: &Entry, clock: &AccessClock) -> u32 {
    match clock.counts_frequency() {
        true => (u8::MAX - clock.frequency(entry)).into(),
        false => clock.idle_s(entry),
    }
}
