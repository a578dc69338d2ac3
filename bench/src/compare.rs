//! `compare redis` and `compare self`: bailiwick beside its peers or beside another setup of
//! itself, on the same workloads with the same durability.
//!
//! After a short warm-up, the servers get a workload in turns, a slice each, so that a slow phase
//! of the machine meets them all. What is compared is the median of the ratios within rounds. A
//! second process of the first peer, its twin, shows how far two equal servers differ.
//!
//! A sustained run is one slice, on a server that has no other run.
//!
//! How it fails: an error reply, a GET that misses, or a server that ends stops the comparison;
//! a comparison with failed requests in it would compare nothing.

mod round;
pub(crate) mod shapes;
mod tables;
mod workloads;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::builder::{PossibleValuesParser, TypedValueParser};
use serde::Serialize;

use self::round::{Entrant, Turns};
use self::tables::Row;
pub(crate) use self::workloads::POPPING;
use self::workloads::{WORKLOADS, Workload};
use crate::findings::Findings;
use crate::lineup::{Lineup, Programs};
use crate::node_program::NodeProgram;
use crate::report::Machine;
use crate::rounds::{Contender, ROUNDS, Runs, Versions, in_turn};
use crate::schedule::Stop;
use crate::servers::{Binaries, Class, Kind, Server};
use crate::stats::Figures;
use crate::target::{Leader, Target};
use crate::tls::Tls;

/// The arguments of `compare redis`.
#[derive(Debug, clap::Args)]
pub(crate) struct CompareArgs {
    #[command(flatten)]
    programs: Programs,
    /// Use TLS, with the same certificate and cipher suite on all servers
    #[arg(long)]
    tls: bool,
    /// What must be on disk before a reply
    #[arg(long, value_delimiter = ',', default_value = "memory")]
    classes: Vec<Class>,
    #[command(flatten)]
    plan: Plan,
}

/// The arguments of `compare self`.
#[derive(Debug, clap::Args)]
pub(crate) struct SelfArgs {
    #[command(flatten)]
    node: NodeProgram,
    /// A node alone, or the leader of three
    #[arg(long, default_value = "1", value_parser = node_counts())]
    nodes: usize,
    /// The program of the base [default: the same]
    #[arg(long, value_name = "PATH")]
    base: Option<PathBuf>,
    /// One argument for the base, which gets no --bailiwick-arg; may be repeated
    #[arg(long, value_name = "ARG", allow_hyphen_values = true)]
    base_arg: Vec<String>,
    /// Nodes of the base [default: the same]
    #[arg(long, value_parser = node_counts())]
    base_nodes: Option<usize>,
    /// Keys of the base [default: the same]
    #[arg(long)]
    base_keys: Option<u64>,
    /// What must be on disk before a reply
    #[arg(long, value_delimiter = ',', default_value = "interval")]
    classes: Vec<Class>,
    #[command(flatten)]
    plan: Plan,
}

/// Parses a number of nodes: one or three.
pub(crate) fn node_counts() -> impl TypedValueParser<Value = usize> {
    PossibleValuesParser::new(["1", "3"]).try_map(|count| count.parse::<usize>())
}

/// What is measured, for how long, and where it is written.
#[derive(Debug, Serialize, clap::Args)]
struct Plan {
    /// Workloads [default: all]
    #[arg(
        long,
        value_name = "NAME",
        value_delimiter = ',',
        value_parser = PossibleValuesParser::new(WORKLOADS.map(|workload| workload.name))
    )]
    workloads: Vec<String>,
    /// Connections [default: the workload's]
    #[arg(long)]
    clients: Option<usize>,
    /// Operations in flight per connection [default: the workload's]
    #[arg(long)]
    pipeline: Option<u64>,
    /// Keys [default: the workload's]
    #[arg(long)]
    keys: Option<u64>,
    /// Length of each value [default: the workload's]
    #[arg(long)]
    value_bytes: Option<usize>,
    /// Make 3 rounds of uninterrupted runs of 10 s, in which the peers rewrite their logs
    #[arg(long, conflicts_with = "slice_ms")]
    sustained: bool,
    /// Length of each run in seconds
    #[arg(
        long,
        default_value_t = 0.5,
        default_value_if("sustained", "true", "10")
    )]
    seconds: f64,
    /// Length of each run in operations, in one slice
    #[arg(long, conflicts_with = "seconds")]
    requests_per_run: Option<u64>,
    /// Length of a server's turn in milliseconds
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u64).range(1..))]
    slice_ms: u64,
    /// Length of the warm-up before each run in seconds
    #[arg(long, default_value_t = 0.03)]
    warm_up: f64,
    /// Rounds
    #[arg(long, visible_alias = "runs", default_value_t = ROUNDS)]
    #[arg(default_value_if("sustained", "true", "3"))]
    rounds: usize,
    /// Start no twin, and so measure no noise
    #[arg(long)]
    no_twin: bool,
    /// Also run the floor, and print all figures of each server
    #[arg(long)]
    details: bool,
    /// Also write the table here, as Markdown
    #[arg(long, value_name = "FILE")]
    #[serde(skip)]
    markdown: Option<PathBuf>,
    /// Write the JSON here instead of after the table
    #[arg(long, value_name = "FILE")]
    #[serde(skip)]
    json: Option<PathBuf>,
}

/// Everything measured, as it goes to JSON.
#[derive(Debug, Serialize)]
struct Comparison<'a> {
    machine: Machine,
    versions: Versions,
    tls_cipher_suite: Option<String>,
    plan: &'a Plan,
    rows: Vec<Row>,
}

/// Measures bailiwick beside its peers; `peer` says what the program of `--redis` is.
///
/// # Errors
/// See the module.
pub(crate) fn beside_peers(args: &CompareArgs, peer: Contender) -> Result<Findings> {
    let plan = &args.plan;
    let tls = args.tls.then(Tls::generate).transpose()?.map(Arc::new);
    let mut comparison = Comparison::new(plan);
    comparison.tls_cipher_suite = tls.as_deref().map(Tls::cipher_suite);
    for &class in &args.classes {
        // The floor neither syncs nor encrypts.
        let has_floor = plan.details && class != Class::Always && tls.is_none();
        let mut rows = plan.measure(class, has_floor, || {
            let mut lineup = Lineup::start(&args.programs, peer, class, tls.as_ref())?;
            comparison.versions = lineup.versions()?;
            if !plan.no_twin {
                lineup.add_twin(&args.programs, class, tls.as_ref())?;
            }
            if plan.sustained {
                lineup.let_peers_rewrite()?;
            }
            let enter = |(who, server)| Entrant::new(who, Box::<Server>::new(server), plan.keys);
            Ok(lineup.into_servers().map(enter).collect())
        })?;
        comparison.rows.append(&mut rows);
    }
    comparison.findings(false)
}

/// Measures one setup of bailiwick beside another, the base.
///
/// # Errors
/// See the module.
pub(crate) fn beside_itself(args: &SelfArgs) -> Result<Findings> {
    let plan = &args.plan;
    let path = args.base.clone().unwrap_or_else(|| args.node.path());
    let program = NodeProgram::new(&path, &args.base_arg, Some(args.node.parent_dir()));
    let nodes = args.base_nodes.unwrap_or(args.nodes);
    let base = (&program, nodes, args.base_keys.or(plan.keys));
    let ours = (&args.node, args.nodes, plan.keys);
    let mut setups = vec![(Contender::Base, base), (Contender::Bailiwick, ours)];
    setups.extend((!plan.no_twin).then_some((Contender::Twin, base)));
    let mut comparison = Comparison::new(plan);
    for &class in &args.classes {
        let start = |&(who, (program, nodes, keys)): &(_, (&NodeProgram, usize, _))| {
            let target: Box<dyn Target> = match nodes {
                1 => Box::new(Server::start(
                    &Binaries::of_node(program),
                    Kind::Bailiwick,
                    class,
                )?),
                _ => Box::new(Leader::start(program, class)?),
            };
            Ok(Entrant::new(who, target, keys))
        };
        let mut rows = plan.measure(class, false, || setups.iter().map(start).collect())?;
        comparison.rows.append(&mut rows);
    }
    comparison.findings(true)
}

impl Plan {
    /// The workloads that were asked for, changed as asked.
    fn chosen(&self) -> Vec<Workload> {
        let names = &self.workloads;
        let is_wanted = |it: &Workload| names.is_empty() || names.iter().any(|n| n == it.name);
        let changed = |workload: Workload| Workload {
            clients: self.clients.unwrap_or(workload.clients),
            pipeline: self.pipeline.unwrap_or(workload.pipeline),
            value_bytes: self.value_bytes.unwrap_or(workload.value_bytes),
            ..workload
        };
        WORKLOADS
            .into_iter()
            .filter(is_wanted)
            .map(changed)
            .collect()
    }

    fn turns(&self) -> Result<Turns> {
        let length = Duration::try_from_secs_f64(self.seconds)?;
        let slices = length.div_duration_f64(Duration::from_millis(self.slice_ms));
        let slices = slices.round().max(1.0) as u32;
        let (slices, slice) = match self.requests_per_run {
            Some(requests) => (1, Stop::Requests(requests)),
            None if self.sustained => (1, Stop::After(length)),
            None => (slices, Stop::After(length / slices)),
        };
        Ok(Turns {
            warm_up: Duration::try_from_secs_f64(self.warm_up)?,
            slices,
            slice,
        })
    }

    /// Measures the rows of one class; `start` gives the entrants of a round.
    fn measure(
        &self,
        class: Class,
        has_floor: bool,
        mut start: impl FnMut() -> Result<Vec<Entrant>>,
    ) -> Result<Vec<Row>> {
        ensure!(self.rounds > 0, "at least one round is needed");
        let (workloads, turns) = (self.chosen(), self.turns()?);
        let row = |workload: &Workload| Row {
            workload: workload.name,
            class,
            least_rate: workload.least_rate(class),
            runs: Runs::new(),
        };
        let mut rows: Vec<Row> = workloads.iter().map(row).collect();
        for round in 1..=self.rounds {
            let mut entrants = Vec::new();
            for (workload, row) in workloads.iter().zip(&mut rows) {
                let place = format!("{round}/{} {} {}", self.rounds, class.name(), workload.name);
                if entrants.is_empty() {
                    entrants = start()?;
                }
                let runs: Result<Vec<(Contender, Figures)>> = if self.sustained {
                    let run =
                        |it: Entrant| Ok((it.who, it.sustain(workload, &turns, round as u64)?));
                    in_turn(entrants.drain(..), round)
                        .into_iter()
                        .map(run)
                        .collect()
                } else {
                    self.interleave(&mut entrants, workload, has_floor, round)
                };
                let mut rates = Vec::new();
                for (who, run) in runs.context(place.clone())? {
                    rates.push(format!("{} {:.0}/s", who.name(), run.operations_per_s));
                    row.runs.add(who, run);
                }
                rates.sort();
                eprintln!("{place}: {}", rates.join(", "));
            }
        }
        Ok(rows)
    }

    /// Makes one run of each entrant, and of the floor, in slices that take turns.
    fn interleave(
        &self,
        entrants: &mut [Entrant],
        workload: &Workload,
        has_floor: bool,
        round: usize,
    ) -> Result<Vec<(Contender, Figures)>> {
        entrants.iter_mut().try_for_each(|it| it.fill(workload))?;
        let floor = has_floor && workload.suits_floor();
        let floor = floor.then(|| Server::start_floor(workload.value_bytes));
        let floor = floor.transpose()?;
        let floor = floor.map(|it| Entrant::new(Contender::Floor, Box::new(it), self.keys));
        let order = in_turn(entrants.iter().chain(&floor), round);
        let runs = round::measure(&order, workload, &self.turns()?, round as u64)?;
        Ok(order.iter().map(|it| it.who).zip(runs).collect())
    }
}

impl<'a> Comparison<'a> {
    fn new(plan: &'a Plan) -> Self {
        Self {
            machine: Machine::this(),
            versions: Versions::new(),
            tls_cipher_suite: None,
            plan,
            rows: Vec::new(),
        }
    }

    fn findings(&self, is_beside_itself: bool) -> Result<Findings> {
        let overview = tables::overview(&self.rows, is_beside_itself, self.plan.sustained);
        if let Some(path) = &self.plan.markdown {
            let written = std::fs::write(path, overview.markdown());
            written.with_context(|| format!("cannot write {}", path.display()))?;
        }
        let mut text = overview.render();
        if self.plan.details {
            text = format!("{text}\n{}", tables::details(&self.rows));
        }
        if let Some(suite) = &self.tls_cipher_suite {
            text = format!("All servers over TLS, with {suite}\n\n{text}");
        }
        Findings::new(text, self, self.plan.json.as_deref())
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use crate::{Cli, Command, Compare};

    #[test]
    fn workloads_are_chosen_by_name_and_keep_what_no_flag_changes() {
        let line = "bench compare redis --workloads get-64k,set-lone --pipeline 4 --seconds 0.15";
        let Command::Compare(Compare::Redis(args)) = Cli::parse_from(line.split(' ')).command
        else {
            panic!("another command");
        };
        let chosen = args.plan.chosen().into_iter();
        let chosen: Vec<_> = chosen
            .map(|it| (it.name, it.clients, it.pipeline))
            .collect();
        assert_eq!(chosen, [("set-lone", 1, 4), ("get-64k", 20, 4)]);
        assert_eq!(args.plan.turns().unwrap().slices, 3);
    }

    #[test]
    fn sustained_runs_are_long_and_have_one_slice() {
        let line = "bench compare redis --sustained";
        let Command::Compare(Compare::Redis(args)) = Cli::parse_from(line.split(' ')).command
        else {
            panic!("another command");
        };
        let slices = args.plan.turns().unwrap().slices;
        assert_eq!((args.plan.seconds, args.plan.rounds, slices), (10.0, 3, 1));
    }
}
