//! How far a majority is, which decides whether entries wait for each other.
//!
//! Members that are close spend an entry's time on their disks, so it is best that all writes share
//! the next entry and its sync. Members that are far spend it on the network, where entries do not
//! hinder each other.
//!
//! Round trips are timed by the heartbeats of the election. Only the fastest recent one counts:
//! load makes some of them slow, and must not make a group look far.

use super::Replica;
use crate::NodeId;

/// A round trip below this never counts as far, in nanoseconds.
const FAR_NS: u64 = 2_000_000;
/// A round trip counts as far only if it takes as long as this many writes. A heartbeat may wait
/// for a write on either side.
const FAR_WRITES: u64 = 4;
/// A sample is forgotten after at least this many further ones, and at most twice as many.
const WINDOW_SAMPLES: u32 = 64;

/// The lowest of the recent samples.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RecentMinimum {
    earlier: Option<u64>,
    present: Option<u64>,
    samples: u32,
}

impl RecentMinimum {
    pub(super) fn add(&mut self, sample: u64) {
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
}
