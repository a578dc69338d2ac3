//! `feeds`: what a feed costs writers, and how soon a consumer has a change.
//!
//! How it fails: a node refuses a command, or the consumer gets another key than was written.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use crate::admin::{Admin, pair_value};
use crate::cluster::Cluster;
use crate::node_program::NodeProgram;
use crate::report::{self, Table, figure};
use crate::stats::{median, quantile};

/// Name, prefix and options of each case. The writes go to `doc:`.
const CASES: [(&str, &str, &str); 4] = [
    ("no feed", "doc:", "NO"),
    ("feed on another prefix", "other:", "changes"),
    ("feed", "doc:", "changes"),
    ("feed with values", "doc:", "changes VALUES"),
];
const WRITERS: usize = 4;
const PIPELINE: usize = 200;
/// Time between the writes whose delay is measured.
const INTERVAL: Duration = Duration::from_millis(1);

/// The arguments of `feeds`.
#[derive(Debug, clap::Args)]
pub(crate) struct FeedsArgs {
    #[command(flatten)]
    node: NodeProgram,
    /// Rounds, in each of which every case writes for a second
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Changes whose delay is measured in each round
    #[arg(long, default_value_t = 1000)]
    changes: usize,
    /// Write the JSON here instead of after the table
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

/// The figures of one case, as they go to JSON.
#[derive(Debug, serde::Serialize)]
struct FeedFigures {
    case: &'static str,
    writes_per_s: f64,
    delay_p50_ms: f64,
    delay_p99_ms: f64,
}

/// Measures all cases on three nodes, and prints the figures.
///
/// # Errors
/// See the module.
pub(crate) fn run(args: &FeedsArgs) -> Result<()> {
    let mut cluster = Cluster::start(&args.node, &[])?;
    let all = measure(args, &mut cluster).map_err(|error| cluster.explain(error))?;
    let mut table = Table::new(1, &["case", "SET/s", "delay p50 ms", "delay p99 ms"]);
    for it in &all {
        table.row(vec![
            it.case.to_owned(),
            figure(it.writes_per_s, 0),
            figure(it.delay_p50_ms, 2),
            figure(it.delay_p99_ms, 2),
        ]);
    }
    report::publish(&table, &all, args.json.as_deref())
}

fn measure(args: &FeedsArgs, cluster: &mut Cluster) -> Result<Vec<FeedFigures>> {
    let place = cluster.wait_for_leader()?;
    let (leader, follower) = (
        cluster.address(place),
        cluster.address(cluster.others(place)[0]),
    );
    let mut admin = Admin::connect(leader)?;
    let mut samples = CASES.map(|_| (Vec::new(), Vec::new()));
    for _ in 0..args.rounds {
        for ((_, prefix, options), (rates, delays)) in CASES.into_iter().zip(&mut samples) {
            admin.pipeline(&[format!("PREFIX SET {prefix} FEED {options}")])?;
            if prefix == "doc:" && options != "NO" {
                delays.extend(delays_ms(&mut admin, follower, args.changes)?);
            }
            rates.push(write_rate(leader)?);
            admin.pipeline(&[
                format!("PREFIX SET {prefix} FEED NO"),
                "FLUSHALL".to_owned(),
            ])?;
        }
    }
    let figures = CASES
        .into_iter()
        .zip(samples)
        .map(|((case, ..), (rates, delays))| FeedFigures {
            case,
            writes_per_s: median(rates),
            delay_p50_ms: median(delays.iter().copied()),
            delay_p99_ms: quantile(delays, 0.99),
        });
    Ok(figures.collect())
}

/// Writes pipelines to `doc:` for a second, and returns the rate.
pub(crate) fn write_rate(address: SocketAddr) -> Result<f64> {
    let write = move |writer: usize| -> Result<f64> {
        let lines =
            Vec::from_iter((0..PIPELINE).map(|it| format!("SET doc:{writer}:{it} v{it:063}")));
        let (mut client, started, mut count) = (Admin::connect(address)?, Instant::now(), 0);
        while started.elapsed() < Duration::from_secs(1) {
            client.pipeline(&lines)?;
            count += PIPELINE;
        }
        Ok(count as f64 / started.elapsed().as_secs_f64())
    };
    let writers = Vec::from_iter((0..WRITERS).map(|it| thread::spawn(move || write(it))));
    writers
        .into_iter()
        .map(|it| it.join().expect("a writer does not panic"))
        .sum()
}

/// The times from sending a write until a blocked consumer has its entry.
fn delays_ms(writer: &mut Admin, address: SocketAddr, changes: usize) -> Result<Vec<f64>> {
    let mut consumer = Admin::connect(address)?;
    let info = consumer.ask(&["XINFO", "STREAM", "changes"])?;
    let mut position = pair_value(&info, "last-generated-id")
        .context("no last ID")?
        .to_owned();
    let consumer = thread::spawn(move || {
        let mut arrivals = Vec::new();
        while arrivals.len() < changes {
            let reply = consumer.ask(&["XREAD", "BLOCK", "0", "STREAMS", "changes", &position])?;
            for words in Vec::from_iter(reply.lines()).windows(5) {
                if let [id, "event", _, "key", key] = *words {
                    ensure!(
                        key == format!("doc:{}", arrivals.len()),
                        "unexpected key {key}"
                    );
                    id.clone_into(&mut position);
                    arrivals.push(Instant::now());
                }
            }
        }
        Ok(arrivals)
    });
    let mut departures = Vec::new();
    for number in 0..changes {
        thread::sleep(INTERVAL);
        departures.push(Instant::now());
        writer.ask(&["SET", &format!("doc:{number}"), "v"])?;
    }
    let arrivals = consumer.join().expect("the consumer does not panic")?;
    let delays = arrivals.into_iter().zip(departures);
    Ok(delays
        .map(|(end, start)| (end - start).as_secs_f64() * 1000.0)
        .collect())
}
