//! A count-min sketch: an item adds to one counter in each row, and the lowest is its estimate.

use bailiwick_tree::PageNeeds;

use crate::format::{Fields, PartSink, PartSource, Stored, load_array, words};
use crate::grid::Grid;
use crate::pages::Pages;
use crate::room::{MAX_BYTES, Refusal, Room, require};
use crate::slot::PAGE_BYTES;

const COUNTER_BYTES: usize = size_of::<u32>();
/// A short request can name a large source many times.
const MAX_MERGED_BYTES: usize = 2 * MAX_BYTES;

/// Counts of items, which may be too high.
#[derive(Clone, Debug)]
pub struct CountMin {
    grid: Grid,
    total: u64,
    counters: Pages,
}

impl CountMin {
    /// Creates a sketch whose counts are zero.
    pub fn new(grid: Grid, room: &mut Room) -> Result<Self, Refusal> {
        Ok(Self {
            grid,
            total: 0,
            counters: grid.array(COUNTER_BYTES, room)?,
        })
    }

    /// Returns the weighted sum of sketches that all have these dimensions.
    pub fn sum(grid: Grid, sources: &[(&Self, i64)], room: &mut Room) -> Result<Self, Refusal> {
        require(sources.iter().all(|(source, _)| source.grid == grid))?;
        let mut sum = Self::new(grid, room)?;
        if sum.array_bytes().saturating_mul(sources.len()) > MAX_MERGED_BYTES {
            return Err(Refusal::TooLarge);
        }
        let mut totals = sources
            .iter()
            .map(|(source, weight)| (source.total, *weight));
        let total = totals.try_fold(0, |sum, (total, weight)| add_weighted(sum, total, weight))?;
        sum.total = u64::try_from(total).map_err(|_| Refusal::Overflow)?;
        for page in 0..sum.counters.page_count() {
            sum.counters
                .write(page * PAGE_BYTES, &sum_of_page(sources, page)?);
        }
        Ok(sum)
    }

    /// Adds to the count of an item and returns it. Counts stop at `u32::MAX`.
    pub fn add(&mut self, item: &[u8], increment: u64) -> u32 {
        self.total = self.total.wrapping_add(increment);
        let increment = u32::try_from(increment).unwrap_or(u32::MAX);
        self.grid.cells(item).fold(u32::MAX, |lowest, cell| {
            let count = self.counter(cell).saturating_add(increment);
            self.counters.set_cell(cell, count.to_le_bytes());
            lowest.min(count)
        })
    }

    /// Returns the count of an item.
    #[must_use]
    pub fn count(&self, item: &[u8]) -> u32 {
        let counts = self.grid.cells(item).map(|cell| self.counter(cell));
        counts.fold(u32::MAX, u32::min)
    }

    /// Adds the pages with the counters of an item.
    pub fn need_item(&self, item: &[u8], needs: &mut PageNeeds) {
        for cell in self.grid.cells(item) {
            self.counters.need_cell::<COUNTER_BYTES>(cell, needs);
        }
    }

    /// Returns the dimensions.
    #[must_use]
    pub fn grid(&self) -> Grid {
        self.grid
    }

    /// Returns the sum of all increments.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.total
    }

    fn counter(&self, cell: usize) -> u32 {
        u32::from_le_bytes(self.counters.cell(cell))
    }
}

impl Stored for CountMin {
    fn header(&self) -> Vec<u8> {
        words(&[self.grid.width, self.grid.depth, self.total])
    }

    fn from_header(header: &[u8], room: &mut Room) -> Result<Self, Refusal> {
        let mut fields = Fields(header);
        let (width, depth) = (fields.u64()?, fields.u64()?);
        let mut sketch = Self::new(Grid { width, depth }, room)?;
        sketch.total = fields.u64()?;
        fields.end()?;
        Ok(sketch)
    }

    #[inline]
    fn array_count(&self) -> usize {
        1
    }

    #[inline]
    fn array(&self, _: usize) -> &Pages {
        &self.counters
    }

    fn edit_array<R>(&mut self, _: usize, change: impl FnOnce(&mut Pages) -> R) -> R {
        change(&mut self.counters)
    }

    fn save(&self, out: &mut dyn PartSink) {
        out.unsigned(self.grid.width);
        out.unsigned(self.grid.depth);
        out.unsigned(self.total);
        out.array(&self.counters);
    }

    fn load(_: u16, parts: &mut dyn PartSource) -> Result<Self, Refusal> {
        let (width, depth) = (parts.unsigned()?, parts.unsigned()?);
        let mut sketch = Self::new(Grid { width, depth }, &mut Room::unlimited())?;
        sketch.total = parts.unsigned()?;
        load_array(&mut sketch.counters, parts)?;
        Ok(sketch)
    }
}

/// Returns one page of a weighted sum; nothing if it is zero in all sources.
fn sum_of_page(sources: &[(&CountMin, i64)], page: usize) -> Result<Vec<u8>, Refusal> {
    let mut sums = Vec::new();
    for (source, weight) in sources {
        let bytes = source.counters.sparse_page(page);
        let (counters, _) = bytes.as_chunks();
        sums.resize(sums.len().max(counters.len()), 0);
        for (sum, counter) in sums.iter_mut().zip(counters) {
            *sum = add_weighted(*sum, u32::from_le_bytes(*counter).into(), *weight)?;
        }
    }
    let counters = sums
        .into_iter()
        .map(|sum| u32::try_from(sum).map(u32::to_le_bytes));
    let counters: Result<Vec<_>, _> = counters.collect();
    Ok(counters.map_err(|_| Refusal::Overflow)?.into_flattened())
}

fn add_weighted(sum: i64, count: u64, weight: i64) -> Result<i64, Refusal> {
    let product = i64::try_from(i128::from(count) * i128::from(weight)).ok();
    product
        .and_then(|it| it.checked_add(sum))
        .ok_or(Refusal::Overflow)
}
