//! The arithmetic and the table of `guard`. Pure.

use serde::Serialize;

use crate::report::{Table, figure};
use crate::stats::{median, quantile, ratio};

/// What a server did in a short time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Slice {
    pub(super) cpu_ns: f64,
    pub(super) operations: f64,
}

/// Neighbouring slices of the two servers.
#[derive(Clone, Copy, Debug)]
pub(super) struct Turn {
    pub(super) before: Slice,
    pub(super) after: Slice,
}

/// One test at one pipeline, with the pairs measured so far.
pub(super) struct GuardRow {
    test: &'static str,
    pub(super) commands: &'static str,
    pub(super) pipeline: u64,
    pairs: Vec<PairCost>,
}

/// Processor time per operation in one pair.
#[derive(Clone, Copy, Debug, Serialize)]
struct PairCost {
    before_ns: f64,
    after_ns: f64,
    /// Median over the turns, which a disturbance of some of them does not move.
    ratio: f64,
}

/// The result of a row: medians over its pairs.
#[derive(Debug, Serialize)]
pub(super) struct Change {
    test: &'static str,
    pipeline: u64,
    #[serde(flatten)]
    median: PairCost,
    /// Ratio of the sums of all slices. It is noisier, but includes work that is seldom done.
    total_ratio: f64,
    pairs: Vec<PairCost>,
}

/// What a collection added to `used_memory`, at the last start.
#[derive(Debug, Serialize)]
pub(super) struct CollectionSize {
    pub(super) key: &'static str,
    /// Before and after.
    pub(super) bytes: [f64; 2],
}

impl CollectionSize {
    fn ratio(&self) -> f64 {
        ratio(self.bytes[1], self.bytes[0])
    }

    pub(super) fn is_within(&self, limit_percent: f64) -> bool {
        self.ratio() <= 1.0 + limit_percent / 100.0
    }
}

impl GuardRow {
    pub(super) fn new(test: &'static str, commands: &'static str, pipeline: u64) -> Self {
        Self {
            test,
            commands,
            pipeline,
            pairs: Vec::new(),
        }
    }

    /// Adds the turns of a pair, and returns its result for the line of progress.
    pub(super) fn add_pair(&mut self, turns: &[Turn]) -> String {
        let of_turn = |turn: &Turn| ratio(cost_ns([turn.after]), cost_ns([turn.before]));
        let pair = PairCost {
            before_ns: cost_ns(turns.iter().map(|turn| turn.before)),
            after_ns: cost_ns(turns.iter().map(|turn| turn.after)),
            ratio: median(turns.iter().map(of_turn)),
        };
        self.pairs.push(pair);
        format!("{} {}: {}", self.test, self.pipeline, percent(pair.ratio))
    }

    pub(super) fn summary(&self) -> Change {
        let over_pairs = |field: fn(&PairCost) -> f64| median(self.pairs.iter().map(field));
        Change {
            test: self.test,
            pipeline: self.pipeline,
            median: PairCost {
                before_ns: over_pairs(|pair| pair.before_ns),
                after_ns: over_pairs(|pair| pair.after_ns),
                ratio: over_pairs(|pair| pair.ratio),
            },
            total_ratio: over_pairs(|pair| ratio(pair.after_ns, pair.before_ns)),
            pairs: self.pairs.clone(),
        }
    }
}

impl Change {
    pub(super) fn name(&self) -> String {
        format!("{} at pipeline {}", self.test, self.pipeline)
    }

    /// Whether the row has a result, and it is at most the limit.
    pub(super) fn is_within(&self, limit_percent: f64) -> bool {
        self.median.ratio <= 1.0 + limit_percent / 100.0
    }
}

pub(super) fn table(rows: &[Change]) -> Table {
    let head = [
        "test",
        "pipeline",
        "before ns/op",
        "after ns/op",
        "change",
        "least",
        "most",
        "total",
    ];
    let mut table = Table::new(2, &head);
    for row in rows {
        let spread = |share| quantile(row.pairs.iter().map(|pair| pair.ratio), share);
        let mut cells = vec![
            row.test.to_owned(),
            row.pipeline.to_string(),
            figure(row.median.before_ns, 0),
            figure(row.median.after_ns, 0),
        ];
        cells.extend([row.median.ratio, spread(0.0), spread(1.0), row.total_ratio].map(percent));
        table.row(cells);
    }
    table
}

pub(super) fn memory_table(memory: &[CollectionSize]) -> Table {
    let mut table = Table::new(1, &["value", "before B", "after B", "change"]);
    for row in memory {
        let [before, after] = row.bytes.map(|bytes| figure(bytes, 0));
        table.row(vec![
            row.key.to_owned(),
            before,
            after,
            percent(row.ratio()),
        ]);
    }
    table
}

fn cost_ns(slices: impl IntoIterator<Item = Slice>) -> f64 {
    let (mut cpu_ns, mut operations) = (0.0, 0.0);
    for slice in slices {
        cpu_ns += slice.cpu_ns;
        operations += slice.operations;
    }
    ratio(cpu_ns, operations)
}

fn percent(ratio: f64) -> String {
    format!("{:+.1}%", (ratio - 1.0) * 100.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summary(pairs: &[&[(f64, f64)]]) -> Change {
        let slice = |cost_ns: f64, operations| Slice {
            cpu_ns: cost_ns * operations,
            operations,
        };
        let turn = |&(before, after): &(f64, f64)| Turn {
            before: slice(before, 10.0),
            after: slice(after, 8.0),
        };
        let mut row = GuardRow::new("get", "GET {key}", 1);
        for pair in pairs {
            row.add_pair(&pair.iter().map(turn).collect::<Vec<_>>());
        }
        row.summary()
    }

    #[test]
    fn a_disturbed_slice_shows_only_in_the_total() {
        let row = summary(&[&[(100.0, 102.0), (200.0, 204.0), (100.0, 494.0)]]);
        assert_eq!((row.median.ratio, row.total_ratio), (1.02, 2.0));
    }

    #[test]
    fn the_middle_pair_is_held_against_the_limit() {
        let row = summary(&[&[(100.0, 90.0)], &[(100.0, 150.0)], &[(100.0, 104.0)]]);
        assert!(row.is_within(5.0));
        assert!(!row.is_within(3.0));
        let text = table(&[row]).render();
        assert!(text.contains("+4.0%  -10.0%  +50.0%"), "{text}");
    }

    #[test]
    fn a_row_without_a_result_does_not_pass() {
        assert!(!summary(&[&[(0.0, 100.0)]]).is_within(3.0));
    }
}
