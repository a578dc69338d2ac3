//! `open rebalance`: a fourth node joins three, while clients read and write.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use anyhow::{Result, anyhow};

use super::{KEY_BYTES, Measured, measured, order, total, wait_until};
use crate::cluster::{Cluster, Plan};
use crate::load::{Generator, LoadSpec};
use crate::node_program::NodeProgram;
use crate::requests::Mix;
use crate::schedule::Stop;
use crate::stats::quantile_us;

const CLIENTS: usize = 8;

/// The arguments of `open rebalance`.
#[derive(Debug, clap::Args)]
pub(crate) struct RebalanceArgs {
    #[command(flatten)]
    node: NodeProgram,
    /// Keys, each with three copies
    #[arg(long, default_value_t = 1_000_000)]
    keys: u64,
    /// Length of each value
    #[arg(long, default_value_t = 100)]
    value_bytes: usize,
    /// Requests per second meanwhile, half of them writes
    #[arg(long, default_value_t = 2000.0)]
    rate: f64,
    /// Write the JSON here instead of after the table
    #[arg(long, value_name = "FILE")]
    pub(super) json: Option<PathBuf>,
}

pub(super) fn measure(args: &RebalanceArgs) -> Result<Vec<Measured>> {
    let plan = Plan {
        nodes: 4,
        groups: vec![("root", vec![0, 1, 2])],
        prefixes: Vec::new(),
    };
    let cluster = Cluster::start_as(&plan, &args.node, &[])?;
    let nodes = [0, 1, 2, 3].map(|place| cluster.address(place));
    order(nodes[0], "CREATE", "OPEN NODES 1 2 3")?;
    let mut load =
        LoadSpec::at_random(nodes[0], CLIENTS, Mix::Mixed, (args.keys, args.value_bytes));
    load.fill()?;
    let has_three_copies = || Ok(total(&nodes, "keys")? as u64 == 3 * args.keys);
    wait_until("each key has three copies", has_three_copies)?;
    load.rate = Some(args.rate);
    let is_over = Arc::new(AtomicBool::new(false));
    let stop = Stop::When(is_over.clone());
    let (sent, start) = (total(&nodes, "transfer_bytes")?, Instant::now());
    let clients = std::thread::spawn(move || Generator::connect(load)?.run(&stop));
    let ordered = order(nodes[0], "SET", "NODES 1 2 3 4");
    let seconds = start.elapsed().as_secs_f64();
    is_over.store(true, Ordering::Relaxed);
    let outcome = clients.join().map_err(|_| anyhow!("the load panicked"))??;
    ordered?;
    wait_until("each key has three copies again", has_three_copies)?;
    let moved = total(&nodes[3..], "keys")?;
    let traffic = total(&nodes, "transfer_bytes")? - sent;
    Ok(vec![
        measured("keys on the new node", moved),
        measured("seconds", seconds),
        measured(
            "requests meanwhile, without an error",
            outcome.operations as f64,
        ),
        measured("their p99, us", quantile_us(&outcome.latency, 0.99)),
        measured("reads that missed their key", outcome.misses as f64),
        measured(
            "traffic over moved data",
            traffic / (moved * (KEY_BYTES + args.value_bytes) as f64),
        ),
    ])
}
