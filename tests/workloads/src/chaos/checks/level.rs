//! Under a steady load, what nodes use and the time that clients wait must stop growing.
//!
//! The first half of a run fills caches and pools. The last quarter is compared with the third.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, ensure};

/// In a shorter run, a quarter may lack a whole cycle of the log, and the tolerances hide leaks.
const SHORTEST_RUN: Duration = Duration::from_secs(40 * 60);
const FEWEST_SAMPLES_PER_QUARTER: usize = 20;

/// Something that is measured, and by how much it may grow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Gauge {
    pub name: &'static str,
    /// The percentile that stands for a quarter.
    percentile: usize,
    tolerated_percent: u64,
    /// Tolerated in addition to the percentage.
    tolerated_amount: u64,
}

/// The allocator keeps freed pages for a while, and may take a huge page of 2 MiB at once.
pub(crate) const MEMORY: Gauge = Gauge {
    name: "memory_kib",
    percentile: 50,
    tolerated_percent: 3,
    tolerated_amount: 2048,
};
/// The log is removed in files of 32 MB, so the tops of the sawtooth are compared. They vary, since
/// a quarter ends in the middle of a tooth. A log that is never removed grows by a third.
pub(crate) const DISK: Gauge = Gauge {
    name: "disk_kib",
    percentile: 90,
    tolerated_percent: 15,
    tolerated_amount: 0,
};
/// Pools keep idle threads for a while, and a leader has more tasks than a follower.
pub(crate) const THREADS: Gauge = Gauge {
    name: "threads",
    percentile: 50,
    tolerated_percent: 0,
    tolerated_amount: 3,
};
/// Each of a few clients may be connected or not, and each group may have one more file open.
pub(crate) const DESCRIPTORS: Gauge = Gauge {
    name: "descriptors",
    percentile: 50,
    tolerated_percent: 0,
    tolerated_amount: 6,
};
/// It depends on the scheduler and the disk. A cost in proportion to all past work grows by 40 %.
pub(crate) const P99: Gauge = Gauge {
    name: "p99_us",
    percentile: 50,
    tolerated_percent: 25,
    tolerated_amount: 1000,
};

pub(crate) struct Sample {
    /// Time since the start of the run.
    pub at: Duration,
    pub node: u32,
    pub gauge: Gauge,
    pub value: u64,
}

/// Returns a line for each gauge of each node, or fails with those that have grown.
pub(crate) fn check(samples: &[Sample]) -> Result<String> {
    let length = samples.iter().map(|it| it.at).max().unwrap_or_default();
    ensure!(
        length >= SHORTEST_RUN,
        "a run of {length:.0?} is too short to judge; it takes {SHORTEST_RUN:?}"
    );
    let mut series = BTreeMap::<_, [Vec<u64>; 4]>::new();
    for sample in samples {
        let quarter = (4 * sample.at.as_millis() / length.as_millis()).min(3) as usize;
        series.entry((sample.gauge, sample.node)).or_default()[quarter].push(sample.value);
    }
    let (mut level, mut grown) = (Vec::new(), Vec::new());
    for ((gauge, node), [_, _, third, fourth]) in series {
        let name = format!("{} of node {node}", gauge.name);
        ensure!(
            third.len().min(fourth.len()) >= FEWEST_SAMPLES_PER_QUARTER,
            "{name} has too few samples"
        );
        let [before, after] =
            [third, fourth].map(|it| percentile(it, gauge.percentile).unwrap_or_default());
        let limit = before + before * gauge.tolerated_percent / 100 + gauge.tolerated_amount;
        let lines = if after <= limit {
            &mut level
        } else {
            &mut grown
        };
        lines.push(format!(
            "{name}: from {before} to {after}, with a limit of {limit}"
        ));
    }
    ensure!(
        grown.is_empty(),
        "not level in the second half:\n{}",
        grown.join("\n")
    );
    Ok(level.join("\n"))
}

pub(crate) fn percentile(mut values: Vec<u64>, percent: usize) -> Option<u64> {
    values.sort_unstable();
    values.get(values.len() * percent / 100).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_level(gauge: Gauge, seconds: impl Iterator<Item = u64>, value: fn(u64) -> u64) -> bool {
        let sample = |it| Sample {
            at: Duration::from_secs(it),
            node: 1,
            gauge,
            value: value(it),
        };
        check(&Vec::from_iter(seconds.step_by(10).map(sample))).is_ok()
    }

    #[test]
    fn growth_is_tolerated_only_in_the_first_half() {
        for gauge in [MEMORY, DISK, THREADS, DESCRIPTORS, P99] {
            assert!(
                is_level(gauge, 0..5400, |second| 10 * second.min(2700)),
                "{gauge:?}"
            );
            assert!(!is_level(gauge, 0..5400, |second| 10 * second), "{gauge:?}");
        }
    }

    #[test]
    fn a_sawtooth_is_level_unless_it_climbs() {
        assert!(is_level(DISK, 0..5400, |second| second % 770));
        assert!(!is_level(DISK, 0..5400, |second| second % 770 + second / 2));
    }

    #[test]
    fn a_short_run_and_a_gap_are_refused() {
        assert!(!is_level(THREADS, 0..1000, |_| 1));
        assert!(!is_level(THREADS, (0..2700).chain(4000..5400), |_| 1));
    }
}
