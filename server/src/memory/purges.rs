//! [`Purges`]: whether it pays to return free pages to the system.
//!
//! Large writes pass through buffers that are freed and needed again all the time. Each of their
//! pages that is returned costs a fault, and has to be cleared.

use std::time::Duration;

/// Free pages are returned after this time in any case.
const LONGEST_DELAY: Duration = Duration::from_secs(10);
/// Less than this is cheap to take again.
const CHEAP_BYTES: u64 = 4 << 20;

/// The process at one moment.
#[derive(Clone, Copy)]
pub(super) struct ProcessLoad {
    pub(super) resident_bytes: u64,
    /// Memory of the data.
    pub(super) used_bytes: u64,
    /// Count of clients' accesses to keys.
    pub(super) accesses: u64,
}

/// What the last purge has done.
#[derive(Default)]
pub(super) struct Purges {
    returned_bytes: u64,
    resident_bytes: u64,
    used_bytes: u64,
    /// The accesses when a purge was last considered.
    accesses: u64,
}

impl Purges {
    /// Notes a purge, by the resident memory before and after it.
    pub(super) fn note(&mut self, before_bytes: u64, resident_bytes: u64, used_bytes: u64) {
        self.returned_bytes = before_bytes.saturating_sub(resident_bytes);
        (self.resident_bytes, self.used_bytes) = (resident_bytes, used_bytes);
    }

    /// Whether the next purge should wait: clients are still at work, have taken back most of what
    /// the last one returned `since` this long, and have removed little.
    pub(super) fn puts_off(&mut self, now: ProcessLoad, since: Duration) -> bool {
        let is_busy = std::mem::replace(&mut self.accesses, now.accesses) != now.accesses;
        is_busy
            && since < LONGEST_DELAY
            && self.returned_bytes >= CHEAP_BYTES
            && now.resident_bytes > self.resident_bytes + self.returned_bytes / 2
            && now.used_bytes >= self.used_bytes - self.used_bytes / 10
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// After a purge from `before` to 120 MiB, with 100 MiB of data.
    fn puts_off(before: u64, (resident, used, accesses): (u64, u64, u64), seconds: u64) -> bool {
        let mut purges = Purges::default();
        purges.note(before << 20, 120 << 20, 100 << 20);
        let usage = ProcessLoad {
            resident_bytes: resident << 20,
            used_bytes: used << 20,
            accesses,
        };
        purges.puts_off(usage, Duration::from_secs(seconds))
    }

    #[test]
    fn only_pages_that_clients_take_again_are_left_and_not_for_long() {
        assert!(puts_off(160, (155, 100, 7), 9));
        assert!(!puts_off(160, (155, 100, 7), 10), "long ago");
        assert!(!puts_off(160, (155, 100, 0), 1), "no clients");
        assert!(!puts_off(160, (130, 100, 7), 1), "not taken again");
        assert!(!puts_off(160, (155, 80, 7), 1), "keys were removed");
        assert!(!puts_off(122, (155, 100, 7), 1), "little was returned");
    }
}
