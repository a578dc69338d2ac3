//! `compare`: bailiwick beside its peers and the floor, same clients, same data, same durability.
//!
//! After a short warm-up, the servers get the load of a test in turns, a slice each, so that a slow
//! phase of the machine meets them all. What is compared is the median of the ratios within rounds.
//!
//! How it fails: an error reply, a GET that misses, or a server that ends stops the comparison;
//! a comparison with failed requests in it would compare nothing.

mod workloads;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde::Serialize;

use self::workloads::Test;
use crate::findings::Findings;
use crate::lineup::{Lineup, Programs};
use crate::load::LoadSpec;
use crate::meter::Meter;
use crate::report::{Machine, Table, figure, times};
use crate::requests::Mix;
use crate::rounds::{Contender, ROUNDS, Runs, Versions};
use crate::schedule::Stop;
use crate::servers::{Class, Server};
use crate::stats::Figures;
use crate::summary::{self, Line};
use crate::timed::figures;
use crate::tls::Tls;

/// Length of a slice. The speed of a shared machine changes within a second.
const SLICE: Duration = Duration::from_millis(50);

/// The arguments of `compare redis`.
#[derive(Debug, clap::Args)]
pub(crate) struct CompareArgs {
    #[command(flatten)]
    programs: Programs,
    /// Use TLS, with the same certificate and cipher suite on all servers
    #[arg(long)]
    tls: bool,
    /// Connections
    #[arg(long, default_value_t = 50)]
    clients: usize,
    /// Length of each value
    #[arg(long, default_value_t = 64)]
    value_bytes: usize,
    /// Requests in flight per connection
    #[arg(long, value_delimiter = ',', default_value = "1,16,64")]
    pipelines: Vec<u64>,
    /// Operations
    #[arg(long, value_delimiter = ',', default_value = "get,set")]
    tests: Vec<Test>,
    /// What must be on disk before a reply
    #[arg(long, value_delimiter = ',', default_value = "never,always")]
    classes: Vec<Class>,
    /// Keys loaded before and used at random in the runs
    #[arg(long, default_value_t = 100_000)]
    keys: u64,
    /// Length of each run in requests, instead of seconds
    #[arg(long, conflicts_with = "seconds")]
    requests_per_run: Option<u64>,
    /// Length of each run in seconds
    #[arg(long, default_value_t = 2.0)]
    seconds: f64,
    /// Length of the warm-up before each run in seconds
    #[arg(long, default_value_t = 0.3)]
    warm_up: f64,
    /// Measured runs of each server in each test
    #[arg(long, visible_alias = "rounds", default_value_t = ROUNDS)]
    runs: usize,
    /// Also print throughput and latency of each server
    #[arg(long)]
    details: bool,
    /// Write the JSON here instead of after the table
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

/// Everything measured, as it goes to JSON.
#[derive(Debug, Serialize)]
struct Comparison {
    machine: Machine,
    versions: Versions,
    tls_cipher_suite: Option<String>,
    clients: usize,
    value_bytes: usize,
    keys: u64,
    rows: Vec<Row>,
}

/// One test in one class at one pipeline.
#[derive(Debug, Serialize)]
struct Row {
    test: Test,
    class: Class,
    pipeline: u64,
    runs: Runs<Figures>,
}

/// Measures the comparison; `peer` says what the program of `--redis` is.
///
/// # Errors
/// See the module.
pub(crate) fn measure(args: &CompareArgs, peer: Contender) -> Result<Findings> {
    ensure!(args.runs > 0, "at least one run is needed");
    let tls = args.tls.then(Tls::generate).transpose()?.map(Arc::new);
    let mut comparison = Comparison {
        machine: Machine::this(),
        versions: Versions::new(),
        tls_cipher_suite: tls.as_deref().map(Tls::cipher_suite),
        clients: args.clients,
        value_bytes: args.value_bytes,
        keys: args.keys,
        rows: Vec::new(),
    };
    for (class, tests) in plan(&args.classes, &args.tests) {
        measure_class(args, peer, class, &tests, tls.as_ref(), &mut comparison)?;
    }
    let rows = &comparison.rows;
    let lines: Vec<Line> = rows.iter().map(Row::line).collect();
    let mut text = summary::render(&["test", "class", "pipe"], &lines);
    if args.details {
        text = format!("{text}\n{}", details(rows).render());
    }
    if let Some(suite) = &comparison.tls_cipher_suite {
        text = format!("All servers over TLS, with {suite}\n\n{text}");
    }
    Findings::new(text, &comparison, args.json.as_deref())
}

/// Which tests run in which class.
fn plan(classes: &[Class], tests: &[Test]) -> Vec<(Class, Vec<Test>)> {
    let wanted = |class: Class| {
        let is_wanted = |test: &Test| match test.writes() {
            true => classes.contains(&class),
            false => class == Class::Never,
        };
        (class, tests.iter().copied().filter(is_wanted).collect())
    };
    let all = [Class::Memory, Class::Never, Class::Always];
    all.map(wanted)
        .into_iter()
        .filter(|(_, tests): &(_, Vec<_>)| !tests.is_empty())
        .collect()
}

/// Measures the rows of one class.
fn measure_class(
    args: &CompareArgs,
    peer: Contender,
    class: Class,
    tests: &[Test],
    tls: Option<&Arc<Tls>>,
    comparison: &mut Comparison,
) -> Result<()> {
    let pipelines = || args.pipelines.iter().copied();
    let rows = tests
        .iter()
        .flat_map(|test| pipelines().map(|pipeline| (*test, pipeline)));
    let mut rows: Vec<Row> = rows
        .map(|(test, pipeline)| Row::new(test, class, pipeline))
        .collect();
    // The floor neither syncs nor encrypts.
    let has_floor = |test: Test| test.suits_floor() && class != Class::Always && tls.is_none();
    for round in 1..=args.runs {
        let mut lineup = Lineup::start(&args.programs, peer, class, tls)?;
        comparison.versions = lineup.versions()?;
        if tests.iter().copied().any(has_floor) {
            lineup.add_floor(args.value_bytes)?;
        }
        for (_, server) in lineup.in_turn(round, false) {
            let filled = spec(args, server, 1, Mix::Set, 1).fill();
            filled.map_err(|error| server.explain(error))?;
        }
        for row in &mut rows {
            let servers = lineup.in_turn(round, has_floor(row.test));
            let runs = measure_runs(args, &servers, row, round as u64)?;
            for ((who, _), figures) in servers.into_iter().zip(runs) {
                eprintln!(
                    "{round}/{} {} {}: {:.0}/s, {:.0} ns per operation",
                    args.runs,
                    row.names().join(" "),
                    who.name(),
                    figures.operations_per_s,
                    figures.server_cpu_ns_per_operation,
                );
                row.runs.add(*who, figures);
            }
        }
    }
    comparison.rows.append(&mut rows);
    Ok(())
}

impl Row {
    fn new(test: Test, class: Class, pipeline: u64) -> Self {
        Self {
            test,
            class,
            pipeline,
            runs: Runs::new(),
        }
    }

    fn names(&self) -> Vec<String> {
        let names = [
            self.test.name(),
            self.class.name(),
            &self.pipeline.to_string(),
        ];
        names.map(str::to_owned).to_vec()
    }

    fn line(&self) -> Line {
        Line {
            names: self.names(),
            cpu_ns: self.runs.by(|run| run.server_cpu_ns_per_operation),
            kernel_share: self.runs.by(|run| run.server_kernel_share),
        }
    }
}

/// Makes one run of each server, in slices that take turns.
fn measure_runs(
    args: &CompareArgs,
    servers: &[&(Contender, Server)],
    row: &Row,
    seed: u64,
) -> Result<Vec<Figures>> {
    let (mix, warm_up) = (row.test.mix(), Duration::try_from_secs_f64(args.warm_up)?);
    let mut meters = Vec::new();
    for (_, server) in servers {
        if let Mix::List(request) = mix {
            request.prepare(server.address(), args.value_bytes)?;
        }
        let spec = spec(args, server, row.pipeline, mix, seed);
        meters.push(Meter::connect(server, spec, warm_up)?);
    }
    let (slices, stop) = match args.requests_per_run {
        Some(requests) => (1, Stop::Requests(requests)),
        None => {
            let length = Duration::try_from_secs_f64(args.seconds)?;
            let slices = length.div_duration_f64(SLICE).ceil().max(1.0) as u32;
            (slices, Stop::After(length / slices))
        }
    };
    let first = meters.iter_mut().map(|meter| meter.slice(&stop));
    let mut totals = first.collect::<Result<Vec<_>>>()?;
    for _ in 1..slices {
        for (meter, (outcome, cpu)) in meters.iter_mut().zip(&mut totals) {
            let (slice, slice_cpu) = meter.slice(&stop)?;
            outcome.add(&slice)?;
            *cpu += slice_cpu;
        }
    }
    let runs = meters.iter().zip(&totals).map(|(meter, (outcome, cpu))| {
        Ok(Figures {
            server_kernel_share: meter.kernel_share()?,
            ..figures(outcome, *cpu)?
        })
    });
    runs.collect()
}

fn spec(args: &CompareArgs, server: &Server, pipeline: u64, mix: Mix, seed: u64) -> LoadSpec {
    let size = (args.keys, args.value_bytes);
    let spec = LoadSpec::at_random(server.address(), args.clients, mix, size);
    LoadSpec { pipeline, ..spec }.seeded(seed)
}

/// Throughput and latency of each server, and ours over each peer's.
fn details(rows: &[Row]) -> Table {
    let head = [
        "test",
        "class",
        "pipeline",
        "server",
        "kop/s",
        "p50 us",
        "p99 us",
        "p99.9 us",
        "cpu ns/op",
        "load ns/op",
    ];
    let mut table = Table::new(4, &head);
    for row in rows {
        let names = |server: String| [row.names(), vec![server]].concat();
        for who in row.runs.contenders() {
            let figures = Figures::median(row.runs.of(who));
            let mut cells = names(who.name().to_owned());
            cells.extend([
                figure(figures.operations_per_s / 1e3, 1),
                figure(figures.p50_us, 0),
                figure(figures.p99_us, 0),
                figure(figures.p999_us, 0),
                figure(figures.server_cpu_ns_per_operation, 0),
                figure(figures.generator_cpu_ns_per_operation, 0),
            ]);
            table.row(cells);
        }
        for peer in row.runs.peers() {
            let mut cells = names(format!("ours/{}", peer.name()));
            let ratio = Figures::median_ratio(row.runs.of(Contender::Bailiwick), row.runs.of(peer));
            cells.extend(
                [
                    ratio.operations_per_s,
                    ratio.p50_us,
                    ratio.p99_us,
                    ratio.p999_us,
                ]
                .map(times),
            );
            cells.extend([times(ratio.server_cpu_ns_per_operation), "-".to_owned()]);
            table.row(cells);
        }
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_are_measured_once_and_writes_in_each_class_asked_for() {
        let both = [Test::Get, Test::Set];
        assert_eq!(
            plan(&[Class::Never, Class::Always], &both),
            [
                (Class::Never, both.to_vec()),
                (Class::Always, vec![Test::Set])
            ]
        );
        assert_eq!(
            plan(&[Class::Always], &both),
            [
                (Class::Never, vec![Test::Get]),
                (Class::Always, vec![Test::Set])
            ]
        );
        assert_eq!(
            plan(&[Class::Always], &[Test::Get]),
            [(Class::Never, vec![Test::Get])]
        );
    }
}
