//! How far moves and rebalancing have come, and how long they will take at their pace so far.

use std::fmt;
use std::time::Duration;

use bailiwick_backup::moment::rough_span;
use bailiwick_keyspace::SlotRange;
use serde::{Deserialize, Serialize};

use super::text::prefix_name;
use crate::node::Node;

/// The progress of some work.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ProgressReport {
    /// Such as `Moving eu:`.
    work: String,
    /// Below 100, since it has not ended.
    percent: u64,
    /// `None` until a part of it is done.
    seconds_left: Option<u64>,
}

impl ProgressReport {
    fn new(work: String, done: u64, whole: u64, elapsed: Duration) -> Self {
        let left = whole.saturating_sub(done) as f64;
        Self {
            work,
            percent: (100 * done / whole.max(1)).min(99),
            seconds_left: (done > 0)
                .then(|| (elapsed.as_secs_f64() * left / done as f64).ceil() as u64),
        }
    }
}

impl fmt::Display for ProgressReport {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}: {} %", self.work, self.percent)?;
        match self.seconds_left.map(|it| Duration::from_secs(it.max(1))) {
            Some(left) => write!(out, ", about {} left", rough_span(left)),
            None => Ok(()),
        }
    }
}

/// The moves that this node copies, by their keys, and the rebalancing that its planner leads.
pub(super) fn of(node: &Node) -> Vec<ProgressReport> {
    let mut jobs = node.handoffs.running();
    // Ranges count as a part of their rebalancing.
    jobs.retain(|it| !it.sample().phase.is_empty() && SlotRange::parse(&it.prefix).is_none());
    let moves = jobs.iter().filter_map(|job| {
        let group = node.core.group_replicas.get(job.group)?;
        let keys = group.glance()?.keyspace.partition_len(&job.prefix) as u64;
        let work = format!("Moving prefix '{}'", prefix_name(&job.prefix));
        Some(ProgressReport::new(
            work,
            job.sample().keys,
            keys,
            job.since.elapsed(),
        ))
    });
    let plan = node.planner.last_plan();
    let rebalancing = plan
        .iter()
        .flat_map(|it| &it.rebalancing)
        .map(|(name, it)| {
            let (done, elapsed) = (
                it.whole_share - it.share_left,
                Duration::from_millis(it.elapsed_ms),
            );
            ProgressReport::new(format!("Rebalancing {name}"), done, it.whole_share, elapsed)
        });
    moves.chain(rebalancing).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_left_follows_from_the_pace_so_far() {
        let after_10_s = |done, whole| {
            let report = ProgressReport::new(String::new(), done, whole, Duration::from_secs(10));
            (report.percent, report.seconds_left)
        };
        assert_eq!(after_10_s(0, 0), (0, None));
        assert_eq!(after_10_s(0, 400), (0, None));
        assert_eq!(after_10_s(100, 400), (25, Some(30)));
        assert_eq!(after_10_s(410, 400), (99, Some(0)));
    }
}
