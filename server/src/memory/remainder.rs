//! [`Remainder`]: the waste that a pass is not expected to remove.
//!
//! The allocator rounds blocks up, and buffers are no part of the data. Both look like waste, and
//! finding that out takes a walk over all keys. So the answer is remembered for a while.

use std::time::Duration;

/// The remainder is forgotten after this time, doubled for each further pass in a row that found
/// little to move.
const RECOUNT: Duration = Duration::from_secs(60);
const MAX_DOUBLINGS: u32 = 3;
/// Rounding adds at most one part in this many to new data.
const ROUNDING_PARTS: u64 = 4;

/// Invariant: it is at most the waste that was last seen.
#[derive(Default)]
pub(super) struct Remainder {
    bytes: u64,
    /// Memory of the data when it was last seen.
    used_bytes: u64,
    /// Number of passes in a row that found little to move.
    vain_passes: u32,
}

impl Remainder {
    /// Its size, this long after the last pass.
    pub(super) fn bytes_after(&self, time: Duration) -> u64 {
        let doublings = self.vain_passes.saturating_sub(1).min(MAX_DOUBLINGS);
        match time < RECOUNT * (1 << doublings) {
            true => self.bytes,
            false => 0,
        }
    }

    /// Notes the present waste and data. With `expects_rounding`, waste that comes with new data is
    /// taken for its rounding, as far as it can be.
    pub(super) fn update(&mut self, waste_bytes: u64, used_bytes: u64, expects_rounding: bool) {
        let before = std::mem::replace(&mut self.used_bytes, used_bytes);
        if expects_rounding {
            self.bytes += used_bytes.saturating_sub(before) / ROUNDING_PARTS;
        }
        // Data that is removed takes its rounding along, and leaves holes in its place.
        let removed = before.saturating_sub(used_bytes) / ROUNDING_PARTS;
        self.bytes = self.bytes.saturating_sub(removed).min(waste_bytes);
    }

    /// Notes the waste after a pass.
    pub(super) fn note_pass(&mut self, waste_bytes: u64, has_helped: bool) {
        (self.bytes, self.vain_passes) = match has_helped {
            true => (0, 0),
            false => (waste_bytes, self.vain_passes.saturating_add(1)),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_data_explains_its_rounding_and_no_more() {
        let mut remainder = Remainder::default();
        let mut update = |waste, used, expects_rounding| {
            remainder.update(waste, used, expects_rounding);
            remainder.bytes_after(Duration::ZERO)
        };
        assert_eq!(update(150, 1000, true), 150);
        assert_eq!(update(900, 1400, true), 250);
        assert_eq!(update(900, 1800, false), 250);
        assert_eq!(update(1300, 1400, true), 150);
    }

    #[test]
    fn passes_that_find_nothing_become_rare() {
        let mut remainder = Remainder::default();
        for minutes in [1, 2, 4, 8, 8] {
            remainder.note_pass(70, false);
            let due = RECOUNT * minutes;
            assert_eq!(remainder.bytes_after(due - Duration::from_secs(1)), 70);
            assert_eq!(remainder.bytes_after(due), 0);
        }
        remainder.note_pass(70, true);
        assert_eq!(remainder.bytes_after(Duration::ZERO), 0);
    }
}
