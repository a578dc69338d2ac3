//! Runs random commands on Bailiwick and Redis side by side, for a given number of seeds.

use std::collections::BTreeSet;
use std::process::ExitCode;

use anyhow::Result;
use bailiwick_workloads::differential::{Pair, WAYS, Way, run_push_seed, run_seed};
use clap::Parser;

/// Compares Bailiwick with redis-server on random commands.
///
/// The Bailiwick program is the one beside this one, or in BAILIWICK_BIN.
#[derive(Parser)]
struct Arguments {
    /// Only these ways, such as alone, follower or moving
    #[arg(long, value_parser = way)]
    way: Vec<&'static Way>,
    /// The first seed
    #[arg(long, default_value_t = 1)]
    first: u64,
    /// Number of seeds for each way
    #[arg(long, default_value_t = 100)]
    seeds: u64,
    /// Number of commands in a sequence
    #[arg(long, default_value_t = 300)]
    steps: usize,
    /// Compare pushes, pub/sub and server commands instead
    #[arg(long)]
    pushes: bool,
    /// Go on after a difference, and show each kind once
    #[arg(long)]
    keep_going: bool,
}

fn way(name: &str) -> Result<&'static Way, String> {
    let names: Vec<_> = WAYS.iter().map(|way| way.name).collect();
    Way::named(name).ok_or(format!("the ways are {}", names.join(", ")))
}

fn main() -> Result<ExitCode> {
    let mut arguments = Arguments::parse();
    if arguments.way.is_empty() {
        arguments.way.extend(WAYS);
    }
    let mut status = ExitCode::SUCCESS;
    for way in &arguments.way {
        if !compare(way, &arguments)? {
            status = ExitCode::FAILURE;
        }
    }
    Ok(status)
}

/// Returns whether the servers agree.
fn compare(way: &'static Way, arguments: &Arguments) -> Result<bool> {
    let pair = Pair::start(way)?;
    let run = match arguments.pushes {
        true if !pair.compares_pushes() => {
            println!("{}: takes no sequences with pushes", way.name);
            return Ok(true);
        }
        true => run_push_seed,
        false => run_seed,
    };
    println!(
        "{}: comparing with Redis {}",
        way.name,
        pair.redis_version()?
    );
    let mut seen = BTreeSet::new();
    let mut count = 0;
    for seed in arguments.first..arguments.first + arguments.seeds {
        for protocol in pair.protocols() {
            let Some((signature, text)) = run(&pair, seed, arguments.steps, *protocol)? else {
                continue;
            };
            count += 1;
            if seen.insert(signature) {
                println!("{text}");
            }
            if !arguments.keep_going {
                return Ok(false);
            }
        }
    }
    println!(
        "{} seeds, {count} differences of {} kinds",
        arguments.seeds,
        seen.len()
    );
    Ok(count == 0)
}
