//! A map from IDs to small values, in leaves that are shared between clones.
//!
//! Pending entries are added in ascending order and removed in any order. Leaves are filled
//! completely when they grow at the end, split when they grow elsewhere, and merged with a
//! neighbour when they have become nearly empty. The division into leaves is not visible: content
//! and order do not depend on it.

mod pages;

use std::borrow::Cow;
use std::cmp::Ordering;
use std::mem::{needs_drop, size_of};

use bailiwick_tree::{CountedTree, Item, Shared, Spot};

use super::id::StreamId;
use super::part::StreamPart;
use crate::patch::{self, DiffCursor, DiffPlace, DiffProgress, PatchWriter};

type IdLeaf<V, K> = Vec<(K, V)>;
type IdLeaves<V, K> = CountedTree<IdLeafLink<V, K>>;

/// A leaf with its first key and its length, so that a search does not access its memory.
#[derive(Clone)]
pub(super) struct IdLeafLink<V, K> {
    first: K,
    len: usize,
    leaf: Shared<IdLeaf<V, K>>,
}

impl<V: StreamPart, K: StreamPart> IdLeafLink<V, K> {
    fn new(leaf: IdLeaf<V, K>) -> Self {
        Self {
            first: leaf[0].0.clone(),
            len: leaf.len(),
            leaf: Shared::new(leaf),
        }
    }

    /// Changes the leaf, copying it if it is shared. It must not become empty.
    fn edit<R>(&mut self, change: impl FnOnce(&mut IdLeaf<V, K>) -> R) -> R {
        let leaf = Shared::make_mut(&mut self.leaf);
        let result = change(leaf);
        self.first.clone_from(&leaf[0].0);
        self.len = leaf.len();
        result
    }
}

impl<V: StreamPart, K: StreamPart> Item for IdLeafLink<V, K> {
    type Key = K;

    fn key(&self) -> &K {
        &self.first
    }

    fn count(&self) -> usize {
        self.len
    }

    fn heap_bytes(&self) -> usize {
        let values: usize = self.leaf.iter().map(|it| it.1.heap_bytes()).sum();
        size_of::<usize>()
            + size_of::<IdLeaf<V, K>>()
            + self.leaf.capacity() * size_of::<(K, V)>()
            + values
    }

    fn identity(&self) -> usize {
        Shared::as_ptr(&self.leaf).addr()
    }

    fn prefetch(&self) {
        std::hint::black_box(Shared::count(&self.leaf));
    }
}

impl<V: StreamPart, K: StreamPart + Ord> RecordItem for IdLeafLink<V, K> {
    type Value = V;

    fn records(&self) -> &[(K, V)] {
        &self.leaf
    }
}

/// Where a key is, or belongs.
struct IdPlace<'a, V, K> {
    spot: Spot,
    leaf: &'a [(K, V)],
    at: Result<usize, usize>,
}

/// A map ordered by ID, or by another key `K`.
///
/// Invariants: no leaf is empty or has more than [`Self::LEAF_MAX`] records; IDs are ascending
/// within leaves and from leaf to leaf.
#[derive(Clone, Debug)]
pub(super) struct IdMap<V: StreamPart, K: StreamPart = StreamId> {
    /// `None` without records, because most maps are empty.
    leaves: Option<Shared<IdLeaves<V, K>>>,
}

impl<V: StreamPart, K: StreamPart + Ord> IdMap<V, K> {
    /// Maximum number of records in a leaf. Those with counted references take longer to copy.
    const LEAF_MAX: usize = if needs_drop::<(K, V)>() { 32 } else { 128 };

    /// Maximum number of records in two neighbouring leaves that are merged.
    const JOINED_MAX: usize = Self::LEAF_MAX / 2;

    /// Number of records.
    pub(super) fn len(&self) -> usize {
        self.leaves.as_deref().map_or(0, CountedTree::count)
    }

    /// Returns the value of an ID.
    pub(super) fn get(&self, id: K) -> Option<V> {
        self.look_up(&id, |it| Some(it.leaf[it.at.ok()?].1.clone()))
    }

    /// Sets the value of an ID.
    pub(super) fn insert(&mut self, id: K, value: V) {
        let last = self.leaves.as_deref().and_then(CountedTree::last);
        if last.is_none_or(|link| link.leaf[link.len - 1].0 < id) {
            return self.push(id, value);
        }
        let place = self.look_up(&id, |it| Some((it.spot, it.at)));
        let (spot, at) = place.expect("there is a last leaf");
        let put = |leaf: &mut IdLeaf<V, K>| {
            match at {
                Ok(at) => leaf[at].1 = value,
                Err(at) => leaf.insert(at, (id, value)),
            }
            (leaf.len() > Self::LEAF_MAX).then(|| leaf.split_off(Self::LEAF_MAX / 2))
        };
        let leaves = self.leaves_mut();
        if let Some(rest) = leaves.edit_at(spot, |link| link.edit(put)) {
            leaves.insert(spot.index + 1, IdLeafLink::new(rest));
        }
    }

    /// Removes an ID and returns its value.
    pub(super) fn remove(&mut self, id: K) -> Option<V> {
        // A consumer that keeps up has one pending entry at most.
        if self.len() == 1 {
            let only = &self.leaves.as_deref()?.first()?.leaf[0];
            let removed = (only.0 == id).then(|| only.1.clone())?;
            self.leaves = None;
            return Some(removed);
        }
        let (spot, at, left) =
            self.look_up(&id, |it| Some((it.spot, it.at.ok()?, it.leaf.len() - 1)))?;
        if left == 0 {
            let removed = self.leaf(spot.index)?[at].1.clone();
            self.leaves_mut().remove(spot.index);
            return Some(removed);
        }
        let take = |leaf: &mut IdLeaf<V, K>| {
            let removed = leaf.remove(at).1;
            if left * 4 <= leaf.capacity() {
                leaf.shrink_to(left * 2);
            }
            removed
        };
        let leaves = self.leaves_mut();
        let removed = leaves.edit_at(spot, |link| link.edit(take));
        if left < Self::JOINED_MAX && leaves.len() > 1 {
            Self::join(leaves, spot.index, Self::JOINED_MAX - left);
        }
        Some(removed)
    }

    /// Returns the records from `start` on, in order.
    pub(super) fn range(&self, start: K) -> impl Iterator<Item = (K, V)> {
        let from = self.look_up(&start, |it| {
            Some((it.spot.index, it.at.unwrap_or_else(|at| at)))
        });
        self.records_from(from.unwrap_or_default())
    }

    /// Returns the records in order, starting at number `from`.
    pub(super) fn skip(&self, from: usize) -> impl Iterator<Item = (K, V)> {
        let from = self.leaves.as_deref().map(|leaves| {
            let leaves = detached(leaves);
            let found = leaves.seek(from);
            found.map_or((leaves.len(), 0), |(link, at)| (link.spot().index, at))
        });
        self.records_from(from.unwrap_or_default())
    }

    /// Returns the lowest and the highest ID.
    pub(super) fn ends(&self) -> Option<(K, K)>
    where
        K: Copy,
    {
        let leaves = self.leaves.as_deref()?;
        Some((leaves.first()?.first, leaves.last()?.leaf.last()?.0))
    }

    /// Returns its tree, [`detached`].
    pub(super) fn tree(&self) -> Cow<'_, IdLeaves<V, K>> {
        self.leaves.as_deref().map(detached).unwrap_or_default()
    }

    /// Panics if an invariant of the type does not hold.
    #[cfg(test)]
    pub(super) fn check_invariants(&self) {
        assert!(self.skip(0).is_sorted_by(|one, next| one.0 < next.0));
        if let Some(leaves) = self.leaves.as_deref().map(detached) {
            leaves.check_invariants();
            assert!(!leaves.is_empty());
            for link in leaves.range(0..leaves.len()) {
                assert!((1..=Self::LEAF_MAX).contains(&link.len));
                assert!(link.len == link.leaf.len() && link.first == link.leaf[0].0);
            }
        }
    }

    /// A key before all others belongs to the first leaf. `None` if the map is empty, or after damage
    /// that is caught.
    #[inline]
    fn look_up<R>(&self, key: &K, read: impl FnOnce(IdPlace<'_, V, K>) -> Option<R>) -> Option<R> {
        let leaves = detached(self.leaves.as_deref()?);
        if let Cow::Owned(paged) = &leaves
            && !paged.can_read(paged.span_of_key(|it| it <= key)?.page)
        {
            return None;
        }
        // Entries are mostly acknowledged in the order of their delivery.
        let is_first = leaves.first()?.first == *key;
        let link = if is_first {
            leaves.get(0)?
        } else {
            leaves.search(|it| it <= key)?
        };
        let (spot, leaf) = (link.spot(), link.lend().leaf.as_slice());
        let at = if is_first {
            Ok(0)
        } else {
            leaf.binary_search_by(|record| record.0.cmp(key))
        };
        read(IdPlace { spot, leaf, at })
    }

    #[inline(never)]
    fn leaf(&self, number: usize) -> Option<Cow<'_, Shared<IdLeaf<V, K>>>> {
        Some(match detached(self.leaves.as_deref()?) {
            Cow::Borrowed(leaves) => Cow::Borrowed(&leaves.get(number)?.lend().leaf),
            Cow::Owned(leaves) if !leaves.can_read(leaves.span_at(number)?.page) => return None,
            Cow::Owned(leaves) => Cow::Owned(leaves.get(number)?.lend().leaf.clone()),
        })
    }

    /// Returns the records from a position in a leaf on.
    fn records_from(&self, (mut number, mut at): (usize, usize)) -> impl Iterator<Item = (K, V)> {
        let mut leaf = None::<Cow<'_, Shared<IdLeaf<V, K>>>>;
        std::iter::from_fn(move || {
            loop {
                if let Some(records) = &leaf {
                    if let Some(record) = records.get(at) {
                        at += 1;
                        return Some(record.clone());
                    }
                    (leaf, number, at) = (None, number + 1, 0);
                }
                leaf = Some(self.leaf(number)?);
            }
        })
    }

    /// Unshares the tree. A copy has the same shape, so spots stay valid.
    fn leaves_mut(&mut self) -> &mut IdLeaves<V, K> {
        Shared::make_mut(self.leaves.get_or_insert_default())
    }

    fn push(&mut self, id: K, value: V) {
        let leaves = self.leaves_mut();
        if leaves.last().is_some_and(|link| link.len < Self::LEAF_MAX) {
            let last = leaves.len() - 1;
            leaves.edit(last, |link| link.edit(|leaf| leaf.push((id, value))));
        } else {
            leaves.push(IdLeafLink::new(vec![(id, value)]));
        }
    }

    /// Merges a leaf with the next or the previous one, if that has at most `room` records.
    fn join(leaves: &mut IdLeaves<V, K>, number: usize, room: usize) {
        let fits =
            |at: usize| !leaves.is_cold(at) && leaves.get(at).is_some_and(|link| link.len <= room);
        let first = match number.checked_sub(1) {
            _ if fits(number + 1) => number,
            Some(before) if fits(before) => before,
            _ => return,
        };
        let next = leaves.remove(first + 1).leaf;
        leaves.edit(first, |link| link.edit(|it| it.extend_from_slice(&next)));
    }
}

impl<V: StreamPart, K: StreamPart> Default for IdMap<V, K> {
    fn default() -> Self {
        Self { leaves: None }
    }
}

/// Returns a tree for lookups whose loans end with the result. Clones of a stream share most of its
/// trees, so loans of those would last as long as any snapshot.
#[inline]
pub(super) fn detached<T: Item>(tree: &CountedTree<T>) -> Cow<'_, CountedTree<T>> {
    match tree.is_paged() {
        true => Cow::Owned(tree.clone()),
        false => Cow::Borrowed(tree),
    }
}

/// An item that consists of sorted records.
pub(super) trait RecordItem: Item<Key: StreamPart + Ord> {
    type Value: StreamPart;

    fn records(&self) -> &[(Self::Key, Self::Value)];
}

type RecordOf<T> = (<T as Item>::Key, <T as RecordItem>::Value);

/// Continues a [`patch::merge`] of the items that an old and a new version do not share.
pub(super) fn compare_records<T: RecordItem>(
    versions: [&CountedTree<T>; 2],
    at: &mut DiffProgress,
    out: &mut PatchWriter,
    mut compare: impl FnMut(Option<&RecordOf<T>>, Option<&RecordOf<T>>, &mut PatchWriter),
) -> bool {
    let [old, new] = versions.map(detached);
    patch::each_gap(
        at,
        || new.gaps(&old),
        |gap, old_at, new_at| {
            let cursors = (
                IdCursor::<T>::new(&old, old_at, gap.old.end),
                IdCursor::<T>::new(&new, new_at, gap.new.end),
            );
            patch::merge(cursors, out, |before, after, out| {
                if (old.is_paged() || new.is_paged())
                    && let Some(record) = after.or(before)
                {
                    out.unlent_bytes += size_of_val(record) + record.heap_bytes();
                }
                compare(before, after, out);
            })
        },
    )
}

/// A position among the records before the leaf `end`, for comparing two versions of a map.
struct IdCursor<'a, 'p, T: RecordItem> {
    leaves: &'a CountedTree<T>,
    at: &'p mut DiffPlace,
    end: usize,
    /// The rest of the current leaf, once that has been looked up.
    rest: &'a [RecordOf<T>],
}

impl<'a, 'p, T: RecordItem> IdCursor<'a, 'p, T> {
    fn new(leaves: &'a CountedTree<T>, at: &'p mut DiffPlace, end: usize) -> Self {
        Self {
            leaves,
            at,
            end,
            rest: &[],
        }
    }
}

impl<'a, T: RecordItem> DiffCursor for IdCursor<'a, '_, T> {
    type Item = &'a RecordOf<T>;

    fn item(&mut self) -> Option<Self::Item> {
        if self.rest.is_empty() && self.at.leaf < self.end {
            self.rest = &self.leaves.get(self.at.leaf)?.lend().records()[self.at.element..];
        }
        self.rest.first()
    }

    fn advance(&mut self) {
        self.rest = &self.rest[1..];
        self.at.element += 1;
        if self.rest.is_empty() {
            (self.at.leaf, self.at.element) = (self.at.leaf + 1, 0);
        }
    }

    fn order(one: Self::Item, other: Self::Item) -> Ordering {
        one.0.cmp(&other.0)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    fn id(number: u32) -> StreamId {
        StreamId {
            ms: u64::from(number) / 7,
            seq: u64::from(number) % 7,
        }
    }

    #[test]
    fn a_deep_map_grows_and_shrinks_in_any_order() {
        const LEN: u32 = 20_000;
        let store = bailiwick_tree::MemoryStore::new(4000).handle();
        let (mut map, mut model) = (IdMap::<u32, u32>::default(), BTreeMap::new());
        let mut clones = Vec::new();
        for step in 0..2 * LEN {
            let key = step * 7919 % LEN;
            if step < LEN {
                map.insert(key, step);
                model.insert(key, step);
            } else {
                assert_eq!(map.remove(key), model.remove(&key));
            }
            if step % 6500 == 0 {
                map.tree_mut(&mut |tree| assert!(tree.spill(usize::MAX, &store).is_ok()));
                clones.push((map.clone(), model.clone()));
            }
        }
        assert_eq!(map.heap_bytes(), 0);
        for (map, model) in clones {
            map.check_invariants();
            let mut from_rank = map.skip(999);
            assert_eq!(
                from_rank.next().map(|it| it.0),
                model.keys().nth(999).copied()
            );
            assert!(map.skip(0).eq(model));
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(60))]
        #[test]
        fn a_map_is_a_map_and_its_clones_stay_as_they_were(
            steps in prop::collection::vec((0..5u8, any::<u32>()), 0..900),
            space in 1..2000u32,
        ) {
            let (mut map, mut model) = (IdMap::default(), BTreeMap::new());
            let mut next = 0;
            let mut clone: Option<(IdMap<u32>, BTreeMap<StreamId, u32>)> = None;
            for (at, (step, number)) in steps.into_iter().enumerate() {
                let number = number % space;
                match step {
                    0 | 1 => {
                        next += 1;
                        map.insert(id(space + next), number);
                        model.insert(id(space + next), number);
                    }
                    2 => {
                        map.insert(id(number), number);
                        model.insert(id(number), number);
                    }
                    _ => prop_assert_eq!(map.remove(id(number + next / 2)), model.remove(&id(number + next / 2))),
                }
                prop_assert_eq!(map.get(id(number)), model.get(&id(number)).copied());
                if at % 100 == 0 {
                    clone = Some((map.clone(), model.clone()));
                }
            }
            map.check_invariants();
            for (map, model) in clone.into_iter().chain([(map, model)]) {
                let all: Vec<_> = model.iter().map(|(&id, &value)| (id, value)).collect();
                prop_assert_eq!(map.len(), all.len());
                prop_assert!(map.range(StreamId::MIN).eq(all.iter().copied()));
                prop_assert!(map.range(id(space)).eq(all.iter().copied().filter(|&(at, _)| at >= id(space))));
                prop_assert!(map.skip(130).eq(all.iter().copied().skip(130)));
                prop_assert_eq!(map.ends(), all.first().map(|first| (first.0, all[all.len() - 1].0)));
            }
        }
    }
}
