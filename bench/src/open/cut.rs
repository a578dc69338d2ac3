//! `open cut`: three regions of one node, of which one is cut off while both sides set every key.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::Result;
use bailiwick_harness::client::{Client, request};
use bailiwick_harness::regions::{Layout, World};
use bailiwick_harness::relay::Rule;

use super::{KEY_BYTES, Measured, PREFIX, measured, order, total, wait_until, wait_until_balanced};
use crate::load::{Generator, LoadSpec};
use crate::requests::Mix;
use crate::schedule::Stop;
use crate::stats::{median, quantile_us};

const CLIENTS: usize = 8;
/// A p99 is the median over this many windows, since one stall of the machine would decide it.
const WINDOWS: u32 = 7;
/// Number of keys whose versions are asked for at once.
const BATCH: u64 = 500;

/// The arguments of `open cut`.
#[derive(Debug, clap::Args)]
pub(crate) struct CutArgs {
    /// Keys that both sides change
    #[arg(long, default_value_t = 100_000)]
    keys: u64,
    /// Length of each value
    #[arg(long, default_value_t = 100)]
    value_bytes: usize,
    /// Requests per second while latency is measured
    #[arg(long, default_value_t = 2000.0)]
    rate: f64,
    /// Length of each of the eight measurements of latency in seconds
    #[arg(long, default_value_t = 3.0)]
    seconds: f64,
    /// Write the JSON here instead of after the table
    #[arg(long, value_name = "FILE")]
    pub(super) json: Option<PathBuf>,
}

pub(super) fn measure(args: &CutArgs) -> Result<Vec<Measured>> {
    let world = World::start(&Layout::three(1))?;
    let nodes = [1, 2, 3].map(|node| world.cluster.address(node));
    order(nodes[0], "CREATE", "OPEN COPIES 3 READ 1 WRITE 1")?;
    args.load(nodes[0], Mix::Set).fill()?;
    wait_until("all nodes have the keys", || {
        Ok(total(&nodes, "keys")? as u64 == 3 * args.keys)
    })?;
    let before = args.latencies(&nodes)?;
    world.set_around("us", Rule::CUT);
    let mut rows = Vec::new();
    for ((what, before), (_, during)) in before.into_iter().zip(args.latencies(&nodes)?) {
        rows.push(measured(&format!("{what}: p99 before, us"), before));
        rows.push(measured(
            &format!("{what}: cut over before"),
            during / before,
        ));
    }
    for (address, longer) in [(nodes[0], 0), (nodes[1], 1)] {
        // Values of different lengths conflict for certain.
        let mut load = args.load(address, Mix::Set);
        load.shape.value_bytes += longer;
        load.fill()?;
    }
    let (sent, start) = (total(&nodes, "sent_bytes")?, Instant::now());
    world.cluster.relay().heal();
    for node in world.cluster.nodes() {
        wait_for_both_values(&mut world.cluster.connect(node)?, args.keys)?;
    }
    rows.push(measured(
        "seconds until all agree",
        start.elapsed().as_secs_f64(),
    ));
    wait_until_balanced(nodes[0])?;
    let changed = 2.0 * args.keys as f64 * (KEY_BYTES + args.value_bytes) as f64;
    rows.push(measured(
        "traffic over changed data",
        (total(&nodes, "sent_bytes")? - sent) / changed,
    ));
    Ok(rows)
}

impl CutArgs {
    fn load(&self, address: SocketAddr, mix: Mix) -> LoadSpec {
        LoadSpec::at_random(address, CLIENTS, mix, (self.keys, self.value_bytes))
    }

    fn latencies(&self, nodes: &[SocketAddr]) -> Result<Vec<(String, f64)>> {
        let (stop, mut found) = (
            Stop::After(Duration::try_from_secs_f64(self.seconds)? / WINDOWS),
            Vec::new(),
        );
        for (side, address) in ["larger side", "side cut off"].iter().zip(nodes) {
            for (name, mix) in [("SET", Mix::Set), ("GET", Mix::Get)] {
                let load = LoadSpec {
                    rate: Some(self.rate),
                    ..self.load(*address, mix)
                };
                let mut generator = Generator::connect(load)?;
                let p99_us = |_| Ok(quantile_us(&generator.run(&stop)?.latency, 0.99));
                let windows = (0..WINDOWS).map(p99_us).collect::<Result<Vec<f64>>>()?;
                found.push((format!("{side}, {name}"), median(windows)));
            }
        }
        Ok(found)
    }
}

/// Waits until a node's own copy of every key has two versions.
fn wait_for_both_values(client: &mut Client, keys: u64) -> Result<()> {
    let digits = KEY_BYTES - PREFIX.len();
    for first in (0..keys).step_by(BATCH as usize) {
        let batch = first..keys.min(first + BATCH);
        let ask = |key| request(["VERSIONS", &format!("{PREFIX}{key:0digits$}")]);
        let requests: Vec<u8> = batch.clone().flat_map(ask).collect();
        wait_until("the nodes agree", || {
            client.send(&requests)?;
            batch.clone().try_fold(true, |all, _| {
                Ok(client.read_raw()?.starts_with(b"*2\r\n*2\r\n") && all)
            })
        })?;
    }
    Ok(())
}
