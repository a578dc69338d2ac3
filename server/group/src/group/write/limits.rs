//! [`LimitKeeper`]: decides what a log entry does about prefixes over their `MAXMEMORY`.
//!
//! It trims their feeds, evicts their keys as `eviction` does for the node, and marks those as full
//! that have nothing to give.
//! A mark stays until another entry removes it, so a full prefix costs later entries nothing.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use bailiwick_keyspace::{AccessClock, AccountSampler, Entry, Fullness};
use bailiwick_replication::Level;
use bailiwick_state_machine::state::State;

use super::eviction::{MAX_MISSES, MAX_VICTIMS, Victim, priority};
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
    /// By outermost scope, the index of the entry in flight that has items for it.
    pending: BTreeMap<Vec<u8>, u64>,
    retry_at_ms: i64,
}

/// The search for the victims of one entry.
struct VictimSearch<'a> {
    state: &'a State,
    clock: AccessClock,
    samples: usize,
    taken: BTreeSet<(usize, &'a [u8])>,
    /// What they free in each scope.
    freed: BTreeMap<Cow<'a, [u8]>, u64>,
}

impl LimitKeeper {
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
        self.pending
            .retain(|_, index| entries_in_flight > 0 && *index > state.applied.0);
        let tuning = shared.tuning();
        let mut search = VictimSearch {
            state,
            clock: AccessClock::new(tuning.access, now_ms, seed),
            samples: tuning.eviction_samples.max(1),
            taken: BTreeSet::new(),
            freed: BTreeMap::new(),
        };
        let mut names = Vec::from_iter(ledger.due_after(&self.last).take(PREFIXES_MAX));
        names
            .last()
            .copied()
            .unwrap_or_default()
            .clone_into(&mut self.last);
        // It would evict a second time for the same bytes.
        names.retain(|it| !self.pending.contains_key(outermost_scope(state, it)));
        // What an inner prefix evicts may be enough for the one above it.
        names.sort_by_key(|it| Reverse(it.len()));
        let victims = (BASE_VICTIMS + request_bytes / REQUEST_BYTES_PER_VICTIM).min(MAX_VICTIMS);
        let may_retry = now_ms >= self.retry_at_ms;
        for name in &names {
            let (old, before) = (ledger.full().get(name).copied(), search.taken.len());
            let trims_before = plan.trims.len();
            let victims = if old.is_some() && !may_retry {
                0
            } else {
                search.trim_feeds(&shared.memory.feeds, name, now_ms, &mut plan.trims);
                victims / names.len()
            };
            let is_full = search.relieve(name, victims).unwrap_or(old.is_some());
            let mark = is_full.then(|| old.and(next_mark(state, name)).unwrap_or(Fullness::Full));
            if mark != old || search.taken.len() > before || plan.trims.len() > trims_before {
                self.pending.insert(
                    outermost_scope(state, name).to_vec(),
                    state.applied.0 + entries_in_flight + 1,
                );
            }
            if mark != old {
                plan.marks.push((name.to_vec(), mark));
            } else if is_full && may_retry && search.taken.len() == before {
                self.retry_at_ms = now_ms + RETRY_MS;
            }
        }
        let victims = search.taken.into_iter();
        plan.victims.extend(victims.map(|(database, key)| Victim {
            database,
            key: key.to_vec(),
        }));

        plan
    }
}

/// Scopes share keys only if this is the same for them.
fn outermost_scope<'a>(state: &State, name: &'a [u8]) -> &'a [u8] {
    let scopes = state.authority.policies().memory_limits().of(name);
    scopes
        .map(|it| it.name)
        .min_by_key(|it| it.len())
        .unwrap_or(name)
}

/// The mark for a scope that stays full; `None` if the level has only one.
fn next_mark(state: &State, name: &[u8]) -> Option<Fullness> {
    let ledger = &state.keyspace.ledger;
    let limit_bytes = state.authority.policies().memory_limits().named(name)?.rule;
    let account = ledger.account(name).filter(|_| state.level >= Level::V8)?;
    Some(account.fullness(limit_bytes))
}

impl<'a> VictimSearch<'a> {
    /// Adds the trims with which feeds make room in a scope.
    fn trim_feeds(
        &mut self,
        trimmer: &FeedTrimmer,
        name: &[u8],
        now_ms: i64,
        trims: &mut Vec<FeedTrim>,
    ) {
        let limits = self.state.authority.policies().memory_limits();
        let Some((scope, account)) = limits
            .named(name)
            .zip(self.state.keyspace.ledger.account(name))
        else {
            return;
        };
        let (share, freed) = (
            account.share_of(scope.rule),
            self.freed.get(name).copied().unwrap_or(0),
        );
        let excess = Excess {
            scope: Some(name),
            bytes: account
                .usage
                .bytes
                .saturating_sub(freed + share.feed_room_bytes),
            share_bytes: scope.rule / share.groups,
        };
        for trim in trimmer.plan(self.state, excess, trims, now_ms) {
            for scope in limits.of(&trim.stream) {
                *self.freed.entry(scope.name.to_vec().into()).or_default() += trim.freed_bytes;
            }
            trims.push(trim);
        }
    }

    /// Takes up to so many victims from a scope. Returns whether it is full then, if that is known.
    fn relieve(&mut self, name: &[u8], victims: usize) -> Option<bool> {
        let (keyspace, policies) = (&self.state.keyspace, self.state.authority.policies());
        let Some(scope) = policies.memory_limits().named(name) else {
            return Some(false);
        };
        let has_room = (!keyspace.ledger.is_counting()).then_some(false);
        let Some(account) = keyspace.ledger.account(name) else {
            return has_room;
        };
        let share = account.share_of(scope.rule);
        let mut bytes = account
            .usage
            .bytes
            .saturating_sub(self.freed.get(name).copied().unwrap_or(0));
        let eviction = policies.eviction(scope.prefix).unwrap_or_default();
        match () {
            () if bytes <= share.free_bytes => return has_room,
            () if eviction == Eviction::None => return Some(true),
            () if victims == 0 => return None,
            () => {}
        }
        let sampler = keyspace.account_sampler(name, self.clock.random());
        for _ in 0..victims {
            let Some((database, entry)) = self.choose(&sampler, name, eviction) else {
                return Some(true);
            };
            // Otherwise it could evict, but other groups have more, and make the room.
            if bytes > share.fair_bytes {
                bytes = bytes.saturating_sub(entry.booked_bytes());
                self.taken.insert((database, entry.key()));
                for scope in policies.memory_limits().of(entry.key()) {
                    *self.freed.entry(scope.name.into()).or_default() += entry.booked_bytes();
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
