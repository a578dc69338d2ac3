//! `open`: open prefixes when a region is cut off, when a node joins, and what a write costs.
//!
//! How it fails: any error reply under load, and nodes that do not come to rest in time.

mod cost;
mod cut;
mod rebalance;

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde::Serialize;

use crate::admin::{Admin, pair_value};
use crate::interrupt;
use crate::report::{self, Machine, Table, figure};
use crate::sampling::Sampling;

/// The beginning and the length of the keys that the load generator uses.
const PREFIX: &str = "key:";
const KEY_BYTES: usize = 16;
const PATIENCE: Duration = Duration::from_secs(300);
const POLL: Duration = Duration::from_millis(50);

/// The subcommands of `open`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum OpenCommand {
    /// Latency on both sides of a cut, and time and traffic until they agree again
    Cut(cut::CutArgs),
    /// CPU time of a SET with WRITE 1 on its coordinator, compared with a single node
    Cost(Sampling),
    /// Traffic while a fourth node takes its keys under load
    Rebalance(rebalance::RebalanceArgs),
}

/// A result, with the most that it should be.
#[derive(Debug, Serialize)]
struct Measured {
    what: String,
    value: f64,
}

/// Measures, prints and writes the figures.
pub(crate) fn run(command: &OpenCommand) -> Result<()> {
    match command {
        OpenCommand::Cut(args) => publish(&cut::measure(args)?, args.json.as_deref()),
        OpenCommand::Cost(args) => publish(&cost::measure(args)?, args.json.as_deref()),
        OpenCommand::Rebalance(args) => publish(&rebalance::measure(args)?, args.json.as_deref()),
    }
}

fn measured(what: &str, value: f64) -> Measured {
    Measured {
        what: what.to_owned(),
        value,
    }
}

fn publish(rows: &[Measured], json: Option<&Path>) -> Result<()> {
    let mut table = Table::new(1, &["", "measured"]);
    for row in rows {
        table.row(vec![row.what.clone(), figure(row.value, 2)]);
    }
    report::publish(
        &table,
        &serde_json::json!({ "machine": Machine::this(), "rows": rows }),
        json,
    )
}

/// Creates or changes the prefix, and waits until each node has its keys.
fn order(address: SocketAddr, verb: &str, options: &str) -> Result<()> {
    let mut admin = Admin::connect(address)?;
    admin.ask(
        &["PREFIX", verb, PREFIX]
            .into_iter()
            .chain(options.split(' '))
            .collect::<Vec<_>>(),
    )?;
    wait_until_balanced(address)
}

fn wait_until_balanced(address: SocketAddr) -> Result<()> {
    let mut admin = Admin::connect(address)?;
    wait_until("the prefix is balanced", || {
        let info = admin.ask(&["PREFIX", "INFO", PREFIX])?;
        Ok(pair_value(&info, "state") == Some("balanced")
            && pair_value(&info, "hints") == Some("0"))
    })
}

fn wait_until(what: &str, mut is_so: impl FnMut() -> Result<bool>) -> Result<()> {
    let start = Instant::now();
    while !is_so()? {
        interrupt::check()?;
        ensure!(start.elapsed() < PATIENCE, "gave up waiting until {what}");
        std::thread::sleep(POLL);
    }
    Ok(())
}

/// Adds up a figure that these nodes report about the prefix.
fn total(addresses: &[SocketAddr], name: &str) -> Result<f64> {
    let of_node = |address: &SocketAddr| {
        let line = Admin::connect(*address)?
            .info("cluster", "open_prefix0")?
            .unwrap_or_default();
        let value = line
            .split(',')
            .find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
        Ok(value
            .with_context(|| format!("INFO lacks {name}"))?
            .parse::<f64>()?)
    };
    addresses.iter().map(of_node).sum()
}
