//! `limits`: what a tenant far beyond its limits does to its neighbour.
//!
//! How it fails: the neighbour gets an error or loses a key, or the tenant gets an error that does
//! not name it.

use std::io::{BufRead, BufReader, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::path::PathBuf;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use crate::admin::{Admin, encode};
use crate::cluster::Cluster;
use crate::feeds::write_rate;
use crate::node_program::NodeProgram;
use crate::report::{self, Table, figure};
use crate::stats::{median, quantile};

/// The name of each case, the tenant's policy if it has limits, and the multiple of `MAXOPS` that it sends.
const CASES: [(&str, Option<&str>, u32); 6] = [
    ("no limits, tenant idle", None, 0),
    ("limits, tenant idle", Some("noeviction"), 0),
    ("no limits, tenant at 1x", None, 1),
    ("no limits, tenant at 10x", None, 10),
    ("noeviction, tenant at 10x", Some("noeviction"), 10),
    ("allkeys-lfu, tenant at 10x", Some("allkeys-lfu"), 10),
];
const TENANT_CLIENTS: u32 = 4;
/// The tenant begins with the first of its keys, which take more than its megabyte.
const TENANT_KEYS: u32 = 100_000;
const FIRST_KEYS: u32 = 6500;
const NEIGHBOUR_KEYS: usize = 1000;
/// Pause of every client between two sends.
const INTERVAL: Duration = Duration::from_millis(1);

/// The arguments of `limits`.
#[derive(Debug, clap::Args)]
pub(crate) struct LimitsArgs {
    #[command(flatten)]
    node: NodeProgram,
    /// Rounds, in each of which every case runs once
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Duration of a case
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// MAXOPS of the tenant
    #[arg(long, default_value_t = 5000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    maxops: u32,
    /// Write the JSON here instead of after the table
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

/// The figures of one case, as they go to JSON.
#[derive(Debug, serde::Serialize)]
struct NeighbourFigures {
    case: &'static str,
    read_p99_ms: f64,
    write_p99_ms: f64,
    /// The tenant's requests that `MAXOPS` has let through.
    tenant_per_s: f64,
    /// The neighbour's rate with pipelines; only beside an idle tenant.
    writes_per_s: f64,
}

/// What the rounds of a case have measured.
#[derive(Default)]
struct NeighbourSamples {
    reads_ms: Vec<f64>,
    writes_ms: Vec<f64>,
    tenant_rates: Vec<f64>,
    write_rates: Vec<f64>,
}

/// Measures all cases on three nodes, and prints the figures.
///
/// # Errors
/// See the module.
pub(crate) fn run(args: &LimitsArgs) -> Result<()> {
    let mut cluster = Cluster::start(&args.node, &[])?;
    let all = measure(args, &mut cluster).map_err(|error| cluster.explain(error))?;
    let mut table = Table::new(
        1,
        &[
            "case",
            "GET p99 ms",
            "ratio",
            "SET p99 ms",
            "ratio",
            "tenant/s",
            "SET/s",
        ],
    );
    for it in &all {
        table.row(vec![
            it.case.to_owned(),
            figure(it.read_p99_ms, 2),
            figure(it.read_p99_ms / all[0].read_p99_ms, 2),
            figure(it.write_p99_ms, 2),
            figure(it.write_p99_ms / all[0].write_p99_ms, 2),
            figure(it.tenant_per_s, 0),
            figure(it.writes_per_s, 0),
        ]);
    }
    report::publish(&table, &all, args.json.as_deref())
}

fn measure(args: &LimitsArgs, cluster: &mut Cluster) -> Result<Vec<NeighbourFigures>> {
    let place = cluster.wait_for_leader()?;
    let leader = cluster.address(place);
    let mut samples = CASES.map(|_| NeighbourSamples::default());
    for _ in 0..args.rounds {
        for ((_, policy, factor), samples) in CASES.into_iter().zip(&mut samples) {
            prepare(leader, policy, args.maxops)?;
            run_case(args, leader, factor, samples)?;
        }
    }
    let figures = CASES
        .into_iter()
        .zip(samples)
        .map(|((case, ..), it)| NeighbourFigures {
            case,
            read_p99_ms: quantile(it.reads_ms, 0.99),
            write_p99_ms: quantile(it.writes_ms, 0.99),
            tenant_per_s: median(it.tenant_rates),
            writes_per_s: median(it.write_rates),
        });
    Ok(figures.collect())
}

fn prepare(address: SocketAddr, policy: Option<&str>, maxops: u32) -> Result<()> {
    let mut admin = Admin::connect(address)?;
    admin.pipeline(&["PREFIX SET tenant7: MAXMEMORY NO MAXOPS NO".to_owned()])?;
    // What the tenant has left in the sockets runs first.
    thread::sleep(Duration::from_secs(1));
    let mut lines = vec!["FLUSHALL".to_owned()];
    lines.extend((0..FIRST_KEYS).map(|it| format!("SET tenant7:{it} v{it:099}")));
    lines.extend((0..NEIGHBOUR_KEYS).map(|it| format!("SET tenant8:{it} kept")));
    lines.extend(policy.map(|it| {
        format!("PREFIX SET tenant7: MAXMEMORY 1mb MAXMEMORY-POLICY {it} MAXOPS {maxops}")
    }));
    admin.pipeline(&lines)?;
    // The keys are counted, and the first evicted.
    thread::sleep(Duration::from_millis(500));
    Ok(())
}

fn run_case(
    args: &LimitsArgs,
    address: SocketAddr,
    factor: u32,
    samples: &mut NeighbourSamples,
) -> Result<()> {
    let rate = f64::from(args.maxops * factor) / f64::from(TENANT_CLIENTS);
    let mut tenants = Vec::new();
    for number in (0..TENANT_CLIENTS).filter(|_| factor > 0) {
        let socket = TcpStream::connect(address)?;
        socket.set_nodelay(true)?;
        let (sending, receiving) = (socket.try_clone()?, socket.try_clone()?);
        thread::spawn(move || send(sending, number * (TENANT_KEYS / TENANT_CLIENTS), rate));
        tenants.push((socket, thread::spawn(move || count_admitted(receiving))));
    }
    let (mut neighbour, started) = (Admin::connect(address)?, Instant::now());
    let keys = Vec::from_iter((0..NEIGHBOUR_KEYS).map(|it| format!("tenant8:{it}")));
    for key in keys
        .iter()
        .cycle()
        .take_while(|_| started.elapsed().as_secs() < args.seconds)
    {
        for (words, times) in [
            (&["GET", key][..], &mut samples.reads_ms),
            (&["SET", "tenant8:last", key], &mut samples.writes_ms),
        ] {
            thread::sleep(INTERVAL);
            let sent = Instant::now();
            neighbour.ask(words)?;
            times.push(sent.elapsed().as_secs_f64() * 1000.0);
        }
    }
    let mut admitted = 0;
    for (socket, counter) in tenants {
        socket.shutdown(Shutdown::Both)?;
        admitted += counter.join().expect("a tenant does not panic")?;
    }
    samples
        .tenant_rates
        .push(f64::from(admitted) / started.elapsed().as_secs_f64());
    let exists = Vec::from_iter(
        ["EXISTS"]
            .into_iter()
            .chain(keys.iter().map(String::as_str)),
    );
    ensure!(
        neighbour.ask(&exists)? == NEIGHBOUR_KEYS.to_string(),
        "the neighbour has lost keys"
    );
    if factor == 0 {
        samples.write_rates.push(write_rate(address)?);
    }
    Ok(())
}

/// Sends writes at a rate without waiting for replies, until the socket is shut down.
fn send(mut socket: TcpStream, first_key: u32, rate: f64) {
    let (started, value, mut sent) = (Instant::now(), "v".repeat(100), 0);
    loop {
        thread::sleep(INTERVAL);
        // What a full socket has held up is not made up for at once.
        let due =
            ((started.elapsed().as_secs_f64() * rate) as u32).min(sent + 1 + rate as u32 / 100);
        let keys = (sent..due).map(|it| format!("tenant7:{}", (first_key + it) % TENANT_KEYS));
        let requests: String = keys.map(|key| encode(&["SET", &key, &value])).collect();
        if socket.write_all(requests.as_bytes()).is_err() {
            return;
        }
        sent = due;
    }
}

fn count_admitted(socket: TcpStream) -> Result<u32> {
    let (mut replies, mut line, mut admitted) = (BufReader::new(socket), String::new(), 0);
    while replies.read_line(&mut line).is_ok() && line.ends_with('\n') {
        ensure!(
            line == "+OK\r\n" || line.contains("'tenant7:'"),
            "the tenant got {line}"
        );
        admitted += u32::from(!line.starts_with("-THROTTLED"));
        line.clear();
    }
    Ok(admitted)
}
