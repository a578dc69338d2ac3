//! `grow`: what clients notice while a running single node becomes a cluster of three.
//!
//! Clients count on the first node, with every write synced. Two nodes are started with `--join`,
//! and added with `GROUP ADD`.
//!
//! How it fails: an order is refused, or the two new nodes lack keys once the first is gone.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use bailiwick_harness::client::{Address, Client, Value};
use serde::Serialize;

use crate::node_program::NodeProgram;
use crate::report::{self, Machine, Table, figure};
use crate::servers::{Binaries, Class, Kind, Server};
use crate::writer::Writer;

/// Pause of a client between two writes.
const PAUSE: Duration = Duration::from_millis(1);
const ORDER_TIMEOUT: Duration = Duration::from_secs(300);

/// The arguments of `grow`.
#[derive(Debug, clap::Args)]
pub(crate) struct GrowArgs {
    #[command(flatten)]
    node: NodeProgram,
    /// Keys of the single node, with values of 64 bytes
    #[arg(long, default_value_t = 1_000_000)]
    keys: u64,
    /// Connections
    #[arg(long, default_value_t = 8)]
    clients: usize,
    /// Write the JSON here instead of after the table
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

/// Everything measured, as it goes to JSON.
#[derive(Debug, Serialize)]
struct Report {
    machine: Machine,
    bailiwick_version: String,
    keys: u64,
    seconds: f64,
    writes: u64,
    longest_wait_ms: f64,
    /// Error replies, lost connections and wrong counts.
    errors: u64,
    first_error: Option<String>,
}

/// Measures, prints and writes the result.
///
/// # Errors
/// See the module.
pub(crate) fn run(args: &GrowArgs) -> Result<()> {
    let first = start(&args.node)?;
    order(&first, &format!("DEBUG POPULATE {} key 64", args.keys))?;
    let (report, others) = measure(args, &first).map_err(|error| first.explain(error))?;
    let keys = order(&first, "DBSIZE")?;
    drop(first);
    for other in &others {
        let found = order(other, "DBSIZE")?;
        ensure!(found == keys, "{found:?} of {keys:?} keys are left");
    }
    let mut table = Table::new(1, &["keys", "s", "writes", "longest wait ms", "errors"]);
    table.row(vec![
        report.keys.to_string(),
        figure(report.seconds, 1),
        report.writes.to_string(),
        figure(report.longest_wait_ms, 0),
        report.errors.to_string(),
    ]);
    report::publish(&table, &report, args.json.as_deref())
}

fn measure(args: &GrowArgs, first: &Server) -> Result<(Report, Vec<Server>)> {
    let writer = |number| Writer::start(first.address(), format!("count:{number}"), PAUSE);
    let writers = (0..args.clients).map(writer).collect::<Result<Vec<_>>>()?;
    let (began, mut others) = (Instant::now(), Vec::new());
    for number in [2, 3] {
        others.push(start(&args.node.joining(first.address()))?);
        order(first, &format!("GROUP ADD root {number}"))?;
    }
    let seconds = began.elapsed().as_secs_f64();
    let seen: Vec<_> = writers.into_iter().map(Writer::stop).collect();
    let longest = seen.iter().map(|it| it.longest).max().unwrap_or_default();
    let report = Report {
        machine: Machine::this(),
        bailiwick_version: first.version()?,
        keys: args.keys,
        seconds,
        writes: seen.iter().map(|it| it.writes).sum(),
        longest_wait_ms: longest.as_secs_f64() * 1e3,
        errors: seen.iter().map(|it| it.errors + it.wrong_answers).sum(),
        first_error: seen.into_iter().find_map(|it| it.first_error),
    };
    Ok((report, others))
}

fn start(program: &NodeProgram) -> Result<Server> {
    Server::start(&Binaries::of_node(program), Kind::Bailiwick, Class::Always)
}

fn order(server: &Server, line: &str) -> Result<Value> {
    let mut client = Client::connect(&Address::Tcp(server.address()))?;
    client.set_timeout(ORDER_TIMEOUT)?;
    let reply = client.run(line)?;
    ensure!(!matches!(reply, Value::Error(_)), "{line}: {reply:?}");
    Ok(reply)
}
