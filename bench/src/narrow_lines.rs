//! `narrow-lines`: how well each kind of bulk transfer uses a line with little bandwidth.
//!
//! How it fails: a node does not start, a command is rejected, or a transfer does not end.

use std::path::PathBuf;

use anyhow::Result;
use bailiwick_harness::transfers::{NarrowCluster, TransferCost, TransferKind};
use bailiwick_workloads::narrow_upload;
use serde::Serialize;

use crate::interrupt;
use crate::report::{self, Table, figure};

/// The kind whose line leads to a bucket instead of a node.
const BACKUP: &str = "Backup";

/// The arguments of `narrow-lines`.
#[derive(Debug, clap::Args)]
pub(crate) struct NarrowLinesArgs {
    /// The kinds of transfer, as the table names them; all by default
    #[arg(long, value_delimiter = ',', value_parser = parse_kind)]
    only: Vec<String>,
    /// The bandwidths in Mbit/s
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "8,16",
        value_parser = clap::value_parser!(u32).range(1..)
    )]
    mbits: Vec<u32>,
    /// The round trip between the nodes in milliseconds
    #[arg(long, default_value_t = 100)]
    round_trip_ms: u64,
    /// Total size of the values of each transfer in MB
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..))]
    megabytes: u32,
    /// Where the S3 server for backups is installed
    #[arg(long, value_name = "DIR", default_value = "target/tmp")]
    install_in: PathBuf,
    /// Write the JSON here instead of after the table
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

#[derive(Debug, Serialize)]
struct NarrowLineRow {
    transfer: String,
    mbits_per_s: u32,
    traffic: f64,
    share_of_line: f64,
    elections: u64,
}

/// Measures, prints and writes the costs.
///
/// # Errors
/// See the module.
pub(crate) fn run(args: &NarrowLinesArgs) -> Result<()> {
    let columns = ["transfer", "Mbit/s", "sent/data", "% of line", "elections"];
    let (mut table, mut rows) = (Table::new(1, &columns), Vec::new());
    let is_wanted = |name: &str| args.only.is_empty() || args.only.iter().any(|it| it == name);
    let mut record = |name: &str, mbits_per_s: u32, cost: TransferCost| {
        eprintln!("{name} at {mbits_per_s} Mbit/s: {cost:.2?}");
        table.row(vec![
            name.to_owned(),
            mbits_per_s.to_string(),
            figure(cost.traffic, 2),
            figure(100.0 * cost.share_of_line, 0),
            cost.elections.to_string(),
        ]);
        rows.push(NarrowLineRow {
            transfer: name.to_owned(),
            mbits_per_s,
            traffic: cost.traffic,
            share_of_line: cost.share_of_line,
            elections: cost.elections,
        });
        interrupt::check()
    };
    let bytes = args.megabytes as usize * 1_000_000;
    for &mbits_per_s in &args.mbits {
        let mut cluster = NarrowCluster::start(mbits_per_s, args.round_trip_ms)?;
        for kind in TransferKind::ALL {
            let name = format!("{kind:?}");
            if is_wanted(&name) {
                record(&name, mbits_per_s, cluster.transfer(kind, bytes)?)?;
            }
        }
        drop(cluster);
        if is_wanted(BACKUP) {
            let cost =
                narrow_upload::measure(&args.install_in, mbits_per_s, args.round_trip_ms, bytes)?;
            record(BACKUP, mbits_per_s, cost)?;
        }
    }
    report::publish(&table, &rows, args.json.as_deref())
}

/// Returns the name of a kind as the table spells it.
fn parse_kind(name: &str) -> Result<String, String> {
    let mut names = Vec::from(TransferKind::ALL.map(|it| format!("{it:?}")));
    names.push(BACKUP.to_owned());
    let known = names.iter().find(|it| it.eq_ignore_ascii_case(name));
    known
        .cloned()
        .ok_or_else(|| format!("the kinds are {}", names.join(", ")))
}
