//! The members of a large sorted set by name: segments in hash order, in a tree that clones share.

use bailiwick_tree::{CountedTree, Item, ItemRef, Shared, Spot};

use super::Scored;
use super::element::{ScoredMember, score_bits, score_of};
use crate::table::{POSITION_END, POSITION_SHIFT};
use crate::{Entry, KeyHash, Segment, Stamp};

/// Number of segments that [`MemberIndex::scan`] visits for each requested member.
const SCAN_SEGMENTS_PER_MEMBER: usize = 10;

/// Invariants: the segments cover all hashes. They split as those of a [`Table`](crate::Table) do
/// and never merge, because the cursors of [`MemberIndex::scan`] show their bounds.
#[derive(Clone)]
pub(super) struct MemberIndex {
    seed: u64,
    /// Memory of the members' blocks.
    block_bytes: usize,
    segments: CountedTree<SegmentLink>,
}

#[derive(Clone)]
struct SegmentLink {
    /// Lowest hash of the segment's range.
    low: u64,
    len: usize,
    segment: Shared<Segment>,
}

impl SegmentLink {
    fn new(low: u64, segment: Segment) -> Self {
        Self {
            low,
            len: segment.len(),
            segment: Shared::new(segment),
        }
    }
}

impl Item for SegmentLink {
    type Key = u64;

    #[inline]
    fn key(&self) -> &u64 {
        &self.low
    }

    #[inline]
    fn count(&self) -> usize {
        self.len
    }

    #[inline]
    fn heap_bytes(&self) -> usize {
        self.segment.memory_bytes()
    }

    fn identity(&self) -> usize {
        Shared::as_ptr(&self.segment).addr()
    }

    fn prefetch(&self) {
        std::hint::black_box(Shared::count(&self.segment));
    }
}

impl MemberIndex {
    pub(super) fn new(seed: u64) -> Self {
        let mut segments = CountedTree::default();
        segments.push(SegmentLink::new(0, Segment::new(0)));
        Self {
            seed,
            block_bytes: 0,
            segments,
        }
    }

    pub(super) fn seed(&self) -> u64 {
        self.seed
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.block_bytes + self.segments.heap_bytes()
    }

    pub(super) fn segment_count(&self) -> usize {
        self.segments.len()
    }

    #[inline]
    pub(super) fn get(&self, member: &[u8]) -> Option<&Entry> {
        let (segment, hash) = self.locate(member);
        segment.get(hash, member)
    }

    #[inline]
    pub(super) fn locate(&self, member: &[u8]) -> (&Segment, KeyHash) {
        let hash = KeyHash::of(member, self.seed);
        (&self.link(hash).lend().segment, hash)
    }

    /// Adds the block of a member that does not exist yet.
    pub(super) fn insert(&mut self, block: Entry) {
        let (hash, seed) = (KeyHash::of(block.key(), self.seed), self.seed);
        self.block_bytes += block.memory_bytes();
        loop {
            let link = self.link(hash);
            let (spot, low) = (link.spot(), link.low);
            if !link.segment.is_full() {
                return self.change(spot, |segment| segment.insert_new(hash, block, seed));
            }
            let upper = self.change(spot, |segment| segment.split(seed));
            let low = low | (1 << (64 - upper.depth()));
            self.segments
                .insert(spot.index + 1, SegmentLink::new(low, upper));
        }
    }

    /// Changes the score of a member that exists, and returns its new element.
    pub(super) fn rescore(&mut self, member: &[u8], score: f64) -> ScoredMember {
        let hash = KeyHash::of(member, self.seed);
        self.change(self.link(hash).spot(), |segment| {
            let block = segment.get_mut(hash, member).expect("the member exists");
            block.set_number(score_bits(score), Stamp::default());
            ScoredMember::of(block)
        })
    }

    /// Removes a block that the index holds.
    pub(super) fn remove(&mut self, block: &Entry) {
        let (hash, seed) = (KeyHash::of(block.key(), self.seed), self.seed);
        self.block_bytes -= block.memory_bytes();
        self.change(self.link(hash).spot(), |segment| {
            let removed = segment.remove_where(hash, |held| held.is_clone_of(block));
            assert!(removed.is_some(), "a member of the tree is in the index");
            segment.shrink(seed);
        });
    }

    /// Like [`Table::scan`](crate::Table::scan): it may stop at the end of a segment.
    pub(super) fn scan<'a>(
        &'a self,
        cursor: u64,
        count: usize,
        mut visit: impl FnMut(Scored<'a>),
    ) -> u64 {
        if cursor >= POSITION_END {
            return 0;
        }
        let first = self.link(KeyHash(cursor << POSITION_SHIFT)).spot().index;
        let most = count.saturating_mul(SCAN_SEGMENTS_PER_MEMBER);
        let (mut visited, mut last) = (0, None);
        for (passed, link) in self.segments.range(first..self.segments.len()).enumerate() {
            if passed > 0 && (visited >= count || passed >= most) {
                return (link.low >> POSITION_SHIFT).max(cursor + 1);
            }
            for (at, member) in self.in_hash_order(link.lend(), cursor, POSITION_SHIFT) {
                if last.replace(at).is_some_and(|it| it != at) && visited >= count {
                    return at;
                }
                visit(member);
                visited += 1;
            }
        }
        0
    }

    /// Visits `count` members from `cursor` on, and others at the position of the last one. Returns
    /// the position of the next member, or 0.
    pub(super) fn scan_exact<'a>(
        &'a self,
        cursor: u64,
        count: usize,
        mut visit: impl FnMut(Scored<'a>),
    ) -> u64 {
        if cursor >= POSITION_END {
            return 0;
        }
        let first = self.link(KeyHash(cursor << POSITION_SHIFT)).spot().index;
        let mut rank = self.segments.count_before(first);
        let (mut visited, mut last) = (0, None);
        // Going by rank passes any number of empty segments at once.
        while let Some((link, _)) = self.segments.seek(rank) {
            rank += link.len;
            for (at, member) in self.in_hash_order(link.lend(), cursor, 0) {
                if last.replace(at).is_some_and(|it| it != at) && visited >= count {
                    return at;
                }
                visit(member);
                visited += 1;
            }
        }
        0
    }

    /// Visits the members in hash order, from number `from` on, until `visit` returns false.
    pub(super) fn visit(&self, mut from: usize, visit: &mut dyn FnMut(Scored<'_>) -> bool) {
        while let Some((link, skipped)) = self.segments.seek(from) {
            from += link.len - skipped;
            if !self
                .in_hash_order(link.lend(), 0, 0)
                .skip(skipped)
                .all(|(_, member)| visit(member))
            {
                return;
            }
        }
    }

    /// Returns the segment with this number, unless it is shared. Its members must stay the same.
    pub(super) fn unshared_segment(&mut self, number: usize) -> Option<&mut Segment> {
        Shared::get_mut(&mut self.segments.unshared_mut(number)?.segment)
    }

    /// Returns the members of a segment from a position on, with their positions. The lowest
    /// `ignored_bits` of a hash do not count for the order; with 0, it is that of the paged form.
    fn in_hash_order<'a>(
        &self,
        link: &'a SegmentLink,
        from: u64,
        ignored_bits: u32,
    ) -> impl Iterator<Item = (u64, Scored<'a>)> {
        let hash = |block: &Entry| KeyHash::of(block.key(), self.seed).0 >> ignored_bits;
        let position = move |hash: u64| hash >> (POSITION_SHIFT - ignored_bits);
        link.segment.prefetch_all();
        let mut found: Vec<_> = link
            .segment
            .resident()
            .map(|block| (hash(block), (block.key(), score_of(block))))
            .filter(|&(hash, _)| position(hash) >= from)
            .collect();
        found.sort_unstable_by_key(|&(hash, (member, _))| (hash, member));
        found
            .into_iter()
            .map(move |(hash, member)| (position(hash), member))
    }

    #[inline]
    fn link(&self, hash: KeyHash) -> ItemRef<'_, SegmentLink> {
        let found = self.segments.search_hash(hash.0);
        found.expect("the segments cover all hashes").0
    }

    #[inline]
    fn change<R>(&mut self, spot: Spot, change: impl FnOnce(&mut Segment) -> R) -> R {
        self.segments.edit_at(spot, |link| {
            if !link.segment.is_unique() {
                link.segment.prefetch_all();
            }
            let segment = Shared::make_mut(&mut link.segment);
            let result = change(segment);
            link.len = segment.resident_len();
            result
        })
    }

    /// Panics unless the invariants hold and there are `len` members. Slow; for tests.
    #[cfg(test)]
    pub(super) fn check_invariants(&self, len: usize) {
        self.segments.check_invariants();
        let (mut low, mut bytes) = (0u128, 0);
        for link in self.segments.range(0..self.segments.len()) {
            assert_eq!((u128::from(link.low), link.len), (low, link.segment.len()));
            low += 1u128 << (64 - link.segment.depth());
            bytes += link
                .segment
                .resident()
                .map(Entry::memory_bytes)
                .sum::<usize>();
        }
        assert_eq!(
            (low, bytes, len),
            (1 << 64, self.block_bytes, self.segments.count())
        );
    }
}
