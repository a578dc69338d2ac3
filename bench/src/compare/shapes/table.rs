//! The tables of `shapes`, with its targets. Pure.

use serde::Serialize;

use super::ceiling::{Ceiling, ThreadCost, ceiling, separate_lane};
use crate::compare::tables::verdict;
use crate::compare::workloads::Workload;
use crate::report::{Table, figure, times};
use crate::stats::Figures;

/// The targets for the processor time of a job on an aged queue.
const MOST_CPU_OVER_BASELINE: f64 = 3.0;
const MOST_CPU_OVER_NEW: f64 = 1.2;

/// How many nodes and groups hold the keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum ClusterShape {
    Node,
    Shards,
    Group,
    Spread,
}

impl ClusterShape {
    pub(super) const ALL: [Self; 4] = [Self::Node, Self::Shards, Self::Group, Self::Spread];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Node => "node",
            Self::Shards => "shards",
            Self::Group => "group",
            Self::Spread => "spread",
        }
    }

    /// For several groups: the same nodes with one group, and the target for the rate over theirs.
    pub(super) fn baseline(self) -> Option<(Self, f64)> {
        match self {
            Self::Node | Self::Group => None,
            Self::Shards => Some((Self::Node, 0.6)),
            Self::Spread => Some((Self::Group, 0.3)),
        }
    }
}

/// One workload on one shape. A row with an error has no runs.
#[derive(Debug, Serialize)]
pub(super) struct ShapeRow {
    pub(super) workload: &'static str,
    pub(super) shape: ClusterShape,
    #[serde(skip)]
    is_queue: bool,
    pub(super) runs: Vec<Figures>,
    /// For each run, where its CPU time was spent.
    pub(super) threads: Vec<Vec<ThreadCost>>,
    /// True if most of its shared commits have taken two phases.
    pub(super) uses_batches: bool,
    pub(super) error: Option<String>,
}

impl ShapeRow {
    pub(super) fn new(workload: &Workload, shape: ClusterShape) -> Self {
        Self {
            workload: workload.name,
            shape,
            is_queue: workload.workers.is_some(),
            runs: Vec::new(),
            threads: Vec::new(),
            uses_batches: false,
            error: None,
        }
    }

    /// The median over the runs.
    fn ceiling(&self, rows: &[Self], cores: u32) -> Option<Ceiling> {
        let shape = self
            .shape
            .baseline()
            .filter(|_| self.uses_batches)
            .map(|it| it.0);
        let baseline =
            (rows.iter()).find(|it| it.workload == self.workload && Some(it.shape) == shape);
        let of_run = |(run, costs): (usize, &Vec<ThreadCost>)| {
            let mut costs = costs.clone();
            if let Some(usual) = baseline.and_then(|it| it.threads.get(run)) {
                separate_lane(&mut costs, usual);
            }
            ceiling(&costs, cores)
        };
        let mut ceilings = Vec::from_iter(self.threads.iter().enumerate().filter_map(of_run));
        ceilings.sort_by(|a, b| a.operations_per_s.total_cmp(&b.operations_per_s));
        let middle = ceilings.len() / 2;
        ceilings.into_iter().nth(middle)
    }

    /// Its figures over those of the row that `is_other` picks; NaN if either has no runs.
    fn over(&self, rows: &[Self], is_other: impl Fn(&Self) -> bool) -> Figures {
        let other = rows.iter().find(|row| is_other(row));
        Figures::median_ratio(&self.runs, other.map_or(&[][..], |row| &row.runs[..]))
    }
}

/// One line for each row: its figures, and its ratios with their verdicts.
pub(super) fn overview(rows: &[ShapeRow]) -> Table {
    let head = [
        "workload", "shape", "op/s", "p99 ms", "cpu us", "rate", "cpu", "cpu/new",
    ];
    let mut table = Table::new(2, &head);
    for row in rows {
        let (baseline, least_rate) = row.shape.baseline().unzip();
        let new_queue = row.workload.strip_suffix("-aged");
        let over_baseline = row.over(rows, |it| {
            it.workload == row.workload && Some(it.shape) == baseline
        });
        let over_new = row.over(rows, |it| {
            Some(it.workload) == new_queue && it.shape == row.shape
        });
        let rate = over_baseline.operations_per_s;
        let least_rate = least_rate.filter(|_| !row.is_queue);
        let judged_cpu = |ratios: Figures, most: f64| {
            let cpu = ratios.server_cpu_ns_per_operation;
            judged(cpu, new_queue.map(|_| cpu / most))
        };
        let own = Figures::median(&row.runs);
        table.row(vec![
            row.workload.to_owned(),
            row.shape.name().to_owned(),
            match row.error {
                Some(_) => "FAILED".to_owned(),
                None => figure(own.operations_per_s, 0),
            },
            figure(own.p99_us / 1e3, 2),
            figure(own.server_cpu_ns_per_operation / 1e3, 2),
            judged(rate, least_rate.map(|least| least / rate)),
            judged_cpu(over_baseline, MOST_CPU_OVER_BASELINE),
            judged_cpu(over_new, MOST_CPU_OVER_NEW),
        ]);
    }
    table
}

/// One line for each row: its computed rate on larger machines, and what sets that rate.
pub(super) fn ceilings(rows: &[ShapeRow]) -> Table {
    let head = [
        "workload", "shape", "16 cores", "set by", "us", "64 cores", "set by", "us",
    ];
    let mut table = Table::new(2, &head);
    for row in rows {
        let (Some(small), Some(large)) = (row.ceiling(rows, 16), row.ceiling(rows, 64)) else {
            continue;
        };
        let mut cells = vec![row.workload.to_owned(), row.shape.name().to_owned()];
        for ceiling in [small, large] {
            let micros = figure(ceiling.limit.ns_per_operation / 1e3, 2);
            cells.extend([
                figure(ceiling.operations_per_s, 0),
                ceiling.limit.thread,
                micros,
            ]);
        }
        table.row(cells);
    }
    table
}

/// A ratio that is worse than its target, if it has one, by `factor`.
fn judged(ratio: f64, factor: Option<f64>) -> String {
    match factor {
        Some(factor) if ratio.is_finite() => format!("{} {}", verdict(factor, 0.0), times(ratio)),
        _ => times(ratio),
    }
}

#[cfg(test)]
mod tests {
    use super::ClusterShape::{Group, Node, Shards, Spread};
    use super::*;

    #[test]
    fn ratios_are_judged_by_their_own_targets_and_a_failed_row_gives_none() {
        let cases = [
            ("set", Node, Some(1.0), "1000 - 1.00 - - -"),
            ("set", Shards, Some(2.0), "MISSED 0.50x 2.00x -"),
            ("set", Group, Some(2.0), "- - -"),
            ("set", Spread, Some(5.0), "met 0.40x 2.50x -"),
            ("bullmq", Spread, Some(2.0), "- - -"),
            ("bullmq-aged", Node, None, "FAILED - - - - -"),
            ("bullmq-aged", Shards, Some(1.0), "- - -"),
            ("bullmq-aged", Group, Some(2.0), "- - -"),
            (
                "bullmq-aged",
                Spread,
                Some(4.0),
                "4.00 0.50x met 2.00x MISSED 2.00x",
            ),
        ];
        let run = |cost: f64| Figures {
            operations_per_s: 1e3 / cost,
            server_cpu_ns_per_operation: 1e3 * cost,
            ..Figures::median(&[])
        };
        let rows = cases.map(|(workload, shape, cost, _)| ShapeRow {
            workload,
            shape,
            is_queue: workload != "set",
            runs: Vec::from_iter(cost.map(run)),
            threads: Vec::new(),
            uses_batches: false,
            error: cost.is_none().then(String::new),
        });
        let text = overview(&rows).render();
        for (line, (.., end)) in text.lines().skip(1).zip(cases) {
            let line = Vec::from_iter(line.split_whitespace()).join(" ");
            assert!(line.ends_with(end), "{line}");
        }
    }
}
