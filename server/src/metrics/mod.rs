//! The page `/metrics`, for Prometheus.
//!
//! This module counts nothing: a scrape reads the counters that the node keeps anyway. Figures that
//! Redis also has are named as by redis_exporter (`redis`, `commands`), so that its dashboards
//! work. The others begin with `bailiwick_` (`groups`, `cluster`).
//!
//! A scrape never fails, because it is needed most when the node is in trouble. A figure that
//! cannot be read, during a long script or while the disk hangs, is left out.

mod backup;
mod certificates;
mod cluster;
mod commands;
mod exposition;
mod following;
mod groups;
mod limits;
mod open;
mod planner;
mod reach;
mod readers;
mod redis;
mod tasks;
mod tier;
mod transactions;

use std::sync::atomic::Ordering;

use bailiwick_group::trace::Tracer;

pub use exposition::ExpositionFormat;
use exposition::{Exposition, Metric};

use crate::node::Node;
use crate::residency::breaches;

static SPANS: &[Metric<Tracer>] = &[
    (
        "bailiwick_trace_spans_exported_total",
        "Spans that the collector has accepted.",
        |tracer| Some(tracer.exported.load(Ordering::Relaxed) as f64),
    ),
    (
        "bailiwick_trace_spans_dropped_total",
        "Spans lost because the collector was down or slow.",
        |tracer| Some(tracer.dropped.load(Ordering::Relaxed) as f64),
    ),
];

static RESIDENCY: &[Metric<Node>] = &[(
    "bailiwick_residency_breaches",
    "Rules WITHIN that are broken, or hold up a move; see bailiwick status.",
    |node| (node.core.host()).map(|_| breaches::of(node).len() as f64),
)];

/// Returns all metrics of a node. Waits for the threads of its replicas, so it must not run on a
/// thread that serves connections.
#[must_use]
pub fn render(node: &Node, format: ExpositionFormat) -> String {
    let mut out = Exposition::new(format);
    let groups = groups::sample(node);
    redis::write(node, &groups, &mut out);
    commands::write(node, &mut out);
    groups::write(node, &groups, &mut out);
    reach::write(node, &mut out);
    cluster::write(node, &mut out);
    transactions::write(node, &mut out);
    readers::write(node, &mut out);
    backup::write(node, &mut out);
    certificates::write(node, &mut out);
    following::write(node, &mut out);
    limits::write(node, &mut out);
    tier::write(node, &mut out);
    planner::write(node, &mut out);
    open::write(node, &mut out);
    tasks::write(&mut out);
    out.table(RESIDENCY, node);
    out.table(SPANS, node.core.tracer());
    out.finish()
}
