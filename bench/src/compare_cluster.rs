//! `compare cluster`: three nodes with sharded keys, and Valkey Cluster with as many shards and
//! copies.
//!
//! valkey-benchmark is the cluster client of both. Runs alternate between the two systems, and a
//! ratio is the median of the ratios within rounds. CPU time is that of all server processes.
//!
//! How it fails: a program is missing, a cluster does not form, or a request gets an error.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde::Serialize;

use crate::admin::Admin;
use crate::cpu::ProcessClock;
use crate::findings::Findings;
use crate::interrupt;
use crate::node_program::NodeProgram;
use crate::report::{Machine, Table, figure, times};
use crate::rounds::{Contender, Runs, Versions, in_turn};
use crate::scale::JoinedNodes;
use crate::servers::{Binaries, Class};
use crate::target::Target;
use crate::valkey_cluster::{PRIMARIES, ValkeyCluster};

/// The client picks a slot for each request, and then one of so many keys in it.
const KEYS_PER_SLOT: &str = "5";
/// Time for replicas to finish the work of a run, which counts as a part of it.
const AFTERMATH: Duration = Duration::from_millis(500);

/// In the order in which they run. Each read follows a write of the same keys.
const WORKLOADS: [Workload; 5] = [
    Workload::new("set-p16", "set", 16, 100),
    Workload::new("set", "set", 1, 100),
    Workload::new("get", "get", 1, 100),
    Workload::new("get-p16", "get", 16, 100),
    Workload::new("set-4k-p4", "set", 4, 4096),
];

/// The arguments of `compare cluster`.
#[derive(Debug, clap::Args)]
pub(crate) struct CompareClusterArgs {
    #[command(flatten)]
    node: NodeProgram,
    /// The valkey-server program
    #[arg(long, value_name = "PATH", default_value = "valkey-server")]
    valkey: PathBuf,
    /// The valkey-benchmark program, of version 9 or later
    #[arg(long, value_name = "PATH", default_value = "valkey-benchmark")]
    benchmark: PathBuf,
    /// What the servers put on disk before they reply
    #[arg(long, value_delimiter = ',', default_value = "always,interval")]
    classes: Vec<Class>,
    /// Connections to all primaries together
    #[arg(long, default_value_t = 51)]
    clients: usize,
    /// Length of each run in seconds
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    seconds: u32,
    /// Rounds
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Write the JSON here instead of after the table
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, Serialize)]
struct Workload {
    name: &'static str,
    /// The name of the test in valkey-benchmark.
    test: &'static str,
    pipeline: u32,
    value_bytes: u32,
}

impl Workload {
    const fn new(name: &'static str, test: &'static str, pipeline: u32, value_bytes: u32) -> Self {
        Self {
            name,
            test,
            pipeline,
            value_bytes,
        }
    }
}

#[derive(Debug, Serialize)]
struct ClusterComparison {
    machine: Machine,
    versions: Versions,
    clients: usize,
    rows: Vec<WorkloadRuns>,
}

#[derive(Debug, Serialize)]
struct WorkloadRuns {
    workload: Workload,
    class: Class,
    runs: Runs<ClusterRun>,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
struct ClusterRun {
    operations_per_s: f64,
    p99_ms: f64,
    cpu_us_per_operation: f64,
}

/// One of the two running clusters.
struct ClusterSide<'a> {
    contender: Contender,
    servers: &'a dyn Target,
    /// A port for cluster clients.
    seed: SocketAddr,
}

/// Measures the comparison.
///
/// # Errors
/// See the module.
pub(crate) fn measure(args: &CompareClusterArgs) -> Result<Findings> {
    ensure!(args.rounds > 0, "at least one round is needed");
    let mut comparison = ClusterComparison {
        machine: Machine::this(),
        versions: Versions::new(),
        clients: args.clients,
        rows: Vec::new(),
    };
    for class in &args.classes {
        measure_class(args, *class, &mut comparison)?;
    }
    let text = table(&comparison.rows).render();
    Findings::new(text, &comparison, args.json.as_deref())
}

fn measure_class(
    args: &CompareClusterArgs,
    class: Class,
    comparison: &mut ClusterComparison,
) -> Result<()> {
    let binaries = Binaries::of_node(&args.node).with_peer(&args.valkey);
    let valkey = ValkeyCluster::start(&binaries, class)?;
    let [flag, value] = class.node_arguments();
    let nodes = JoinedNodes::start_spread(&args.node.with(flag, value), PRIMARIES)?;
    let version = Admin::connect(nodes.address())?.info("server", "bailiwick_version")?;
    comparison.versions = Versions::from([
        (Contender::Valkey, valkey.version()?),
        (Contender::Bailiwick, version.unwrap_or_default()),
    ]);
    let sides = [
        ClusterSide {
            contender: Contender::Valkey,
            servers: &valkey,
            seed: valkey.address(),
        },
        ClusterSide {
            contender: Contender::Bailiwick,
            servers: &nodes,
            seed: nodes.redirecting_address(),
        },
    ];
    for workload in WORKLOADS {
        let mut runs = Runs::new();
        for round in 1..=args.rounds {
            for side in in_turn(&sides, round) {
                let run =
                    measure_run(args, side, workload).map_err(|it| side.servers.explain(it))?;
                let (name, rate) = (side.contender.name(), run.operations_per_s);
                eprintln!(
                    "{round}/{} {} {name}: {rate:.0}/s",
                    args.rounds, workload.name
                );
                runs.add(side.contender, run);
            }
        }
        comparison.rows.push(WorkloadRuns {
            workload,
            class,
            runs,
        });
    }
    Ok(())
}

fn measure_run(
    args: &CompareClusterArgs,
    side: &ClusterSide<'_>,
    workload: Workload,
) -> Result<ClusterRun> {
    interrupt::check()?;
    let mut command = Command::new(&args.benchmark);
    command
        .args([
            "--cluster",
            "--csv",
            "-t",
            workload.test,
            "-r",
            KEYS_PER_SLOT,
        ])
        .args(["-p", &side.seed.port().to_string()])
        .args(["-c", &args.clients.to_string()])
        .args(["-P", &workload.pipeline.to_string()])
        .args(["-d", &workload.value_bytes.to_string()])
        .args(["--duration", &args.seconds.to_string()]);
    let before = cpu_time(side.servers)?;
    let output =
        (command.output()).with_context(|| format!("cannot run {}", args.benchmark.display()))?;
    std::thread::sleep(AFTERMATH);
    let cpu = cpu_time(side.servers)?.saturating_sub(before);
    let [text, errors] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    let is_clean = output.status.success() && !errors.contains("Error from server");
    let run = parse_run(&text, cpu / args.seconds).filter(|_| is_clean);
    run.with_context(|| {
        format!(
            "valkey-benchmark failed in {}: {text}{errors}",
            workload.name
        )
    })
}

fn cpu_time(servers: &dyn Target) -> Result<Duration> {
    let pids = servers.pids().into_iter();
    pids.map(|pid| Ok(ProcessClock::of(pid)?.read()?)).sum()
}

/// Reads the table of valkey-benchmark, which follows its description of the cluster.
fn parse_run(output: &str, cpu_per_s: Duration) -> Option<ClusterRun> {
    let mut rows = output.lines().filter(|it| it.starts_with('"'));
    let (head, figures) = (rows.next()?, rows.next()?);
    let column = |name: &str| {
        let mut cells = head.split(',').zip(figures.split(','));
        let (_, cell) = cells.find(|(title, _)| title.trim_matches('"') == name)?;
        cell.trim_matches('"').parse::<f64>().ok()
    };
    let operations_per_s = column("rps")?;
    Some(ClusterRun {
        operations_per_s,
        p99_ms: column("p99_latency_ms")?,
        cpu_us_per_operation: cpu_per_s.as_secs_f64() * 1e6 / operations_per_s,
    })
}

fn table(rows: &[WorkloadRuns]) -> Table {
    let head = [
        "workload",
        "class",
        "valkey kop/s",
        "bailiwick kop/s",
        "rate",
        "p99",
        "CPU time",
    ];
    let mut table = Table::new(2, &head);
    for row in rows {
        let rates = row.runs.by(|it| it.operations_per_s / 1e3);
        let over_valkey = |runs: &Runs<f64>| times(runs.ours_over(Contender::Valkey));
        table.row(vec![
            row.workload.name.to_owned(),
            row.class.name().to_owned(),
            figure(rates.median(Contender::Valkey), 1),
            figure(rates.median(Contender::Bailiwick), 1),
            over_valkey(&rates),
            over_valkey(&row.runs.by(|it| it.p99_ms)),
            over_valkey(&row.runs.by(|it| it.cpu_us_per_operation)),
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_figures_are_found_by_their_titles() {
        let output = "Cluster has 3 primary nodes:\n\n\"test\",\"rps\",\"p95_latency_ms\",\
                      \"p99_latency_ms\"\n\"SET\",\"2000.00\",\"1.5\",\"4.25\"\n";
        let expected = ClusterRun {
            operations_per_s: 2000.0,
            p99_ms: 4.25,
            cpu_us_per_operation: 250.0,
        };
        let cpu_per_s = Duration::from_millis(500);
        assert_eq!(parse_run(output, cpu_per_s), Some(expected));
        assert_eq!(parse_run("Invalid option \"--duration\"", cpu_per_s), None);
    }
}
