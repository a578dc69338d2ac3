//! System clocks that differ or were stepped. A correction leaves an offset for good, and cannot be
//! told from an error, so this is only advice.

use std::time::Duration;

use bailiwick_backup::moment::rough_span;

use crate::status::snapshot::{ClusterStatus, GroupStatus};
use crate::status::text::list;

/// Reports differ in age, so smaller differences of their times prove nothing.
const REPORT_LAG_MS: u64 = 30_000;

/// A minority with a wrong clock causes no offset, nor does a group that has always had one.
pub(super) fn disagreement(status: &ClusterStatus) -> Option<String> {
    let clocks = status
        .nodes
        .iter()
        .filter_map(|it| Some((it.report.as_ref()?.clock_ms?, it.id)));
    describe_outliers(clocks.collect())
}

fn describe_outliers(mut clocks: Vec<(i64, u64)>) -> Option<String> {
    clocks.sort_unstable();
    let (median_ms, witness) = *clocks.get(clocks.len() / 2)?;
    clocks.retain(|it| it.0.abs_diff(median_ms) > REPORT_LAG_MS);
    let outliers = Vec::from_iter(
        clocks
            .iter()
            .map(|(ms, id)| format!("{} on node {id}", signed_span(ms.saturating_sub(median_ms)))),
    );
    (!outliers.is_empty()).then(|| {
        format!(
            "System clocks differ from that of node {witness}: {}. Check the time services.",
            list(&outliers)
        )
    })
}

fn signed_span(ms: i64) -> String {
    let span = rough_span(Duration::from_secs((ms.unsigned_abs() + 500) / 1000));
    format!("{}{span}", if ms < 0 { '-' } else { '+' })
}

pub(super) fn advice(status: &ClusterStatus) -> Option<String> {
    let describe = |group: &GroupStatus| {
        let offset_ms = status.report_on(group)?.clock_offset_ms?;
        (offset_ms.unsigned_abs() >= 500)
            .then(|| format!("{} in group {}", signed_span(offset_ms), group.name))
    };
    let offsets = Vec::from_iter(status.groups.iter().filter_map(describe));
    (!offsets.is_empty()).then(|| {
        format!(
            "System clocks were changed: the clock offset is {}. Keys keep their lifetimes. If the \
             clocks are right now, no action is needed.",
            list(&offsets)
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_clocks_far_from_the_median_are_named() {
        assert_eq!(describe_outliers(Vec::new()), None);
        assert_eq!(describe_outliers(vec![(0, 1), (5000, 2)]), None);
        let text = describe_outliers(vec![(7_205_000, 1), (0, 2), (5000, 3)]).unwrap();
        assert!(text.contains("node 3: +2h on node 1."), "{text}");
    }
}
