//! [`ExtraTime`]: the time that a script on very many keys gets beyond `request-timeout`.
//!
//! That limit is meant for waits, and a retry would not make the work shorter. But other requests
//! wait for the keys of a transaction, so one that is itself kept waiting loses its extra time.

use std::time::Duration;

use super::GroupAccess;

const TIME_PER_FOUND_KEY: Duration = Duration::from_micros(500);
/// Number of attempts in the extra time that may meet a lock or a moving prefix.
const MAX_WAITS: u32 = 16;

#[derive(Clone, Copy)]
pub(super) struct ExtraTime {
    waits_left: u32,
}

impl ExtraTime {
    pub(super) const FULL: Self = Self {
        waits_left: MAX_WAITS,
    };
    /// For batches, and after a group has not answered.
    pub(super) const NONE: Self = Self { waits_left: 0 };

    /// Counts a wait if `request-timeout` is over. The caller grants the time again.
    pub(super) fn note_wait(&mut self, groups: &impl GroupAccess) {
        groups.set_extra_time(Duration::ZERO);
        self.waits_left = self.waits_left.saturating_sub(groups.is_late().into());
    }

    /// Moves the deadline of a transaction that has found so many keys.
    pub(super) fn grant(self, groups: &impl GroupAccess, found_keys: usize) {
        groups.set_extra_time(match self.waits_left {
            0 => Duration::ZERO,
            _ => TIME_PER_FOUND_KEY * u32::try_from(found_keys).unwrap_or(u32::MAX),
        });
    }
}
