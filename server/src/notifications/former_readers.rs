//! Clients whose copy of a key was invalidated although it may be current.
//!
//! Some libraries miss an invalidation that comes directly behind the value. With Redis that takes a
//! concurrent write. To be no worse, these clients are also told of the next write.

use std::collections::{BTreeMap, BTreeSet};

use bailiwick_group::proposal::Target;
use bailiwick_replication::GroupId;

/// Number of keys whose group is looked up at a time.
const LOCATED_AT_ONCE: usize = 500;

/// The clients that have read a key.
pub(super) struct Readers {
    pub(super) target: Target,
    pub(super) clients: BTreeSet<u64>,
}

#[derive(Default)]
pub(super) struct FormerReaders {
    keys: BTreeMap<Box<[u8]>, Readers>,
    /// The sum of the readers of all keys.
    items: usize,
    next_located: Box<[u8]>,
}

impl FormerReaders {
    pub(super) fn keys(&self) -> &BTreeMap<Box<[u8]>, Readers> {
        &self.keys
    }

    pub(super) fn items(&self) -> usize {
        self.items
    }

    pub(super) fn add(
        &mut self,
        key: &[u8],
        target: Target,
        clients: impl IntoIterator<Item = u64>,
    ) {
        let readers = self.keys.entry(key.into()).or_insert_with(|| Readers {
            target,
            clients: BTreeSet::new(),
        });
        for client in clients {
            self.items += usize::from(readers.clients.insert(client));
        }
    }

    pub(super) fn remove(&mut self, key: &[u8], client: u64) {
        if let Some(readers) = self.keys.get_mut(key) {
            self.items -= usize::from(readers.clients.remove(&client));
            if readers.clients.is_empty() {
                self.keys.remove(key);
            }
        }
    }

    pub(super) fn take(&mut self, key: &[u8]) -> Option<(Box<[u8]>, Readers)> {
        let (key, readers) = self.keys.remove_entry(key)?;
        self.items -= readers.clients.len();
        Some((key, readers))
    }

    /// Drops keys until at most so many are left.
    pub(super) fn truncate(&mut self, keys: usize) {
        while self.keys.len() > keys
            && let Some((_, readers)) = self.keys.pop_first()
        {
            self.items -= readers.clients.len();
        }
    }

    pub(super) fn retain(&mut self, is_needed: impl Fn(&mut Readers) -> bool) {
        self.keys.retain(|_, readers| is_needed(readers));
        self.items = self.keys.values().map(|it| it.clients.len()).sum();
    }

    /// Updates the groups of the next few keys, which may have moved, and returns these groups.
    pub(super) fn locate(
        &mut self,
        group_of: impl Fn(&[u8]) -> Option<GroupId>,
    ) -> BTreeSet<GroupId> {
        let mut keys = self
            .keys
            .range_mut(std::mem::take(&mut self.next_located)..);
        let mut groups = BTreeSet::new();
        for (key, readers) in keys.by_ref().take(LOCATED_AT_ONCE) {
            if let Some(group) = group_of(key) {
                readers.target = group.into();
                groups.insert(group);
            }
        }
        self.next_located = keys.next().map(|it| it.0.clone()).unwrap_or_default();
        groups
    }
}
