//! [`TierReport`]: what a node says about its disk tier, for INFO, metrics and status.

use std::sync::atomic::Ordering::Relaxed;

use bailiwick_group::group::READ_TIME_BOUNDS_US;
use serde::{Deserialize, Serialize};

use super::Node;

/// Sums over the node's groups. Other nodes read it, so fields may only be added.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct TierReport {
    /// With the pages.
    pub(crate) values: u64,
    pub(crate) pages: u64,
    pub(crate) value_bytes: u64,
    pub(crate) file_bytes: u64,
    pub(crate) cached_bytes: u64,
    pub(crate) hits: u64,
    pub(crate) misses: u64,
    pub(crate) reads: u64,
    pub(crate) read_us: u64,
    /// No more than one read in a hundred took longer.
    pub(crate) read_p99_us: u64,
    pub(crate) writes: u64,
    pub(crate) written_bytes: u64,
    pub(crate) damaged_reads: u64,
    pub(crate) repairs: u64,
    /// Why values cannot go to disk.
    pub(crate) failure: Option<String>,
    pub(crate) damage: Option<String>,
}

impl Node {
    /// `None` unless values are on disk, or may go there.
    pub(crate) fn tier_report(&self) -> Option<TierReport> {
        let (replicas, tier) = (&self.core.group_replicas, self.core.group_replicas.tier());
        let groups = Vec::from_iter(replicas.all().values().filter_map(|it| it.tier_figures()));
        let (counters, times) = (
            &tier.counters,
            tier.counters
                .read_times
                .each_ref()
                .map(|it| it.load(Relaxed)),
        );
        let reads: u64 = times.iter().sum();
        let slow = (1..READ_TIME_BOUNDS_US.len())
            .take_while(|at| times[*at..].iter().sum::<u64>() > reads / 100);
        (!groups.is_empty()).then(|| TierReport {
            values: groups.iter().map(|it| it.values).sum(),
            pages: groups.iter().map(|it| it.pages).sum(),
            value_bytes: groups.iter().map(|it| it.bytes).sum(),
            file_bytes: groups.iter().map(|it| it.file_bytes).sum(),
            cached_bytes: tier.cached_bytes(),
            hits: counters.hits.load(Relaxed),
            misses: counters.misses.load(Relaxed),
            reads,
            read_us: counters.read_us.load(Relaxed),
            read_p99_us: READ_TIME_BOUNDS_US[slow.count()] * reads.min(1),
            writes: counters.writes.load(Relaxed),
            written_bytes: counters.written_bytes.load(Relaxed),
            damaged_reads: counters.damaged.load(Relaxed),
            repairs: counters.repaired.load(Relaxed),
            failure: tier.failure(),
            damage: groups.iter().find_map(|it| it.damage.clone()),
        })
    }
}
