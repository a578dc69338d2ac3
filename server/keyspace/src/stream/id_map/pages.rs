//! An [`IdMap`] in pages. Their content is the records, and their shape has the length of each leaf.

use std::ops::RangeInclusive;

use bailiwick_tree::{
    CountedTree, Item, PageBytes, PageNeeds, PageRecord, PageUsage, Pageable, PagedTree,
};

use super::{IdLeafLink, IdLeaves, IdMap};
use crate::stream::bytes::SliceReader;
use crate::stream::part::StreamPart;

impl<V: StreamPart, K: StreamPart + Ord> Pageable for IdLeafLink<V, K> {
    /// Pages are small, because a command changes several maps.
    const PAGE_BYTES: usize = 8 << 10;

    const HAS_LOCAL_SHAPE: bool = true;

    fn stored_bytes(&self) -> usize {
        self.heap_bytes() - (self.leaf.capacity() - self.len) * size_of::<(K, V)>()
    }

    fn encode(&self, page: &mut PageBytes) {
        page.shape.push(self.len as u8);
        self.leaf
            .iter()
            .for_each(|it| it.put_part(&mut page.content));
    }

    fn decode(page: &PageBytes) -> Option<Vec<Self>> {
        let (mut reader, mut links) = (SliceReader::new(&page.content), Vec::new());
        for &len in &page.shape {
            let mut leaf = Vec::with_capacity(len.into());
            for _ in 0..len {
                leaf.push(<(K, V)>::take_part(&mut reader)?);
            }
            links.push((len > 0).then(|| Self::new(leaf))?);
        }
        reader.rest.is_empty().then_some(links)
    }

    fn encode_key(key: &K) -> Vec<u8> {
        key.encoded()
    }

    fn decode_key(bytes: &[u8]) -> Option<K> {
        K::take_part(&mut SliceReader::new(bytes))
    }

    fn copy_content(
        tree: &CountedTree<Self>,
        record: &PageRecord,
        needs: &mut PageNeeds,
    ) -> Option<Vec<u8>> {
        let records = held_records(
            tree,
            &Self::decode_key(&record.key)?,
            None,
            record.count,
            needs,
        );
        Some(records.iter().flat_map(StreamPart::encoded).collect())
    }

    fn shape_for(content: &[u8], items: usize) -> Option<Vec<u8>> {
        let count = <(K, V)>::decode_all(content)?.len();
        (0..items)
            .map(|at| u8::try_from((count + at) / items).ok())
            .collect()
    }
}

impl<V: StreamPart, K: StreamPart + Ord> StreamPart for IdMap<V, K> {
    fn put_part(&self, out: &mut Vec<u8>) {
        self.len().put_part(out);
        self.skip(0).for_each(|it| it.put_part(out));
    }

    fn take_part(reader: &mut SliceReader<'_>) -> Option<Self> {
        let mut map = Self::default();
        for _ in 0..reader.size()? {
            map.push(K::take_part(reader)?, V::take_part(reader)?);
        }
        Some(map)
    }

    fn heap_bytes(&self) -> usize {
        let own = size_of::<usize>() + size_of::<IdLeaves<V, K>>();
        self.leaves.as_deref().map_or(0, |it| own + it.heap_bytes())
    }
}

impl<V: StreamPart, K: StreamPart + Ord> IdMap<V, K> {
    pub(in crate::stream) fn usage(&self) -> PageUsage {
        self.leaves
            .as_deref()
            .map(PagedTree::usage)
            .unwrap_or_default()
    }

    pub(in crate::stream) fn tree_mut(&mut self, visit: &mut dyn FnMut(&mut dyn PagedTree)) {
        visit(self.leaves_mut());
        self.leaves.take_if(|it| it.is_empty());
    }

    /// Adds the pages for changing the record of a key. Returns its value if they are held.
    pub(in crate::stream) fn need(&self, key: K, needs: &mut PageNeeds) -> Option<V> {
        let leaves = self.leaves.as_deref()?;
        // When a leaf at an end goes, its neighbour comes into memory.
        let indexes = match leaves.span_of_key(|it| *it <= key)?.indexes() {
            first if first.start == 0 => 0..2,
            last if last.end == leaves.len() => last.start - 1..last.end,
            inner => inner,
        };
        leaves.need_items(indexes, needs).then(|| self.get(key))?
    }

    /// Adds the pages of the first `count` records in a range. Returns the keys as far as they are held.
    pub(in crate::stream) fn need_range(
        &self,
        keys: RangeInclusive<K>,
        count: usize,
        needs: &mut PageNeeds,
    ) -> Vec<K> {
        let records =
            held_records::<V, K>(&self.tree(), keys.start(), Some(keys.end()), count, needs);
        records.into_iter().map(|it| it.0).collect()
    }
}

fn held_records<V: StreamPart, K: StreamPart + Ord>(
    leaves: &IdLeaves<V, K>,
    start: &K,
    end: Option<&K>,
    count: usize,
    needs: &mut PageNeeds,
) -> Vec<(K, V)> {
    let (mut found, is_within) = (Vec::new(), |key: &K| end.is_none_or(|end| key <= end));
    let first = leaves
        .span_of_key(|it| it <= start)
        .map_or(0, |it| it.indexes().start);
    for span in leaves.spans(first..leaves.len()) {
        if found.len() == count || !is_within(span.key) || !span.need(needs) {
            break;
        }
        leaves.visit(span.indexes(), false, &mut |_, link| {
            let rest = link.leaf[link.leaf.partition_point(|it| it.0 < *start)..].iter();
            let wanted = rest.take(count - found.len());
            found.extend(wanted.take_while(|it| is_within(&it.0)).cloned());
            found.len() < count
        });
    }
    found
}
