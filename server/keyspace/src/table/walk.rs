//! Iteration over a table: in hash order from a cursor, by positions, in slices, and at random.

use std::borrow::Cow;
use std::ops::Range;

use super::super::entry::Entry;
use super::Table;
use crate::KeyHash;

/// Number of low hash bits dropped from scan cursors. With units of 2^18 hashes, a cursor is below
/// 2^46 and has at most 14 digits: it survives clients that store numbers as doubles, also in Lua,
/// which prints no more digits.
pub(crate) const POSITION_SHIFT: u32 = 18;
/// Upper bound of all positions.
pub(crate) const POSITION_END: u64 = 1 << (64 - POSITION_SHIFT);

/// Number of segments that a scan visits for each requested key before it returns early.
const SCAN_SEGMENTS_PER_KEY: usize = 10;

impl Table {
    /// Visits the entries at these positions, in no particular order.
    pub fn visit_positions<'a>(
        &'a self,
        positions: Range<u64>,
        mut visit: impl FnMut(u64, Cow<'a, Entry>),
    ) {
        let mut position = positions.start;
        while position < positions.end.min(POSITION_END) {
            let segment = self.segment(KeyHash(position << POSITION_SHIFT));
            for entry in segment.iter() {
                let at = self.hash(entry.key()).0 >> POSITION_SHIFT;
                if positions.contains(&at) {
                    visit(at, entry);
                }
            }
            position = segment_end(position, segment.depth());
        }
    }

    /// Visits about `count` entries from `cursor` on in hash order and returns the next cursor, or
    /// 0 at the end. Entries at the same position are always visited by the same call.
    pub fn scan<'a>(
        &'a self,
        cursor: u64,
        count: usize,
        mut visit: impl FnMut(Cow<'a, Entry>),
    ) -> u64 {
        let mut position = cursor;
        let mut visited = 0;
        for _ in 0..count.saturating_mul(SCAN_SEGMENTS_PER_KEY).max(1) {
            if position >= POSITION_END {
                return 0;
            }
            let segment = self.segment(KeyHash(position << POSITION_SHIFT));
            let mut found: Vec<_> = segment
                .iter()
                .map(|entry| (self.hash(entry.key()).0 >> POSITION_SHIFT, entry))
                .filter(|&(at, _)| at >= position)
                .collect();
            found.sort_unstable_by(|a, b| (a.0, a.1.key()).cmp(&(b.0, b.1.key())));
            let mut last = None;
            for (at, entry) in found {
                if last.replace(at).is_some_and(|it| it != at) && visited >= count {
                    return at;
                }
                visit(entry);
                visited += 1;
            }
            position = segment_end(position, segment.depth());
            if visited >= count {
                break;
            }
        }
        if position >= POSITION_END {
            0
        } else {
            position
        }
    }

    /// Returns an entry selected by `random`: uniform among the entries of a random segment.
    #[must_use]
    pub fn random(&self, random: u64) -> Option<&Entry> {
        if self.is_empty() {
            return None;
        }
        // Hashes distribute keys evenly over segments, so the first attempt nearly always succeeds;
        // in a nearly empty table the search continues from there.
        let start = self.segment_index(KeyHash(random));
        let rotated = self.segments[start..].iter().chain(&self.segments[..start]);
        let segment = rotated.into_iter().find(|segment| !segment.is_empty())?;
        let number = (random as u32 as usize) % segment.len();
        match number.checked_sub(segment.resident_len()) {
            Some(number) => segment.cold_keys()?.nth(number, self.seed),
            None => segment.resident().nth(number),
        }
    }

    /// Returns all entries, in no particular order.
    pub fn iter(&self) -> impl Iterator<Item = Cow<'_, Entry>> {
        let segments = self.segments.iter().inspect(|it| it.prefetch_all());
        segments.flat_map(|segment| segment.iter())
    }

    /// Returns all entries whose hashes begin with the low `bits` bits of `slice`, in no particular
    /// order.
    pub fn iter_slice(&self, slice: u64, bits: u32) -> impl Iterator<Item = Cow<'_, Entry>> {
        let depth = u32::from(self.depth);
        let slots = if depth >= bits {
            let first = (slice << (depth - bits)) as usize;
            first..first + (1 << (depth - bits))
        } else {
            let only = (slice >> (bits - depth)) as usize;
            only..only + 1
        };
        let mut last = None;
        let slots = self.directory[slots].iter();
        // The slots of one segment are neighbours.
        let segments = slots.filter(move |&&index| last.replace(index) != Some(index));
        let segments = segments.map(|&index| &self.segments[index as usize]);
        segments.flat_map(move |segment| {
            segment.prefetch_all();
            let is_wider = u32::from(segment.depth()) < bits;
            segment.iter_where(move |key| !is_wider || self.hash(key).0 >> (64 - bits) == slice)
        })
    }
}

/// Returns the first position after the segment of `depth` bits that contains `position`.
fn segment_end(position: u64, depth: u8) -> u64 {
    let bits = 64 - POSITION_SHIFT;
    let width = 1u64 << bits.saturating_sub(u32::from(depth));
    (position / width + 1) * width
}
