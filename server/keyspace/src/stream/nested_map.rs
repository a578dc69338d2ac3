//! [`NestedMap`]: the groups of a stream, or the consumers of a group. Each has maps of its own.
//!
//! A small value goes into a page together with its maps. A large one is *pinned*: it stays in
//! memory, and its maps are trees of the stream. *Invariant: no page refers to another.*

use std::borrow::{Borrow, Cow};
use std::cmp::Ordering;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};

use bailiwick_tree::{
    CountedTree, Item, ItemRef, PageBytes, PageNeeds, PageUsage, Pageable, PagedTree, Shared,
};

use super::bytes::SliceReader;
use super::id_map::{RecordItem, detached};
use super::part::StreamPart;
use super::recent::SearchKey;
use crate::paging::BULKY_BYTES;

/// A value with maps.
pub(super) trait Nested: StreamPart {
    type Key: StreamPart + SearchKey;

    /// Whether its maps are too large for one page. It depends on the content, so that other
    /// replicas have its trees too.
    fn is_large(&self) -> bool;

    /// Returns a number that the map sums up.
    fn weight(&self) -> usize;

    /// Returns a copy whose maps are empty.
    fn frame(&self) -> Self;

    /// Returns the sums over its trees. Constant time.
    fn usage(&self) -> PageUsage;

    fn trees(&self, visit: &mut dyn FnMut(&dyn PagedTree));

    fn trees_mut(&mut self, visit: &mut dyn FnMut(&mut dyn PagedTree));
}

#[derive(Clone)]
pub(super) struct Pinnable<V> {
    pub(super) value: Shared<V>,
    is_pinned: bool,
}

impl<V: Nested> Pinnable<V> {
    fn memory_bytes(&self) -> usize {
        size_of::<usize>() + size_of::<V>() + self.value.heap_bytes()
    }
}

impl<V: Nested> StreamPart for Pinnable<V> {
    fn put_part(&self, out: &mut Vec<u8>) {
        out.push(self.is_pinned.into());
        match self.is_pinned {
            true => self.value.frame().put_part(out),
            false => self.value.put_part(out),
        }
    }

    fn take_part(reader: &mut SliceReader<'_>) -> Option<Self> {
        let (is_pinned, value) = (reader.number()? > 0, Shared::new(V::take_part(reader)?));
        Some(Self { value, is_pinned })
    }

    fn heap_bytes(&self) -> usize {
        if self.is_pinned {
            0
        } else {
            self.memory_bytes()
        }
    }
}

#[derive(Clone)]
pub(super) struct NestedLink<V: Nested>((V::Key, Pinnable<V>));

impl<V: Nested> NestedLink<V> {
    pub(super) fn value(&self) -> &V {
        &self.0.1.value
    }

    pub(super) fn shared(&self) -> &Shared<V> {
        &self.0.1.value
    }
}

impl<V: Nested> Item for NestedLink<V> {
    type Key = V::Key;

    const BULKY_BYTES: Option<usize> = Some(BULKY_BYTES);

    fn key(&self) -> &V::Key {
        &self.0.0
    }

    /// A pinned value is found by the rank of its second element. A bulky one must have one element.
    fn count(&self) -> usize {
        match self.is_pinned() {
            true => 2,
            false => (self.content_bytes() > BULKY_BYTES).into(),
        }
    }

    fn content_bytes(&self) -> usize {
        self.value().weight()
    }

    fn heap_bytes(&self) -> usize {
        if self.is_pinned() {
            0
        } else {
            self.0.heap_bytes()
        }
    }

    fn identity(&self) -> usize {
        Shared::as_ptr(&self.0.1.value).addr()
    }

    fn prefetch(&self) {
        std::hint::black_box(Shared::count(&self.0.1.value));
    }
}

impl<V: Nested> RecordItem for NestedLink<V> {
    type Value = Pinnable<V>;

    fn records(&self) -> &[(V::Key, Pinnable<V>)] {
        std::slice::from_ref(&self.0)
    }
}

impl<V: Nested> Pageable for NestedLink<V> {
    const PAGE_BYTES: usize = 16 << 10;

    fn is_pinned(&self) -> bool {
        self.0.1.is_pinned
    }

    fn stored_bytes(&self) -> usize {
        if self.is_pinned() {
            Self::PAGE_BYTES
        } else {
            self.heap_bytes()
        }
    }

    fn encode(&self, page: &mut PageBytes) {
        self.0.put_part(&mut page.content);
    }

    fn decode(page: &PageBytes) -> Option<Vec<Self>> {
        let records = <(V::Key, Pinnable<V>)>::decode_all(&page.content)?;
        Some(records.into_iter().map(Self).collect())
    }

    fn encode_key(key: &V::Key) -> Vec<u8> {
        key.encoded()
    }

    fn decode_key(bytes: &[u8]) -> Option<V::Key> {
        StreamPart::take_part(&mut SliceReader::new(bytes))
    }

    fn key_heap_bytes(key: &V::Key) -> usize {
        key.heap_bytes()
    }
}

/// Sums over pinned values.
#[derive(Clone, Debug, Default)]
struct PinnedTotals {
    heap_bytes: usize,
    usage: PageUsage,
}

impl PinnedTotals {
    fn update<V: Nested>(&mut self, link: &NestedLink<V>, apply: impl Fn(&mut usize, usize)) {
        if link.is_pinned() {
            let usage = link.value().usage();
            apply(
                &mut self.heap_bytes,
                link.key().heap_bytes() + link.0.1.memory_bytes(),
            );
            apply(&mut self.usage.pages, usage.pages);
            apply(&mut self.usage.disk_bytes, usage.disk_bytes);
            apply(&mut self.usage.hot_bytes, usage.hot_bytes);
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct NestedMap<V: Nested> {
    pub(super) links: CountedTree<NestedLink<V>>,
    pinned: PinnedTotals,
    /// The hash of the last key that its trees were told since they last got pages. Clones share it,
    /// as their trees share that key.
    pub(super) known_key: OnceLock<Arc<AtomicU64>>,
}

impl<V: Nested> NestedMap<V> {
    /// Returns the value of a key. The map takes a loan of its page.
    #[inline]
    pub(super) fn lend<Q: SearchKey + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        V::Key: Borrow<Q>,
    {
        Some(find(&self.links, key).ok()?.lend().value())
    }

    /// Like [`Self::lend`], for a map that clones of the stream share.
    #[inline(always)]
    pub(super) fn get(&self, key: &V::Key) -> Option<Cow<'_, V>> {
        match self.links.is_paged() {
            true => self.get_paged(key).map(Cow::Owned),
            false => self.lend::<V::Key>(key).map(Cow::Borrowed),
        }
    }

    /// Finds nothing after damage that is caught.
    #[cold]
    fn get_paged(&self, key: &V::Key) -> Option<V> {
        let links = self.links.clone();
        let page = links.span_of_key(|it| it <= key)?.page;
        (vacancy::<V, V::Key>(&links, key).is_none() && links.can_read(page)).then_some(())?;
        Some(find::<V, V::Key>(&links, key).ok()?.lend().value().clone())
    }

    /// Adds the page of a key. Returns whether it can be looked up without the disk.
    pub(super) fn need<Q: Ord + ?Sized>(&self, key: &Q, needs: &mut PageNeeds) -> bool
    where
        V::Key: Borrow<Q>,
    {
        let span = self.links.span_of_key(|it| order(it, key).is_le());
        vacancy(&self.links, key).is_some() || span.is_none_or(|it| it.need(needs))
    }

    /// Adds a value; false if the key exists already.
    pub(super) fn insert(&mut self, key: V::Key, value: V) -> bool {
        let Some(index) = find::<V, V::Key>(&detached(&self.links), &key).err() else {
            return false;
        };
        let (is_pinned, value) = (needs_pin(&value), Shared::new(value));
        let link = NestedLink((key, Pinnable { value, is_pinned }));
        self.pinned.update(&link, |sum, share| *sum += share);
        self.links.insert(index, link);
        true
    }

    pub(super) fn remove<Q: SearchKey + ?Sized>(&mut self, key: &Q) -> Option<Shared<V>>
    where
        V::Key: Borrow<Q>,
    {
        let spot = find::<V, Q>(&detached(&self.links), key).ok()?.spot();
        let link = self.links.remove(spot.index);
        self.pinned.update(&link, |sum, share| *sum -= share);
        Some(link.0.1.value)
    }

    /// Changes the value of a key, copying it if it is shared; `None` if there is none.
    pub(super) fn edit<Q: SearchKey + ?Sized, R>(
        &mut self,
        key: &Q,
        change: impl FnOnce(&mut V) -> R,
    ) -> Option<R>
    where
        V::Key: Borrow<Q>,
    {
        let spot = find::<V, Q>(&detached(&self.links), key).ok()?.spot();
        Some(self.links.edit_at(spot, |link| {
            self.pinned.update(link, |sum, share| *sum -= share);
            let result = change(Shared::make_mut(&mut link.0.1.value));
            // Only a pinned value can have pages.
            link.0.1.is_pinned = match link.is_pinned() {
                true => needs_pin(link.value()),
                false => link.value().is_large(),
            };
            self.pinned.update(link, |sum, share| *sum += share);
            result
        }))
    }

    /// Calls `visit` with each key and value. Holds one page at a time.
    pub(super) fn visit(&self, mut visit: impl FnMut(&V::Key, &Shared<V>)) {
        self.links
            .visit(0..self.links.len(), false, &mut |_, link| {
                visit(link.key(), &link.0.1.value);
                true
            });
    }

    pub(super) fn pinned(&self) -> impl Iterator<Item = &NestedLink<V>> {
        (0..self.links.count())
            .filter_map(|rank| Some(self.links.get(self.pinned_at(rank)?)?.lend()))
    }

    /// Returns the index of a pinned value, for one of its ranks. Reads no page.
    fn pinned_at(&self, rank: usize) -> Option<usize> {
        let (index, offset, _) = self.links.place_of(rank)?;
        (offset > 0).then_some(index)
    }

    pub(super) fn usage(&self) -> PageUsage {
        let mut usage = self.links.usage();
        usage += self.pinned.usage;
        usage
    }

    /// Its own tree comes first, because loading that from a skeleton creates the others.
    pub(super) fn trees(&self, visit: &mut dyn FnMut(&dyn PagedTree)) {
        visit(&self.links);
        self.pinned().for_each(|link| link.value().trees(visit));
    }

    pub(super) fn trees_mut(&mut self, visit: &mut dyn FnMut(&mut dyn PagedTree)) {
        visit(&mut self.links);
        (self.pinned, self.known_key) = Default::default();
        for rank in 0..self.links.count() {
            let Some(index) = self.pinned_at(rank) else {
                continue;
            };
            self.links.edit(index, |link| {
                Shared::make_mut(&mut link.0.1.value).trees_mut(visit);
                self.pinned.update(link, |sum, share| *sum += share);
            });
        }
    }
}

impl<V: Nested> Default for NestedMap<V> {
    fn default() -> Self {
        Self {
            links: CountedTree::default(),
            pinned: PinnedTotals::default(),
            known_key: OnceLock::new(),
        }
    }
}

/// Only a map without pinned values is encoded.
impl<V: Nested> StreamPart for NestedMap<V> {
    fn put_part(&self, out: &mut Vec<u8>) {
        self.links.len().put_part(out);
        self.links
            .range(0..usize::MAX)
            .for_each(|link| link.0.put_part(out));
    }

    fn take_part(reader: &mut SliceReader<'_>) -> Option<Self> {
        let mut map = Self::default();
        for _ in 0..reader.size()? {
            map.links.push(NestedLink(StreamPart::take_part(reader)?));
        }
        Some(map)
    }

    fn heap_bytes(&self) -> usize {
        self.links.heap_bytes() + self.pinned.heap_bytes
    }
}

fn needs_pin(value: &impl Nested) -> bool {
    value.is_large() || value.usage().pages > 0
}

fn order<K: Borrow<Q>, Q: Ord + ?Sized>(held: &K, key: &Q) -> Ordering {
    Q::cmp(held.borrow(), key)
}

/// Returns the item of a key, or the index at which it belongs.
#[inline(always)]
fn find<'a, V: Nested, Q: SearchKey + ?Sized>(
    links: &'a CountedTree<NestedLink<V>>,
    key: &Q,
) -> Result<ItemRef<'a, NestedLink<V>>, usize>
where
    V::Key: Borrow<Q>,
{
    if let Some(spot) = key.recent_spot()
        && let Some(link) = links.revisit(spot)
        && order(link.key(), key).is_eq()
    {
        return Ok(link);
    }
    if links.is_paged()
        && let Some(index) = vacancy(links, key)
    {
        return Err(index);
    }
    let link = links.search(|it| order(it, key).is_le()).ok_or(0_usize)?;
    key.remember(link.spot());
    match order(link.key(), key) {
        Ordering::Equal => Ok(link),
        side => Err(link.spot().index + usize::from(side.is_lt())),
    }
}

/// Returns where an absent key belongs, if that is beside a page of one value, which may be huge.
#[cold]
fn vacancy<V: Nested, Q: Ord + ?Sized>(links: &CountedTree<NestedLink<V>>, key: &Q) -> Option<usize>
where
    V::Key: Borrow<Q>,
{
    let span = links.span_of_key(|it| order(it, key).is_le())?;
    let (side, indexes) = (order(span.key, key), span.indexes());
    (indexes.len() == 1 && side.is_ne()).then_some(indexes.start + usize::from(side.is_lt()))
}
