//! Keeps a node or a group under pressure, and checks the bounds of its memory and disk.

use std::time::Duration;

use anyhow::{Context, Result};
use bailiwick_workloads::pressure::{PressurePlan, run};
use clap::Parser;

/// Overwrites values of changing size on small disks, while one trouble follows the other: slow
/// readers, huge replies, BGSAVE, a stalled node, full disks. Needs root.
///
/// The Bailiwick program is the one beside this one, or in BAILIWICK_BIN.
#[derive(Parser)]
struct Arguments {
    /// Number of nodes; 1 is a node without a cluster
    #[arg(long, default_value_t = 3)]
    nodes: u32,
    /// Their maxmemory, in megabytes
    #[arg(long, default_value_t = 200)]
    maxmemory_mb: u32,
    /// Number of troubles
    #[arg(long, default_value_t = 90)]
    rounds: usize,
    /// Duration of each
    #[arg(long, default_value_t = 20)]
    round_seconds: u64,
    /// Highest rate of writes, in megabytes per second
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..))]
    rate_mb: u64,
    /// Repeats the same choices; the machine's timing still differs
    #[arg(long)]
    seed: Option<u64>,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let seed = arguments.seed.unwrap_or_else(|| fastrand::u64(..));
    println!("seed {seed}");
    let summary = run(&PressurePlan {
        seed,
        nodes: arguments.nodes,
        maxmemory_mb: arguments.maxmemory_mb,
        rounds: arguments.rounds,
        round: Duration::from_secs(arguments.round_seconds),
        write_mb_per_s: arguments.rate_mb,
    })?;
    let summary = summary.context("this user may not mount file systems; run it as root")?;
    println!("within the bounds, nothing lost: {summary:?}");
    Ok(())
}
