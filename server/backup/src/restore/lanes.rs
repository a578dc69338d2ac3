//! Replays several streams at once. They share the memory and the progress line of one.

use std::sync::Arc;

use bailiwick_state_machine::state::tier::Tier;
use parking_lot::Mutex;

use super::Watcher;
use crate::error::Error;
use crate::parallel;

const MAX_LANES: u64 = 8;
/// The memory of the objects that one replay fetches ahead.
const LANE_BYTES: u64 = 128 << 20;

/// The sums over all streams.
struct LaneTotals<'a> {
    watcher: &'a mut dyn Watcher,
    streams: usize,
    keys: usize,
    percent: usize,
    /// Those of the states that are still growing.
    tiers: Vec<Arc<Tier>>,
}

/// One stream's part of the sums.
struct LaneWatcher<'a, 'b> {
    totals: &'a Mutex<LaneTotals<'b>>,
    keys: usize,
    percent: usize,
    tier: Option<Arc<Tier>>,
}

pub(super) fn replay_each<T: Sync, R: Send>(
    streams: &[T],
    watcher: &mut dyn Watcher,
    replay: impl Fn(&T, &mut dyn Watcher) -> Result<R, Error> + Sync,
) -> Result<Vec<R>, Error> {
    let lanes = (watcher.spare_bytes() / LANE_BYTES).clamp(1, MAX_LANES);
    let totals = Mutex::new(LaneTotals {
        watcher,
        streams: streams.len(),
        keys: 0,
        percent: 0,
        tiers: Vec::new(),
    });
    parallel::map(streams, lanes as usize, |stream| {
        let mut lane = LaneWatcher {
            totals: &totals,
            keys: 0,
            percent: 0,
            tier: None,
        };
        let result = replay(stream, &mut lane);
        lane.replace_tier(None);
        result
    })
}

impl LaneWatcher<'_, '_> {
    fn replace_tier(&mut self, tier: Option<Arc<Tier>>) {
        let mut totals = self.totals.lock();
        if let Some(old) = std::mem::replace(&mut self.tier, tier) {
            totals.tiers.retain(|it| !Arc::ptr_eq(it, &old));
        }
        totals.tiers.extend(self.tier.clone());
        let spare_bytes = totals.watcher.spare_bytes();
        for tier in &totals.tiers {
            tier.limit_loading(spare_bytes / totals.tiers.len() as u64);
        }
    }
}

impl Watcher for LaneWatcher<'_, '_> {
    fn read(&mut self, bytes: usize, keys: usize, part: Option<f64>) {
        let percent = part.map_or(100, |it| (it * 100.0) as usize);
        let totals = &mut *self.totals.lock();
        totals.keys = totals.keys + keys - self.keys;
        totals.percent = totals.percent + percent - self.percent;
        (self.keys, self.percent) = (keys, percent);
        // The length of the logs is unknown.
        let whole = totals.percent as f64 / (100 * totals.streams) as f64;
        let whole = (part.is_some() || whole < 1.0).then_some(whole);
        totals.watcher.read(bytes, totals.keys, whole);
    }

    fn avoided(&mut self, damage: &Error) {
        self.totals.lock().watcher.avoided(damage);
    }

    fn tier(&mut self) -> Option<Arc<Tier>> {
        let tier = self.totals.lock().watcher.tier();
        self.replace_tier(tier.clone());
        tier
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::sync::Barrier;

    use super::*;

    /// Has memory for this many lanes.
    struct ProgressLog(u64, Vec<(usize, Option<f64>)>);

    impl Watcher for ProgressLog {
        fn read(&mut self, _: usize, keys: usize, part: Option<f64>) {
            self.1.push((keys, part));
        }

        fn avoided(&mut self, _: &Error) {}

        fn spare_bytes(&self) -> u64 {
            self.0 * LANE_BYTES
        }
    }

    #[test]
    fn as_many_streams_overlap_as_memory_allows() {
        for (room, lanes) in [(0, 1), (3, 3), (100, 8)] {
            let (streams, barrier) = (Vec::from_iter(0..24), Barrier::new(lanes));
            let results = replay_each(&streams, &mut ProgressLog(room, Vec::new()), |it, _| {
                barrier.wait();
                Ok((*it, std::thread::current().id()))
            });
            let (order, threads): (Vec<i32>, HashSet<_>) = results.unwrap().into_iter().unzip();
            assert_eq!((order, threads.len()), (streams, lanes));
        }
    }

    #[test]
    fn progress_adds_up_over_streams() {
        let mut log = ProgressLog(1, Vec::new());
        replay_each(&[10, 20], &mut log, |keys: &usize, watcher| {
            watcher.read(0, *keys, Some(0.5));
            watcher.read(0, keys - 1, None);
            Ok(())
        })
        .unwrap();
        assert_eq!(
            log.1,
            [
                (10, Some(0.25)),
                (9, Some(0.5)),
                (29, Some(0.75)),
                (28, None)
            ]
        );
    }
}
