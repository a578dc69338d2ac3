//! The formats of a top-k.

use super::{BUCKETS, Bucket, NAMES, TopK};
use crate::format::{Fields, PartSink, PartSource, Stored, load_array, narrow, words};
use crate::grid::Grid;
use crate::pages::Pages;
use crate::room::{Refusal, Room, require};

/// Redis dumps its heap as it is in memory: fingerprint, length, a pointer, count and padding.
const PLACE_BYTES: usize = 24;

impl Stored for TopK {
    fn header(&self) -> Vec<u8> {
        words(&[
            self.k() as u64,
            self.grid.width,
            self.grid.depth,
            self.decay.to_bits(),
            self.arrays[NAMES].bytes() as u64,
            self.names_end as u64,
        ])
    }

    fn from_header(header: &[u8], room: &mut Room) -> Result<Self, Refusal> {
        let mut fields = Fields(header);
        let (k, width, depth) = (fields.u64()?, fields.u64()?, fields.u64()?);
        let mut top = Self::new(k, Grid { width, depth }, fields.f64()?, room)?;
        top.arrays[NAMES] = Pages::zeroed(room.take(top.array_bytes(), fields.u64()?)?);
        top.names_end = narrow(fields.u64()?)?;
        fields.end()?;
        require(top.names_end <= top.arrays[NAMES].bytes())?;
        Ok(top)
    }

    #[inline]
    fn array_count(&self) -> usize {
        self.arrays.len()
    }

    #[inline]
    fn array(&self, number: usize) -> &Pages {
        &self.arrays[number]
    }

    fn edit_array<R>(&mut self, number: usize, change: impl FnOnce(&mut Pages) -> R) -> R {
        change(&mut self.arrays[number])
    }

    fn save(&self, out: &mut dyn PartSink) {
        out.unsigned(self.k() as u64);
        out.unsigned(self.grid.width);
        out.unsigned(self.grid.depth);
        out.double(self.decay);
        out.array(&self.arrays[BUCKETS]);
        let fields = self.leaders().flat_map(|leader| {
            let Bucket { fingerprint, count } = leader.bucket;
            [
                fingerprint,
                leader.name_bytes.saturating_sub(1),
                0,
                0,
                count,
                0,
            ]
        });
        out.string(&fields.flat_map(u32::to_le_bytes).collect::<Vec<_>>());
        for leader in self.leaders() {
            let mut name = self.name(leader);
            // Redis takes a single zero byte for a vacant place, and could not list the item.
            if let Some(empty) = name.as_mut().filter(|name| name.is_empty()) {
                empty.push(0);
            }
            let mut name = name.unwrap_or_default();
            name.push(0);
            out.string(&name);
        }
    }

    fn load(_: u16, parts: &mut dyn PartSource) -> Result<Self, Refusal> {
        let room = &mut Room::unlimited();
        let (k, width, depth) = (parts.unsigned()?, parts.unsigned()?, parts.unsigned()?);
        let mut top = Self::new(k, Grid { width, depth }, parts.double()?, room)?;
        load_array(&mut top.arrays[BUCKETS], parts)?;
        let heap = parts.string()?;
        require(heap.len() == top.k() * PLACE_BYTES)?;
        let heap = heap.into_owned();
        for (place, mut fields) in heap.chunks(PLACE_BYTES).map(Fields).enumerate() {
            let (fingerprint, len) = (fields.u32()?, fields.u32()? as usize);
            let (_pointer, count) = (fields.u64()?, fields.u32()?);
            let name = parts.string()?;
            let name = name.strip_suffix(&[0]).ok_or(Refusal::Invalid)?;
            if count > 0 || !name.is_empty() {
                // Redis dumps a name only up to its first zero byte.
                let name = name.get(..len).unwrap_or(name);
                let leader = top.named(Bucket { fingerprint, count }, name, room)?;
                top.set_leader(place, leader);
            }
        }
        Ok(top)
    }
}
