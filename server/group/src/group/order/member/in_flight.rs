//! The entries that a leader has proposed and not applied, and whether another one may follow them.
//!
//! In a group whose members are close, an entry waits until the previous one is decided, so that
//! writes share their syncs. If a majority is [far], entries *overlap*: they leave at even gaps, and
//! a write waits for one round trip instead of up to two.
//!
//! An entry is built from the applied state, which lacks the effects of those in flight. Times,
//! seeds, sequences and digests do not depend on these. For the rest, the invariants are:
//!
//! * Nothing overlaps a *barrier*: an entry that changes what the next one would be built from. It
//!   begins the log, raises the level, ends waiters, moves prefixes, or may use up a memory budget.
//! * An entry that overlaps others evicts nothing for `maxmemory`: they may have changed its victims.
//!   Those for the limit of a prefix are checked against its policy again when they are evicted.
//! * The entries that it overlaps are fewer than [`MAX_ENTRIES`] and smaller than [`MAX_BYTES`]
//!   together. So `maxmemory` is exceeded by no more than that, beside one entry and its budget.
//! * Only entries of the present leadership are in flight. Those of earlier ones are applied before
//!   the first is built.
//!
//! The order among one node's proposal batches does not matter: a connection has a single proposal
//! under way.
//!
//! [far]: bailiwick_replication::consensus::Replica::far_round_trip_ns

use std::collections::VecDeque;

use bailiwick_replication::LogIndex;

/// Number of gaps in a round trip. A write waits for one of them at most.
pub(super) const GAPS: u64 = 32;
/// Maximum number of entries in flight.
const MAX_ENTRIES: usize = 2 * GAPS as usize;
/// Size of the entries in flight from which on the next one waits.
const MAX_BYTES: usize = 4 << 20;
/// An entry that takes this many round trips, beyond the allowance of congested links, is held up,
/// perhaps for want of a majority. Writes that wait outside the log can still be refused with
/// certainty.
const LATE_ROUND_TRIPS: u64 = 3;

/// An entry in flight.
#[derive(Clone, Copy, Debug)]
pub(super) struct Proposed {
    pub(super) index: LogIndex,
    pub(super) at: u64,
    pub(super) bytes: usize,
    /// Number of proposals in it.
    pub(super) proposals: usize,
    pub(super) is_barrier: bool,
}

/// The entries in flight, oldest first.
#[derive(Debug, Default)]
pub(super) struct EntriesInFlight {
    entries: VecDeque<Proposed>,
}

impl EntriesInFlight {
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Whether the oldest entry is at or before `index`.
    pub(super) fn has_reached(&self, index: LogIndex) -> bool {
        self.entries.front().is_some_and(|it| it.index <= index)
    }

    pub(super) fn push(&mut self, entry: Proposed) {
        self.entries.push_back(entry);
    }

    /// Removes the entries up to `index`; returns the number of proposals in the last of them.
    pub(super) fn land(&mut self, index: LogIndex) -> Option<usize> {
        let landed = self.entries.partition_point(|it| it.index <= index);
        let last = self.entries.drain(..landed).next_back();
        last.map(|it| it.proposals)
    }

    /// The time from which another entry may follow; `None` if it has to wait for those in flight.
    pub(super) fn next_at(
        &self,
        far_round_trip_ns: Option<u64>,
        allowance_ns: u64,
        now: u64,
    ) -> Option<u64> {
        let (Some(oldest), Some(newest)) = (self.entries.front(), self.entries.back()) else {
            return Some(0);
        };
        let round_trip_ns = far_round_trip_ns?;
        let has_room = self.entries.len() < MAX_ENTRIES
            && self.entries.iter().map(|it| it.bytes).sum::<usize>() < MAX_BYTES;
        let is_late = now >= oldest.at + LATE_ROUND_TRIPS * round_trip_ns + allowance_ns;
        (has_room && !is_late && !newest.is_barrier).then_some(newest.at + round_trip_ns / GAPS)
    }

    /// Asserts the invariants of this type.
    pub(super) fn check_invariants(&self) {
        let overlapped = self.entries.iter().rev().skip(1);
        assert!(self.entries.len() <= MAX_ENTRIES, "{self:?}");
        assert!(overlapped.clone().all(|it| !it.is_barrier), "{self:?}");
        assert!(overlapped.map(|it| it.bytes).sum::<usize>() < MAX_BYTES);
        assert!(self.entries.iter().is_sorted_by_key(|it| it.index));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAR: Option<u64> = Some(100 * GAPS);

    fn of(entries: impl IntoIterator<Item = (usize, bool)>) -> EntriesInFlight {
        let mut in_flight = EntriesInFlight::default();
        for (index, (bytes, is_barrier)) in (1..).zip(entries) {
            in_flight.push(Proposed {
                index: LogIndex(index),
                at: index,
                bytes,
                proposals: index as usize,
                is_barrier,
            });
        }
        in_flight.check_invariants();
        in_flight
    }

    #[test]
    fn entries_overlap_only_if_a_majority_is_far() {
        assert_eq!(of([]).next_at(None, 0, 5), Some(0));
        assert_eq!(of([(1, false)]).next_at(None, 0, 5), None);
        assert_eq!(of([(1, false); 2]).next_at(FAR, 0, 5), Some(102));
    }

    #[test]
    fn nothing_follows_a_barrier_a_late_entry_or_too_much() {
        assert_eq!(of([(1, false), (1, true)]).next_at(FAR, 0, 5), None);
        assert_eq!(of([(MAX_BYTES / 2, false); 2]).next_at(FAR, 0, 5), None);
        assert_eq!(of([(1, false); MAX_ENTRIES]).next_at(FAR, 0, 99), None);
        let late = 1 + LATE_ROUND_TRIPS * 100 * GAPS;
        assert_eq!(of([(1, false)]).next_at(FAR, 0, late), None);
    }

    #[test]
    fn an_entry_on_a_congested_link_is_late_only_after_the_allowance() {
        let (in_flight, late) = (of([(1, false)]), 1 + LATE_ROUND_TRIPS * 100 * GAPS);
        assert_eq!(in_flight.next_at(FAR, 500, late + 499), Some(101));
        assert_eq!(in_flight.next_at(FAR, 500, late + 500), None);
    }

    #[test]
    fn entries_land_in_order() {
        let mut in_flight = of([(1, false); 3]);
        assert_eq!(in_flight.land(LogIndex(0)), None);
        assert_eq!(in_flight.land(LogIndex(2)), Some(2));
        assert!(!in_flight.is_empty());
        assert_eq!(in_flight.land(LogIndex(9)), Some(3));
        assert!(in_flight.is_empty());
    }
}
