//! Rows of cells with a hash function each, as count-min sketch and top-k have them.

use crate::murmur::hash32;
use crate::pages::Pages;
use crate::room::{Refusal, Room, require};

/// Every item is hashed once for each row.
const MAX_DEPTH: u64 = 1024;

/// The dimensions of an array of cells.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grid {
    /// Number of cells in a row.
    pub width: u64,
    /// Number of rows.
    pub depth: u64,
}

impl Grid {
    /// Returns the dimensions with which an estimate is too high by more than `error` times the
    /// total only with this `probability`.
    #[must_use]
    pub fn for_error(error: f64, probability: f64) -> Self {
        // Single precision gives Redis's depth, without which sketches could not be merged.
        let depth = libm::log10f(probability as f32) / libm::log10f(0.5);
        Self {
            width: (2.0 / error).ceil() as u64,
            depth: depth.ceil() as u64,
        }
    }

    pub(crate) fn array(self, cell_bytes: usize, room: &mut Room) -> Result<Pages, Refusal> {
        let cells = self.width.saturating_mul(self.depth);
        require(cells > 0 && i64::try_from(cells).is_ok())?;
        if self.depth > MAX_DEPTH {
            return Err(Refusal::TooLarge);
        }
        let bytes = room.take(0, cells.saturating_mul(cell_bytes as u64))?;
        Ok(Pages::zeroed(bytes))
    }

    /// Returns the index of the item's cell in each row.
    pub(crate) fn cells(self, item: &[u8]) -> impl Iterator<Item = usize> {
        (0..self.depth).map(move |row| {
            let column = u64::from(hash32(item, row as u32)) % self.width;
            (row * self.width + column) as usize
        })
    }
}
