//! `checkpoint`: what a BGSAVE costs the clients that work meanwhile.
//!
//! A server is filled, its greatest throughput under reads and writes is measured, and then half
//! of that is offered at a fixed rate, in pairs of windows: one without and one with saves going
//! on without a break. The rate is fixed and latency counts from the intended send time, so a
//! pause of the server is charged to every request it held up, not to one per connection.
//!
//! How it fails: an error reply, a save that the server reports as failed, or a server that ends.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde::Serialize;

use crate::load::{Generator, LoadSpec};
use crate::report::{self, Machine, Table, figure, times};
use crate::requests::Mix;
use crate::saves::{Window, maximum_per_s};
use crate::schedule::Stop;
use crate::servers::{Binaries, Class, Kind, Server};
use crate::stats::{median, ratio};

/// The arguments of `checkpoint`.
#[derive(Debug, clap::Args)]
pub(crate) struct CheckpointArgs {
    #[command(flatten)]
    binaries: Binaries,
    /// The server to measure
    #[arg(long, default_value = "bailiwick")]
    server: Kind,
    /// What must be on disk before a reply
    #[arg(long, default_value = "never")]
    class: Class,
    /// Keys loaded before
    #[arg(long, default_value_t = 5_000_000)]
    keys: u64,
    /// Length of each value
    #[arg(long, default_value_t = 64)]
    value_bytes: usize,
    /// Connections
    #[arg(long, default_value_t = 50)]
    clients: usize,
    /// Pairs of windows
    #[arg(long, default_value_t = 3)]
    runs: usize,
    /// Length of a window; the window with saves continues until the last save ends
    #[arg(long, default_value_t = 5.0)]
    seconds: f64,
    /// Requests per second [default: half of the measured maximum]
    #[arg(long)]
    rate: Option<f64>,
    /// Write the JSON here instead of after the table
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

/// Everything measured, as it goes to JSON.
#[derive(Debug, Serialize)]
struct Report {
    machine: Machine,
    server: Kind,
    keys: u64,
    value_bytes: usize,
    clients: usize,
    maximum_per_s: Option<f64>,
    offered_per_s: f64,
    runs: Vec<Pair>,
    /// With saves over without, the median over pairs.
    ratio: Ratio,
}

/// Two windows, one right after the other.
#[derive(Debug, Serialize)]
struct Pair {
    without: Window,
    with: Window,
}

#[derive(Debug, Serialize)]
struct Ratio {
    p50: f64,
    p99: f64,
    p999: f64,
    max: f64,
}

/// Measures, prints and writes the windows.
///
/// # Errors
/// See the module.
pub(crate) fn run(args: &CheckpointArgs) -> Result<()> {
    ensure!(args.runs > 0, "at least one run is needed");
    let server = Server::start(&args.binaries, args.server, args.class)?;
    let report = measure(args, &server).map_err(|error| server.explain(error))?;
    report::publish(&table(&report), &report, args.json.as_deref())
}

fn measure(args: &CheckpointArgs, server: &Server) -> Result<Report> {
    spec(args, server, None).fill()?;
    let window = Duration::try_from_secs_f64(args.seconds)?;
    let maximum_per_s = match args.rate {
        Some(_) => None,
        None => Some(maximum_per_s(spec(args, server, None), window)?),
    };
    let half = maximum_per_s.map(|maximum| maximum / 2.0);
    let rate = args.rate.or(half).context("a rate is given or measured")?;
    eprintln!("offered: {rate:.0}/s");
    let mut generator = Generator::connect(spec(args, server, Some(rate)))?;
    let mut runs = Vec::new();
    for run in 1..=args.runs {
        let without = Window::of(&generator.run(&Stop::After(window))?, 0);
        let with = Window::with_saves(&mut generator, server, window)?;
        eprintln!(
            "run {run}/{}: p99 {:.0} us without, {:.0} us with {} saves in {:.1} s",
            args.runs, without.p99_us, with.p99_us, with.saves, with.seconds
        );
        runs.push(Pair { without, with });
    }
    Ok(Report {
        machine: Machine::this(),
        server: args.server,
        keys: args.keys,
        value_bytes: args.value_bytes,
        clients: args.clients,
        maximum_per_s,
        offered_per_s: rate,
        ratio: Ratio::of(&runs),
        runs,
    })
}

impl Ratio {
    fn of(runs: &[Pair]) -> Self {
        let of = |field: fn(&Window) -> f64| {
            median(
                runs.iter()
                    .map(|pair| ratio(field(&pair.with), field(&pair.without))),
            )
        };
        Self {
            p50: of(|window| window.p50_us),
            p99: of(|window| window.p99_us),
            p999: of(|window| window.p999_us),
            max: of(|window| window.max_us),
        }
    }
}

fn spec(args: &CheckpointArgs, server: &Server, rate: Option<f64>) -> LoadSpec {
    let size = (args.keys, args.value_bytes);
    LoadSpec {
        rate,
        ..LoadSpec::at_random(server.address(), args.clients, Mix::Mixed, size)
    }
}

fn table(report: &Report) -> Table {
    let head = [
        "run", "window", "saves", "s", "op/s", "p50 us", "p99 us", "p99.9 us", "max us",
    ];
    let mut table = Table::new(2, &head);
    for (run, pair) in report.runs.iter().enumerate() {
        for (name, window) in [("without", &pair.without), ("with", &pair.with)] {
            table.row(vec![
                (run + 1).to_string(),
                name.to_owned(),
                window.saves.to_string(),
                figure(window.seconds, 1),
                figure(window.operations as f64 / window.seconds, 0),
                figure(window.p50_us, 0),
                figure(window.p99_us, 0),
                figure(window.p999_us, 0),
                figure(window.max_us, 0),
            ]);
        }
    }
    let mut cells = vec!["all".to_owned(), "ratio".to_owned()];
    cells.extend(["-"; 3].map(str::to_owned));
    let ratio = &report.ratio;
    cells.extend([ratio.p50, ratio.p99, ratio.p999, ratio.max].map(times));
    table.row(cells);
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    fn window(us: f64) -> Window {
        Window {
            seconds: 1.0,
            operations: 1,
            saves: 1,
            p50_us: us,
            p99_us: us,
            p999_us: us,
            max_us: us,
        }
    }

    #[test]
    fn the_ratio_is_the_median_over_pairs() {
        let pair = |without, with| Pair {
            without: window(without),
            with: window(with),
        };
        let ratio = Ratio::of(&[pair(10.0, 20.0), pair(100.0, 100.0), pair(1.0, 5.0)]);
        assert_eq!(ratio.p99, 2.0);
        assert_eq!(ratio.max, 2.0);
    }
}
