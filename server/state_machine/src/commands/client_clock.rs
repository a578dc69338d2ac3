//! [`ClientClock`]: converts between the Unix times of clients and the steady times that are stored.
//!
//! A time is parsed and checked as Unix time, and converted last, so errors do not depend on the offset.

use bailiwick_keyspace::{ClockOffset, Expiry, TimeShift};

use super::{ReadContext, WriteContext};

/// The time of a command as clients see it.
#[derive(Clone, Copy)]
pub(super) struct ClientClock {
    pub(super) unix_ms: i64,
    pub(super) offset: ClockOffset,
}

impl ClientClock {
    fn new(now_ms: i64, offset: ClockOffset) -> Self {
        Self {
            unix_ms: offset.visible(now_ms),
            offset,
        }
    }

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

impl ReadContext<'_> {
    pub(super) fn client_clock(&self) -> ClientClock {
        ClientClock::new(self.now_ms, self.keyspace.clock_offset)
    }
}

impl WriteContext<'_> {
    pub(super) fn client_clock(&self) -> ClientClock {
        ClientClock::new(self.now_ms, self.keyspace.clock_offset)
    }
}

#[cfg(test)]
mod tests;
