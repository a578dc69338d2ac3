//! `narrow-lines`: how well each kind of bulk transfer uses a line with little bandwidth.
//!
//! How it fails: a node does not start, a command is rejected, or a transfer does not end.

use std::path::PathBuf;

use anyhow::Result;
use bailiwick_harness::transfers::{NarrowCluster, TransferKind};
use serde::Serialize;

use crate::interrupt;
use crate::report::{self, Table, figure};

/// The arguments of `narrow-lines`.
#[derive(Debug, clap::Args)]
pub(crate) struct NarrowLinesArgs {
    /// The kinds of transfer, as the table names them; all by default
    #[arg(long, value_delimiter = ',', value_parser = parse_kind)]
    only: Vec<TransferKind>,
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
    let is_wanted = |kind: &TransferKind| args.only.is_empty() || args.only.contains(kind);
    for &mbits_per_s in &args.mbits {
        let mut cluster = NarrowCluster::start(mbits_per_s, args.round_trip_ms)?;
        for kind in TransferKind::ALL.into_iter().filter(is_wanted) {
            interrupt::check()?;
            let cost = cluster.transfer(kind, args.megabytes as usize * 1_000_000)?;
            eprintln!("{kind:?} at {mbits_per_s} Mbit/s: {cost:.2?}");
            table.row(vec![
                format!("{kind:?}"),
                mbits_per_s.to_string(),
                figure(cost.traffic, 2),
                figure(100.0 * cost.share_of_line, 0),
                cost.elections.to_string(),
            ]);
            rows.push(NarrowLineRow {
                transfer: format!("{kind:?}"),
                mbits_per_s,
                traffic: cost.traffic,
                share_of_line: cost.share_of_line,
                elections: cost.elections,
            });
        }
    }
    report::publish(&table, &rows, args.json.as_deref())
}

fn parse_kind(name: &str) -> Result<TransferKind, String> {
    let mut kinds = TransferKind::ALL.into_iter();
    let kind = kinds.find(|it| format!("{it:?}").eq_ignore_ascii_case(name));
    kind.ok_or_else(|| format!("the kinds are {:?}", TransferKind::ALL))
}
