//! [`LimitKeeper`]: decides what a log entry does about prefixes over their `MAXMEMORY`.
//!
//! It trims their feeds, evicts their keys as `eviction` does for the node, and marks those as full
//! that have nothing to give.
//! A mark stays until another entry removes it, so a full prefix costs later entries nothing.
//!
//! What entries in flight will free counts as freed. So no bytes are evicted twice, and no scope has to
//! wait for another one's entries, which may never cease.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bailiwick_keyspace::{AccessClock, AccountSampler, Entry, Fullness, KeyHash};
use bailiwick_replication::Feature;
use bailiwick_state_machine::state::State;

use super::eviction::{MAX_MISSES, MAX_VICTIMS, Victim, may_evict, priority};
use super::feed_trimming::{Excess, FeedTrim, FeedTrimmer};
use crate::group::{Eviction, Shared};

/// Maximum number of prefixes that one entry looks at. They take turns.
const PREFIXES_MAX: usize = 64;
/// An entry evicts this many keys, and one more for so many bytes of its requests. So eviction keeps up
/// with the writers, while a limit that was lowered holds up no neighbour for long.
const BASE_VICTIMS: usize = 2 * PREFIXES_MAX;
const REQUEST_BYTES_PER_VICTIM: usize = 16;
/// Time for which no victims are sought in full prefixes after a search in vain.
const RETRY_MS: i64 = 20;
/// Number of samples without a victim after which a prefix counts as having none.
const SAMPLES_MAX: usize = 4 * MAX_MISSES;
/// Number of evictable samples that suffice for an estimate.
const ESTIMATE_KEYS: usize = 32;
/// A prefix that is written faster than it evicts is full at this multiple of its share.
const BACKLOG_FACTOR: u64 = 2;

/// The items for one entry.
#[derive(Default)]
pub(in crate::group) struct LimitPlan {
    pub(super) trims: Vec<FeedTrim>,
    pub(super) victims: Vec<Victim>,
    /// Prefixes, and whether they are full from now on.
    pub(super) marks: Vec<(Vec<u8>, Option<Fullness>)>,
}

impl LimitPlan {
    pub(in crate::group) fn is_empty(&self) -> bool {
        self.trims.is_empty() && self.victims.is_empty() && self.marks.is_empty()
    }
}

/// What a leader remembers from one entry to the next.
#[derive(Default)]
pub(crate) struct LimitKeeper {
    /// The prefix that was looked at last.
    last: Vec<u8>,
    in_flight: PlansInFlight,
    retry_at_ms: i64,
}

/// The plans whose effects the state lacks.
#[derive(Default)]
struct PlansInFlight {
    /// Oldest first.
    plans: VecDeque<PlanInFlight>,
    /// Those of all plans together.
    victims: BTreeSet<KeyHash>,
}

struct PlanInFlight {
    /// The index of its entry.
    index: u64,
    trims: Vec<FeedTrim>,
    victims: Vec<KeyHash>,
    /// What the victims free in each scope.
    evicted: BTreeMap<Vec<u8>, u64>,
    marked: BTreeSet<Vec<u8>>,
}

impl PlansInFlight {
    fn push(&mut self, index: u64, plan: &LimitPlan, evicted: BTreeMap<Vec<u8>, u64>) {
        let victims = plan.victims.iter();
        let victims = Vec::from_iter(victims.map(|it| victim_hash(it.database, &it.key)));
        self.victims.extend(&victims);
        self.plans.push_back(PlanInFlight {
            index,
            trims: plan.trims.clone(),
            victims,
            evicted,
            marked: plan.marks.iter().map(|it| it.0.clone()).collect(),
        });
    }

    fn has_mark(&self, name: &[u8]) -> bool {
        self.plans.iter().any(|it| it.marked.contains(name))
    }

    /// The last trim of each stream, with what it frees by now.
    fn trims(&self, state: &State) -> Vec<FeedTrim> {
        let all = self.plans.iter().flat_map(|it| &it.trims);
        let last = BTreeMap::from_iter(all.map(|it| (&it.stream, it)));
        last.values()
            .filter_map(|it| it.measured_in(state))
            .collect()
    }
}

/// A collision only spares a key until the other one is evicted.
fn victim_hash(database: usize, key: &[u8]) -> KeyHash {
    KeyHash::of(key, database as u64)
}

/// The search for the victims of one entry.
struct VictimSearch<'a> {
    state: &'a State,
    clock: AccessClock,
    samples: usize,
    in_flight: &'a PlansInFlight,
    taken: BTreeSet<(usize, &'a [u8])>,
    /// What they free in each scope.
    evicted: BTreeMap<&'a [u8], u64>,
    /// Those in flight, then those of this entry.
    trims: Vec<FeedTrim>,
    /// What they free in each scope.
    trimmed: BTreeMap<Vec<u8>, u64>,
}

impl LimitKeeper {
    /// Forgets the plans that are applied, or were lost with a leadership. It precedes every entry.
    pub(super) fn land(&mut self, state: &State, entries_in_flight: u64) {
        let PlansInFlight { plans, victims } = &mut self.in_flight;
        while let Some(plan) = plans.front()
            && (entries_in_flight == 0 || plan.index <= state.applied.0)
        {
            for victim in &plan.victims {
                victims.remove(victim);
            }
            plans.pop_front();
        }
    }

    /// Plans the entry with this time and seed, which may overlap some that the state lacks.
    pub(in crate::group) fn plan(
        &mut self,
        state: &State,
        shared: &Shared,
        (now_ms, seed): (i64, u64),
        request_bytes: usize,
        entries_in_flight: u64,
    ) -> LimitPlan {
        let (ledger, mut plan) = (&state.keyspace.ledger, LimitPlan::default());
        if state.upstream.is_following() {
            return plan;
        }
        let tuning = shared.tuning();
        let mut search = VictimSearch {
            state,
            clock: AccessClock::new(tuning.access, now_ms, seed),
            samples: tuning.eviction_samples.max(1),
            in_flight: &self.in_flight,
            taken: BTreeSet::new(),
            evicted: BTreeMap::new(),
            trims: Vec::new(),
            trimmed: BTreeMap::new(),
        };
        search.add_trims(self.in_flight.trims(state));
        let trims_in_flight = search.trims.len();
        let mut names = Vec::from_iter(ledger.due_after(&self.last).take(PREFIXES_MAX));
        names
            .last()
            .copied()
            .unwrap_or_default()
            .clone_into(&mut self.last);
        // The next mark depends on the size at which that one is applied.
        names.retain(|it| !self.in_flight.has_mark(it));
        // What an inner prefix evicts may be enough for the one above it.
        names.sort_by_key(|it| Reverse(it.len()));
        let victims = (BASE_VICTIMS + request_bytes / REQUEST_BYTES_PER_VICTIM).min(MAX_VICTIMS);
        let may_retry = now_ms >= self.retry_at_ms;
        for name in &names {
            let (old, before) = (ledger.full().get(name).copied(), search.taken.len());
            let victims = if old.is_some() && !may_retry {
                0
            } else {
                search.trim_feeds(&shared.memory.feeds, name, now_ms);
                victims / names.len()
            };
            let is_full = search.relieve(name, victims).unwrap_or(old.is_some());
            let mark = is_full.then(|| old.and(next_mark(state, name)).unwrap_or(Fullness::Full));
            if mark != old {
                plan.marks.push((name.to_vec(), mark));
            } else if is_full && may_retry && search.taken.len() == before {
                self.retry_at_ms = now_ms + RETRY_MS;
            }
        }
        let evicted = search.evicted.iter();
        let evicted = evicted
            .map(|(name, bytes)| (name.to_vec(), *bytes))
            .collect();
        plan.trims = search.trims.split_off(trims_in_flight);
        let victims = search.taken.iter();
        plan.victims.extend(victims.map(|&(database, key)| Victim {
            database,
            key: key.to_vec(),
        }));
        if !plan.is_empty() {
            let index = state.applied.0 + entries_in_flight + 1;
            self.in_flight.push(index, &plan, evicted);
        }
        plan
    }
}

/// The mark for a scope that stays full; `None` if the level has only one.
fn next_mark(state: &State, name: &[u8]) -> Option<Fullness> {
    let ledger = &state.keyspace.ledger;
    let limit_bytes = state.authority.policies().memory_limits().named(name)?.rule;
    let account = ledger
        .account(name)
        .filter(|_| state.level.has(Feature::OVERDRAWN_PREFIXES))?;
    Some(account.fullness(limit_bytes))
}

/// Estimates the fraction of a prefix's bytes in this group that its policy can evict. `None` if the
/// prefix does not evict, or if older nodes could misread a report of it.
#[must_use]
pub fn evictable_fraction(state: &State, prefix: &[u8], seed: u64) -> Option<f64> {
    let eviction = state.authority.policies().eviction(prefix)?;
    if eviction == Eviction::None || state.level.lacks(Feature::OVERDRAWN_PREFIXES) {
        return None;
    }
    let usage = state.keyspace.ledger.account(prefix)?.usage;
    let mut random = fastrand::Rng::with_seed(seed);
    let sampler = state.keyspace.account_sampler(prefix, random.u64(..));
    let (mut samples, mut found, mut found_bytes) = (0, 0, 0_u64);
    while samples < SAMPLES_MAX && found < ESTIMATE_KEYS {
        samples += 1;
        if let Some((database, entry)) = sampler.random(random.u64(..))
            && may_evict(state, (database, entry), eviction)
        {
            found += 1;
            found_bytes += entry.booked_bytes();
        }
    }
    if found == samples {
        return Some(1.0);
    }
    // The sizes of protected samples are left out: one large queue would hide all evictable keys.
    let bytes = found_bytes as f64 / samples as f64 * usage.keys as f64;
    Some((bytes / usage.bytes as f64).min(1.0))
}

impl<'a> VictimSearch<'a> {
    /// What this entry and those in flight free in a scope.
    fn freed_bytes(&self, name: &[u8]) -> u64 {
        let earlier = self.in_flight.plans.iter();
        earlier
            .filter_map(|it| it.evicted.get(name))
            .chain(self.evicted.get(name))
            .chain(self.trimmed.get(name))
            .sum()
    }

    fn add_trims(&mut self, trims: Vec<FeedTrim>) {
        let limits = self.state.authority.policies().memory_limits();
        for trim in trims {
            for scope in limits.of(&trim.stream) {
                *self.trimmed.entry(scope.name.to_vec()).or_default() += trim.freed_bytes;
            }
            self.trims.push(trim);
        }
    }

    /// Adds the trims with which feeds make room in a scope.
    fn trim_feeds(&mut self, trimmer: &FeedTrimmer, name: &[u8], now_ms: i64) {
        let limits = self.state.authority.policies().memory_limits();
        let Some((scope, account)) = limits
            .named(name)
            .zip(self.state.keyspace.ledger.account(name))
        else {
            return;
        };
        let (share, freed) = (account.share_of(scope.rule), self.freed_bytes(name));
        let excess = Excess {
            scope: Some(name),
            bytes: account
                .usage
                .bytes
                .saturating_sub(freed + share.feed_room_bytes),
            share_bytes: scope.rule / share.groups,
        };
        let trims = trimmer.plan(self.state, excess, &self.trims, now_ms);
        self.add_trims(trims);
    }

    /// Takes up to so many victims from a scope. Returns whether it is full then, if that is known.
    fn relieve(&mut self, name: &[u8], victims: usize) -> Option<bool> {
        let (keyspace, policies) = (&self.state.keyspace, self.state.authority.policies());
        let Some(scope) = policies.memory_limits().named(name) else {
            return Some(false);
        };
        let has_room = (!keyspace.ledger.is_counting()).then_some(false);
        let Some(account) = keyspace.ledger.account(name) else {
            let is_full = keyspace.ledger.is_full_elsewhere(name);
            return is_full.then_some(true).or(has_room);
        };
        let share = account.share_of(scope.rule);
        let mut bytes = account.usage.bytes.saturating_sub(self.freed_bytes(name));
        let eviction = policies.eviction(scope.prefix).unwrap_or_default();
        match () {
            () if bytes <= share.free_bytes.min(share.fair_bytes) => return has_room,
            () if eviction == Eviction::None => return Some(true),
            () if victims == 0 => return None,
            () => {}
        }
        let sampler = keyspace.account_sampler(name, self.clock.random());
        for _ in 0..victims {
            let Some((database, entry)) = self.choose(&sampler, name, eviction) else {
                // Up to `free_bytes`, other groups make the room.
                return (bytes > share.free_bytes).then_some(true).or(has_room);
            };
            // Otherwise it could evict, but other groups have more, and make the room.
            if bytes > share.fair_bytes {
                bytes = bytes.saturating_sub(entry.booked_bytes());
                self.taken.insert((database, entry.key()));
                for scope in policies.memory_limits().of(entry.key()) {
                    *self.evicted.entry(scope.name).or_default() += entry.booked_bytes();
                }
            }
            if bytes <= share.fair_bytes {
                break;
            }
        }
        Some(bytes / BACKLOG_FACTOR > share.fair_bytes)
    }

    fn choose(
        &self,
        sampler: &AccountSampler<'a>,
        name: &[u8],
        eviction: Eviction,
    ) -> Option<(usize, &'a Entry)> {
        let keys = (0..SAMPLES_MAX).filter_map(|_| sampler.random(self.clock.random()));
        let keys = keys.filter(|(database, entry)| {
            let key = entry.key();
            key.starts_with(name)
                && !self.taken.contains(&(*database, key))
                && !self
                    .in_flight
                    .victims
                    .contains(&victim_hash(*database, key))
                && !self.state.authority.transactions.is_locked(key)
        });
        let rated =
            keys.filter_map(|it| Some((priority(self.state, it, eviction, &self.clock)?, it)));
        rated
            .take(self.samples)
            .max_by_key(|it| it.0)
            .map(|it| it.1)
    }
}

#[cfg(test)]
mod tests;
