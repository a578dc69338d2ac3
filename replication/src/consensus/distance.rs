//! How far a majority is, which decides whether entries wait for each other.
//!
//! Members that are close spend an entry's time on their disks, so it is best that all writes share
//! the next entry and its sync. Members that are far spend it on the network, where entries do not
//! hinder each other.
//!
//! Round trips are timed by the heartbeats of the election. Only the fastest recent one counts:
//! load makes some of them slow, and must not make a group look far. But load delays them unevenly,
//! so a few in a row that take about the same time are the link's own, and replace all before them.

use super::Replica;
use crate::NodeId;

/// A round trip below this never counts as far, in nanoseconds.
const FAR_NS: u64 = 2_000_000;
/// A round trip counts as far only if it takes as long as this many writes. A heartbeat may wait
/// for a write on either side.
const FAR_WRITES: u64 = 4;
/// A sample is forgotten after at least this many further ones, and at most twice as many.
const WINDOW_SAMPLES: u32 = 64;
/// This many round trips in a row are steady if they differ by at most one part in
/// [`STEADY_PARTS`].
const STEADY_SAMPLES: usize = 4;
const STEADY_PARTS: u64 = 8;

/// The lowest of the recent samples.
#[derive(Clone, Copy, Debug, Default)]
struct RecentMinimum {
    earlier: Option<u64>,
    present: Option<u64>,
    samples: u32,
}

impl RecentMinimum {
    fn add(&mut self, sample: u64) {
        if self.samples == WINDOW_SAMPLES {
            (self.earlier, self.samples) = (self.present.take(), 0);
        }
        self.samples += 1;
        self.present = Some(self.present.map_or(sample, |it| it.min(sample)));
    }

    fn get(&self) -> Option<u64> {
        self.earlier.into_iter().chain(self.present).min()
    }
}

/// The round trips to one member.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RoundTrips {
    fastest: RecentMinimum,
    /// The last samples, newest first; 0 where there is none yet.
    last: [u64; STEADY_SAMPLES],
}

impl RoundTrips {
    fn add(&mut self, sample: u64) {
        self.last.rotate_right(1);
        self.last[0] = sample;
        let least = self.last.into_iter().fold(sample, u64::min);
        if self
            .last
            .iter()
            .all(|it| it - least <= least / STEADY_PARTS)
        {
            self.fastest = RecentMinimum::default();
            self.fastest.add(least);
        } else {
            self.fastest.add(sample);
        }
    }

    fn get(&self) -> Option<u64> {
        self.fastest.get()
    }
}

/// What is being timed, and the result.
#[derive(Debug, Default)]
pub(super) struct Distance {
    /// Time at which the present round of heartbeats began.
    pub(super) round_began_at: u64,
    /// Time at which the write under way began, if it has entries.
    pub(super) write_began_at: Option<u64>,
    writes: RecentMinimum,
    far_ns: Option<u64>,
}

impl Replica {
    /// The round trip to a majority in nanoseconds, if it takes much longer than a write.
    pub fn far_round_trip_ns(&self) -> Option<u64> {
        self.distance.far_ns
    }

    /// Times a member's answer to the present round of heartbeats.
    pub(super) fn time_heartbeat(&mut self, from: NodeId, now: u64) {
        let sample = now.saturating_sub(self.distance.round_began_at);
        self.peers.entry(from).or_default().round_trips.add(sample);
        self.judge_distance();
    }

    /// Times the write that has just ended.
    pub(super) fn time_write(&mut self, now: u64) {
        if let Some(began_at) = self.distance.write_began_at.take() {
            self.distance.writes.add(now.saturating_sub(began_at));
        }
    }

    /// Finds the round trip to the nearest members that make a majority with this one.
    pub(super) fn judge_distance(&mut self) {
        let peers = self.peers.values();
        let mut round_trips: Vec<u64> = peers.filter_map(|it| it.round_trips.get()).collect();
        round_trips.sort_unstable();
        let last_needed = self.majority().checked_sub(2);
        let round_trip = last_needed.and_then(|at| round_trips.get(at).copied());
        let least = FAR_NS.max(FAR_WRITES * self.distance.writes.get().unwrap_or(0));
        self.distance.far_ns = round_trip.filter(|it| *it >= least);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_fast_sample_counts_until_it_is_old() {
        let mut minimum = RecentMinimum::default();
        assert_eq!(minimum.get(), None);
        minimum.add(3);
        for _ in 1..2 * WINDOW_SAMPLES {
            minimum.add(90);
            assert_eq!(minimum.get(), Some(3));
        }
        minimum.add(95);
        assert_eq!(minimum.get(), Some(90));
    }

    fn fastest_after_each<const N: usize>(samples: [u64; N]) -> [u64; N] {
        let mut round_trips = RoundTrips::default();
        samples.map(|sample| {
            round_trips.add(sample);
            round_trips.get().unwrap()
        })
    }

    #[test]
    fn a_slower_link_is_noticed_after_four_heartbeats_and_a_faster_one_at_once() {
        let fastest = fastest_after_each([3, 104, 100, 109, 102, 150, 4]);
        assert_eq!(fastest, [3, 3, 3, 3, 100, 100, 4]);
    }

    #[test]
    fn uneven_delays_do_not_make_a_link_slow() {
        assert_eq!(fastest_after_each([3, 90, 70, 95, 91, 120, 99, 92]), [3; 8]);
    }
}
