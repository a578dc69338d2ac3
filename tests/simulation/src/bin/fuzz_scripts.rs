//! Runs random Lua scripts for a given time, to find one that ends the process.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use bailiwick_simulation::script_fuzz::{self, FuzzTally};
use clap::Parser;

/// Time between two lines of progress.
const REPORT_EVERY: Duration = Duration::from_secs(30);

/// Runs random Lua scripts on a state machine in this process.
///
/// If the program crashes or stops making progress, the script that did it is in the file, with
/// its seed in the last line. `--seed N --seconds 0` runs that seed again.
#[derive(Parser)]
struct Arguments {
    /// Time after which no further seed is begun
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// The first seed; a random one by default
    #[arg(long)]
    seed: Option<u64>,
    /// File to which each script is written before it runs; removed if all goes well
    #[arg(long, default_value = "fuzz_scripts.lua")]
    file: PathBuf,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let first = arguments.seed.unwrap_or_else(|| fastrand::u64(..1 << 48));
    let path = arguments.file.display();
    let file = File::create(&arguments.file).with_context(|| format!("cannot write {path}"))?;
    println!("first seed {first}; the current script and its seed are in {path}");
    let (start, mut reported, mut tally) = (Instant::now(), Instant::now(), FuzzTally::default());
    for seed in first.. {
        script_fuzz::run(seed, &mut tally, &mut |level, script| {
            let text = [
                script,
                format!("\n-- seed {seed}, level {level}\n").as_bytes(),
            ]
            .concat();
            let written = file.write_all_at(&text, 0);
            let written = written.and_then(|()| file.set_len(text.len() as u64));
            written.expect("the file of the current script can be written");
        });
        if start.elapsed().as_secs() >= arguments.seconds {
            println!("seeds {first} to {seed}, nothing found: {tally:?}");
            break;
        }
        if reported.elapsed() >= REPORT_EVERY {
            reported = Instant::now();
            println!("{} s, seed {seed}: {tally:?}", start.elapsed().as_secs());
        }
    }
    Ok(std::fs::remove_file(&arguments.file)?)
}
