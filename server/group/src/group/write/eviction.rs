//! Chooses the keys to evict when memory is short.
//!
//! As in Redis, this is an approximation: of a few random keys the best candidate is evicted, again
//! and again until there is room. The choice is made once, by the leading node, and is written to
//! the log as removals by name, so replicas need not agree on access times or random numbers.

use bailiwick_authority::policy::Feed;
use bailiwick_authority::transactions::Key;
use bailiwick_keyspace::{AccessClock, Entry, Sampler};
use bailiwick_replication::Feature;
use bailiwick_state_machine::commands::MemoryBudget;
use bailiwick_state_machine::state::State;

use super::feed_trimming::FeedTrim;
use crate::group::memory::Allowance;
use crate::group::tuning::{Eviction, Tuning};

/// Maximum number of keys that one log entry evicts; writes that still lack memory are refused for
/// the moment.
pub(super) const MAX_VICTIMS: usize = 4096;

/// Number of failed attempts to find a key in a database before the next one is tried.
pub(super) const MAX_MISSES: usize = 64;

/// Number of would-be victims by which a group's coldness is judged.
const COLDNESS_VICTIMS: u64 = 8;

/// One entry may exceed the allowance by this much, and by one part in [`EXCESS`] of `maxmemory`.
/// Without that, a full cache could never store the result of a command.
const EXCESS_BYTES: u64 = 32 << 20;
const EXCESS: u64 = 16;

/// A key to be removed.
pub struct Victim {
    pub database: usize,
    pub key: Vec<u8>,
}

/// The evictions that are needed to get the keyspace within its allowance.
#[derive(Default)]
pub struct EvictionPlan {
    pub trims: Vec<FeedTrim>,
    /// Keys to remove first.
    pub victims: Vec<Victim>,
    /// True if the keyspace will still be too large afterwards.
    pub short: bool,
    /// The memory for the next entry, if there is a limit.
    pub budget: Option<MemoryBudget>,
}

/// Finds victims until the keyspace is within its allowance. `spared` is sorted.
pub fn make_room(
    (state, spared): (&State, &[Key]),
    allowance: Allowance,
    tuning: &Tuning,
    clock: &AccessClock,
    mut random: impl FnMut() -> u64,
) -> EvictionPlan {
    let mut bytes = state.keyspace.memory_bytes() as u64;
    let mut room = EvictionPlan::default();
    let evicts = tuning.eviction != Eviction::None && bytes > allowance.target_bytes;
    let samplers = if evicts { samplers(state) } else { Vec::new() };
    while evicts && bytes > allowance.target_bytes && room.victims.len() < MAX_VICTIMS {
        let Some((database, entry)) = choose(
            (&samplers, state),
            tuning,
            clock,
            (&room, spared),
            &mut random,
        ) else {
            break;
        };
        bytes = bytes.saturating_sub(entry.memory_bytes() as u64);
        room.victims.push(Victim {
            database,
            key: entry.key().to_vec(),
        });
    }
    room.short = bytes > allowance.ceiling_bytes;
    let excess_bytes = EXCESS_BYTES + tuning.max_memory_bytes / EXCESS;
    let peak_bytes = allowance.ceiling_bytes.saturating_add(excess_bytes);
    room.budget = Some(MemoryBudget {
        growth_bytes: peak_bytes.saturating_sub(bytes),
        script_bytes: tuning.script_bytes(),
        is_tiered: tuning.is_tiered && state.level.has(Feature::PAGING),
    });
    room
}

/// Returns the mean priority of the keys that would be evicted next, for comparing groups under the
/// same policy; `None` if no key can be evicted.
pub fn coldness(state: &State, tuning: &Tuning, clock: &AccessClock) -> Option<u64> {
    let (samplers, none) = (samplers(state), EvictionPlan::default());
    let keys = (&samplers[..], state);
    let scores = (0..COLDNESS_VICTIMS).filter_map(|_| {
        let victim = choose(keys, tuning, clock, (&none, &[]), &mut || clock.random())?;
        priority(state, victim, tuning.eviction, clock)
    });
    let (sum, count) = scores.fold((0, 0), |(sum, count), it| (sum + u128::from(it), count + 1));
    sum.checked_div(count).map(|mean| mean as u64)
}

fn samplers(state: &State) -> Vec<Sampler<'_>> {
    let databases = 0..state.keyspace.databases();
    databases
        .map(|it| {
            state
                .authority
                .sampler(&state.keyspace, it)
                .preferring_resident()
        })
        .collect()
}

fn choose<'a>(
    (samplers, state): (&[Sampler<'a>], &State),
    tuning: &Tuning,
    clock: &AccessClock,
    (room, spared): (&EvictionPlan, &[Key]),
    random: &mut impl FnMut() -> u64,
) -> Option<(usize, &'a Entry)> {
    let mut best: Option<(u64, usize, &Entry)> = None;
    for (database, sampler) in samplers.iter().enumerate() {
        let mut wanted = tuning.eviction_samples.max(1);
        for _ in 0..MAX_MISSES {
            if wanted == 0 {
                break;
            }
            let Some(entry) = sampler.random(random()) else {
                break;
            };
            let Some(score) = priority(state, (database, entry), tuning.eviction, clock) else {
                continue;
            };
            if spared
                .binary_search_by(|it| (**it).cmp(entry.key()))
                .is_ok()
            {
                continue;
            }
            wanted -= 1;
            let taken = |victim: &Victim| victim.database == database && victim.key == entry.key();
            // In a small table, repetitions are likely to be among the recent victims; a longer
            // look back would make a large eviction quadratic.
            if room.victims.iter().rev().take(64).any(taken) {
                continue;
            }
            if best.is_none_or(|(highest, ..)| score > highest) {
                best = Some((score, database, entry));
            }
        }
    }
    best.map(|(_, database, entry)| (database, entry))
}

/// Whether a policy may evict a key of a database.
pub(super) fn may_evict(
    state: &State,
    (database, entry): (usize, &Entry),
    eviction: Eviction,
) -> bool {
    let (policies, key) = (state.authority.policies(), entry.key());
    // The stream of a feed would take the entries about evictions with it, and is trimmed instead. The
    // readers of a fresh key could not be told in time.
    eviction.allows(entry)
        && !policies.spares(entry)
        && Feed::of_stream(policies, database, key).is_none()
        && !policies.is_fresh(key)
}

/// The eviction priority of a key in a database; `None` if it has to stay.
pub(super) fn priority(
    state: &State,
    (database, entry): (usize, &Entry),
    eviction: Eviction,
    clock: &AccessClock,
) -> Option<u64> {
    if !may_evict(state, (database, entry), eviction) {
        return None;
    }
    let key = entry.key();
    let (clock, expires_at_ms) = (state.keyspace.clock_for(key, clock), entry.expires_at_ms());
    Some(match eviction {
        Eviction::LeastRecent { .. } => u64::from(clock.idle_s(entry)),
        Eviction::LeastFrequent { .. } => 255 - u64::from(clock.frequency(entry)),
        Eviction::NearestExpiry => u64::MAX - expires_at_ms.unwrap_or(i64::MAX).max(0) as u64,
        Eviction::None | Eviction::Random { .. } => 0,
    })
}
