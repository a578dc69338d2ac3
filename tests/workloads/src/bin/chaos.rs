//! Injects faults into a cluster under load for a given time, and checks what its clients were
//! told.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use bailiwick_workloads::chaos::across::{self, AcrossPlan};
use bailiwick_workloads::chaos::{ChaosPlan, Fault, run};
use clap::Parser;

/// Injects faults into clusters under load and checks histories, data and errors.
///
/// Runs rounds of 45 seconds, each with its own cluster and seed. In every third one, commands wait
/// for a leader for less time than an election takes, so that they fail. The Bailiwick program is
/// the one beside this one, or in BAILIWICK_BIN.
#[derive(Parser)]
struct Arguments {
    /// Duration in seconds
    #[arg(long, default_value_t = 120)]
    seconds: u64,
    /// Seed of the first round; the next ones count up
    #[arg(long)]
    seed: Option<u64>,
    /// Number of nodes; with --transactions, of each region
    #[arg(long, default_value_t = 3)]
    nodes: u32,
    /// Kinds of faults to inject, such as KillLeader,SlowLinks; all by default
    #[arg(long, value_delimiter = ',')]
    faults: Vec<String>,
    /// Maximum duration of one fault, in milliseconds
    #[arg(long, default_value_t = 3000)]
    fault_ms: u64,
    /// Make transactions across the groups of three regions, while a prefix moves between them
    #[arg(long)]
    transactions: bool,
}

/// Duration of a round; it bounds the history that a failure has to be looked for in.
const ROUND: Duration = Duration::from_secs(45);

/// Time that commands wait in a round in which they are to fail, in milliseconds.
const IMPATIENT_MS: u64 = 250;

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let mut seed = arguments.seed.unwrap_or_else(|| fastrand::u64(..1 << 32));
    let total = Duration::from_secs(arguments.seconds);
    let start = Instant::now();
    let mut rounds = 0;
    while start.elapsed() < total {
        println!("seed {seed}");
        let duration = ROUND.min(total.saturating_sub(start.elapsed()));
        let mut plan = ChaosPlan::new(arguments.nodes, seed, duration);
        plan.fault = Duration::from_millis(arguments.fault_ms);
        plan.faults = chosen(&arguments.faults)?;
        if seed.is_multiple_of(3) {
            plan.request_timeout_ms = Some(IMPATIENT_MS);
        }
        if arguments.transactions {
            println!("{:?}", across::run(&AcrossPlan::like(&plan))?);
        } else {
            println!("{}", run(&plan)?);
        }
        seed += 1;
        rounds += 1;
    }
    println!("{rounds} rounds without a violation");
    Ok(())
}

/// The faults with these names; all of them if no name is given.
fn chosen(names: &[String]) -> Result<Vec<Fault>> {
    let mut faults = Fault::ALL.to_vec();
    let name = |fault: &Fault| format!("{fault:?}");
    for named in names {
        ensure!(
            faults.iter().any(|fault| name(fault) == *named),
            "there is no fault {named}; there are {:?}",
            Fault::ALL
        );
    }
    if !names.is_empty() {
        faults.retain(|fault| names.contains(&name(fault)));
    }
    Ok(faults)
}
