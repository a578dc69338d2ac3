//! `benchmark`: every test that redis-benchmark has, run by redis-benchmark itself on all servers.
//!
//! Each round starts the servers afresh and runs the tests in redis-benchmark's own order, each on
//! one server after the other. What is compared is the processor time of the server per request;
//! throughput is what redis-benchmark prints. LRANGE's list is filled before, because the program
//! would otherwise fill it within the test.
//!
//! How it fails: redis-benchmark is missing or reports an error, or a server ends.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use serde::Serialize;

use crate::admin::Admin;
use crate::cpu::Ticks;
use crate::findings::Findings;
use crate::lineup::{Lineup, Programs};
use crate::report::{Machine, Table, figure};
use crate::rounds::{Contender, ROUNDS, Runs, Versions};
use crate::servers::{Class, Server};
use crate::summary::{self, Line};

/// The length of the values that redis-benchmark writes.
const VALUE_BYTES: usize = 3;

/// The list of which ranges are read.
const LIST: &str = "mylist";
const LIST_ELEMENTS: usize = 100_000;
const FILL_ELEMENTS: usize = 1000;

/// The tests in redis-benchmark's order: its name for `-t`, or a command of its own.
const TESTS: [(&str, Test); 20] = [
    ("ping_inline", Test::Named),
    ("ping_mbulk", Test::Named),
    ("set", Test::Named),
    ("get", Test::Named),
    ("incr", Test::Named),
    ("lpush", Test::Named),
    ("rpush", Test::Named),
    ("lpop", Test::Named),
    ("rpop", Test::Named),
    ("sadd", Test::Named),
    ("hset", Test::Named),
    ("spop", Test::Named),
    ("zadd", Test::Named),
    ("zpopmin", Test::Named),
    ("lrange_100", Test::Range(100)),
    ("lrange_300", Test::Range(300)),
    ("lrange_500", Test::Range(500)),
    ("lrange_600", Test::Range(600)),
    ("mset", Test::Named),
    (
        "xadd",
        Test::Other(&[
            "XADD", "mystream", "MAXLEN", "~", "1000", "*", "field", "value",
        ]),
    ),
];

#[derive(Clone, Copy, Debug)]
enum Test {
    /// redis-benchmark knows it.
    Named,
    /// LRANGE of so many elements from the first on.
    Range(usize),
    /// This command.
    Other(&'static [&'static str]),
}

/// The arguments of `compare benchmark`.
#[derive(Debug, clap::Args)]
pub(crate) struct BenchmarkArgs {
    #[command(flatten)]
    programs: Programs,
    /// The redis-benchmark program
    #[arg(long, value_name = "PATH", default_value = "redis-benchmark")]
    benchmark: PathBuf,
    /// Requests in flight per connection
    #[arg(long, default_value_t = 16)]
    pipeline: u64,
    /// Connections
    #[arg(long, default_value_t = 50)]
    clients: usize,
    /// Requests of each run; LRANGE has a tenth
    #[arg(long, default_value_t = 500_000)]
    requests: u64,
    /// Different keys or elements [default: one, as in redis-benchmark]
    #[arg(long)]
    keyspace: Option<u64>,
    /// Tests [default: all]
    #[arg(long, value_delimiter = ',')]
    tests: Vec<String>,
    /// Rounds
    #[arg(long, default_value_t = ROUNDS)]
    rounds: usize,
    /// Also print the throughput of each server
    #[arg(long)]
    details: bool,
    /// Write the JSON here instead of after the table
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

#[derive(Debug, Serialize)]
struct Report {
    machine: Machine,
    versions: Versions,
    clients: usize,
    pipeline: u64,
    keyspace: Option<u64>,
    rows: Vec<Row>,
}

/// One test.
#[derive(Debug, Serialize)]
struct Row {
    test: &'static str,
    #[serde(skip)]
    kind: Test,
    runs: Runs<Run>,
}

#[derive(Clone, Copy, Debug, Serialize)]
struct Run {
    operations_per_s: f64,
    cpu_ns_per_operation: f64,
    kernel_share: f64,
}

/// Measures the comparison.
///
/// # Errors
/// See the module.
pub(crate) fn measure(args: &BenchmarkArgs) -> Result<Findings> {
    ensure!(args.rounds > 0, "at least one round is needed");
    let mut rows = rows(&args.tests)?;
    let mut versions = Versions::new();
    for round in 1..=args.rounds {
        let mut lineup = Lineup::start(&args.programs, Contender::Redis, Class::Never, None)?;
        versions = lineup.versions()?;
        lineup.add_floor(VALUE_BYTES)?;
        for row in &mut rows {
            // All other replies have a few bytes, as those of the floor do.
            let has_floor = !matches!(row.kind, Test::Range(_));
            for (who, server) in lineup.in_turn(round, has_floor) {
                let run = measure_run(args, server, row).map_err(|error| server.explain(error))?;
                let (name, cpu_ns) = (who.name(), run.cpu_ns_per_operation);
                eprintln!(
                    "{round}/{} {} {name}: {cpu_ns:.0} ns",
                    args.rounds, row.test
                );
                row.runs.add(*who, run);
            }
        }
    }
    let lines: Vec<Line> = rows.iter().map(Row::line).collect();
    let mut text = summary::render(&["test"], &lines);
    if args.details {
        text = format!("{text}\n{}", details(&rows).render());
    }
    let report = Report {
        machine: Machine::this(),
        versions,
        clients: args.clients,
        pipeline: args.pipeline,
        keyspace: args.keyspace,
        rows,
    };
    Findings::new(text, &report, args.json.as_deref())
}

fn rows(wanted: &[String]) -> Result<Vec<Row>> {
    for name in wanted {
        ensure!(
            TESTS.iter().any(|(test, _)| test == name),
            "there is no test {name}"
        );
    }
    let is_wanted = |test: &str| wanted.is_empty() || wanted.iter().any(|name| name == test);
    let chosen = TESTS.iter().filter(|(test, _)| is_wanted(test));
    let rows = chosen.map(|&(test, kind)| Row {
        test,
        kind,
        runs: Runs::new(),
    });
    Ok(rows.collect())
}

fn measure_run(args: &BenchmarkArgs, server: &Server, row: &Row) -> Result<Run> {
    let requests = match row.kind {
        Test::Range(_) => args.requests / 10,
        _ => args.requests,
    };
    if let Test::Range(_) = row.kind {
        fill_list(server)?;
    }
    let address = server.address();
    let mut command = Command::new(&args.benchmark);
    command
        .args(["-h", &address.ip().to_string()])
        .args(["-p", &address.port().to_string()])
        .args(["-n", &requests.to_string()])
        .args(["-c", &args.clients.to_string()])
        .args(["-P", &args.pipeline.to_string(), "--csv"]);
    if let Some(keyspace) = args.keyspace {
        command.args(["-r", &keyspace.to_string()]);
    }
    match row.kind {
        Test::Named => command.args(["-t", row.test]),
        Test::Range(count) => command.args(["LRANGE", LIST, "0", &(count - 1).to_string()]),
        Test::Other(words) => command.args(words),
    };
    let clock = server.clock()?;
    let before = clock.read_settled()?;
    let ticks = Ticks::of(&[clock])?;
    let output = command
        .output()
        .with_context(|| format!("cannot run {}", args.benchmark.display()))?;
    let cpu = clock.read_settled()?.saturating_sub(before);
    let text = String::from_utf8_lossy(&output.stdout);
    if !output.status.success() || text.to_lowercase().contains("error") {
        let errors = String::from_utf8_lossy(&output.stderr);
        bail!("redis-benchmark failed in {}: {text}{errors}", row.test);
    }
    Ok(Run {
        operations_per_s: throughput(&text)
            .with_context(|| format!("redis-benchmark printed no figure: {text}"))?,
        cpu_ns_per_operation: cpu.as_nanos() as f64 / requests as f64,
        kernel_share: Ticks::of(&[clock])?.kernel_share_since(&ticks),
    })
}

/// The second column of the last line.
fn throughput(csv: &str) -> Option<f64> {
    let line = csv.lines().rfind(|line| !line.trim().is_empty())?;
    // The name of a test may have commas in it, but stands in quotation marks.
    let figures = line.strip_prefix('"')?.split_once("\",\"")?.1;
    figures.split('"').next()?.parse().ok()
}

fn fill_list(server: &Server) -> Result<()> {
    let mut admin = Admin::connect(server.address())?;
    admin.ask(&["DEL", LIST])?;
    let mut push = vec!["RPUSH", LIST];
    push.resize(2 + FILL_ELEMENTS, "xxx");
    for _ in 0..LIST_ELEMENTS / FILL_ELEMENTS {
        admin.ask(&push)?;
    }
    Ok(())
}

impl Row {
    fn line(&self) -> Line {
        Line {
            names: vec![self.test.to_owned()],
            cpu_ns: self.runs.by(|run| run.cpu_ns_per_operation),
            kernel_share: self.runs.by(|run| run.kernel_share),
        }
    }
}

/// Throughput of each server.
fn details(rows: &[Row]) -> Table {
    let mut all: Vec<Contender> = rows.iter().flat_map(|row| row.runs.contenders()).collect();
    all.sort();
    all.dedup();
    let mut head = vec!["kop/s"];
    head.extend(all.iter().map(|who| who.name()));
    let mut table = Table::new(1, &head);
    for row in rows {
        let rates = row.runs.by(|run| run.operations_per_s / 1e3);
        let mut cells = vec![row.test.to_owned()];
        cells.extend(all.iter().map(|who| figure(rates.median(*who), 1)));
        table.row(cells);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_figure_is_found_whatever_the_test_is_called() {
        let head = "\"test\",\"rps\",\"avg_latency_ms\"\n";
        let csv = |name: &str| format!("{head}\"{name}\",\"1234.50\",\"0.1\"\n");
        assert_eq!(throughput(&csv("GET")), Some(1234.5));
        assert_eq!(
            throughput(&csv("LRANGE_100 (first 100 elements), all")),
            Some(1234.5)
        );
        assert_eq!(throughput(""), None);
        assert_eq!(throughput("nonsense"), None);
    }

    #[test]
    fn a_test_that_is_not_there_is_refused() {
        assert!(rows(&["nonsense".to_owned()]).is_err());
        assert_eq!(rows(&["get".to_owned()]).unwrap().len(), 1);
        assert_eq!(rows(&[]).unwrap().len(), TESTS.len());
    }
}
