//! The tables of `compare`. Pure.

use std::collections::BTreeSet;

use serde::Serialize;

use crate::report::{Table, figure, times};
use crate::rounds::{Contender, Runs};
use crate::servers::Class;
use crate::stats::{Figures, median, ratio};
use crate::summary::{self, Line};

/// The target for our p99 over that of the better peer.
const MOST_P99: f64 = 1.2;

/// One workload in one class.
#[derive(Debug, Serialize)]
pub(super) struct Row {
    pub(super) workload: &'static str,
    pub(super) class: Class,
    /// The target for our rate over that of the better peer.
    pub(super) least_rate: f64,
    pub(super) runs: Runs<Figures>,
}

impl Row {
    fn names(&self) -> Vec<String> {
        vec![self.workload.to_owned(), self.class.name().to_owned()]
    }

    /// Ours over the peer that is better in this figure: `worse` picks our worse ratio.
    fn over_better(&self, field: fn(&Figures) -> f64, worse: fn(f64, f64) -> f64) -> f64 {
        let runs = self.runs.by(field);
        let ratios = runs.peers().map(|peer| runs.ours_over(peer));
        ratios.fold(f64::NAN, worse)
    }

    /// By how much the first peer and its twin differ within a round, as the median over rounds.
    fn noise(&self, field: fn(&Figures) -> f64) -> f64 {
        let runs = self.runs.by(field);
        let first = runs.peers().next().map_or(&[][..], |peer| runs.of(peer));
        let pairs = runs.of(Contender::Twin).iter().zip(first);
        let apart = pairs.map(|(twin, peer)| (ratio(*twin, *peer) - 1.0).abs());
        median(apart)
    }
}

/// Judges a figure that is worse than its target by `factor`.
pub(super) fn verdict(factor: f64, noise: f64) -> &'static str {
    if factor <= 1.0 {
        "met"
    } else if factor <= 1.0 + noise {
        "in noise"
    } else {
        "MISSED"
    }
}

fn percent(share: f64) -> String {
    figure(share * 100.0, 0) + if share.is_finite() { "%" } else { "" }
}

/// One line for each workload: each server's figures, our ratios, and the noise.
pub(super) fn overview(rows: &[Row], is_beside_itself: bool, is_sustained: bool) -> Table {
    let has_verdicts = is_sustained && !is_beside_itself;
    let peers: BTreeSet<_> = rows.iter().flat_map(|row| row.runs.peers()).collect();
    let mut head = vec!["workload".to_owned(), "class".to_owned()];
    for name in peers.iter().map(|peer| peer.name()).chain(["ours"]) {
        head.extend([&format!("{name} kop/s"), "p99 ms", "cpu us"].map(str::to_owned));
        head.extend(is_sustained.then(|| "saves".to_owned()));
    }
    let mut head: Vec<&str> = head.iter().map(String::as_str).collect();
    head.extend(["rate", "p99", "cpu"]);
    head.extend(is_beside_itself.then_some("disk"));
    head.extend(["noise rate", "noise p99", "load"]);
    if has_verdicts {
        head.extend(["rate target", "p99 target"]);
    }
    let mut table = Table::new(2, &head);
    for row in rows {
        let mut cells = row.names();
        for who in peers.iter().chain([&Contender::Bailiwick]) {
            let figures = Figures::median(row.runs.of(*who));
            cells.extend([
                figure(figures.operations_per_s / 1e3, 1),
                figure(figures.p99_us / 1e3, 2),
                figure(figures.server_cpu_ns_per_operation / 1e3, 2),
            ]);
            cells.extend(is_sustained.then(|| figure(figures.checkpoints, 0)));
        }
        let rate = row.over_better(|run| run.operations_per_s, f64::min);
        let p99 = row.over_better(|run| run.p99_us, f64::max);
        let cpu = row.over_better(|run| run.server_cpu_ns_per_operation, f64::max);
        cells.extend([rate, p99, cpu].map(times));
        let disk = || row.over_better(|run| run.written_bytes_per_operation, f64::max);
        cells.extend(is_beside_itself.then(disk).map(times));
        let load = |run: &Figures| run.operations_per_s * run.generator_cpu_ns_per_operation / 1e9;
        let load = row.runs.by(load).median(Contender::Bailiwick);
        let rate_noise = row.noise(|run| run.operations_per_s);
        let p99_noise = row.noise(|run| run.p99_us);
        cells.extend([rate_noise, p99_noise, load].map(percent));
        if has_verdicts {
            cells.push(verdict(row.least_rate / rate, rate_noise).to_owned());
            cells.push(verdict(p99 / MOST_P99, p99_noise).to_owned());
        }
        table.row(cells);
    }
    table
}

/// Processor time beside the floor and in the kernel, and then all figures of each server.
pub(super) fn details(rows: &[Row]) -> String {
    let line = |row: &Row| Line {
        names: row.names(),
        cpu_ns: row.runs.by(|run| run.server_cpu_ns_per_operation),
        kernel_share: row.runs.by(|run| run.server_kernel_share),
    };
    let lines: Vec<Line> = rows.iter().map(line).collect();
    let head = [
        "workload",
        "class",
        "server",
        "kop/s",
        "p50 us",
        "p99 us",
        "p99.9 us",
        "cpu ns/op",
        "load ns/op",
        "disk B/op",
    ];
    let mut table = Table::new(3, &head);
    for row in rows {
        for who in row.runs.contenders() {
            let figures = Figures::median(row.runs.of(who));
            let mut cells = row.names();
            cells.extend([
                who.name().to_owned(),
                figure(figures.operations_per_s / 1e3, 1),
            ]);
            let whole = [
                figures.p50_us,
                figures.p99_us,
                figures.p999_us,
                figures.server_cpu_ns_per_operation,
                figures.generator_cpu_ns_per_operation,
                figures.written_bytes_per_operation,
            ];
            cells.extend(whole.map(|value| figure(value, 0)));
            table.row(cells);
        }
    }
    format!(
        "{}\n{}",
        summary::render(&head[..2], &lines),
        table.render()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_figure_is_set_beside_the_peer_that_is_better_in_it_and_the_twin_gives_the_noise() {
        let mut runs = Runs::new();
        for (who, operations_per_s, p99_us, server_cpu_ns_per_operation) in [
            (Contender::Redis, 100e3, 1000.0, 8000.0),
            (Contender::Valkey, 200e3, 4000.0, 4000.0),
            (Contender::Twin, 95e3, 1100.0, 1000.0),
            (Contender::Bailiwick, 300e3, 500.0, 3000.0),
        ] {
            let figures = Figures {
                operations_per_s,
                p99_us,
                server_cpu_ns_per_operation,
                generator_cpu_ns_per_operation: 2000.0,
                checkpoints: 2.0,
                ..Figures::median(&[])
            };
            runs.add(who, figures);
        }
        let row = Row {
            workload: "get",
            class: Class::Memory,
            least_rate: 1.55,
            runs,
        };
        let text = overview(&[row], false, true).render();
        let cells: Vec<_> = text.lines().last().unwrap().split_whitespace().collect();
        assert_eq!(
            cells.join(" "),
            "get memory 100.0 1.00 8.00 2 200.0 4.00 4.00 2 300.0 0.50 3.00 2 \
             1.50x 0.50x 0.75x 5% 10% 60% in noise met"
        );
        assert_eq!(verdict(1.06, 0.05), "MISSED");
        assert_eq!(verdict(1.01, f64::NAN), "MISSED");
    }
}
