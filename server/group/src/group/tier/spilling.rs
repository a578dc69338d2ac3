//! Keeps the memory of a node's data below `maxmemory` by moving values to disk.
//!
//! A thread of the node begins shortly before the limit. If requests are faster than that, this node's
//! clients wait for it. Beyond half of the slack, entries wait too, which slows the writes of other
//! nodes to the pace of the disk.
//!
//! Each group waits for the memory that its own entries have taken. Other groups of the node may grow
//! at any time, so a leader looks again before it builds an entry.
//!
//! *Invariant: no key is evicted, and no write refused, for memory that spilling is about to free,*
//! unless that takes half of `request-timeout`.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Waker;
use std::time::{Duration, Instant};

use bailiwick_keyspace::AccessClock;
use bailiwick_runtime::{Task, rare, task, wait};
use bailiwick_state_machine::state::State;
use bailiwick_state_machine::state::tier::{SpillGoal, SpillWalk};

use super::{DiskWait, GroupTier};
use crate::group::clock::boot_ns;
use crate::group::memory::{Allowance, MemoryPressure};
use crate::group::{Group, GroupHooks, Shared, Tuning};

/// The thread keeps one part in this many of the limit free, and works in batches of one in that many.
const HEADROOM: u64 = 32;
const BATCH: u64 = 128;
/// Values come back for good while one part in this many is free.
const ROOM: u64 = 8;
/// While values can go, the data may exceed the limit by one part in this many, and by an entry or two.
const SLACK: u64 = 8;
const SLACK_BYTES: u64 = 2 << 20;
/// A group that had nothing to spill counts again after growth by one part in this many.
const REGROWTH: u64 = 64;
/// Pauses of the thread while memory is nearly full or in use, and otherwise.
const BUSY_PAUSE: Duration = Duration::from_millis(5);
const IDLE_PAUSE: Duration = Duration::from_millis(100);
/// Attempts to get the lock of the state, of a millisecond each. A script may hold it for long.
const LOCK_TRIES: usize = 50;
/// Times that a step catches up with the writes to a value that it copies, before it takes the lock.
const CATCH_UP_ROUNDS: usize = 8;
/// Interval for looking at paged values, which may have got other keys without a read.
const PAGES_EVERY_MS: i64 = 4000;
/// Interval for looking at the disk, and for starting the upkeep.
const DISK_EVERY: Duration = Duration::from_millis(100);
const UPKEEP_EVERY: Duration = Duration::from_secs(1);
/// Values leave this much of the disk to the log, beside its reserve and room for a checkpoint.
const LOG_BYTES: u64 = 16 << 20;

impl GroupHooks {
    pub(crate) fn lags_in_spilling(&self, tuning: &Tuning) -> bool {
        (1..self.data_bytes()).contains(&tuning.max_memory_bytes)
            && self.memory.can_spill.load(Relaxed)
    }

    /// The memory of the node's data, with what was read from disk for single requests.
    fn data_bytes(&self) -> u64 {
        self.memory.used_bytes() + self.tier.cached_bytes()
    }

    /// The memory that a group may take while it is loaded.
    pub(in crate::group) fn loading_bytes(&self, tuning: &Tuning) -> u64 {
        limit_of(tuning)
            .saturating_sub(self.memory.used_bytes())
            .max(limit_of(tuning) / ROOM)
    }
}

impl Shared {
    /// The memory that the group may take under these settings, if this node leads it.
    #[inline]
    pub(in crate::group) fn allowance(&self, tuning: &Tuning) -> Allowance {
        if tuning.max_memory_bytes == 0 {
            return Allowance::UNLIMITED;
        }
        let mut allowance = match self.can_node_spill() {
            true => self.memory.seen_allowance(tuning).more(slack_bytes(tuning)),
            false => self.memory.allowance(tuning),
        };
        if self.memory.has_overfull_member.load(Relaxed) {
            allowance.ceiling_bytes = 0;
        }
        allowance
    }

    /// Whether an entry would now evict or refuse for memory that the node's thread can free. What
    /// other groups take after this call does not count against the entry.
    pub(in crate::group) fn needs_spilling(&self) -> bool {
        let tuning = self.tuning();
        if tuning.max_memory_bytes == 0 {
            return false;
        }
        self.memory.look_at_others(&tuning);
        let is_over = || {
            let locked_bytes = self.state.read().authority.transactions.memory_bytes();
            let allowance = self.allowance(&tuning).less(locked_bytes as u64);
            self.memory.is_over(allowance)
        };
        self.hooks.tier.has_threads
            && self.can_node_spill()
            && self.memory.seen_bytes() > tuning.max_memory_bytes
            && is_over()
    }

    /// The pressure on this node, for the other members.
    pub(in crate::group) fn pressure(&self, tuning: &Tuning) -> MemoryPressure {
        let (node, limit) = (&self.hooks.memory, tuning.max_memory_bytes);
        let can_spill = self.can_node_spill();
        let lacks_disk = node.used_bytes() > limit && self.hooks.tier.failure.lock().is_some();
        let is_overfull = node.used_bytes() > limit.saturating_add(slack_bytes(tuning))
            && (!can_spill || lacks_disk);
        MemoryPressure {
            can_spill,
            is_overfull,
            lacks_disk,
            ..self.memory.pressure(tuning)
        }
    }

    /// Spills until the node is within half of its slack. The caller holds no lock of the state.
    #[inline]
    pub(in crate::group) fn relieve_memory(&self) {
        if let Some(tier) = self.tier.as_ref().filter(|it| it.is_active()) {
            self.relieve(tier);
        }
    }

    /// The same on a thread of the tier; `None` if there is nothing to wait for.
    #[inline]
    pub(in crate::group) fn start_relief(self: &Arc<Self>, waker: &Waker) -> Option<DiskWait> {
        let tier = self.tier.as_ref().filter(|it| it.is_active())?;
        if !self.hooks.tier.has_threads {
            self.relieve(tier);
            return None;
        }
        self.start_spilling();
        self.needs_relief().then(|| {
            let wait = DiskWait::new(waker);
            let (job, this) = (wait.add_job(), self.clone());
            self.hooks
                .tier
                .threads
                .run(move || job.run(|| this.relieve_memory()));
            wait
        })
    }

    /// Whether the next entry would wait for spilling.
    #[inline]
    pub(in crate::group) fn needs_relief(&self) -> bool {
        self.can_spill() && self.hooks.data_bytes() > self.relief_bytes()
    }

    fn relief_bytes(&self) -> u64 {
        let limit = limit_of(&self.tuning());
        limit.saturating_add(limit / SLACK / 2)
    }

    #[cold]
    fn relieve(&self, tier: &GroupTier) {
        self.start_spilling();
        let limit = self.relief_bytes();
        // A step that does not get the lock of the state is repeated: an entry needs that lock, too.
        while self.hooks.data_bytes() > limit && self.can_spill() && !self.lacks_keys() {
            let walk = &mut tier.values.walk();
            if self.hooks.data_bytes() > limit {
                self.spill_step(tier, walk);
            }
        }
    }

    /// Follows a change of the state. A new rule takes effect even if no further entry comes.
    #[inline]
    pub(in crate::group) fn note_tier_rules(&self, state: &State) {
        if let Some(tier) = &self.tier
            && tier.may_spill.load(Relaxed) != state.may_spill()
        {
            tier.may_spill.store(state.may_spill(), Relaxed);
            self.start_spilling();
            // The node's thread may be pausing.
            if self.can_spill() && self.hooks.tier.is_spilling.load(Relaxed) {
                self.hooks.memory.can_spill.store(true, Relaxed);
            }
        }
    }

    /// Starts the node's thread, if this group has work for it.
    pub(in crate::group) fn start_spilling(&self) {
        let node = &self.hooks.tier;
        if !node.is_spilling.load(Relaxed)
            && self
                .tier
                .as_ref()
                .is_some_and(|it| it.is_active() && it.files().is_some())
            && !node.is_spilling.swap(true, Relaxed)
        {
            let hooks = self.hooks.clone();
            node.threads.run(move || run_spilling(&hooks));
        }
    }

    #[inline]
    fn can_spill(&self) -> bool {
        let tier = self.tier.as_ref().filter(|it| it.may_spill.load(Relaxed));
        tier.is_some_and(|it| self.hooks.memory.used_bytes() >= it.exhausted_bytes.load(Relaxed))
    }

    #[inline]
    fn can_node_spill(&self) -> bool {
        self.can_spill() || self.hooks.memory.can_spill.load(Relaxed)
    }

    /// Takes one step of the walk, unless it has nothing to do or a script holds the state. Returns
    /// whether more can be freed.
    fn spill_step(&self, tier: &GroupTier, walk: &mut SpillWalk) -> Option<bool> {
        let (tuning, used) = (self.tuning(), self.hooks.data_bytes());
        let (limit, node) = (limit_of(&tuning), &self.hooks.tier);
        let state = self
            .state
            .try_read_for(BUSY_PAUSE)
            .filter(|_| !self.lacks_keys())?;
        tier.values
            .limit_whole_values(match state.upstream.is_following() {
                true => tuning.followed_value_bytes,
                false => tuning.whole_value_bytes,
            });
        let now_ms = self.time_ms(&state, boot_ns());
        let stored = self.hooks.memory.used_bytes();
        let goal = SpillGoal {
            excess_bytes: used
                .checked_sub(limit - limit / HEADROOM)
                .map_or(0, |it| 1 + it + limit / BATCH),
            // A group with less than its share leaves it to the others, whose pages can go.
            is_near_maxmemory: (1..=stored + stored / ROOM).contains(&tuning.max_memory_bytes)
                && state.memory_bytes() as u64 >= (stored - stored / ROOM) / self.memory.sharers(),
            writable_bytes: u64::try_from(node.room_bytes.load(Relaxed))
                .ok()
                .filter(|_| state.may_spill()),
            has_room: used < limit - limit / ROOM,
            clock: &AccessClock::new(tuning.access, now_ms, 0),
        };
        // It changes once in each interval with writes, and once after the last.
        let period = (tier.values.usage().pages > 0)
            .then_some(now_ms.min(state.time_ms + PAGES_EVERY_MS) / PAGES_EVERY_MS);
        let seen = (state.authority.changes(), goal.has_room, period);
        if std::mem::replace(&mut *tier.seen.lock(), seen) != seen {
            walk.unsettle();
        }
        if goal.excess_bytes == 0 {
            tier.exhausted_bytes.store(0, Relaxed);
            node.failure.lock().take_if(|_| goal.has_room);
            if walk.is_settled(&tier.values, &state) || !tier.values.is_used() {
                return None;
            }
        }
        let mut step = walk.plan(&tier.values, &state, goal);
        drop(state);
        let mut has_failed = step.use_disk(&tier.values).is_err();
        for _ in 0..CATCH_UP_ROUNDS {
            if !has_failed
                && step.may_lag()
                && let Some(state) = self.state.try_read_for(BUSY_PAUSE)
            {
                step.refresh(&state.keyspace);
                drop(state);
                has_failed = step.use_disk(&tier.values).is_err();
            }
        }
        if has_failed {
            // Until the next look at the disk.
            node.room_bytes.store(-1, Relaxed);
        }
        if !step.is_empty() {
            rare::delay("tier-values-written");
            let Some(mut state) = (0..LOCK_TRIES).find_map(|_| self.state.try_write()) else {
                walk.note_skipped_step();
                return None;
            };
            step.apply(&mut state.keyspace);
            self.memory.note(state.memory_bytes());
        }
        let is_exhausted = has_failed || walk.is_exhausted();
        if has_failed || is_exhausted && step.ends_round {
            // The step has not seen what entries have added since it began.
            let bytes = stored.min(self.hooks.memory.used_bytes()) + 1 + limit / REGROWTH;
            tier.exhausted_bytes.store(bytes, Relaxed);
        } else if step.freed_bytes > 0 {
            tier.exhausted_bytes.store(0, Relaxed);
        }
        Some((goal.excess_bytes > 0 || step.freed_bytes > 0) && !is_exhausted)
    }
}

/// The thread of the node. It ends when no group has a use for it.
fn run_spilling(hooks: &GroupHooks) {
    let (node, mut tended) = (&hooks.tier, Instant::now());
    let _attempt = Task::shared("spill").begin();
    loop {
        task::note_progress();
        let mut groups = look_at_groups(hooks);
        let Some(first) = groups.first().cloned() else {
            return node.is_spilling.store(false, Relaxed);
        };
        let spare = first.spare_disk_bytes().unwrap_or(i64::MAX as u64);
        node.room_bytes.store(
            spare.saturating_sub(LOG_BYTES + hooks.memory.used_bytes()) as i64,
            Relaxed,
        );
        if tended.elapsed() >= UPKEEP_EVERY && !node.is_tending.swap(true, Relaxed) {
            tended = Instant::now();
            let (groups, own) = (groups.clone(), node.clone());
            node.threads.run(move || {
                groups.iter().for_each(|it| it.tend_values());
                own.is_tending.store(false, Relaxed);
            });
        }
        let (began, reads, mut is_busy) = (Instant::now(), node.cached_bytes(), false);
        while began.elapsed() < DISK_EVERY {
            let outcome = step_any(&groups);
            groups = look_at_groups(hooks);
            let limit = limit_of(&first.tuning());
            is_busy |= outcome.is_some() || reads > 0 || hooks.data_bytes() > limit - limit / ROOM;
            if outcome != Some(true) {
                wait::throttle(if is_busy { BUSY_PAUSE } else { IDLE_PAUSE });
            }
        }
    }
}

/// Returns the groups that use the tier, and notes whether one can spill. An earlier list will not
/// do for that: a group that has just been created may be what fills the memory.
fn look_at_groups(hooks: &GroupHooks) -> Vec<Arc<Group>> {
    let mut groups = hooks.disk_space.groups();
    groups.retain(|it| {
        !it.checkpoints.is_closed() && it.shared.tier.as_ref().is_some_and(GroupTier::is_active)
    });
    let can_spill = groups.iter().any(|it| it.shared.can_spill());
    hooks.memory.can_spill.store(can_spill, Relaxed);
    groups
}

/// Takes steps, in the first group that can free more and those before it. A group is first by its
/// share of the memory, so that all walks go round at the same pace.
fn step_any(groups: &[Arc<Group>]) -> Option<bool> {
    let memory = |group: &Arc<Group>| {
        let cached = group
            .shared
            .tier
            .as_ref()
            .map(|it| it.values.page_cache_bytes());
        group.memory_bytes() + cached.unwrap_or(0)
    };
    let mut left = fastrand::u64(..=groups.iter().map(memory).sum::<u64>());
    let first = groups
        .iter()
        .position(|it| left.checked_sub(memory(it)).map(|it| left = it).is_none());
    let mut outcome = None;
    for group in groups
        .iter()
        .cycle()
        .skip(first.unwrap_or(0))
        .take(groups.len())
    {
        let tier = group.shared.tier.as_ref()?;
        outcome = outcome.max(group.shared.spill_step(tier, &mut tier.values.walk()));
        if outcome == Some(true) {
            break;
        }
    }
    outcome
}

fn slack_bytes(tuning: &Tuning) -> u64 {
    tuning.max_memory_bytes / SLACK + SLACK_BYTES
}

fn limit_of(tuning: &Tuning) -> u64 {
    let limits = [tuning.max_memory_bytes, tuning.spill_above_bytes].into_iter();
    limits.filter(|it| *it > 0).min().unwrap_or(u64::MAX)
}
