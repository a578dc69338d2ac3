//! [`ClientClock`]: converts between the Unix times of clients and the steady times that are stored.
//!
//! A time is parsed and checked as Unix time, and converted last, so errors do not depend on the offset.

use bailiwick_keyspace::{ClockOffset, Expiry, TimeShift};

use super::WriteContext;

/// The time of a command as clients see it.
#[derive(Clone, Copy)]
pub(super) struct ClientClock {
    pub(super) unix_ms: i64,
    pub(super) offset: ClockOffset,
}

impl ClientClock {
    /// Returns the deadline to store for a Unix time.
    pub(super) fn deadline(self, unix_ms: i64) -> i64 {
        TimeShift(self.offset.0).reversed().expiry(unix_ms)
    }

    /// Like [`Self::deadline`], for the change of an expiry.
    pub(super) fn stored(self, expiry: Expiry) -> Expiry {
        match expiry {
            Expiry::At(unix_ms) => Expiry::At(self.deadline(unix_ms)),
            Expiry::None | Expiry::Keep => expiry,
        }
    }
}

impl WriteContext<'_> {
    pub(super) fn client_clock(&self) -> ClientClock {
        let offset = self.keyspace.clock_offset;
        ClientClock {
            unix_ms: offset.visible(self.now_ms),
            offset,
        }
    }
}

#[cfg(test)]
mod tests;
