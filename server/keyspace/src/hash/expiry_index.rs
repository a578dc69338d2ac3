//! The expiring fields of a large hash, in the order of their times.
//!
//! The index does not repeat the fields. A *deadline* of ten bytes holds a field's time and the
//! upper half of its hash, which is enough to find it in the tree. Two fields may have equal
//! deadlines. Like the tree, the index is copied on write in pieces.

use bailiwick_tree::{CountedTree, Item, Shared, Spot};

const DEADLINE_BYTES: usize = 10;
/// Number of deadlines at which a chunk is split.
const CHUNK_MAX: usize = 512;
/// Number of deadlines by which a chunk grows, since doubling would waste a third of the memory.
const GROWTH: usize = 16;

/// Big-endian, so that the order of the bytes is that of (time, hash).
type Deadline = [u8; DEADLINE_BYTES];

/// Neighbouring deadlines, at least one.
#[derive(Clone)]
struct DeadlineChunk {
    first: Deadline,
    len: u16,
    deadlines: Shared<Vec<Deadline>>,
}

impl DeadlineChunk {
    fn of(deadlines: &[Deadline]) -> Self {
        Self {
            first: deadlines[0],
            len: deadlines.len() as u16,
            deadlines: Shared::new(deadlines.to_vec()),
        }
    }
}

impl Item for DeadlineChunk {
    type Key = Deadline;

    fn key(&self) -> &Deadline {
        &self.first
    }

    fn count(&self) -> usize {
        self.len.into()
    }

    fn heap_bytes(&self) -> usize {
        4 * size_of::<usize>() + (self.count() + GROWTH / 2) * DEADLINE_BYTES
    }

    fn identity(&self) -> usize {
        Shared::as_ptr(&self.deadlines).addr()
    }

    fn prefetch(&self) {
        std::hint::black_box(Shared::count(&self.deadlines));
    }
}

/// A sorted sequence of deadlines.
#[derive(Clone, Debug, Default)]
pub(super) struct ExpiryIndex {
    chunks: CountedTree<DeadlineChunk>,
}

impl ExpiryIndex {
    /// Reverses [`ExpiryIndex::visit_chunks`].
    pub(super) fn from_chunks<'a>(parts: impl Iterator<Item = &'a [u8]>) -> Option<Self> {
        let mut chunks = CountedTree::default();
        for part in parts {
            let (deadlines, rest) = part.as_chunks::<DEADLINE_BYTES>();
            let is_valid = rest.is_empty() && (1..CHUNK_MAX).contains(&deadlines.len());
            chunks.push(is_valid.then(|| DeadlineChunk::of(deadlines))?);
        }
        Some(Self { chunks })
    }

    /// Calls `visit` with the bytes of each chunk.
    pub(super) fn visit_chunks(&self, visit: &mut dyn FnMut(&[u8])) {
        for chunk in self.chunks.range(0..self.chunks.len()) {
            visit(chunk.deadlines.as_flattened());
        }
    }

    #[inline]
    pub(super) fn len(&self) -> usize {
        self.chunks.count()
    }

    /// Estimates the memory in constant time.
    #[inline]
    pub(super) fn heap_bytes(&self) -> usize {
        self.chunks.heap_bytes()
    }

    /// Returns the earliest time, and a lower bound of its field's hash.
    pub(super) fn first(&self) -> Option<(i64, u64)> {
        self.chunks.first().map(|chunk| parts(&chunk.first))
    }

    /// Like [`ExpiryIndex::first`], for all deadlines in order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (i64, u64)> {
        let chunks = self.chunks.range(0..self.chunks.len());
        chunks.flat_map(|chunk| chunk.lend().deadlines.iter().map(parts))
    }

    /// Returns the latest time.
    pub(super) fn last_ms(&self) -> Option<i64> {
        Some(parts(self.chunks.last()?.deadlines.last()?).0)
    }

    /// Counts the times before `now_ms`.
    pub(super) fn count_before(&self, now_ms: i64) -> usize {
        let is_due = |deadline: &Deadline| parts(deadline).0 < now_ms;
        let begun = self.chunks.search(is_due).filter(|it| is_due(&it.first));
        begun.map_or(0, |chunk| {
            self.chunks.count_before(chunk.spot().index) + chunk.deadlines.partition_point(is_due)
        })
    }

    pub(super) fn insert(&mut self, at_ms: i64, hash: u64) {
        let new = deadline(at_ms, hash);
        let is_before = |held: &Deadline| parts(held) <= parts(&new);
        let Some(spot) = self.chunks.search(is_before).map(|chunk| chunk.spot()) else {
            return self.chunks.push(DeadlineChunk::of(&[new]));
        };
        let upper = self.change(spot, |chunk| {
            if chunk.len() == chunk.capacity() {
                chunk.reserve_exact(GROWTH);
            }
            chunk.insert(chunk.partition_point(is_before), new);
            (chunk.len() >= CHUNK_MAX).then(|| {
                // Both halves are copied, because an allocator may not shrink a block in place.
                let upper = DeadlineChunk::of(&chunk[CHUNK_MAX / 2..]);
                *chunk = chunk[..CHUNK_MAX / 2].to_vec();
                upper
            })
        });
        if let Some(upper) = upper {
            self.chunks.insert(spot.index + 1, upper);
        }
    }

    /// Removes a deadline that was inserted.
    pub(super) fn remove(&mut self, at_ms: i64, hash: u64) {
        let old = parts(&deadline(at_ms, hash));
        let chunk = self.chunks.search(|first| parts(first) <= old);
        let chunk = chunk.expect("a field expires");
        let (spot, place) = (
            chunk.spot(),
            chunk.deadlines.binary_search_by_key(&old, parts),
        );
        let place = place.expect("every expiring field has a deadline");
        if chunk.len == 1 {
            self.chunks.remove(spot.index);
            return;
        }
        self.change(spot, |chunk| {
            chunk.remove(place);
            if chunk.capacity() > 2 * chunk.len() + GROWTH {
                chunk.shrink_to_fit();
            }
        });
    }

    fn change<R>(&mut self, spot: Spot, change: impl FnOnce(&mut Vec<Deadline>) -> R) -> R {
        self.chunks.edit_at(spot, |chunk| {
            let deadlines = Shared::make_mut(&mut chunk.deadlines);
            let result = change(deadlines);
            (chunk.first, chunk.len) = (deadlines[0], deadlines.len() as u16);
            result
        })
    }
}

fn deadline(at_ms: i64, hash: u64) -> Deadline {
    let number = (at_ms as u128) << 32 | u128::from(hash >> 32);
    let [_, _, _, _, _, _, bytes @ ..] = number.to_be_bytes();
    bytes
}

fn parts(&[a, b, c, d, e, f, hash @ ..]: &Deadline) -> (i64, u64) {
    let at_ms = i64::from_be_bytes([0, 0, a, b, c, d, e, f]);
    (at_ms, u64::from(u32::from_be_bytes(hash)) << 32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_deadlines_may_fill_several_chunks() {
        let mut index = ExpiryIndex::default();
        (0..30_000).for_each(|number| index.insert(1 + number % 3, 7));
        assert_eq!(
            [1, 2, 3, 4].map(|now_ms| index.count_before(now_ms)),
            [0, 10_000, 20_000, 30_000]
        );
        let frozen = index.clone();
        (0..20_000).for_each(|number| index.remove(1 + number % 2, 7));
        index.chunks.check_invariants();
        assert_eq!(frozen.count_before(3), 20_000);
        assert_eq!(
            (index.len(), index.first(), index.last_ms()),
            (10_000, Some((3, 0)), Some(3))
        );
    }
}
