//! `ring`: what `bailiwick demo` with many nodes takes to start, and to do nothing.
//!
//! The demo has started when it shows a closed ring and its last node has answered a SET. The other
//! figures are taken after the links of the start have closed.
//!
//! How it fails: a demo that ends, or whose ring does not close.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bailiwick_harness::client::{Address, Client, Value};
use serde::Serialize;

use crate::interrupt;
use crate::memory::settled_resident_bytes;
use crate::node_program::NodeProgram;
use crate::process::Process;
use crate::report::{self, Machine, Table, figure};

const START_TIMEOUT: Duration = Duration::from_secs(180);
/// Time in which links that are not needed close.
const SETTLE: Duration = Duration::from_secs(24);
const LOOK: Duration = Duration::from_millis(100);

/// The arguments of `ring`.
#[derive(Debug, clap::Args)]
pub(crate) struct RingArgs {
    #[command(flatten)]
    node: NodeProgram,
    /// Nodes of the demo
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u32).range(8..))]
    nodes: u32,
    /// Seconds over which CPU time is measured
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// Write the JSON here instead of after the table
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

/// Everything measured, as it goes to JSON.
#[derive(Debug, Serialize)]
struct RingReport {
    machine: Machine,
    nodes: u32,
    start_s: f64,
    most_links: f64,
    mib_a_node: f64,
    idle_cores: f64,
}

/// Measures, prints and writes the figures.
///
/// # Errors
/// See the module.
pub(crate) fn run(args: &RingArgs) -> Result<()> {
    let dir = args.node.disk_dir()?;
    let (mut command, output) = (args.node.command(), dir.path().join("output"));
    command
        .args(["demo", "--nodes", &args.nodes.to_string(), "--data"])
        .arg(dir.path().join("demo"));
    let mut demo = Process::spawn("the demo", command, &output)?;
    let report = measure(args, &mut demo, &output).map_err(|error| demo.explain(error))?;
    let figures = [
        report.start_s,
        report.most_links,
        report.mib_a_node,
        report.idle_cores,
    ];
    let mut table = Table::new(
        1,
        &["nodes", "start s", "most links", "MiB a node", "idle cores"],
    );
    let cells = figures
        .iter()
        .zip([1, 0, 1, 2])
        .map(|(it, decimals)| figure(*it, decimals));
    table.row([args.nodes.to_string()].into_iter().chain(cells).collect());
    report::publish(&table, &report, args.json.as_deref())
}

fn measure(args: &RingArgs, demo: &mut Process, output: &Path) -> Result<RingReport> {
    let (began, shown) = (Instant::now(), || std::fs::read_to_string(output));
    while most_links(&shown()?).is_none() || set(&shown()?)? != Value::ok() {
        demo.check_alive()?;
        ensure!(began.elapsed() < START_TIMEOUT, "the ring does not close");
        pause(LOOK)?;
    }
    let start_s = began.elapsed().as_secs_f64();
    pause(SETTLE)?;
    let (clock, began) = (demo.clock()?, Instant::now());
    let before = clock.read()?;
    pause(Duration::from_secs(args.seconds))?;
    Ok(RingReport {
        idle_cores: (clock.read()? - before).div_duration_f64(began.elapsed()),
        machine: Machine::this(),
        nodes: args.nodes,
        start_s,
        most_links: most_links(&shown()?).context("the ring has not stayed closed")?,
        mib_a_node: (settled_resident_bytes(demo.pid())? >> 20) as f64 / f64::from(args.nodes),
    })
}

/// The end of the demo's last status line, if that shows a closed ring.
fn most_links(output: &str) -> Option<f64> {
    let line = output.lines().rfind(|line| line.contains("the ring is"))?;
    line.split_once("is closed")?
        .1
        .rsplit(' ')
        .next()?
        .parse()
        .ok()
}

/// Writes through the node that the demo suggests.
fn set(output: &str) -> Result<Value> {
    let port = output.split(' ').skip_while(|word| *word != "-p").nth(1);
    let address = SocketAddr::from((
        Ipv4Addr::LOCALHOST,
        port.context("the demo names no port")?.parse()?,
    ));
    Client::connect(&Address::Tcp(address))?.run("SET greeting hello")
}

fn pause(time: Duration) -> Result<()> {
    let began = Instant::now();
    while began.elapsed() < time {
        interrupt::check()?;
        std::thread::sleep(LOOK);
    }
    Ok(())
}
