//! [`ExtraTime`]: the time that a script on very many keys gets beyond `request-timeout`.
//!
//! That limit is meant for waits, and a retry would not make the work shorter. But other requests
//! wait for the keys of a transaction, so one that is itself kept waiting loses its extra time.

use std::cell::Cell;
use std::time::Duration;

use crate::access::GroupAccess;

const TIME_PER_FOUND_KEY: Duration = Duration::from_micros(500);
/// Number of attempts in the extra time that may meet a lock or a moving prefix.
const MAX_WAITS: u32 = 16;

pub(super) struct ExtraTime {
    waits_left: u32,
    /// A rehearsal that is set back forgets its keys, but has spent the time for them.
    most_keys: Cell<usize>,
}

impl ExtraTime {
    pub(super) fn full() -> Self {
        Self {
            waits_left: MAX_WAITS,
            ..Self::none()
        }
    }

    /// For batches, and after a group has not answered.
    pub(super) fn none() -> Self {
        Self {
            waits_left: 0,
            most_keys: Cell::new(0),
        }
    }

    /// Counts a wait if `request-timeout` is over. The caller grants the time again.
    pub(super) fn note_wait(&mut self, groups: &impl GroupAccess) {
        groups.set_extra_time(Duration::ZERO);
        self.waits_left = self.waits_left.saturating_sub(groups.is_late().into());
    }

    /// Moves the deadline of a transaction that has found so many keys.
    pub(super) fn grant(&self, groups: &impl GroupAccess, found_keys: usize) {
        let found_keys = found_keys.max(self.most_keys.get());
        self.most_keys.set(found_keys);
        groups.set_extra_time(match self.waits_left {
            0 => Duration::ZERO,
            _ => TIME_PER_FOUND_KEY * u32::try_from(found_keys).unwrap_or(u32::MAX),
        });
    }
}
