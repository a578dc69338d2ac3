//! The listed items of a top-k: a binary heap with the lowest count first, and their names.
//!
//! Names are appended to an array, each with a zero byte behind it as in Redis's dumps. When that
//! array is full, those that are still listed move to a new one.

use std::ops::Range;

use super::{Bucket, HEAP, NAMES, TopK};
use crate::format::Stored;
use crate::pages::Pages;
use crate::room::{Refusal, Room};
use crate::slot::PAGE_BYTES;

/// Free bytes for each place after a move of the names, which takes time for each place.
const SPARE_BYTES: usize = 8;

/// A place in the heap.
#[derive(Clone, Copy)]
pub(super) struct Leader {
    pub(super) bucket: Bucket,
    pub(super) name_at: u32,
    /// With the zero byte; 0 if the place is vacant.
    pub(super) name_bytes: u32,
}

impl Leader {
    pub(super) const BYTES: usize = 16;

    fn decode(cell: [u8; Self::BYTES]) -> Self {
        let bits = u128::from_le_bytes(cell);
        Self {
            bucket: Bucket::from_bits(bits as u64),
            name_at: (bits >> 64) as u32,
            name_bytes: (bits >> 96) as u32,
        }
    }
}

impl TopK {
    pub(super) fn leader(&self, place: usize) -> Leader {
        Leader::decode(self.arrays[HEAP].cell(place))
    }

    pub(super) fn set_leader(&mut self, place: usize, leader: Leader) {
        let name = u128::from(leader.name_bytes) << 32 | u128::from(leader.name_at);
        let bits = name << 64 | u128::from(leader.bucket.bits());
        self.arrays[HEAP].set_cell(place, bits.to_le_bytes());
    }

    pub(super) fn leaders(&self) -> impl Iterator<Item = Leader> {
        (0..self.k()).map(|place| self.leader(place))
    }

    pub(super) fn name(&self, leader: Leader) -> Option<Vec<u8>> {
        Some(self.arrays[NAMES].read(self.name_range(leader)?))
    }

    pub(super) fn place_of(&self, item: &[u8], fingerprint: u32) -> Option<usize> {
        let is_it = |cell: &[u8; Leader::BYTES]| {
            let leader = Leader::decode(*cell);
            leader.bucket.fingerprint == fingerprint
                && leader.name_bytes as usize == item.len() + 1
                && self.name(leader).as_deref() == Some(item)
        };
        let heap = &self.arrays[HEAP];
        (0..heap.page_count()).rev().find_map(|number| {
            let found = heap.with_page(number, |page| {
                page.as_chunks::<{ Leader::BYTES }>()
                    .0
                    .iter()
                    .rposition(is_it)
            });
            Some(number * (PAGE_BYTES / Leader::BYTES) + found?)
        })
    }

    /// Overwrites a place, and moves its new content down behind lower counts.
    pub(super) fn sink(&mut self, start: usize, leader: Leader) {
        let mut place = start;
        while let Some((below, child)) = self.lowest_child(place) {
            // Redis passes an equal count in the first step only, which decides ties in its lists.
            let order = child.bucket.count.cmp(&leader.bucket.count);
            if order.is_gt() || (order.is_eq() && place != start) {
                break;
            }
            self.set_leader(place, child);
            place = below;
        }
        self.set_leader(place, leader);
    }

    /// Stores a name. The result must get a place before the next call.
    pub(super) fn named(
        &mut self,
        bucket: Bucket,
        name: &[u8],
        room: &mut Room,
    ) -> Result<Leader, Refusal> {
        if self.names_end + name.len() >= self.arrays[NAMES].bytes() {
            self.move_names(name.len() + 1, room)?;
        }
        Ok(self.append(bucket, name))
    }

    fn append(&mut self, bucket: Bucket, name: &[u8]) -> Leader {
        let at = self.names_end;
        self.arrays[NAMES].write(at, name);
        self.names_end += name.len() + 1;
        Leader {
            bucket,
            name_at: at as u32,
            name_bytes: name.len() as u32 + 1,
        }
    }

    fn move_names(&mut self, wanted_bytes: usize, room: &mut Room) -> Result<(), Refusal> {
        let ranges = self.leaders().filter_map(|it| self.name_range(it));
        let listed_bytes: usize = ranges.map(|range| range.len() + 1).sum();
        let bytes = listed_bytes * 3 / 2 + wanted_bytes + self.k() * SPARE_BYTES;
        let growth = bytes.saturating_sub(self.arrays[NAMES].bytes());
        room.take(self.array_bytes(), growth as u64)?;
        let old = self.clone();
        self.arrays[NAMES] = Pages::zeroed_beside(bytes, Some(&old.arrays[HEAP]));
        self.names_end = 0;
        for (place, leader) in old.leaders().enumerate() {
            if let Some(name) = old.name(leader) {
                let moved = self.append(leader.bucket, &name);
                self.set_leader(place, moved);
            }
        }
        Ok(())
    }

    fn name_range(&self, leader: Leader) -> Option<Range<usize>> {
        let end = leader
            .name_at
            .checked_add(leader.name_bytes.checked_sub(1)?)? as usize;
        (end < self.names_end).then_some(leader.name_at as usize..end)
    }

    fn lowest_child(&self, place: usize) -> Option<(usize, Leader)> {
        let children = (2 * place + 1..self.k()).take(2);
        children
            .map(|it| (it, self.leader(it)))
            .min_by_key(|(_, it)| it.bucket.count)
    }
}
