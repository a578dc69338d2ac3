//! Groups whose system clocks were stepped. A correction leaves an offset for good, and cannot be
//! told from an error, so this is only advice.

use std::time::Duration;

use bailiwick_backup::moment::rough_span;

use crate::status::snapshot::{ClusterStatus, GroupStatus};
use crate::status::text::list;

pub(super) fn advice(status: &ClusterStatus) -> Option<String> {
    let describe = |group: &GroupStatus| {
        let offset_ms = status.report_on(group)?.clock_offset_ms?;
        let seconds = (offset_ms.unsigned_abs() + 500) / 1000;
        let span = rough_span(Duration::from_secs(seconds));
        let sign = if offset_ms < 0 { '-' } else { '+' };
        (seconds > 0).then(|| format!("{sign}{span} in group {}", group.name))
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
