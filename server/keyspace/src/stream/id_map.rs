//! A map from IDs to small values, in pages that are shared between clones.
//!
//! Pending entries are added in ascending order and removed in any order. Pages are filled
//! completely when they grow at the end, split when they grow elsewhere, and merged with a
//! neighbour when they have become nearly empty. The division into pages is not visible: content
//! and order do not depend on it.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::mem::{needs_drop, size_of};

use bailiwick_tree::{CountedTree, Item, Shared, Spot};

use super::id::StreamId;
use crate::patch::{self, DiffCursor, DiffPlace, DiffProgress, PatchWriter};

/// A key or a value. Cloning it must be cheap.
pub(super) trait IdMapPart: Clone + Send + Sync + 'static {}

impl<T: Clone + Send + Sync + 'static> IdMapPart for T {}

type IdPage<V, K> = Vec<(K, V)>;
type IdPages<V, K> = CountedTree<IdPageLink<V, K>>;

/// A page with its first key and its length, so that a search does not access its memory.
#[derive(Clone)]
struct IdPageLink<V, K> {
    first: K,
    len: usize,
    page: Shared<IdPage<V, K>>,
}

impl<V: IdMapPart, K: IdMapPart> IdPageLink<V, K> {
    fn new(page: IdPage<V, K>) -> Self {
        Self {
            first: page[0].0.clone(),
            len: page.len(),
            page: Shared::new(page),
        }
    }

    /// Changes the page, copying it if it is shared. It must not become empty.
    fn edit<R>(&mut self, change: impl FnOnce(&mut IdPage<V, K>) -> R) -> R {
        let page = Shared::make_mut(&mut self.page);
        let result = change(page);
        self.first.clone_from(&page[0].0);
        self.len = page.len();
        result
    }
}

impl<V: IdMapPart, K: IdMapPart> Item for IdPageLink<V, K> {
    type Key = K;

    fn key(&self) -> &K {
        &self.first
    }

    fn count(&self) -> usize {
        self.len
    }

    fn heap_bytes(&self) -> usize {
        size_of::<usize>() + size_of::<IdPage<V, K>>() + self.page.capacity() * size_of::<(K, V)>()
    }

    fn identity(&self) -> usize {
        Shared::as_ptr(&self.page).addr()
    }

    fn prefetch(&self) {
        std::hint::black_box(Shared::count(&self.page));
    }
}

/// Where a key is, or belongs.
struct IdPlace<'a, V, K> {
    spot: Spot,
    page: &'a [(K, V)],
    at: Result<usize, usize>,
}

/// A map ordered by ID, or by another key `K`.
///
/// Invariants: no page is empty or has more than [`Self::PAGE_MAX`] records; IDs are ascending
/// within pages and from page to page.
#[derive(Clone, Debug)]
pub(super) struct IdMap<V: IdMapPart, K: IdMapPart = StreamId> {
    /// `None` without records, because most maps are empty.
    pages: Option<Shared<IdPages<V, K>>>,
}

impl<V: IdMapPart, K: IdMapPart + Ord> IdMap<V, K> {
    /// Maximum number of records in a page. Those with counted references take longer to copy.
    const PAGE_MAX: usize = if needs_drop::<(K, V)>() { 32 } else { 128 };

    /// Maximum number of records in two neighbouring pages that are merged.
    const JOINED_MAX: usize = Self::PAGE_MAX / 2;

    /// Number of records.
    pub(super) fn len(&self) -> usize {
        self.pages.as_deref().map_or(0, CountedTree::count)
    }

    /// Returns the heap memory used in bytes. Constant time.
    pub(super) fn heap_bytes(&self) -> usize {
        let own = size_of::<usize>() + size_of::<IdPages<V, K>>();
        self.pages.as_deref().map_or(0, |it| own + it.heap_bytes())
    }

    /// Returns the value of an ID.
    pub(super) fn get(&self, id: K) -> Option<V>
    where
        K: Copy,
    {
        self.find(&id).cloned()
    }

    /// Like [`Self::get`], but borrows key and value.
    pub(super) fn find<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let IdPlace { page, at, .. } = self.place_of(key)?;
        Some(&page[at.ok()?].1)
    }

    /// Changes the value of a key; `None` if there is none.
    pub(super) fn edit<Q: Ord + ?Sized, R>(
        &mut self,
        key: &Q,
        change: impl FnOnce(&mut V) -> R,
    ) -> Option<R>
    where
        K: Borrow<Q>,
    {
        let IdPlace { spot, at, .. } = self.place_of(key)?;
        let (at, pages) = (at.ok()?, self.pages_mut());
        Some(pages.edit_at(spot, |link| {
            change(&mut Shared::make_mut(&mut link.page)[at].1)
        }))
    }

    /// Sets the value of an ID.
    pub(super) fn insert(&mut self, id: K, value: V) {
        let last = self.pages.as_deref().and_then(CountedTree::last);
        if last.is_none_or(|link| link.page[link.len - 1].0 < id) {
            return self.push(id, value);
        }
        let IdPlace { spot, at, .. } = self.place_of(&id).expect("there is a last page");
        let put = |page: &mut IdPage<V, K>| {
            match at {
                Ok(at) => page[at].1 = value,
                Err(at) => page.insert(at, (id, value)),
            }
            (page.len() > Self::PAGE_MAX).then(|| page.split_off(Self::PAGE_MAX / 2))
        };
        let pages = self.pages_mut();
        if let Some(rest) = pages.edit_at(spot, |link| link.edit(put)) {
            pages.insert(spot.index + 1, IdPageLink::new(rest));
        }
    }

    /// Removes an ID and returns its value.
    pub(super) fn remove(&mut self, id: K) -> Option<V>
    where
        K: Copy,
    {
        self.take(&id)
    }

    /// Like [`Self::remove`], but borrows the key.
    pub(super) fn take<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let IdPlace { spot, page, at } = self.place_of(key)?;
        let (at, left) = (at.ok()?, page.len() - 1);
        if left == 0 {
            let removed = page[at].1.clone();
            if self.len() == 1 {
                self.pages = None;
            } else {
                self.pages_mut().remove(spot.index);
            }
            return Some(removed);
        }
        let take = |page: &mut IdPage<V, K>| {
            let removed = page.remove(at).1;
            if left * 4 <= page.capacity() {
                page.shrink_to(left * 2);
            }
            removed
        };
        let pages = self.pages_mut();
        let removed = pages.edit_at(spot, |link| link.edit(take));
        if left < Self::JOINED_MAX && pages.len() > 1 {
            Self::join(pages, spot.index, Self::JOINED_MAX - left);
        }
        Some(removed)
    }

    /// Returns all records in order.
    pub(super) fn iter(&self) -> impl Iterator<Item = &(K, V)> {
        self.records_from((0, 0))
    }

    /// Returns the records from `start` on, in order.
    pub(super) fn range(&self, start: K) -> impl Iterator<Item = (K, V)>
    where
        K: Copy,
    {
        let place = self.place_of(&start);
        let from = place.map(|it| (it.spot.index, it.at.unwrap_or_else(|at| at)));
        self.records_from(from.unwrap_or_default()).cloned()
    }

    /// Returns the records in order, starting at number `from`.
    pub(super) fn skip(&self, from: usize) -> impl Iterator<Item = (K, V)> {
        let from = self.pages.as_deref().map(|pages| {
            let found = pages.seek(from);
            found.map_or((pages.len(), 0), |(link, at)| (link.spot().index, at))
        });
        self.records_from(from.unwrap_or_default()).cloned()
    }

    /// Returns the lowest and the highest ID.
    pub(super) fn ends(&self) -> Option<(K, K)>
    where
        K: Copy,
    {
        let pages = self.pages.as_deref()?;
        Some((pages.first()?.first, pages.last()?.page.last()?.0))
    }

    /// Continues a [`patch::merge`] of the pages that two versions do not share.
    pub(super) fn compare(
        &self,
        old: &Self,
        at: &mut DiffProgress,
        out: &mut PatchWriter,
        mut compare: impl FnMut(Option<&(K, V)>, Option<&(K, V)>, &mut PatchWriter),
    ) -> bool {
        let none = IdPages::<V, K>::default();
        let [old, new] = [old, self].map(|map| map.pages.as_deref().unwrap_or(&none));
        patch::each_gap(
            at,
            || new.gaps(old),
            |gap, old_at, new_at| {
                let cursors = (
                    IdCursor::new(old, old_at, gap.old.end),
                    IdCursor::new(new, new_at, gap.new.end),
                );
                patch::merge(cursors, out, &mut compare)
            },
        )
    }

    /// Panics if an invariant of the type does not hold.
    #[cfg(test)]
    pub(super) fn check_invariants(&self) {
        assert!(self.iter().is_sorted_by(|one, next| one.0 < next.0));
        if let Some(pages) = self.pages.as_deref() {
            pages.check_invariants();
            assert!(!pages.is_empty());
            for link in pages.range(0..pages.len()) {
                assert!((1..=Self::PAGE_MAX).contains(&link.len));
                assert!(link.len == link.page.len() && link.first == link.page[0].0);
            }
        }
    }

    /// A key before all others belongs to the first page. `None` if the map is empty.
    #[inline]
    fn place_of<Q: Ord + ?Sized>(&self, key: &Q) -> Option<IdPlace<'_, V, K>>
    where
        K: Borrow<Q>,
    {
        let order = |held: &K| Q::cmp(<K as Borrow<Q>>::borrow(held), key);
        let link = self.pages.as_deref()?.search(|it| order(it).is_le())?;
        let (spot, page) = (link.spot(), link.lend().page.as_slice());
        let at = page.binary_search_by(|record| order(&record.0));
        Some(IdPlace { spot, page, at })
    }

    /// Returns the records from a position in a page on.
    fn records_from(&self, (number, mut at): (usize, usize)) -> impl Iterator<Item = &(K, V)> {
        let links = (number..).map_while(move |number| self.pages.as_deref()?.get(number));
        links.flat_map(move |link| &link.lend().page[std::mem::take(&mut at)..])
    }

    /// Unshares the tree. A copy has the same shape, so spots stay valid.
    fn pages_mut(&mut self) -> &mut IdPages<V, K> {
        Shared::make_mut(self.pages.get_or_insert_default())
    }

    fn push(&mut self, id: K, value: V) {
        let pages = self.pages_mut();
        if pages.last().is_some_and(|link| link.len < Self::PAGE_MAX) {
            let last = pages.len() - 1;
            pages.edit(last, |link| link.edit(|page| page.push((id, value))));
        } else {
            pages.push(IdPageLink::new(vec![(id, value)]));
        }
    }

    /// Merges a page with the next or the previous one, if that has at most `room` records.
    fn join(pages: &mut IdPages<V, K>, number: usize, room: usize) {
        let fits = |at: usize| pages.get(at).is_some_and(|link| link.len <= room);
        let first = match number.checked_sub(1) {
            _ if fits(number + 1) => number,
            Some(before) if fits(before) => before,
            _ => return,
        };
        let next = pages.remove(first + 1).page;
        pages.edit(first, |link| link.edit(|it| it.extend_from_slice(&next)));
    }
}

impl<V: IdMapPart, K: IdMapPart> Default for IdMap<V, K> {
    fn default() -> Self {
        Self { pages: None }
    }
}

/// A position among the records before the page `end`, for comparing two versions of a map.
struct IdCursor<'a, 'p, V: IdMapPart, K: IdMapPart> {
    pages: &'a IdPages<V, K>,
    at: &'p mut DiffPlace,
    end: usize,
    /// The rest of the current page, once that has been looked up.
    rest: &'a [(K, V)],
}

impl<'a, 'p, V: IdMapPart, K: IdMapPart> IdCursor<'a, 'p, V, K> {
    fn new(pages: &'a IdPages<V, K>, at: &'p mut DiffPlace, end: usize) -> Self {
        Self {
            pages,
            at,
            end,
            rest: &[],
        }
    }
}

impl<'a, V: IdMapPart, K: IdMapPart + Ord> DiffCursor for IdCursor<'a, '_, V, K> {
    type Item = &'a (K, V);

    fn item(&mut self) -> Option<Self::Item> {
        if self.rest.is_empty() && self.at.leaf < self.end {
            self.rest = &self.pages.get(self.at.leaf)?.lend().page[self.at.element..];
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

    fn id(number: u16) -> StreamId {
        StreamId {
            ms: u64::from(number) / 7,
            seq: u64::from(number) % 7,
        }
    }

    #[test]
    fn a_deep_map_grows_and_shrinks_in_any_order() {
        const LEN: u32 = 20_000;
        let (mut map, mut model) = (IdMap::<Shared<u32>, u32>::default(), BTreeMap::new());
        let mut clones = Vec::new();
        for step in 0..2 * LEN {
            let key = step * 7919 % LEN;
            if step < LEN {
                map.insert(key, Shared::new(step));
                model.insert(key, step);
            } else {
                assert_eq!(map.remove(key).map(|it| *it), model.remove(&key));
            }
            if step % 6500 == 0 {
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
            assert!(map.iter().map(|(key, it)| (*key, **it)).eq(model));
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(60))]
        #[test]
        fn a_map_is_a_map_and_its_clones_stay_as_they_were(
            steps in prop::collection::vec((0..5u8, any::<u16>()), 0..900),
            space in 1..2000u16,
        ) {
            let (mut map, mut model) = (IdMap::default(), BTreeMap::new());
            let mut next = 0;
            let mut clone: Option<(IdMap<u16>, BTreeMap<StreamId, u16>)> = None;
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
