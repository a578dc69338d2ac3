//! Runs workloads and faults together on real nodes, and checks what clients were told.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use bailiwick_workloads::chaos::coverage::Ledger;
use bailiwick_workloads::chaos::{Scenario, Selection, run};
use clap::Parser;

/// Runs workloads and faults together on real nodes.
///
/// Each round has its own cluster, and draws its features from its seed. The Bailiwick program is
/// the one beside this one, or in BAILIWICK_BIN. The fault `upgrade` needs BAILIWICK_RELEASED_BIN.
#[derive(Parser)]
struct Arguments {
    /// Begin further rounds for this many seconds
    #[arg(long, default_value_t = 0)]
    seconds: u64,
    /// Seconds of faults in each round
    #[arg(long, default_value_t = 40)]
    round: u64,
    /// Seed of the first round; the next ones count up
    #[arg(long)]
    seed: Option<u64>,
    /// Features that each round has
    #[arg(long, value_delimiter = ',')]
    with: Vec<String>,
    /// Features that no round has
    #[arg(long, value_delimiter = ',')]
    without: Vec<String>,
    /// The only features
    #[arg(long, value_delimiter = ',', conflicts_with = "with")]
    only: Vec<String>,
    /// Prefer the pairs of features and the marked states that the ledger lacks
    #[arg(long, conflicts_with = "only")]
    fill_gaps: bool,
    /// A bug for the checkers to find; nodes need debug assertions
    #[arg(long)]
    inject: Option<String>,
    /// Go on after a failure
    #[arg(long)]
    keep_going: bool,
    /// For the files of failures, and the ledger of all rounds
    #[arg(long, default_value = "target/chaos")]
    directory: PathBuf,
    /// Only print the features, and what the rounds in the ledger have not covered
    #[arg(long)]
    report: bool,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let ledger = Ledger::in_directory(&arguments.directory);
    if arguments.report {
        println!(
            "features: {}\n{}",
            Scenario::all_features().join(" "),
            ledger.report()?
        );
        return Ok(());
    }
    let selection = Selection {
        is_exact: !arguments.only.is_empty(),
        with: [arguments.with, arguments.only].concat(),
        without: arguments.without,
    };
    let (start, mut failures) = (Instant::now(), 0);
    for seed in arguments.seed.unwrap_or_else(|| fastrand::u64(..1 << 32)).. {
        let duration = Duration::from_secs(arguments.round);
        let mut scenario = match arguments.fill_gaps {
            true => Scenario::draw_for_gaps(seed, &selection, duration, &ledger.gaps()?)?,
            false => Scenario::draw(seed, &selection, duration)?,
        };
        scenario.injected_bug.clone_from(&arguments.inject);
        println!("{}", scenario.arguments());
        let began = Instant::now();
        let result = run(&scenario, &arguments.directory);
        if arguments.inject.is_none() {
            ledger.add(&scenario, began.elapsed(), result.as_ref().ok())?;
        }
        match &result {
            Ok(it) => println!(
                "passed in {:.0?}: {:?}, {} excused errors",
                began.elapsed(),
                it.steps,
                it.excused_errors
            ),
            Err(error) => println!("FAILED after {:.0?}: {error:#}", began.elapsed()),
        }
        failures += u32::from(result.is_err());
        if start.elapsed().as_secs() >= arguments.seconds || failures > 0 && !arguments.keep_going {
            break;
        }
    }
    ensure!(failures == 0, "{failures} rounds have failed");
    Ok(())
}
