//! The `FRESH` keys that waiters may change in an entry that does not name them.
//!
//! A waiter runs again when any of its keys changes or is unlocked, and after every step of a move.
//! It may then push to its destination, and take from each of its sources. A source that is absent
//! needs a write first, which is announced. So readers are told of all destinations, and of the
//! sources that exist.
//!
//! Streams exist while their consumers wait. To keep their reads local, a consumer of a single
//! `FRESH` stream is *dormant* while it has nothing to read: it does not run, and so changes nothing.

use bailiwick_authority::authority::{Coverage, KeySet};
use bailiwick_ids::Feature;
use bailiwick_keyspace::injected_bug::{self, InjectedBug};

use crate::commands::{drained_stream, lookup_logged};
use crate::state::State;
use crate::waiters::{AwaitedType, Waiter};

impl State {
    /// Returns the covered `FRESH` keys that the present waiters may change.
    pub(super) fn waiter_writes(&self, coverage: &Coverage) -> KeySet {
        let mut keys = KeySet::default();
        if !coverage.has_fresh() || self.waiters.is_empty() {
            return keys;
        }
        for root in coverage.roots() {
            let destinations = self.waiters.destinations_with(root);
            for key in destinations.filter(|key| coverage.covers_fresh(key)) {
                keys.insert(key);
            }
            for (database, key) in self.waiters.sources_with(root) {
                if coverage.covers_fresh(key)
                    && self.may_be_taken_from(database, key)
                    && !injected_bug::is_on(InjectedBug::WaiterSourcesNotAnnounced)
                {
                    keys.insert(key);
                }
            }
        }
        keys
    }

    /// Whether a waiter is skipped until a command changes its stream.
    pub(in crate::state) fn is_dormant(&self, waiter: &Waiter) -> bool {
        let policies = self.authority.policies();
        let stream = || drained_stream(&self.keyspace, waiter, self.time_ms);
        policies.has_readers()
            && self.level.has(Feature::DORMANT_WAITERS)
            && stream()
                .is_some_and(|key| policies.is_fresh(key) && !policies.is_like_feed_stream(key))
    }

    fn may_be_taken_from(&self, database: usize, key: &[u8]) -> bool {
        let Some(entry) = self.keyspace.entry(database, key) else {
            return false;
        };
        let kind = AwaitedType::of(entry);
        self.waiters.of_key(database, key).any(|waiter| {
            Some(waiter.kind) == kind
                && lookup_logged(waiter.request()).is_ok_and(|it| it.is_write())
                // Looking into a cold stream would read the disk under the lock of the state.
&& (entry.cold_value().is_some() || !self.is_dormant(waiter))
        })
    }
}
