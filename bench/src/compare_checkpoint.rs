//! `compare checkpoint`: latency and memory of Redis and of bailiwick while one BGSAVE follows the
//! other, and the time that each takes to start from its last save.
//!
//! Both get the same keys and the same fixed rate of reads and writes: half of the greatest
//! unpipelined throughput of the faster one. Each window has a fresh server that runs alone, so
//! that neither meets what is left of the other's last save.
//!
//! How it fails: an error reply, a save that the server reports as failed, or a server that ends.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde::Serialize;

use crate::findings::Findings;
use crate::load::{Generator, LoadSpec};
use crate::procfs::anonymous_bytes;
use crate::report::{Machine, Table, figure, times};
use crate::requests::Mix;
use crate::rounds::{Contender, ROUNDS, Runs, Versions, in_turn};
use crate::saves::{self, Window};
use crate::schedule::Stop;
use crate::servers::{Binaries, Class, Kind, Server};

const WARM_UP: Duration = Duration::from_millis(300);

/// The arguments of `compare checkpoint`.
#[derive(Debug, clap::Args)]
pub(crate) struct CompareCheckpointArgs {
    #[command(flatten)]
    binaries: Binaries,
    /// What must be on disk before a reply
    #[arg(long, default_value = "never")]
    class: Class,
    /// Keys loaded before
    #[arg(long, default_value_t = 1_000_000)]
    keys: u64,
    /// Length of each value
    #[arg(long, default_value_t = 64)]
    value_bytes: usize,
    /// Connections
    #[arg(long, default_value_t = 50)]
    clients: usize,
    /// Pairs of windows
    #[arg(long, visible_alias = "runs", default_value_t = ROUNDS)]
    rounds: usize,
    /// Length of a window, which continues until its last save ends
    #[arg(long, default_value_t = 3.0)]
    seconds: f64,
    /// Requests per second [default: half of the higher of the two servers' maxima]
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
    versions: Versions,
    class: Class,
    keys: u64,
    value_bytes: usize,
    clients: usize,
    maximum_per_s: Runs<f64>,
    offered_per_s: f64,
    runs: Runs<Run>,
}

/// What one server has shown.
#[derive(Debug, Serialize)]
struct Run {
    #[serde(flatten)]
    window: Window,
    /// What the machine's memory has grown by, at its peak during the saves.
    peak_bytes: f64,
    /// From a start after the saves until a GET returns its value.
    start_seconds: f64,
}

/// Measures the windows.
///
/// # Errors
/// See the module.
pub(crate) fn measure(args: &CompareCheckpointArgs) -> Result<Findings> {
    ensure!(args.rounds > 0, "at least one round is needed");
    let length = Duration::try_from_secs_f64(args.seconds)?;
    let (maximum_per_s, rate) = match args.rate {
        Some(rate) => (Runs::new(), rate),
        None => half_of_the_highest_rate(args, length)?,
    };
    let (mut runs, mut versions) = (Runs::new(), Versions::new());
    for round in 1..=args.rounds {
        for kind in in_turn(Kind::BOTH, round) {
            let idle_bytes = anonymous_bytes();
            let ((window, peak_bytes), server) = on_filled(args, kind, |server, spec| {
                versions.insert(kind.into(), server.version()?);
                let rate = Some(rate);
                let mut generator = Generator::connect(LoadSpec { rate, ..spec })?;
                generator.run(&Stop::After(WARM_UP))?;
                let (window, peak_bytes) =
                    saves::with_peak_memory(|| Window::with_saves(&mut generator, server, length));
                Ok((window?, peak_bytes - idle_bytes))
            })?;
            let (name, p999_us) = (kind.name(), window.p999_us);
            eprintln!("{round}/{} {name}: p99.9 {p999_us:.0} us", args.rounds);
            if kind == Kind::Redis {
                saves::rewrite_log(&server)?;
            }
            let start = server.time_restart(&args.binaries, kind, args.class)?;
            let run = Run {
                window,
                peak_bytes,
                start_seconds: start.as_secs_f64(),
            };
            runs.add(kind.into(), run);
        }
    }
    let report = Report {
        machine: Machine::this(),
        versions,
        class: args.class,
        keys: args.keys,
        value_bytes: args.value_bytes,
        clients: args.clients,
        maximum_per_s,
        offered_per_s: rate,
        runs,
    };
    let table = table(&report).render();
    let text = format!("Both are offered {rate:.0} requests a second\n{table}");
    Findings::new(text, &report, args.json.as_deref())
}

/// Also returns the maximum of each server.
fn half_of_the_highest_rate(
    args: &CompareCheckpointArgs,
    length: Duration,
) -> Result<(Runs<f64>, f64)> {
    let (mut maxima, mut highest) = (Runs::new(), 0.0);
    for kind in Kind::BOTH {
        let (maximum, _) = on_filled(args, kind, |_, spec| saves::maximum_per_s(spec, length))?;
        maxima.add(kind.into(), maximum);
        highest = maximum.max(highest);
    }
    Ok((maxima, highest / 2.0))
}

/// Starts a server, fills it, and hands it over with its load, which has no rate yet. Also returns
/// the server.
fn on_filled<T>(
    args: &CompareCheckpointArgs,
    kind: Kind,
    work: impl FnOnce(&Server, LoadSpec) -> Result<T>,
) -> Result<(T, Server)> {
    let server = Server::start(&args.binaries, kind, args.class)?;
    let size = (args.keys, args.value_bytes);
    let spec = LoadSpec::at_random(server.address(), args.clients, Mix::Mixed, size);
    let outcome = spec.fill().and_then(|()| work(&server, spec));
    Ok((outcome.map_err(|error| server.explain(error))?, server))
}

fn table(report: &Report) -> Table {
    let head = [
        "server", "max op/s", "op/s", "saves", "p50 us", "p99 us", "p99.9 us", "max us",
        "peak MiB", "start ms",
    ];
    let mut table = Table::new(1, &head);
    let runs = &report.runs;
    let rate = runs.by(|run| run.window.operations as f64 / run.window.seconds);
    let saves = runs.by(|run| run.window.saves.into());
    let costs = [
        runs.by(|run| run.window.p50_us),
        runs.by(|run| run.window.p99_us),
        runs.by(|run| run.window.p999_us),
        runs.by(|run| run.window.max_us),
        runs.by(|run| run.peak_bytes / f64::from(1 << 20)),
        runs.by(|run| run.start_seconds * 1000.0),
    ];
    for who in runs.contenders() {
        let columns = [&report.maximum_per_s, &rate, &saves].into_iter();
        let medians = columns.chain(&costs).map(|column| column.median(who));
        let mut cells = vec![who.name().to_owned()];
        cells.extend(medians.map(|median| figure(median, 0)));
        table.row(cells);
    }
    let mut cells = ["ratio", "", "", ""].map(str::to_owned).to_vec();
    cells.extend(costs.map(|column| times(column.ours_over(Contender::Redis))));
    table.row(cells);
    table
}
