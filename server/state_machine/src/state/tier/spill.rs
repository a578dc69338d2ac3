//! Chooses the values that go to disk, and those that come back for good.
//!
//! A walk goes round all segments, like the hand of a clock. Each step looks at a few hundred values in
//! memory and gives up the least used quarter. Values that were read for a single request go first, so a
//! scan does not push out those that are in use.
//!
//! A step has three parts, so that no lock of the state is held while the disk works.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bailiwick_ids::Level;
use bailiwick_keyspace::{
    AccessClock, AccessPolicy, ColdValue, Entry, Keyspace, Segment, SegmentCursor, TierMove,
};

use super::Tier;
use crate::state::State;

/// A step ends after so many values that could go, or so many segments and keys.
const STEP_CANDIDATES: usize = 512;
const STEP_LOOKS: usize = 2048;
/// It moves at most so much, and one value.
const STEP_BYTES: u64 = 1 << 20;
/// One candidate in this many goes.
const VICTIM_SHARE: usize = 4;
/// Longer keys and larger values stay in memory. A value is written and read as a whole.
const KEY_MAX_BYTES: usize = 1024;
const VALUE_MAX_BYTES: usize = 64 << 20;

/// What a step is to achieve.
#[derive(Clone, Copy)]
pub struct SpillGoal<'a> {
    /// The memory to free.
    pub excess_bytes: u64,
    /// False if only values that have a copy on disk can go.
    pub may_write: bool,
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
}

/// The moves of one step.
#[derive(Default)]
pub struct SpillStep {
    /// A value without a move is yet to be written.
    moves: Vec<(SegmentCursor, Entry, Option<TierMove>)>,
    /// The memory that it frees, about.
    pub freed_bytes: u64,
    /// True if it was the last of a round.
    pub ends_round: bool,
}

/// A value in memory that could go.
struct Candidate<'a> {
    coldness: u32,
    at: SegmentCursor,
    segment: &'a Segment,
    entry: &'a Entry,
}

impl SpillWalk {
    /// Whether the last round has found nothing that could go, and this one neither.
    #[must_use]
    pub fn is_exhausted(&self) -> bool {
        self.is_exhausted && !self.has_found
    }

    /// Whether it has nothing to do unless memory is short.
    #[must_use]
    pub fn is_settled(&self, tier: &Tier) -> bool {
        self.is_settled && !tier.has_new_stubs.load(Relaxed)
    }

    /// Makes it go round again, after the rules or the free memory have changed.
    pub fn unsettle(&mut self) {
        (self.is_settled, self.has_recalled) = (false, true);
    }

    /// Chooses the next moves.
    pub fn plan(&mut self, tier: &Arc<Tier>, state: &State, goal: SpillGoal<'_>) -> SpillStep {
        tier.seed.store(state.keyspace.seed(), Relaxed);
        (tier.keeps_access_clocks).store(state.level >= Level::V8, Relaxed);
        let (mut step, mut candidates, mut looks) = (SpillStep::default(), Vec::new(), 0);
        let policies = state.authority.policies();
        let is_tiered = |key: &[u8]| policies.stores_on_disk(key).unwrap_or(tier.takes_all_keys);
        let mut recalled_bytes = 0;
        while candidates.len() < STEP_CANDIDATES
            && looks < STEP_LOOKS
            && recalled_bytes < STEP_BYTES
        {
            let Some(segment) = state.keyspace.next_segment(&mut self.cursor) else {
                step.ends_round = true;
                break;
            };
            let (at, cold) = (self.cursor, segment.cold_keys());
            let mut offer = |entry, coldness| {
                candidates.push(Candidate {
                    coldness,
                    at,
                    segment,
                    entry,
                })
            };
            looks += 1;
            if goal.excess_bytes > 0 || cold.is_some() {
                segment.prefetch_all();
                for entry in segment.resident() {
                    let has_copy = || cold.is_some_and(|it| it.copy_of(entry).is_some());
                    looks += 1;
                    if !is_tiered(entry.key()) {
                        step.add_if(has_copy(), at, entry, TierMove::Recall);
                    } else if can_go(entry) && (goal.may_write || has_copy()) {
                        offer(entry, coldness(entry, goal.clock));
                    }
                }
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
                    offer(stub, u32::MAX);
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
        self.has_found |= !candidates.is_empty() || goal.excess_bytes == 0;
        self.has_recalled |= recalled_bytes > 0;
        step.choose_victims(tier, candidates, goal.excess_bytes);
        if step.ends_round {
            self.is_exhausted = !std::mem::take(&mut self.has_found);
            self.is_settled =
                !(std::mem::take(&mut self.has_recalled) | tier.has_new_stubs.swap(false, Relaxed));
        }
        step
    }
}

impl SpillStep {
    /// Whether it moves nothing.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.moves.is_empty()
    }

    /// Writes and reads the values. The caller still holds the walk.
    ///
    /// # Errors
    /// A value cannot be written. The other moves can still be made.
    pub fn use_disk(&mut self, tier: &Arc<Tier>) -> io::Result<()> {
        let mut buffer = Vec::new();
        for (_, entry, to) in &mut self.moves {
            match to {
                None => *to = Some(TierMove::Spill(tier.write(entry, &mut buffer)?)),
                // If that fails, the key stays cold, and the files have been told.
                Some(TierMove::Recall) => drop(entry.load()),
                Some(_) => {}
            }
        }
        Ok(())
    }

    /// Makes the moves. The values are freed when the step is dropped.
    pub fn apply(&self, keyspace: &mut Keyspace) {
        for (at, entry, to) in &self.moves {
            to.iter().for_each(|to| keyspace.move_value(*at, entry, to));
        }
    }

    fn add_if(&mut self, is_wanted: bool, at: SegmentCursor, entry: &Entry, to: TierMove) {
        self.moves
            .extend(is_wanted.then(|| (at, entry.clone(), Some(to))));
    }

    fn choose_victims(&mut self, tier: &Arc<Tier>, mut all: Vec<Candidate<'_>>, excess_bytes: u64) {
        all.sort_unstable_by_key(|it| std::cmp::Reverse(it.coldness));
        for &Candidate {
            at, segment, entry, ..
        } in &all[..all.len().div_ceil(VICTIM_SHARE)]
        {
            if self.freed_bytes >= excess_bytes.min(STEP_BYTES) {
                break;
            }
            let (bytes, to) = match entry.cold_value() {
                Some(value) => (value.memory_bytes(), Some(TierMove::Forget)),
                None => {
                    let copy = segment.cold_keys().and_then(|it| it.copy_of(entry));
                    (
                        entry.memory_bytes(),
                        copy.map(|it| TierMove::Spill(ColdValue::new(tier.clone(), it))),
                    )
                }
            };
            self.freed_bytes += bytes as u64;
            self.moves.push((at, entry.clone(), to));
        }
    }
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
        self.tier.as_deref().is_some_and(has_keys) && self.level >= Level::V7
    }

    /// Keeps a state that serves nobody yet within [`Tier::limit_loading`], as far as it can.
    pub fn spill_while_loading(&mut self, access: AccessPolicy) {
        let Some(tier) = self.tier.as_ref().filter(|_| self.may_spill()).cloned() else {
            return;
        };
        let used = |state: &Self| {
            state.memory_bytes() as u64 + tier.stub_bytes.load(Relaxed).max(0) as u64
        };
        let (limit, mut walk) = (tier.loading_bytes.load(Relaxed), tier.walk());
        if used(self) <= limit.max(walk.spared_bytes) {
            return;
        }
        let clock = &AccessClock::new(access, self.time_ms, 0);
        while let excess_bytes @ 1.. = used(self).saturating_sub(limit - limit / 16) {
            let goal = SpillGoal {
                excess_bytes,
                may_write: true,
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

/// A table finds expiring fields through their hashes, so these stay.
fn can_go(entry: &Entry) -> bool {
    entry.key().len() <= KEY_MAX_BYTES
        && entry.memory_bytes() <= VALUE_MAX_BYTES
        && entry.next_field_expiry_ms().is_none()
}

fn coldness(entry: &Entry, clock: &AccessClock) -> u32 {
    match clock.counts_frequency() {
        true => (u8::MAX - clock.frequency(entry)).into(),
        false => clock.idle_s(entry),
    }
}
