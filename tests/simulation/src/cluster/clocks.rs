//! The clocks of a node: one that never jumps, for leases, and the wall clock.

use std::collections::BTreeMap;

use bailiwick_group::group::clock::Guide;
use bailiwick_replication::GroupId;
use bailiwick_replication::steady_clock::ClockReadings;
use fastrand::Rng;

use super::{MS, SECOND};

/// Time at which the simulation starts, in milliseconds since 1970.
const EPOCH_MS: i64 = 1_700_000_000_000;

/// Time on a correct wall clock.
pub(super) fn true_ms(now: u64) -> i64 {
    EPOCH_MS + (now / MS) as i64
}

/// The clocks of a node.
pub(super) struct Clocks {
    /// The speed of the clock for leases, in thousandths.
    pub(super) speed_permille: u64,
    /// Its initial value.
    offset_ns: u64,
    /// Offset of the wall clock.
    pub(super) wall_offset_ms: i64,
    /// A further error of the wall clock.
    pub(super) step_ms: i64,
    pub(super) has_rebooted: bool,
    /// What the file `clocks` keeps across restarts.
    pub(super) guides: BTreeMap<GroupId, Guide>,
}

impl Clocks {
    /// Draws clocks that are as accurate as leases require.
    pub(super) fn draw(rng: &mut Rng) -> Self {
        Self {
            speed_permille: rng.u64(991..=1009),
            offset_ns: rng.u64(..1000) * SECOND,
            wall_offset_ms: rng.i64(-200..200),
            step_ms: 0,
            has_rebooted: false,
            guides: BTreeMap::new(),
        }
    }

    /// Time on the clock that never jumps.
    pub(super) fn clock(&self, now: u64) -> u64 {
        self.offset_ns + now / 1000 * self.speed_permille
    }

    /// Both clocks.
    pub(super) fn readings(&self, now: u64) -> ClockReadings {
        ClockReadings {
            boot_ns: self.clock(now),
            wall_ms: self.wall_ms(now),
        }
    }

    /// Time on the wall clock.
    pub(super) fn wall_ms(&self, now: u64) -> i64 {
        true_ms(now) + self.wall_offset_ms + self.step_ms
    }
}
