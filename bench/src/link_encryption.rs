//! `link-encryption`: what the encryption between three nodes costs a SET.
//!
//! Each round starts two clusters, one with the default settings and one with
//! `--peer-encryption off`. Their leaders get the load in turns, and the order changes each round.
//!
//! How it fails: like the load, and if links are not as intended or a leader changes under way.

use std::time::Duration;

use anyhow::{Result, ensure};
use serde::Serialize;

use crate::admin::Admin;
use crate::cluster::{Cluster, Place};
use crate::report::{self, Table, figure, times};
use crate::requests::Mix;
use crate::sampling::{Sampling, Setup};
use crate::stats::Figures;
use crate::timed::RunLength;

const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Everything measured, as it goes to JSON.
#[derive(Debug, Serialize)]
struct EncryptionReport {
    #[serde(flatten)]
    setup: Setup,
    rows: Vec<EncryptionRow>,
}

/// One pipeline. Processor time is that of all three nodes.
#[derive(Debug, Serialize)]
struct EncryptionRow {
    pipeline: u64,
    /// Encrypted over plain, the median over rounds.
    ratio: Figures,
    plain_runs: Vec<Figures>,
    encrypted_runs: Vec<Figures>,
}

/// Measures, prints and writes the costs.
///
/// # Errors
/// See the module.
pub(crate) fn run(args: &Sampling) -> Result<()> {
    ensure!(args.rounds > 0, "at least one round is needed");
    let mut setup = args.setup();
    let mut rows: Vec<_> = args
        .pipelines
        .iter()
        .copied()
        .map(EncryptionRow::new)
        .collect();
    for round in 1..=args.rounds {
        let is_odd = round % 2 == 1;
        let mut sides = [Trio::start(args, is_odd)?, Trio::start(args, !is_odd)?];
        setup.bailiwick_version = sides[0].cluster.version()?;
        for row in &mut rows {
            for side in &mut sides {
                let figures = side.measure(args, row.pipeline, round as u64);
                let figures = figures.map_err(|error| side.cluster.explain(error))?;
                eprintln!(
                    "{round}/{} set pipeline {} {}: {:.0}/s",
                    args.rounds,
                    row.pipeline,
                    name(side.is_encrypted),
                    figures.operations_per_s,
                );
                row.add(side.is_encrypted, figures);
            }
        }
    }
    let report = EncryptionReport { setup, rows };
    report::publish(&table(&report), &report, args.json.as_deref())
}

/// Three nodes that have all keys.
struct Trio {
    cluster: Cluster,
    leader: Place,
    is_encrypted: bool,
}

impl Trio {
    fn start(args: &Sampling, is_encrypted: bool) -> Result<Self> {
        let flags: &[&str] = if is_encrypted {
            &[]
        } else {
            &["--peer-encryption", "off"]
        };
        let mut cluster = Cluster::start(&args.node, flags)?;
        let leader = cluster.wait_for_leader()?;
        let links = Admin::connect(cluster.address(leader))?.ask(&["CLUSTER", "LINKS"])?;
        ensure!(
            are_all(&links, is_encrypted),
            "the links should be {}, but CLUSTER LINKS says:\n{links}",
            name(is_encrypted)
        );
        args.fill(cluster.address(leader))?;
        Ok(Self {
            cluster,
            leader,
            is_encrypted,
        })
    }

    fn measure(&mut self, args: &Sampling, pipeline: u64, seed: u64) -> Result<Figures> {
        let (cluster, leader) = (&mut self.cluster, self.leader);
        let followers = cluster.others(leader);
        let clocks = followers.iter().map(|place| cluster.clock(*place));
        let clocks = clocks.collect::<Result<Vec<_>>>()?;
        let load = args.spec(cluster.address(leader), Mix::Set, pipeline, seed);
        let length = RunLength::new(args.warm_up, args.seconds)?;
        let (mut figures, followers_ns) = length.run(load, &cluster.clock(leader)?, &clocks)?;
        figures.server_cpu_ns_per_operation += followers_ns;
        ensure!(
            cluster.view(leader)?.leader == Some(leader),
            "the leader has changed"
        );
        // A follower that is behind would take its time from the other cluster's run.
        for place in followers {
            cluster.wait_until_level(place, SETTLE_TIMEOUT)?;
        }
        Ok(figures)
    }
}

impl EncryptionRow {
    fn new(pipeline: u64) -> Self {
        Self {
            pipeline,
            ratio: Figures::median(&[]),
            plain_runs: Vec::new(),
            encrypted_runs: Vec::new(),
        }
    }

    fn add(&mut self, is_encrypted: bool, figures: Figures) {
        match is_encrypted {
            true => self.encrypted_runs.push(figures),
            false => self.plain_runs.push(figures),
        }
        self.ratio = Figures::median_ratio(&self.encrypted_runs, &self.plain_runs);
    }
}

fn name(is_encrypted: bool) -> &'static str {
    if is_encrypted { "encrypted" } else { "plain" }
}

/// Whether a reply to `CLUSTER LINKS` has links, and only of this kind.
fn are_all(links: &str, is_encrypted: bool) -> bool {
    links.contains("\nencrypted\nyes") == is_encrypted
        && links.contains("\nencrypted\nno") != is_encrypted
}

fn table(report: &EncryptionReport) -> Table {
    let head = [
        "pipeline",
        "links",
        "kop/s",
        "p50 us",
        "p99 us",
        "cpu ns/op",
    ];
    let mut table = Table::new(2, &head);
    let costs = |of: Figures| [of.p50_us, of.p99_us, of.server_cpu_ns_per_operation];
    for row in &report.rows {
        let mut line = |links: &str, throughput, costs: [String; 3]| {
            table.row(
                [
                    [row.pipeline.to_string(), links.to_owned(), throughput],
                    costs,
                ]
                .concat(),
            );
        };
        for (is_encrypted, runs) in [(false, &row.plain_runs), (true, &row.encrypted_runs)] {
            let median = Figures::median(runs);
            let throughput = figure(median.operations_per_s / 1e3, 1);
            line(
                name(is_encrypted),
                throughput,
                costs(median).map(|cost| figure(cost, 0)),
            );
        }
        line(
            "ratio",
            times(row.ratio.operations_per_s),
            costs(row.ratio).map(times),
        );
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mixed_or_missing_links_are_neither_plain_nor_encrypted() {
        let (plain, encrypted) = ("node\n2\nencrypted\nno\n", "node\n3\nencrypted\nyes\n");
        let kinds = |links: &str| (are_all(links, false), are_all(links, true));
        assert_eq!(kinds(plain), (true, false));
        assert_eq!(kinds(encrypted), (false, true));
        assert_eq!(kinds(&[plain, encrypted].concat()), (false, false));
        assert_eq!(kinds(""), (false, false));
    }
}
