//! Moves prefixes between regions a given number of times, while clients use them and leaders die.

use anyhow::Result;
use bailiwick_harness::regions::{Layout, World};
use bailiwick_workloads::moving::{self, MovePlan};
use clap::Parser;

/// Moves prefixes around three regions of three nodes under load, and checks that no acknowledged
/// write is lost, no key has two owners, and clients see errors only if their own node died.
///
/// The Bailiwick program is the one beside this one, or in BAILIWICK_BIN.
#[derive(Parser)]
struct Arguments {
    /// Number of moves
    #[arg(long, default_value_t = 100)]
    moves: usize,
    /// Seed of the first round; the next ones count up
    #[arg(long)]
    seed: Option<u64>,
    /// Number of keys that are not written meanwhile
    #[arg(long, default_value_t = 10_000)]
    keys: usize,
    /// Do not kill leaders
    #[arg(long)]
    without_kills: bool,
}

/// Number of successive moves of one prefix before its histories are checked. It bounds the history
/// that a failure has to be looked for in.
const MOVES_PER_ROUND: usize = 10;

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let mut seed = arguments.seed.unwrap_or_else(|| fastrand::u64(..1 << 32));
    let mut world = World::start(&Layout::three(3))?;
    let (mut done, mut kills) = (0, 0);
    while done < arguments.moves {
        let moves = MOVES_PER_ROUND.min(arguments.moves - done);
        let route = ["eu", "us", "ap"].iter().cycle().map(ToString::to_string);
        let plan = MovePlan {
            seed,
            prefix: format!("moving-{seed}:"),
            keys: arguments.keys,
            route: route.take(moves + 1).collect(),
            kills: !arguments.without_kills,
        };
        let summary = moving::run(&mut world, &plan)?;
        done += moves;
        kills += summary.kills;
        let longest = summary.moves.iter().max().copied().unwrap_or_default();
        println!(
            "{done} moves, {kills} leaders killed; in this round {} operations answered, {} with an \
             unknown outcome, the longest move took {longest:.1?}",
            summary.answered, summary.unknown
        );
        seed += 1;
    }
    println!("{done} moves without a violation");
    Ok(())
}
