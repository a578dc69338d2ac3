//! [`View`]: a snapshot of the known prefixes and groups, for readers.
//!
//! A view never changes; the directory replaces it. Its parts share memory with the previous and
//! next views, so a change does not copy everything. This module provides lookups by key, prefix,
//! group and name. Not here: whether a record is believed. Lookups cannot fail: every key has an
//! owner, because the root group owns the empty prefix.

use std::sync::Arc;

use bailiwick_keyspace::{PrefixMap, RangeMap, SlotRange};
use bailiwick_replication::GroupId;

use super::open_prefixes::OpenPrefixes;
use super::range_traffic::RangeTraffic;
use super::record::GroupRecord;

/// The group that owns the empty prefix.
pub const ROOT_GROUP: GroupId = GroupId(0);
/// The epoch at which the root group owns the empty prefix from the beginning.
pub const ROOT_EPOCH: u64 = 1;

/// The owner of a prefix, as far as is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Owner {
    /// The epoch of the prefix.
    pub epoch: u64,
    pub group: GroupId,
}

/// A snapshot of the directory. Invariant: the empty prefix has an owner.
#[derive(Clone, Debug)]
pub struct View {
    owners: PrefixMap<Owner>,
    /// Owners of the ranges of spread prefixes.
    ranges: RangeMap<Owner>,
    /// The same in all views of a node.
    traffic: Arc<RangeTraffic>,
    /// The same in all views, too.
    children: Arc<super::ChildHomes>,
    /// Groups by the big-endian bytes of their number.
    groups: PrefixMap<Arc<GroupRecord>>,
    names: PrefixMap<GroupId>,
    /// Groups that were dropped, by the same bytes.
    dropped: PrefixMap<()>,
    pub(super) open: OpenPrefixes,
    generation: u64,
}

impl View {
    pub(super) fn new() -> Self {
        let mut view = Self {
            owners: PrefixMap::new(),
            ranges: RangeMap::default(),
            traffic: Arc::default(),
            children: Arc::default(),
            groups: PrefixMap::new(),
            names: PrefixMap::new(),
            dropped: PrefixMap::new(),
            open: OpenPrefixes::new(),
            generation: 0,
        };
        view.set_owner(
            b"",
            Some(Owner {
                epoch: ROOT_EPOCH,
                group: ROOT_GROUP,
            }),
        );
        view
    }

    /// The longest prefix that matches a key, as a part of the key, and the key's owner: that of
    /// its range if the prefix is spread.
    #[inline]
    pub fn owner<'k>(&self, key: &'k [u8]) -> (&'k [u8], Owner) {
        let (prefix, _, owner) = self.locate(key);
        (prefix, owner)
    }

    /// Like [`View::owner`], with the key's range if it is in one.
    #[inline]
    pub fn locate<'k>(&self, key: &'k [u8]) -> (&'k [u8], Option<SlotRange>, Owner) {
        let (prefix, home) = self.home(key);
        match self.ranges.find(key, prefix.len(), |_| true) {
            Some((prefix, range, owner)) => (prefix, Some(range), owner),
            None => (prefix, None, home),
        }
    }

    /// The longest prefix that matches a key, and its own owner, wherever its ranges are.
    #[inline]
    pub fn home<'k>(&self, key: &'k [u8]) -> (&'k [u8], Owner) {
        let (prefix, owner) = self
            .owners
            .longest(key)
            .expect("the empty prefix has an owner");
        (prefix, *owner)
    }

    /// The owner of exactly this prefix, or of the range of this name; `None` if there is none.
    pub fn owner_of_prefix(&self, prefix: &[u8]) -> Option<Owner> {
        match SlotRange::parse(prefix) {
            Some((prefix, range)) => self.ranges.get(prefix, range),
            None => self.owners.get(prefix).copied(),
        }
    }

    /// The prefixes that have ranges, in byte order.
    pub fn spread_prefixes(&self) -> impl Iterator<Item = &[u8]> {
        self.ranges.prefixes()
    }

    /// The ranges of a prefix, in ascending order; none unless it is spread. Other methods that
    /// list prefixes leave them out.
    pub fn ranges_of(&self, prefix: &[u8]) -> impl Iterator<Item = (SlotRange, Owner)> + use<'_> {
        self.ranges.of(prefix)
    }

    /// Whether a prefix has ranges.
    pub fn is_spread(&self, prefix: &[u8]) -> bool {
        self.ranges_of(prefix).next().is_some()
    }

    /// All that own keys with this head, each with a prefix; a group may come several times.
    pub fn owners_with<'a>(&'a self, head: &'a [u8]) -> impl Iterator<Item = (&'a [u8], Owner)> {
        let home = self.home(head);
        let spread = self.spread_prefixes();
        let spread = spread.filter(move |it| it.starts_with(head) || *it == home.0);
        let ranges = spread.flat_map(|it| self.ranges_of(it).map(move |(_, owner)| (it, owner)));
        std::iter::once(home).chain(self.under(head)).chain(ranges)
    }

    /// Whether the root group seems to have all keys.
    #[inline]
    pub fn is_undivided(&self) -> bool {
        self.owners.len() == 1 && self.open.is_empty() && self.ranges.is_empty()
    }

    /// The samples of this node's requests for ranges.
    #[inline]
    pub fn traffic(&self) -> &RangeTraffic {
        &self.traffic
    }

    /// Where this node looks for the children of prefixes with `EACH`.
    #[inline]
    pub fn children(&self) -> &super::ChildHomes {
        &self.children
    }

    /// The next shorter prefix and its owner; `None` for the empty prefix.
    pub fn parent_of<'k>(&self, prefix: &'k [u8]) -> Option<(&'k [u8], Owner)> {
        if let Some((spread, _)) = SlotRange::parse(prefix) {
            return Some(self.home(spread));
        }
        self.owners
            .parent(prefix)
            .map(|(parent, owner)| (parent, *owner))
    }

    /// All prefixes that begin with this one, itself included, in byte order.
    pub fn under(&self, prefix: &[u8]) -> impl Iterator<Item = (&[u8], Owner)> {
        self.owners
            .under(prefix)
            .map(|(prefix, owner)| (prefix, *owner))
    }

    /// Like [`View::under`], from `first` on.
    pub fn under_from<'a>(
        &'a self,
        prefix: &'a [u8],
        first: &[u8],
    ) -> impl Iterator<Item = (&'a [u8], Owner)> + use<'a> {
        let from = self
            .owners
            .iter_from(first.max(prefix))
            .map(|(it, owner)| (it, *owner));
        from.take_while(move |it| it.0.starts_with(prefix))
    }

    /// The prefixes directly below this one, in byte order.
    pub fn children_of(&self, prefix: &[u8]) -> impl Iterator<Item = (&[u8], Owner)> {
        self.owners
            .children(prefix)
            .map(|(prefix, owner)| (prefix, *owner))
    }

    /// Number of prefixes, including the empty one.
    pub fn prefix_count(&self) -> usize {
        self.owners.len()
    }

    /// The prefixes that are open. Their owners are their home groups, which do not serve them.
    #[inline]
    pub fn open(&self) -> &OpenPrefixes {
        &self.open
    }

    /// A group and its members.
    pub fn group(&self, id: GroupId) -> Option<&Arc<GroupRecord>> {
        self.groups.get(&id.0.to_be_bytes())
    }

    /// The group with this name.
    pub fn group_named(&self, name: &str) -> Option<&Arc<GroupRecord>> {
        self.group(*self.names.get(name.as_bytes())?)
    }

    /// All groups, in ascending order of their numbers.
    pub fn groups(&self) -> impl Iterator<Item = &Arc<GroupRecord>> {
        self.groups.iter().map(|(_, group)| group)
    }

    /// Whether the group is known to have been dropped. No other method shows such a group.
    pub fn is_dropped(&self, id: GroupId) -> bool {
        self.dropped.get(&id.0.to_be_bytes()).is_some()
    }

    /// Rises with each view.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    pub(super) fn next_generation(&mut self) {
        self.generation += 1;
    }

    /// Sets the owner of a prefix, or removes the prefix.
    pub(super) fn set_owner(&mut self, prefix: &[u8], owner: Option<Owner>) {
        if let Some((prefix, range)) = SlotRange::parse(prefix) {
            return self.ranges.set(prefix, range, owner);
        }
        match owner {
            Some(owner) => self.owners.insert(prefix, owner),
            None => self.owners.remove(prefix),
        };
    }

    pub(super) fn set_group(&mut self, group: Arc<GroupRecord>) {
        let id = group.id.0.to_be_bytes();
        if let Some(before) = self.groups.remove(&id)
            && self.names.get(before.name.as_bytes()) == Some(&group.id)
        {
            self.names.remove(before.name.as_bytes());
        }
        if group.is_dropped() {
            self.dropped.insert(&id, ());
            return;
        }
        // A name is only used again after a drop, of which this node may not have heard yet.
        let named = self.names.get(group.name.as_bytes());
        if named.is_none_or(|named| *named < group.id) {
            self.names.insert(group.name.as_bytes(), group.id);
        }
        self.groups.insert(&id, group);
    }
}
