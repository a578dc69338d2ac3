//! `near-reads`: how many round trips between regions reads and writes take with `READERS`.
//!
//! How it fails: a node does not start, no reader comes, or a request gets an error.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use bailiwick_harness::client::{Client, Value};
use bailiwick_harness::regions::{Layout, World, in_map};
use bailiwick_harness::relay::Rule;

use crate::interrupt;
use crate::report::{self, Table, figure};

const KEYS: usize = 1000;
const WRITE_EVERY: Duration = Duration::from_millis(100);
/// Prefix, rule, and the first command of a reading connection.
const KINDS: [[&str; 3]; 2] = [
    ["catalog:", "READERS us ap", "READONLY MAXAGE 200"],
    ["flags:", "READERS us ap FRESH", "READWRITE"],
];

/// The arguments of `near-reads`.
#[derive(Debug, clap::Args)]
pub(crate) struct NearReadsArgs {
    /// The delay of each direction between regions in milliseconds
    #[arg(long, default_value_t = 40, value_parser = clap::value_parser!(u64).range(1..))]
    delay_ms: u64,
    /// Length of the reads on each node in seconds
    #[arg(long, default_value_t = 2.0)]
    seconds: f64,
    /// Write the JSON here instead of after the table
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

/// Measures, prints and writes the latencies.
///
/// # Errors
/// See the module.
pub(crate) fn run(args: &NearReadsArgs) -> Result<()> {
    let layout = Layout::three(3)
        .owning("catalog:", "eu")
        .owning("flags:", "eu");
    let world = World::start(&layout)?;
    ask(&mut world.connect("eu")?, "CLUSTER PLAN PAUSE")?;
    for region in &layout.regions {
        world.set_around(region, Rule::slow(args.delay_ms, 0));
    }
    let mut table = Table::new(2, &["rule", "requests", "count", "p50", "p99"]);
    let mut rows = Vec::new();
    for [prefix, rule, first] in KINDS {
        let mut home = world.cluster.connect(world.wait_for_leader("eu")?)?;
        let pairs = (0..KEYS).map(|key| format!(" {prefix}{key} 0"));
        ask(&mut home, &format!("MSET{}", String::from_iter(pairs)))?;
        ask(&mut home, &format!("PREFIX SET {prefix} {rule}"))?;
        wait_for_readers(&world, prefix)?;
        let mut add = |what: String, mut times: Vec<Duration>| {
            times.sort();
            let trips = |percent: usize| {
                times[times.len() * percent / 100].as_secs_f64() * 500.0 / args.delay_ms as f64
            };
            let (count, p50, p99) = (times.len(), trips(50), trips(99));
            let cells = [rule.to_owned(), what.clone(), count.to_string()];
            table.row([&cells[..], &[figure(p50, 2), figure(p99, 2)]].concat());
            rows.push(serde_json::json!({
                "rule": rule, "requests": what, "count": count, "p50": p50, "p99": p99
            }));
        };
        let mut writes = Vec::new();
        for node in [world.nodes_of("us"), world.nodes_of("ap")].concat() {
            let mut client = world.cluster.connect(node)?;
            ask(&mut client, first)?;
            let until = Instant::now() + Duration::try_from_secs_f64(args.seconds)?;
            let (reads, written) = std::thread::scope(|scope| {
                let writer =
                    scope.spawn(|| repeat(&mut home, ["INCR", prefix], WRITE_EVERY, until));
                let reads = repeat(
                    &mut client,
                    ["GET", prefix],
                    Duration::from_millis(1),
                    until,
                );
                (reads, writer.join().expect("the writer does not panic"))
            });
            writes.append(&mut written?);
            add(format!("GET on node {node}"), reads?);
        }
        add("INCR at the leader".to_owned(), writes);
    }
    report::publish(&table, &rows, args.json.as_deref())
}

fn wait_for_readers(world: &World, prefix: &str) -> Result<()> {
    world.wait_for("the readers do not come", || {
        let info = world.connect("eu")?.call(["PREFIX", "INFO", prefix])?;
        let readers = in_map(&info, "readers").map_or(&[][..], Value::list).iter();
        let ready = readers.filter(|it| in_map(it, "age-ms") != Some(&Value::Null));
        ensure!(ready.count() == 2, "{info:?}");
        Ok(())
    })
}

/// Times a command on one key after the other, once at least.
fn repeat(
    client: &mut Client,
    [command, prefix]: [&str; 2],
    pause: Duration,
    until: Instant,
) -> Result<Vec<Duration>> {
    let mut times = Vec::new();
    while times.is_empty() || Instant::now() < until {
        interrupt::check()?;
        std::thread::sleep(pause);
        let (line, began) = (
            format!("{command} {prefix}{}", times.len() * 7 % KEYS),
            Instant::now(),
        );
        ask(client, &line)?;
        times.push(began.elapsed());
    }
    Ok(times)
}

fn ask(client: &mut Client, line: &str) -> Result<()> {
    let reply = client.run(line)?;
    ensure!(!matches!(reply, Value::Error(_)), "{}", reply.text());
    Ok(())
}
