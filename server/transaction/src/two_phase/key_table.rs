//! [`KeyTable`]: the distinct keys of a transaction. Each mention of a key is hashed once, and each key
//! is routed once; the rest of planning works with indexes.

use std::hash::{BuildHasher, RandomState};
use std::ops::Range;

use bailiwick_replication::GroupId;
use hashbrown::HashTable;
use hashbrown::hash_table::Entry;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A key, and what the steps do with it. Only batches fill in the fields behind `is_central`.
#[derive(Default)]
pub(super) struct PlannedKey<'a> {
    pub(super) name: &'a [u8],
    pub(super) group: GroupId,
    /// True if it is central, and its value was large when this node last saw it.
    pub(super) is_large: bool,
    pub(super) is_central: bool,
    /// True if it has to be called or be in the decider, so that its waiters are served between the items.
    pub(super) is_awaited: bool,
    /// The number of items that name it.
    pub(super) users: u32,
    last_item: Option<usize>,
    pub(super) is_written: bool,
    /// The last proposal that may write it.
    last_writer: Option<usize>,
    /// True if one item may write it, and a later one of the same proposal names it.
    pub(super) is_reused: bool,
    /// True if a proposal with several items names it.
    pub(super) is_pipelined: bool,
    /// True if a step needs it in the scratch keyspace.
    pub(super) is_copied: bool,
}

/// An argument that is a key.
#[derive(Clone, Copy)]
pub(super) struct KeyMention {
    /// Index into the step's arguments.
    pub(super) argument: usize,
    /// Index into the table's keys.
    pub(super) key: usize,
}

pub(super) struct KeyTable<'a> {
    /// In the order of their first use.
    pub(super) keys: Vec<PlannedKey<'a>>,
    /// Step by step.
    pub(super) mentions: Vec<KeyMention>,
    /// Never iterated, so that simulations repeat although the seed is random.
    index: HashTable<usize>,
    seed: u64,
}

impl PlannedKey<'_> {
    /// Must be called in the order of the items.
    pub(super) fn note_use(&mut self, proposal: usize, item: usize, is_write: bool) {
        if self.last_item.replace(item) != Some(item) {
            self.users += 1;
            self.is_reused |= self.last_writer == Some(proposal);
        }
        if is_write {
            (self.is_written, self.last_writer) = (true, Some(proposal));
        }
    }
}

impl<'a> KeyTable<'a> {
    pub(super) fn with_capacity(mentions: usize, found_keys: usize) -> Self {
        Self {
            keys: Vec::with_capacity(mentions + found_keys),
            mentions: Vec::with_capacity(mentions),
            index: HashTable::with_capacity(mentions + found_keys),
            seed: RandomState::new().hash_one(0_u8),
        }
    }

    /// Returns the index of a key; `None` if it is new and has no group.
    pub(super) fn add(
        &mut self,
        name: &'a [u8],
        group: impl FnOnce() -> Option<GroupId>,
    ) -> Option<usize> {
        let (keys, seed) = (&mut self.keys, self.seed);
        let hash = |name: &[u8]| xxh3_64_with_seed(name, seed);
        let entry = self.index.entry(
            hash(name),
            |at| keys[*at].name == name,
            |at| hash(keys[*at].name),
        );
        Some(match entry {
            Entry::Occupied(known) => *known.get(),
            Entry::Vacant(place) => {
                keys.push(PlannedKey {
                    name,
                    group: group()?,
                    ..PlannedKey::default()
                });
                *place.insert(keys.len() - 1).get()
            }
        })
    }

    pub(super) fn group_of(&self, name: &[u8]) -> Option<GroupId> {
        let hash = xxh3_64_with_seed(name, self.seed);
        let at = self.index.find(hash, |at| self.keys[*at].name == name)?;
        Some(self.keys[*at].group)
    }

    /// The keys of a range of mentions.
    pub(super) fn keys_at(&self, mentions: &Range<usize>) -> impl Iterator<Item = &PlannedKey<'a>> {
        self.mentions[mentions.clone()]
            .iter()
            .map(|it| &self.keys[it.key])
    }

    /// Changes the keys of a range of mentions.
    pub(super) fn update(&mut self, mentions: &Range<usize>, change: impl Fn(&mut PlannedKey<'a>)) {
        for mention in &self.mentions[mentions.clone()] {
            change(&mut self.keys[mention.key]);
        }
    }
}
