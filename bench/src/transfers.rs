//! `transfers`: how fast bulk data reaches a distant region.
//!
//! Each kind of transfer gets a new cluster of two regions. The time runs from the command until the
//! data is usable in the distant region, so it includes the round trips before and after the copy.
//!
//! How it fails: a node does not start, or a command is rejected. A transfer that exceeds `--limit`
//! is reported without figures.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use bailiwick_harness::client::Value;
use bailiwick_harness::regions::{Layout, World, in_map};
use bailiwick_harness::relay::Rule;
use serde::Serialize;

use crate::admin::info_field;
use crate::load::LoadSpec;
use crate::report::{self, Table, figure};
use crate::requests::Mix;
use crate::{cluster, interrupt};

const HOME: &str = "eu";
const FAR: &str = "us";
/// What all keys of the load begin with.
const PREFIX: &str = "key:";
const FILL_CLIENTS: usize = 4;
/// Time in which the links measure the new round trip.
const SETTLE: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(20);

/// The arguments of `transfers`.
#[derive(Debug, clap::Args)]
pub(crate) struct TransfersArgs {
    /// The kinds of transfer
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "move,member,read-replica"
    )]
    only: Vec<Transfer>,
    /// The round trip between the regions in milliseconds
    #[arg(long, default_value_t = 200)]
    round_trip_ms: u64,
    /// Total size of the values in MB
    #[arg(long, default_value_t = 300, value_parser = clap::value_parser!(u32).range(1..))]
    megabytes: u32,
    /// Length of each value
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..))]
    value_bytes: u32,
    /// Nodes in each region
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=5))]
    nodes: u32,
    /// The longest time of a transfer in seconds
    #[arg(long, default_value_t = 300.0)]
    limit: f64,
    /// Write the JSON here instead of after the table
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum, Serialize)]
#[serde(rename_all = "snake_case")]
enum Transfer {
    Move,
    Member,
    ReadReplica,
}

#[derive(Debug, Serialize)]
struct TransferRow {
    transfer: Transfer,
    round_trip_ms: u64,
    megabytes: f64,
    seconds: Option<f64>,
    mb_per_s: Option<f64>,
}

/// Measures, prints and writes the rates.
///
/// # Errors
/// See the module.
pub(crate) fn run(args: &TransfersArgs) -> Result<()> {
    let mut layout = Layout::three(args.nodes).owning(PREFIX, HOME);
    layout.regions = vec![HOME.to_owned(), FAR.to_owned()];
    layout.root = (1..=args.nodes).collect();
    let keys = (u64::from(args.megabytes) * 1_000_000).div_ceil(args.value_bytes.into());
    let megabytes = keys as f64 * f64::from(args.value_bytes) / 1e6;
    let (mut table, mut rows) = (Table::new(1, &["transfer", "s", "MB/s"]), Vec::new());
    for &transfer in &args.only {
        let world = World::start(&layout)?;
        let seconds = measure(args, &world, transfer, keys)
            .map_err(|error| cluster::explain(&world.cluster, error))?;
        let mb_per_s = seconds.map(|seconds| megabytes / seconds);
        let cell = |it: Option<f64>| it.map_or_else(|| "unfinished".to_owned(), |it| figure(it, 1));
        table.row(vec![format!("{transfer:?}"), cell(seconds), cell(mb_per_s)]);
        rows.push(TransferRow {
            transfer,
            round_trip_ms: args.round_trip_ms,
            megabytes,
            seconds,
            mb_per_s,
        });
    }
    report::publish(&table, &rows, args.json.as_deref())
}

/// Returns the duration of a transfer in seconds; `None` if it exceeds the limit.
fn measure(
    args: &TransfersArgs,
    world: &World,
    transfer: Transfer,
    keys: u64,
) -> Result<Option<f64>> {
    let limit = Duration::try_from_secs_f64(args.limit)?;
    let paused = world.connect(HOME)?.run("CLUSTER PLAN PAUSE")?;
    ensure!(paused == Value::ok(), "{}", paused.text());
    let leader = world.wait_for_leader(HOME)?;
    let size = (keys, args.value_bytes as usize);
    LoadSpec::at_random(world.cluster.address(leader), FILL_CLIENTS, Mix::Set, size).fill()?;
    world.set_around(FAR, Rule::slow(args.round_trip_ms.div_ceil(2), 0));
    std::thread::sleep(SETTLE);
    let filled = applied(world, leader)?;
    let command = match transfer {
        Transfer::Move => format!("PREFIX MOVE {PREFIX} GROUP {FAR}"),
        Transfer::Member => format!("GROUP ADD {HOME} {}", world.node_in(FAR)),
        Transfer::ReadReplica => format!("PREFIX SET {PREFIX} READERS {FAR}"),
    };
    let mut client = world.cluster.connect(leader)?;
    client.set_timeout(limit)?;
    let begun = Instant::now();
    match client.run(&command) {
        Err(_) if begun.elapsed() >= limit => return Ok(None),
        Err(error) => return Err(error),
        Ok(reply) => ensure!(reply == Value::ok(), "{command}: {}", reply.text()),
    }
    while begun.elapsed() < limit {
        interrupt::check()?;
        let is_done = match transfer {
            Transfer::Move => world.owner(leader, PREFIX)?.group == FAR,
            Transfer::Member => applied(world, world.node_in(FAR))? >= filled,
            Transfer::ReadReplica => {
                let info = client.call(["PREFIX", "INFO", PREFIX])?;
                let mut readers = in_map(&info, "readers").map_or(&[][..], Value::list).iter();
                readers.any(|it| in_map(it, "age-ms").is_some_and(|age| *age != Value::Null))
            }
        };
        if is_done {
            return Ok(Some(begun.elapsed().as_secs_f64()));
        }
        std::thread::sleep(POLL);
    }
    Ok(None)
}

/// The last entry of the home group that a node has applied; 0 if it has no replica.
fn applied(world: &World, node: u32) -> Result<u64> {
    let info = world.cluster.connect(node)?.call(["GROUP", "INFO", HOME])?;
    Ok(info_field(&info.text(), "applied").map_or(Ok(0), str::parse)?)
}
