//! What `PREFIX INFO`, `ROUTE EXPLAIN` and `INFO` say about open prefixes. No group is asked, so all
//! of it works in a region that is cut off.

use std::fmt::Write as _;
use std::sync::Arc;

use bailiwick_authority::authority::{OpenRecord, OpenStage};
use bailiwick_cluster::open_replicas::{Figure, OpenReport};
use bailiwick_control::open::{OpenNode, OpenSettings};
use bailiwick_frame::Encoder;

use super::policy::PolicyReport;
use crate::commands::info::Lines;
use crate::node::Node;

/// Returns the last record of a prefix that is open, or was.
pub(crate) fn record(node: &Node, prefix: &[u8]) -> Option<Arc<OpenRecord>> {
    node.core
        .cluster_node()?
        .directory
        .view()
        .open()
        .record(prefix)
        .cloned()
}

/// Writes the reply to `PREFIX INFO`. Blocks while the nodes of the prefix are asked.
pub(crate) fn write(
    node: &Node,
    record: &OpenRecord,
    settings: &OpenSettings,
    out: &mut Encoder<'_>,
) {
    let reports = node.core.open_prefixes.reports(&record.prefix);
    let is_settled = |member: &OpenNode| {
        let report = reports.get(&member.id).filter(|_| member.weight > 0);
        report.is_some_and(|report| report.is_settled && report.version == record.version)
    };
    let state = match record.stage {
        OpenStage::Open if reports.len() < settings.nodes.len() => "degraded",
        OpenStage::Open if settings.nodes.iter().all(is_settled) => "balanced",
        OpenStage::Open => "rebalancing",
        OpenStage::Filling | OpenStage::Frozen => "opening",
        OpenStage::Draining | OpenStage::Sealed | OpenStage::Closed => "closing",
    };
    let home = node
        .core
        .cluster_node()
        .map(|it| it.group_name(it.directory.view().owner(&record.prefix).1.group));
    let policy = PolicyReport::of(node, &record.prefix);
    out.map(13 + policy.pairs() + usize::from(!record.failure.is_empty()));
    out.bulk(b"prefix");
    out.bulk(&record.prefix);
    number("epoch", record.epoch(), out);
    text("group", &home.unwrap_or_default(), out);
    text("kind", "open", out);
    text("state", state, out);
    number("copies", settings.copies as u64, out);
    number("read", settings.read as u64, out);
    number("write", settings.write as u64, out);
    text(
        "conflicts",
        if settings.refuses_conflicts {
            "error"
        } else {
            "newest"
        },
        out,
    );
    for name in ["hints", "differences", "damaged"] {
        number(
            name,
            reports.values().map(|report| report.figure(name)).sum(),
            out,
        );
    }
    out.bulk(b"nodes");
    out.array(settings.nodes.len());
    for member in &settings.nodes {
        let figures = reports
            .get(&member.id)
            .map_or("reachable=0".to_owned(), |it| {
                format!("reachable=1{}", figures(it))
            });
        out.bulk(
            format!(
                "id={},region={},weight={},{figures}",
                member.id, member.region, member.weight
            )
            .as_bytes(),
        );
    }
    policy.write(out);
    if !record.failure.is_empty() {
        text("failed-move", &record.failure, out);
    }
}

/// Writes this node's part in each open prefix. The prefix comes last, since it can contain any
/// character.
pub(crate) fn fields(node: &Node, lines: &mut Lines) {
    let reports = node.core.open_prefixes.own_reports();
    lines.field("open_prefixes", reports.len());
    for (at, (prefix, report)) in reports.iter().enumerate() {
        let line = format!(
            "version={}{},prefix={}",
            report.version,
            figures(report),
            prefix.escape_ascii()
        );
        lines.field(&format!("open_prefix{at}"), line);
    }
}

/// Formats all figures, each behind a comma.
fn figures(report: &OpenReport) -> String {
    let mut line = String::new();
    for (figure, value) in Figure::ALL.iter().zip(&report.figures) {
        write!(line, ",{}={value}", figure.name).expect("writing to a String does not fail");
    }
    line
}

/// Writes a pair of a map.
pub(crate) fn text(name: &str, value: &str, out: &mut Encoder<'_>) {
    out.bulk(name.as_bytes());
    out.bulk(value.as_bytes());
}

fn number(name: &str, value: u64, out: &mut Encoder<'_>) {
    out.bulk(name.as_bytes());
    out.integer(value as i64);
}
