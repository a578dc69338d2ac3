//! Values that cannot go to disk, or are damaged there.

use super::{Problem, Severity};
use crate::node::tier_report::TierReport;
use crate::status::snapshot::ClusterStatus;
use crate::status::text::size;

pub(super) fn problems(status: &ClusterStatus) -> impl Iterator<Item = Problem> {
    let texts = reports(status).flat_map(|(id, it)| {
        let failure = it.failure.as_ref().map(|why| {
            format!("Node {id} cannot move values to disk: {why}. Make room there, or remove keys.")
        });
        let damage = it.damage.as_ref().map(|what| {
            format!(
                "On node {id}, {what}. Check its disk. If another member has the key, restart the node \
                 with a REFETCH file (see the disk tier guide); otherwise delete, overwrite or restore \
                 the key."
            )
        });
        failure.into_iter().chain(damage)
    });
    let repairs = reports(status)
        .filter(|it| it.1.repairs > 0)
        .map(|(id, it)| {
            Severity::Notice.says(format!(
                "Node {id} has replaced damaged values with copies from other members ({} so far). \
             Check its disk.",
                it.repairs
            ))
        });
    texts.map(|it| Severity::Warning.says(it)).chain(repairs)
}

/// One line with the sums over all nodes.
pub(super) fn summary(status: &ClusterStatus) -> Option<String> {
    let slowest_us = reports(status).map(|it| it.1.read_p99_us).max()?;
    let sum = |of: fn(&TierReport) -> u64| reports(status).map(|it| of(it.1)).sum::<u64>();
    Some(format!(
        "Disk tier: {} values and {} pages with {}, on all nodes together. {} hits in memory, {} misses; 99 % of reads within {} ms.",
        sum(|it| it.values.saturating_sub(it.pages)),
        sum(|it| it.pages),
        size(sum(|it| it.value_bytes)),
        sum(|it| it.hits),
        sum(|it| it.misses),
        slowest_us as f64 / 1000.0
    ))
}

fn reports(status: &ClusterStatus) -> impl Iterator<Item = (u64, &TierReport)> {
    status
        .nodes
        .iter()
        .filter_map(|it| Some((it.id, it.report.as_ref()?.tier.as_ref()?)))
}
