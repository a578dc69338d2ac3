//! The keys of a node by range, with digests and totals that follow every change.
//!
//! It holds the ranges that the node owns, and *strays*: keys that it keeps until their owners
//! have them, as a stand-in or as a former owner.

use std::collections::BTreeMap;
use std::hint::black_box;

use bailiwick_keyspace::LOOK_AHEAD;
use hashbrown::HashTable;

use crate::codec::Input;
use crate::journal::Record;
use crate::key::{Key, mix};
use crate::state::{Delta, State};

pub(crate) struct Entry {
    pub key: Key,
    pub state: State,
    /// Of key and state; 0 for no state.
    pub digest: u64,
    /// The counters that this actor has used since the entry was created.
    pub own: std::ops::Range<u64>,
    /// For a stray, the owners that have this state: one bit for each, in their order.
    pub delivered: u64,
}

impl Entry {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        self.key.encode(out);
        self.state.encode(out);
    }
}

#[derive(Default)]
pub(crate) struct Range {
    pub entries: HashTable<Box<Entry>>,
    /// XOR of the digests of the entries.
    pub digest: u64,
    pub totals: Totals,
    /// The node owns the range, and has taken over what was written before.
    pub is_complete: bool,
    /// For strays, the owners to which all have been sent.
    pub offered: u64,
}

#[derive(Clone, Copy, Default)]
pub(crate) struct Totals {
    /// Entries without a value.
    pub removed: i64,
    /// Entries in which there may be something to forget, now or later.
    pub untidy: i64,
    pub bytes: i64,
}

impl Totals {
    fn of(entry: &Entry) -> Self {
        if entry.state.context.is_empty() {
            return Self::default();
        }
        let is_removed = entry.state.kinds().next().is_none();
        Self {
            removed: is_removed.into(),
            untidy: (is_removed || entry.state.has_notes()).into(),
            bytes: (size_of::<Entry>() + entry.key.name.len() + entry.state.heap_bytes()) as i64,
        }
    }

    /// Whether these are the totals of an entry with a value.
    fn is_key(self) -> bool {
        self.bytes > 0 && self.removed == 0
    }

    fn replace(&mut self, before: Self, after: Self) {
        self.removed += after.removed - before.removed;
        self.untidy += after.untidy - before.untidy;
        self.bytes += after.bytes - before.bytes;
    }
}

/// Invariant: no entry has an empty context.
pub(crate) struct Store {
    pub ranges: Vec<Range>,
    pub digits: u32,
    pub len: usize,
    pub totals: Totals,
    /// The number of entries with a value in each database that has had any.
    pub keys_by_db: BTreeMap<u32, u64>,
    /// The latest time of any version that the store has held.
    pub newest_us: u64,
}

impl Store {
    /// Applies a record about a key. Returns the number of damaged versions that it has left out.
    pub(crate) fn replay(
        &mut self,
        record: Record,
        mut body: Input<'_>,
        seed: u64,
    ) -> Option<usize> {
        let key = Key::decode(&mut body, seed)?;
        if let Record::Replace = record {
            self.remove(&key);
        }
        if body.is_done() {
            return Some(0);
        }
        let mut delta = Delta::decode(&mut body)?;
        let damaged = delta.drop_damaged();
        self.update(&key, |entry| entry.state.merge(delta));
        Some(damaged)
    }

    pub(crate) fn new(digits: u32) -> Self {
        assert!((1..=4).contains(&digits), "{digits} digits for a range");
        let ranges = (0..1 << (4 * digits)).map(|_| Range::default()).collect();
        Self {
            ranges,
            digits,
            len: 0,
            totals: Totals::default(),
            keys_by_db: BTreeMap::new(),
            newest_us: 0,
        }
    }

    pub(crate) fn range_of(&self, key: &Key) -> usize {
        self.range_at(key.position)
    }

    fn range_at(&self, position: u64) -> usize {
        (position >> (64 - 4 * self.digits)) as usize
    }

    pub(crate) fn get(&self, key: &Key) -> Option<&Entry> {
        let entries = &self.ranges[self.range_of(key)].entries;
        entries.find(hash(key), |it| it.key == *key).map(|it| &**it)
    }

    /// Brings the entries at up to [`LOOK_AHEAD`] positions into the cache. Each loop is so short
    /// that the processor waits for all of its cache misses at once.
    pub(crate) fn prefetch(&self, positions: &[u64]) {
        let mut found = [None; LOOK_AHEAD];
        for (slot, position) in found.iter_mut().zip(positions) {
            let entries = &self.ranges[self.range_at(*position)].entries;
            *slot = entries.iter_hash(hash_at(*position)).next();
        }
        for entry in found.into_iter().flatten() {
            let state = &entry.state;
            black_box((
                entry.key.position,
                entry.digest,
                state.newest_us,
                state.context.is_empty(),
                state.is_tombstone(),
            ));
        }
    }

    pub(crate) fn digest_of(&self, key: &Key) -> u64 {
        self.get(key).map_or(0, |entry| entry.digest)
    }

    /// Calls `change` with the entry, which is empty for a new key. Returns whether its state changed.
    pub(crate) fn update(&mut self, key: &Key, change: impl FnOnce(&mut Entry)) -> bool {
        let index = self.range_of(key);
        let range = &mut self.ranges[index];
        let place = range
            .entries
            .entry(hash(key), |it| it.key == *key, |it| hash(&it.key));
        let mut place = place.or_insert_with(|| {
            self.len += 1;
            Box::new(Entry {
                key: key.clone(),
                state: State::default(),
                digest: 0,
                own: 0..0,
                delivered: 0,
            })
        });
        let entry = place.get_mut();
        let before = Totals::of(entry);
        change(entry);
        let is_gone = entry.state.context.is_empty();
        let digest = if is_gone {
            0
        } else {
            mix(key.position ^ u64::from(key.db), entry.state.digest())
        };
        let is_changed = digest != entry.digest;
        if is_changed {
            let after = Totals::of(entry);
            range.totals.replace(before, after);
            self.totals.replace(before, after);
            if before.is_key() != after.is_key() {
                let keys = self.keys_by_db.entry(key.db).or_default();
                *keys = *keys + u64::from(after.is_key()) - u64::from(before.is_key());
            }
            range.digest ^= entry.digest ^ digest;
            (entry.digest, entry.delivered, range.offered) = (digest, 0, 0);
            self.newest_us = self.newest_us.max(entry.state.newest_us);
        }
        if is_gone {
            place.remove();
            self.len -= 1;
        }
        is_changed
    }

    pub(crate) fn remove(&mut self, key: &Key) {
        self.update(key, |entry| entry.state = State::default());
    }
}

fn hash(key: &Key) -> u64 {
    hash_at(key.position)
}

/// The table uses the top bits, and those of the position are equal throughout a range.
fn hash_at(position: u64) -> u64 {
    position.rotate_left(32)
}
