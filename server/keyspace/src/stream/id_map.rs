//! A map from IDs to small values, in pages that are shared between clones.
//!
//! Pending entries are added in ascending order and removed in any order. Pages are filled
//! completely when they grow at the end, split when they grow elsewhere, and merged with a
//! neighbour when they have become nearly empty. The division into pages is not visible: content
//! and order do not depend on it.

use std::cmp::Ordering;
use std::collections::VecDeque;
use std::mem::size_of;
use std::sync::Arc;

use super::id::StreamId;
use crate::patch::{DiffCursor, DiffPlace};

/// Maximum number of records in a page.
const PAGE_MAX: usize = 128;

/// Maximum number of records in two neighbouring pages that are merged.
const JOINED_MAX: usize = PAGE_MAX / 2;

type IdPage<V, K> = Vec<(K, V)>;

/// A map ordered by ID, or by another key `K`.
///
/// Invariants: no page is empty or has more than [`PAGE_MAX`] records; IDs are ascending within
/// pages and from page to page; `len` and `page_bytes` are sums over all pages.
#[derive(Clone, Debug)]
pub(super) struct IdMap<V, K = StreamId> {
    pages: VecDeque<Arc<IdPage<V, K>>>,
    len: usize,
    page_bytes: usize,
}

impl<V: Clone, K: Copy + Ord> IdMap<V, K> {
    /// Number of records.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Returns the heap memory used in bytes. Constant time.
    pub(super) fn heap_bytes(&self) -> usize {
        self.pages.capacity() * size_of::<Arc<IdPage<V, K>>>() + self.page_bytes
    }

    /// Returns the value of an ID.
    pub(super) fn get(&self, id: K) -> Option<V> {
        let page = self.pages.get(self.page_of(id)?)?;
        let at = page.binary_search_by_key(&id, |record| record.0).ok()?;
        Some(page[at].1.clone())
    }

    /// Sets the value of an ID.
    pub(super) fn insert(&mut self, id: K, value: V) {
        let last = self.pages.back().and_then(|page| page.last());
        if last.is_none_or(|&(last, _)| last < id) {
            return self.push(id, value);
        }
        // An ID before all others belongs to the first page.
        let number = self.page_of(id).unwrap_or(0);
        let found = self.pages[number].binary_search_by_key(&id, |record| record.0);
        match found {
            Ok(at) => self.edit(number, |page| page[at].1 = value),
            Err(at) => {
                self.edit(number, |page| page.insert(at, (id, value)));
                self.len += 1;
                if self.pages[number].len() > PAGE_MAX {
                    let rest = self.edit(number, |page| page.split_off(PAGE_MAX / 2));
                    self.insert_page(number + 1, rest);
                }
            }
        }
    }

    /// Removes an ID and returns its value.
    pub(super) fn remove(&mut self, id: K) -> Option<V> {
        let number = self.page_of(id)?;
        let found = self.pages[number].binary_search_by_key(&id, |record| record.0);
        let at = found.ok()?;
        let removed = self.edit(number, |page| {
            let removed = page.remove(at).1;
            if page.len() * 4 <= page.capacity() {
                page.shrink_to(page.len() * 2);
            }
            removed
        });
        self.len -= 1;
        self.join(number);
        Some(removed)
    }

    /// Returns the records from `start` on, in order.
    pub(super) fn range(&self, start: K) -> impl Iterator<Item = (K, V)> {
        let from = self.page_of(start).unwrap_or(0).min(self.pages.len());
        let records = self.pages.range(from..).flat_map(|page| page.iter());
        records.skip_while(move |(id, _)| *id < start).cloned()
    }

    /// Returns the records in order, starting at number `from`.
    pub(super) fn skip(&self, from: usize) -> impl Iterator<Item = (K, V)> {
        let (mut number, mut left) = (0, from);
        while let Some(page) = self.pages.get(number)
            && left >= page.len()
        {
            left -= page.len();
            number += 1;
        }
        let records = self.pages.range(number..).flat_map(|page| page.iter());
        records.skip(left).cloned()
    }

    /// Returns the lowest and the highest ID.
    pub(super) fn ends(&self) -> Option<(K, K)> {
        let (first, last) = (self.pages.front()?.first()?, self.pages.back()?.last()?);
        Some((first.0, last.0))
    }

    /// Panics if an invariant of the type does not hold.
    #[cfg(test)]
    pub(super) fn check_invariants(&self) {
        let mut before = None;
        for (id, _) in self.skip(0) {
            assert!(before < Some(id));
            before = Some(id);
        }
        let lens = self.pages.iter().map(|page| page.len());
        assert!(lens.clone().all(|len| (1..=PAGE_MAX).contains(&len)));
        assert_eq!(self.len, lens.sum::<usize>());
        let bytes = self.pages.iter().map(|page| bytes_of(page));
        assert_eq!(self.page_bytes, bytes.sum::<usize>());
    }

    /// Returns the page that an ID belongs to: the last one whose first ID is not higher.
    fn page_of(&self, id: K) -> Option<usize> {
        let behind = self.pages.partition_point(|page| page[0].0 <= id);
        behind.checked_sub(1)
    }

    fn push(&mut self, id: K, value: V) {
        self.len += 1;
        match self.pages.back() {
            Some(page) if page.len() < PAGE_MAX => {
                let last = self.pages.len() - 1;
                self.edit(last, |page| page.push((id, value)));
            }
            _ => self.insert_page(self.pages.len(), vec![(id, value)]),
        }
    }

    /// Removes a page that has become empty, or merges it with the next or the previous one.
    fn join(&mut self, number: usize) {
        if self.pages[number].is_empty() {
            self.take_page(number);
            return;
        }
        let len = |at: usize| self.pages.get(at).map_or(PAGE_MAX, |page| page.len());
        let first = match number.checked_sub(1) {
            _ if len(number) + len(number + 1) <= JOINED_MAX => number,
            Some(before) if len(before) + len(number) <= JOINED_MAX => before,
            _ => return,
        };
        let next = self.take_page(first + 1);
        self.edit(first, |page| page.extend_from_slice(&next));
    }

    fn insert_page(&mut self, at: usize, page: IdPage<V, K>) {
        self.page_bytes += bytes_of(&page);
        self.pages.insert(at, Arc::new(page));
    }

    fn take_page(&mut self, at: usize) -> Arc<IdPage<V, K>> {
        let page = self.pages.remove(at).expect("callers name a page");
        self.page_bytes -= bytes_of(&page);
        if self.pages.len() * 4 < self.pages.capacity() {
            self.pages.shrink_to(self.pages.len() * 2);
        }
        page
    }

    /// Changes a page, copying it if it is shared.
    fn edit<R>(&mut self, at: usize, change: impl FnOnce(&mut IdPage<V, K>) -> R) -> R {
        let page = &mut self.pages[at];
        let before = bytes_of(page);
        let page = Arc::make_mut(page);
        let result = change(page);
        self.page_bytes = self.page_bytes - before + bytes_of(page);
        result
    }
}

impl<V, K> Default for IdMap<V, K> {
    fn default() -> Self {
        Self {
            pages: VecDeque::new(),
            len: 0,
            page_bytes: 0,
        }
    }
}

/// A position among the records, for comparing two versions of a map.
pub(super) struct IdCursor<'a, V, K = StreamId>(
    pub(super) &'a IdMap<V, K>,
    pub(super) &'a mut DiffPlace,
);

impl<'a, V, K: Ord> DiffCursor for IdCursor<'a, V, K> {
    type Item = &'a (K, V);

    fn item(&mut self) -> Option<Self::Item> {
        Some(&self.0.pages.get(self.1.page)?[self.1.element])
    }

    fn advance(&mut self) {
        self.1.element += 1;
        if self.1.element == self.0.pages[self.1.page].len() {
            (self.1.page, self.1.element) = (self.1.page + 1, 0);
        }
    }

    fn pass_shared(&mut self, other: &mut Self) -> bool {
        let is_shared = (self.1.element, other.1.element) == (0, 0)
            && Arc::ptr_eq(&self.0.pages[self.1.page], &other.0.pages[other.1.page]);
        if is_shared {
            self.1.page += 1;
            other.1.page += 1;
        }
        is_shared
    }

    fn order(one: Self::Item, other: Self::Item) -> Ordering {
        one.0.cmp(&other.0)
    }
}

/// Returns the memory used by a page in bytes, including the two counters that precede it.
fn bytes_of<V, K>(page: &IdPage<V, K>) -> usize {
    2 * size_of::<usize>() + size_of::<IdPage<V, K>>() + page.capacity() * size_of::<(K, V)>()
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
