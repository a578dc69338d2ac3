//! `round-trips`: how long a write takes in a group with one member in each of three regions.
//!
//! The clients are at the leader, so one round trip between regions is the least.
//!
//! How it fails: like the load, and if the group's leader changes under way.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bailiwick_harness::regions::{Layout, World};
use bailiwick_harness::relay::Rule;
use serde::Serialize;

use crate::admin::{Admin, info_field};
use crate::load::{Generator, LoadSpec};
use crate::report::{self, Table, figure};
use crate::requests::Mix;
use crate::schedule::Stop;
use crate::stats::quantile_us;

const KEYS: u64 = 10_000;
const VALUE_BYTES: usize = 64;

/// The arguments of `round-trips`.
#[derive(Debug, clap::Args)]
pub(crate) struct RoundTripsArgs {
    /// Numbers of writers, each with one SET in flight
    #[arg(long, value_delimiter = ',', default_value = "1,8")]
    writers: Vec<usize>,
    /// The delay of each direction between regions in milliseconds
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u64).range(1..))]
    delay_ms: u64,
    /// Length of each run in seconds
    #[arg(long, default_value_t = 5.0)]
    seconds: f64,
    /// Write the JSON here instead of after the table
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

/// One run, with latencies in round trips.
#[derive(Debug, Serialize)]
struct Row {
    writers: usize,
    writes: u64,
    p50: f64,
    p90: f64,
    p99: f64,
}

/// Measures, prints and writes the latencies.
///
/// # Errors
/// See the module.
pub(crate) fn run(args: &RoundTripsArgs) -> Result<()> {
    // The keys of the load have no region's prefix, so they belong to the root group.
    let layout = Layout::three(1);
    let world = World::start(&layout)?;
    for region in &layout.regions {
        world.set_around(region, Rule::slow(args.delay_ms, 0));
    }
    let round_trip = Duration::from_millis(2 * args.delay_ms);
    let leader = leader(&world)?;
    let mut table = Table::new(0, &["writers", "writes", "p50", "p90", "p99"]);
    let mut rows = Vec::new();
    for &writers in &args.writers {
        let address = world.cluster.address(leader);
        let mut spec = LoadSpec::at_random(address, writers, Mix::Set, (KEYS, VALUE_BYTES));
        // Writers that begin at once would share one entry, and stay in step ever after. So the
        // writes are due evenly, at a rate that the writers keep even at over two round trips each.
        spec.rate = Some(writers as f64 / (2.3 * round_trip.as_secs_f64()));
        let mut generator = Generator::connect(spec)?;
        generator.run(&Stop::After(5 * round_trip))?;
        let outcome = generator.run(&Stop::After(Duration::try_from_secs_f64(args.seconds)?))?;
        let trips = |share| quantile_us(&outcome.latency, share) / round_trip.as_micros() as f64;
        let [p50, p90, p99] = [0.5, 0.9, 0.99].map(trips);
        let writes = outcome.operations;
        let mut cells = vec![writers.to_string(), writes.to_string()];
        cells.extend([p50, p90, p99].map(|trips| figure(trips, 2)));
        table.row(cells);
        rows.push(Row {
            writers,
            writes,
            p50,
            p90,
            p99,
        });
    }
    ensure!(self::leader(&world)? == leader, "the leader has changed");
    report::publish(&table, &rows, args.json.as_deref())
}

fn leader(world: &World) -> Result<u32> {
    let info = Admin::connect(world.cluster.address(1))?.ask(&["GROUP", "INFO"])?;
    let leader = info_field(&info, "leader").and_then(|id| id.parse().ok());
    leader
        .filter(|id| *id > 0)
        .context("the root group has no leader")
}
