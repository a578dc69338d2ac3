//! Splitting and merging of tables by prefix, and splitting of segments.

use super::super::entry::Entry;
use super::Table;
use crate::KeyHash;
use crate::SharedSegment;
use crate::slot_range::covers;

impl Table {
    /// Moves the keys of a prefix, or of a range by its name, into a new table; `None` if there are none. Examines
    /// all keys, segment by segment, but looks up none of those that it moves.
    #[must_use]
    pub fn extract(&mut self, prefix: &[u8]) -> Option<Self> {
        self.extract_where(|entry| covers(prefix, entry.key()))
    }

    /// Like [`Table::extract`], for any test of what is below the prefix.
    pub(crate) fn extract_where(
        &mut self,
        is_below: impl Fn(&Entry) -> bool + Copy,
    ) -> Option<Self> {
        if !self.is_empty() && self.iter().all(|it| is_below(&it)) {
            let all = Self::new(self.seed);
            return Some(std::mem::replace(self, all));
        }
        let mut table = Self::new(self.seed);
        for index in 0..self.segments.len() {
            self.segments[index].prefetch_all();
            // A shared segment must not be copied if it does not change.
            if !self.segments[index].iter().any(|it| is_below(&it)) {
                continue;
            }
            if self.segments[index].cold_keys().is_some() {
                let below = self.segments[index].iter().filter(|it| is_below(it));
                for entry in Vec::from_iter(below.map(|it| it.into_owned())) {
                    self.unpack(self.hash(entry.key()), entry.key());
                }
            }
            let segment = Self::unshare(&mut self.segments[index]);
            let before = segment.memory_bytes();
            let taken = segment.remove_all_where(is_below, self.seed);
            segment.shrink(self.seed);
            self.heap_bytes = self.heap_bytes - before + segment.memory_bytes();
            self.len -= taken.len();
            for entry in taken {
                let hash = self.hash(entry.key());
                self.heap_bytes -= entry.memory_bytes();
                self.move_expiry(hash, entry.expires_at_ms(), None);
                self.move_field_expiry(hash, entry.next_field_expiry_ms(), None);
                table.insert_new(hash, entry);
            }
        }
        (!table.is_empty()).then_some(table)
    }

    /// Adds all keys of another table with the same seed, none of which may exist here. The keys of
    /// the smaller table are moved.
    pub fn absorb(&mut self, mut other: Self) {
        assert_eq!(self.seed, other.seed, "tables of different seeds");
        if self.len < other.len {
            std::mem::swap(self, &mut other);
        }
        self.discarded.append(&mut other.discarded);
        for segment in other.segments {
            segment.prefetch_all();
            for entry in SharedSegment::unwrap_or_clone(segment).into_entries() {
                self.insert_new(self.hash(entry.key()), entry);
            }
        }
    }

    /// Adds an entry of another table as it is. Its key must not exist here.
    pub(crate) fn adopt(&mut self, entry: Entry) {
        self.insert_new(self.hash(entry.key()), entry);
    }

    /// Splits the segment of `hash`, doubling the directory first if needed.
    pub(super) fn split(&mut self, hash: KeyHash) {
        let index = self.segment_index(hash);
        if self.segments[index].depth() == self.depth {
            self.directory = self
                .directory
                .iter()
                .flat_map(|&slot| [slot, slot])
                .collect();
            self.depth += 1;
        }
        let segment = Self::unshare(&mut self.segments[index]);
        let before = segment.memory_bytes();
        let upper = segment.split(self.seed);
        let depth = upper.depth();
        self.heap_bytes = self.heap_bytes - before + segment.memory_bytes() + upper.memory_bytes();
        let new_index = u32::try_from(self.segments.len()).expect("2^32 segments exceed memory");
        self.segments.push(SharedSegment::new(upper));
        // The slots of the old segment are neighbours; the upper half of them is assigned to the
        // new one.
        let width = 1usize << (self.depth - depth);
        let first = ((hash.0 >> (64 - depth) | 1) as usize) << (self.depth - depth);
        for slot in &mut self.directory[first..first + width] {
            debug_assert_eq!(*slot as usize, index);
            *slot = new_index;
        }
    }
}
