//! `compare etcd`: three bailiwick nodes beside three members of etcd, durable, on this machine.
//!
//! Rounds alternate between the systems, and in each round only one of them runs, from an empty
//! directory on the same disk, so that neither pays for the other's heartbeats. All clients talk
//! to the leader, which is the shortest way in both. What is compared is the median of the ratios
//! within rounds; the processor time is that of all three processes, while that of the
//! load generator is shown but not counted.
//!
//! For SET there is also the floor: two bare processes that do nothing but sync a majority.
//!
//! How it fails: a refusal, a read that finds nothing, a leader that changes under way, or a
//! server that ends stops the comparison.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde::Serialize;

use crate::cluster::Cluster;
use crate::cpu::{ProcessClock, SETTLE, Ticks};
use crate::etcd::{EtcdLoad, EtcdProgram, Members};
use crate::findings::Findings;
use crate::load::{Generator, LoadOutcome, LoadSpec};
use crate::node_program::NodeProgram;
use crate::report::{Machine, Table, figure, times};
use crate::requests::{KeyOrder, Mix, Shape};
use crate::rounds::{Contender, ROUNDS, Runs, Versions, in_turn};
use crate::schedule::Stop;
use crate::servers::Server;
use crate::stats::Figures;
use crate::timed::figures;

const FILL_CLIENTS: usize = 100;

/// What a test does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
enum Test {
    /// Reads of keys that exist.
    Get,
    /// Overwrites of keys that exist.
    Set,
}

impl Test {
    fn name(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Set => "set",
        }
    }

    fn mix(self) -> Mix {
        match self {
            Self::Get => Mix::Get,
            Self::Set => Mix::Set,
        }
    }
}

/// The arguments of `compare etcd`.
#[derive(Debug, clap::Args)]
pub(crate) struct CompareEtcdArgs {
    #[command(flatten)]
    node: NodeProgram,
    #[command(flatten)]
    etcd: EtcdProgram,
    /// Numbers of clients, each with one request in flight
    #[arg(long, value_delimiter = ',', default_value = "1,50,500")]
    clients: Vec<usize>,
    /// Connections that the clients of etcd share; bailiwick's have one each
    #[arg(long, default_value_t = 1)]
    etcd_connections: usize,
    /// Operations
    #[arg(long, value_delimiter = ',', default_value = "set,get")]
    tests: Vec<Test>,
    /// Length of each value
    #[arg(long, default_value_t = 64)]
    value_bytes: usize,
    /// Keys loaded before and used at random in the runs
    #[arg(long, default_value_t = 10_000)]
    keys: u64,
    /// Length of each run in seconds
    #[arg(long, default_value_t = 2.0)]
    seconds: f64,
    /// Length of the warm-up before each run in seconds
    #[arg(long, default_value_t = 0.5)]
    warm_up: f64,
    /// Rounds, in each of which either system is started afresh
    #[arg(long, default_value_t = ROUNDS)]
    rounds: usize,
    /// Write the JSON here instead of after the table
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

/// Everything measured, as it goes to JSON.
#[derive(Debug, Serialize)]
struct Comparison {
    machine: Machine,
    versions: Versions,
    etcd_connections: usize,
    value_bytes: usize,
    keys: u64,
    rows: Vec<Row>,
}

/// One test with one number of clients.
#[derive(Debug, Serialize)]
struct Row {
    test: Test,
    clients: usize,
    runs: Runs<Figures>,
}

/// Measures the comparison.
///
/// # Errors
/// See the module.
pub(crate) fn measure(args: &CompareEtcdArgs) -> Result<Findings> {
    ensure!(args.rounds > 0, "at least one round is needed");
    let mut comparison = Comparison {
        machine: Machine::this(),
        versions: Versions::new(),
        etcd_connections: args.etcd_connections,
        value_bytes: args.value_bytes,
        keys: args.keys,
        rows: rows(args),
    };
    for round in 1..=args.rounds {
        for start in in_turn([System::etcd, System::floor, System::bailiwick], round) {
            let system = start(args)?;
            let outcome = measure_round(args, &system, round, &mut comparison);
            outcome.map_err(|error| system.explain(error))?;
        }
    }
    let text = table(&comparison.rows).render();
    Findings::new(text, &comparison, args.json.as_deref())
}

fn rows(args: &CompareEtcdArgs) -> Vec<Row> {
    let mut rows = Vec::new();
    for &test in &args.tests {
        rows.extend(args.clients.iter().map(|clients| Row::new(test, *clients)));
    }
    rows
}

fn measure_round(
    args: &CompareEtcdArgs,
    system: &System,
    round: usize,
    comparison: &mut Comparison,
) -> Result<()> {
    let who = system.contender();
    if let Some(version) = system.version()? {
        comparison.versions.insert(who, version);
    }
    let fill = shape(args, Mix::Set, KeyOrder::Sequential, 1);
    system
        .connect(args, FILL_CLIENTS, fill)?
        .run(&Stop::Requests(args.keys))?;
    let takes_part = |row: &&mut Row| who != Contender::Floor || row.test == Test::Set;
    for row in comparison.rows.iter_mut().filter(takes_part) {
        let figures = measure_run(args, system, row.test, row.clients, round as u64)?;
        eprintln!(
            "{round}/{} {} {} clients {}: {:.0}/s, {:.1} us of processor per operation",
            args.rounds,
            row.test.name(),
            row.clients,
            who.name(),
            figures.operations_per_s,
            figures.server_cpu_ns_per_operation / 1e3,
        );
        row.runs.add(who, figures);
    }
    Ok(())
}

fn measure_run(
    args: &CompareEtcdArgs,
    system: &System,
    test: Test,
    clients: usize,
    seed: u64,
) -> Result<Figures> {
    let shape = shape(args, test.mix(), KeyOrder::Random, seed);
    let mut load = system.connect(args, clients, shape)?;
    load.run(&Stop::After(Duration::try_from_secs_f64(args.warm_up)?))?;
    let clocks = system.clocks()?;
    let (cpu_before, ticks) = (settled_sum(&clocks)?, Ticks::of(&clocks)?);
    let outcome = load.run(&Stop::After(Duration::try_from_secs_f64(args.seconds)?))?;
    let cpu = settled_sum(&clocks)?.saturating_sub(cpu_before);
    system.check_leader()?;
    Ok(Figures {
        server_kernel_share: Ticks::of(&clocks)?.kernel_share_since(&ticks),
        ..figures(&outcome, cpu)?
    })
}

fn settled_sum(clocks: &[ProcessClock]) -> Result<Duration> {
    std::thread::sleep(SETTLE);
    clocks.iter().map(|clock| Ok(clock.read()?)).sum()
}

fn shape(args: &CompareEtcdArgs, mix: Mix, order: KeyOrder, seed: u64) -> Shape {
    Shape {
        mix,
        order,
        keys: args.keys,
        key_bytes: 16,
        value_bytes: args.value_bytes,
        seed,
    }
}

/// One running system.
enum System {
    Etcd(Members),
    Floor { leader: Server, follower: Server },
    Bailiwick { cluster: Cluster, leader: usize },
}

impl System {
    fn etcd(args: &CompareEtcdArgs) -> Result<Self> {
        Members::start(&args.etcd.etcd, || args.node.disk_dir()).map(Self::Etcd)
    }

    fn floor(args: &CompareEtcdArgs) -> Result<Self> {
        let dir = args.node.parent_dir();
        let follower = Server::start_logging_floor(&dir, None)?;
        let leader = Server::start_logging_floor(&dir, Some(&follower))?;
        Ok(Self::Floor { leader, follower })
    }

    fn bailiwick(args: &CompareEtcdArgs) -> Result<Self> {
        let mut cluster = Cluster::start(&args.node, &["--fsync", "always"])?;
        let leader = cluster.wait_for_leader()?;
        Ok(Self::Bailiwick { cluster, leader })
    }

    fn contender(&self) -> Contender {
        match self {
            Self::Etcd(_) => Contender::Etcd,
            Self::Floor { .. } => Contender::Floor,
            Self::Bailiwick { .. } => Contender::Bailiwick,
        }
    }

    fn version(&self) -> Result<Option<String>> {
        Ok(match self {
            Self::Etcd(members) => Some(members.version().to_owned()),
            Self::Floor { .. } => None,
            Self::Bailiwick { cluster, .. } => Some(cluster.version()?),
        })
    }

    fn connect(&self, args: &CompareEtcdArgs, clients: usize, shape: Shape) -> Result<Load> {
        let address = match self {
            Self::Etcd(members) => {
                return EtcdLoad::connect(members.leader(), args.etcd_connections, clients, shape)
                    .map(|load| Load::Etcd(Box::new(load)));
            }
            Self::Floor { leader, .. } => leader.address(),
            Self::Bailiwick { cluster, leader } => cluster.address(*leader),
        };
        let (pipeline, rate) = (1, None);
        let spec = LoadSpec {
            address,
            clients,
            pipeline,
            rate,
            shape,
        };
        Generator::connect(spec).map(|load| Load::Resp(Box::new(load)))
    }

    fn clocks(&self) -> Result<Vec<ProcessClock>> {
        match self {
            Self::Etcd(members) => members.clocks(),
            Self::Floor { leader, follower } => Ok(vec![leader.clock()?, follower.clock()?]),
            Self::Bailiwick { cluster, .. } => cluster.clocks(),
        }
    }

    fn check_leader(&self) -> Result<()> {
        match self {
            Self::Etcd(members) => members.check_leader(),
            Self::Floor { .. } => Ok(()),
            Self::Bailiwick { cluster, leader } => {
                let now = cluster.view(*leader)?.leader;
                ensure!(now == Some(*leader), "bailiwick has changed its leader");
                Ok(())
            }
        }
    }

    fn explain(&self, error: anyhow::Error) -> anyhow::Error {
        match self {
            Self::Etcd(members) => members.explain(error),
            Self::Floor { leader, .. } => leader.explain(error),
            Self::Bailiwick { cluster, .. } => cluster.explain(error),
        }
    }
}

/// Clients of one system.
enum Load {
    Etcd(Box<EtcdLoad>),
    Resp(Box<Generator>),
}

impl Load {
    fn run(&mut self, stop: &Stop) -> Result<LoadOutcome> {
        let outcome = match self {
            Self::Etcd(load) => load.run(stop),
            Self::Resp(load) => load.run(stop),
        }?;
        ensure!(
            outcome.operations > 0,
            "the run was too short for a single request"
        );
        Ok(outcome)
    }
}

impl Row {
    fn new(test: Test, clients: usize) -> Self {
        Self {
            test,
            clients,
            runs: Runs::new(),
        }
    }

    /// Bailiwick over etcd, the median over rounds.
    fn ratio(&self) -> Figures {
        Figures::median_ratio(
            self.runs.of(Contender::Bailiwick),
            self.runs.of(Contender::Etcd),
        )
    }

    fn names(&self, what: &str) -> Vec<String> {
        let clients = self.clients.to_string();
        [self.test.name(), &clients, what]
            .map(str::to_owned)
            .to_vec()
    }
}

fn table(rows: &[Row]) -> Table {
    let head = [
        "test",
        "clients",
        "system",
        "kop/s",
        "p50 us",
        "p99 us",
        "cpu us/op",
        "in kernel",
        "load us/op",
    ];
    let mut table = Table::new(3, &head);
    for row in rows {
        for who in row.runs.contenders() {
            let figures = Figures::median(row.runs.of(who));
            let mut cells = row.names(who.name());
            cells.extend([
                figure(figures.operations_per_s / 1e3, 1),
                figure(figures.p50_us, 0),
                figure(figures.p99_us, 0),
                figure(figures.server_cpu_ns_per_operation / 1e3, 1),
                figure(
                    figures.server_cpu_ns_per_operation * figures.server_kernel_share / 1e3,
                    1,
                ),
                figure(figures.generator_cpu_ns_per_operation / 1e3, 1),
            ]);
            table.row(cells);
        }
        let (floor, etcd) = (row.runs.of(Contender::Floor), row.runs.of(Contender::Etcd));
        if !floor.is_empty() {
            let ratio = Figures::median_ratio(floor, etcd);
            let mut cells = row.names("floor/etcd");
            cells.extend([ratio.operations_per_s, ratio.p50_us, ratio.p99_us].map(times));
            let cpu = times(ratio.server_cpu_ns_per_operation);
            cells.extend([cpu, String::new(), String::new()]);
            table.row(cells);
        }
        let ratio = row.ratio();
        let mut cells = row.names("ratio");
        cells.extend([ratio.operations_per_s, ratio.p50_us, ratio.p99_us].map(times));
        let cpu = ratio.server_cpu_ns_per_operation;
        let ours = Figures::median(row.runs.of(Contender::Bailiwick));
        cells.extend([
            times(cpu),
            times(cpu * ours.server_kernel_share),
            String::new(),
        ]);
        table.row(cells);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(test: Test, clients: usize, p50_us: f64, cpu_ns: f64) -> Row {
        let figures = |p50_us, server_cpu_ns_per_operation| Figures {
            p50_us,
            server_cpu_ns_per_operation,
            ..Figures::median(&[])
        };
        let mut row = Row::new(test, clients);
        row.runs.add(Contender::Etcd, figures(1000.0, 1000.0));
        row.runs.add(Contender::Bailiwick, figures(p50_us, cpu_ns));
        row
    }

    #[test]
    fn the_table_has_the_ratio_to_etcd() {
        let text = table(&[row(Test::Set, 50, 1.0, 81.0)]).render();
        assert!(text.contains("0.081x"), "{text}");
    }
}
