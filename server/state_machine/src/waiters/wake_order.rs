//! [`WakeOrder`]: which waiter runs its request next.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bailiwick_keyspace::Keyspace;

use super::{AwaitedType, DatabaseKey, QueuePosition, Waiter, WaiterId, Waiters};

/// Goes through the touched keys in the order in which they were touched, and through the waiters of each
/// in the order of their arrival. Keys that are touched meanwhile come last.
#[derive(Default)]
pub(crate) struct WakeOrder {
    keys: VecDeque<DatabaseKey>,
    /// The last waiter of the first key that has had its turn.
    after: Option<QueuePosition>,
    skipped: BTreeSet<WaiterId>,
    /// For some keys, a place up to which all waiters are skipped.
    starts: BTreeMap<DatabaseKey, QueuePosition>,
}

impl WakeOrder {
    /// Adds a key that the keyspace does not know to be awaited.
    pub(crate) fn touch(&mut self, database: usize, key: &[u8]) {
        self.keys.push_back((database, key.into()));
    }

    /// Gives a waiter no further turn, although it stays among the waiters.
    pub(crate) fn skip(&mut self, id: WaiterId) {
        self.skipped.insert(id);
    }

    /// Returns the next waiter for which its key may have something.
    pub(crate) fn next(
        &mut self,
        keyspace: &mut Keyspace,
        waiters: &Waiters,
        now_ms: i64,
    ) -> Option<(WaiterId, Arc<Waiter>)> {
        loop {
            if self.keys.is_empty() {
                self.keys = keyspace.awaited.take_touched().into();
            }
            let touched @ (database, key) = self.keys.front()?;
            // An earlier waiter may have taken everything.
            let kind = keyspace
                .get(*database, key, now_ms)
                .and_then(AwaitedType::of);
            let after = self.after.or_else(|| self.starts.get(touched).copied());
            let is_of_interest = kind.is_some() || waiters.any_or_absent();
            let next = is_of_interest.then(|| waiters.next(*database, key, after));
            let Some((place, id)) = next.flatten() else {
                self.keys.pop_front();
                self.after = None;
                continue;
            };
            let is_skipped = self.skipped.contains(&id);
            if is_skipped && self.after.is_none() {
                self.starts.insert(touched.clone(), place);
                continue;
            }
            self.after = Some(place);
            if let Some(waiter) = waiters
                .share(id)
                .filter(|it| !is_skipped && it.cares_for(kind))
            {
                return Some((id, waiter));
            }
        }
    }
}
