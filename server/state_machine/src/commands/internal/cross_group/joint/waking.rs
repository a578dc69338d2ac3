//! [`LateWaiters`]: the shards serve waiters after the whole run, and not after each item.
//!
//! *Invariant: no later item of a pipeline learns that the waiters of its earlier ones are late.*

use std::collections::BTreeMap;

use bailiwick_authority::transactions::Key;

use super::WaitingShard;

/// The awaited keys that the present pipeline has changed, each with the index of its shard.
#[derive(Default)]
pub(super) struct LateWaiters {
    /// Those of its earlier items.
    earlier: BTreeMap<Key, usize>,
    present: BTreeMap<Key, usize>,
}

impl LateWaiters {
    pub(super) fn note_change(&mut self, key: &[u8], (at, shard): (usize, &WaitingShard<'_>)) {
        if shard.waiters.is_awaited(key) {
            self.present.insert(key.into(), at);
        }
    }

    /// Ends an item. If its pipeline ends too, returns the keys whose waiters are late.
    pub(super) fn end_item(&mut self, has_successor: bool) -> BTreeMap<Key, usize> {
        if has_successor {
            self.earlier.append(&mut self.present);
            return BTreeMap::new();
        }
        self.present.clear();
        std::mem::take(&mut self.earlier)
    }

    /// Whether a late waiter would have changed this key. A reader of a stream changes nothing.
    pub(super) fn would_take(&self, key: &[u8], shards: &[WaitingShard<'_>]) -> bool {
        (self.earlier.get(key)).is_some_and(|at| !shards[*at].waiters.has_only_readers(key))
    }

    /// Whether a late waiter of another key might have pushed to this one, or stopped waiting for it.
    pub(super) fn would_affect(&self, key: &[u8], shards: &[WaitingShard<'_>]) -> bool {
        self.earlier.iter().any(|(changed, at)| {
            let waiters = shards[*at].waiters;
            waiters.moves_from(changed, |it| it == key || waiters.is_awaited(it))
                || waiters.also_awaits(changed, |it| it == key)
        })
    }
}
