//! `shapes`: what it costs to divide keys between groups.
//!
//! Each workload gets new servers of all shapes, which make their runs in turns.
//!
//! How it fails: an error fails one workload on one shape. The others go on, and the command fails
//! after its report.

mod ceiling;
mod table;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bailiwick_harness::slots::{held_slots, holder_of, slot_of};
use clap::builder::PossibleValuesParser;

use self::table::{ClusterShape, ShapeRow};
use super::round::Entrant;
use super::workloads::{SHAPE_WORKLOADS, Workload};
use crate::admin::Admin;
use crate::interrupt;
use crate::meter::Meter;
use crate::node_program::NodeProgram;
use crate::procfs;
use crate::report::{self, Machine};
use crate::rounds::{Contender, in_turn};
use crate::scale::{JoinedNodes, connect, start_sharded};
use crate::schedule::Stop;
use crate::servers::Class;
use crate::target::{Leader, Target};
use crate::template::Names;
use crate::timed::figures;

const WARM_UP: Duration = Duration::from_millis(100);

/// The arguments of `shapes`.
#[derive(Debug, clap::Args)]
pub(crate) struct ShapesArgs {
    #[command(flatten)]
    node: NodeProgram,
    /// Workloads [default: all]
    #[arg(
        long,
        value_name = "NAME",
        value_delimiter = ',',
        value_parser = PossibleValuesParser::new(SHAPE_WORKLOADS.map(|workload| workload.name))
    )]
    workloads: Vec<String>,
    /// What must be on disk before a reply
    #[arg(long, default_value = "always")]
    class: Class,
    /// Length of each run in seconds
    #[arg(long, default_value_t = 2.0)]
    seconds: f64,
    /// Runs of each workload on each shape
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Write the JSON here instead of after the table
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

/// Measures, prints and writes the medians.
///
/// # Errors
/// See the module.
pub(crate) fn run(args: &ShapesArgs) -> Result<()> {
    ensure!(args.rounds > 0, "at least one round is needed");
    let stop = Stop::After(Duration::try_from_secs_f64(args.seconds)?);
    let mut rows = Vec::new();
    for workload in &SHAPE_WORKLOADS {
        if args.workloads.is_empty() || args.workloads.iter().any(|it| it == workload.name) {
            rows.extend(measure(args, workload, &stop)?);
        }
    }
    let data = serde_json::json!({ "machine": Machine::this(), "class": args.class, "rows": rows });
    println!("{}", table::ceilings(&rows).render());
    report::publish(&table::overview(&rows), &data, args.json.as_deref())?;
    let failed = rows.iter().filter(|row| row.error.is_some()).count();
    ensure!(failed == 0, "{failed} of {} rows failed", rows.len());
    Ok(())
}

/// Returns a row for each shape. Fails only on an interrupt.
fn measure(args: &ShapesArgs, workload: &Workload, stop: &Stop) -> Result<[ShapeRow; 4]> {
    let mut entrants = ClusterShape::ALL.map(|shape| start(args, shape, workload));
    let mut rows = ClusterShape::ALL.map(|shape| ShapeRow::new(workload, shape));
    for round in 1..=args.rounds {
        eprintln!("{round}/{} {}", args.rounds, workload.name);
        for (entrant, row) in in_turn(entrants.iter_mut().zip(&mut rows), round) {
            let Ok(running) = entrant else { continue };
            if let Err(error) = add_run(row, running, workload, stop, round as u64) {
                // This stops its servers, whose unfinished work would slow down the others.
                *entrant = Err(error);
            }
        }
        interrupt::check()?;
    }
    for (entrant, row) in entrants.iter().zip(&mut rows) {
        if let Err(error) = entrant {
            eprintln!("{} failed on {}: {error:#}", row.workload, row.shape.name());
            row.runs.clear();
            row.threads.clear();
            row.error = Some(format!("{error:#}"));
        }
    }
    Ok(rows)
}

/// Starts the servers of a shape, and fills them.
fn start(args: &ShapesArgs, shape: ClusterShape, workload: &Workload) -> Result<Entrant> {
    interrupt::check()?;
    let target: Box<dyn Target> = match shape {
        ClusterShape::Node => Box::new(start_sharded(&args.node, args.class, 1)?),
        ClusterShape::Shards => Box::new(start_sharded(&args.node, args.class, 2)?),
        ClusterShape::Group => Box::new(Leader::start(&args.node, args.class)?),
        ClusterShape::Spread => {
            let [flag, value] = args.class.node_arguments();
            Box::new(JoinedNodes::start_spread(&args.node.with(flag, value), 3)?)
        }
    };
    let mut entrant = Entrant::new(Contender::Bailiwick, target, None);
    entrant.names = name_key_apart(shape, entrant.target.address())?;
    entrant.fill(workload)?;
    Ok(entrant)
}

fn add_run(
    row: &mut ShapeRow,
    entrant: &Entrant,
    workload: &Workload,
    stop: &Stop,
    seed: u64,
) -> Result<()> {
    let target = &*entrant.target;
    let read_threads = || Vec::from_iter(target.pids().into_iter().map(procfs::thread_times));
    let mut meter = Meter::warm_up(target, entrant.connect(workload, seed)?, WARM_UP)?;
    let (surplus_before, before) = (surplus_of_batches(target.address())?, read_threads());
    let (outcome, cpu) = meter.slice(stop)?;
    let threads = ceiling::costs_between(&before, &read_threads(), outcome.operations);
    // A run on keys that have come together would flatter the shape.
    let names = name_key_apart(row.shape, entrant.target.address())?;
    ensure!(
        names == entrant.names || !workload.commands.contains("@apart"),
        "slots have moved, so the keys may be in one group"
    );
    row.uses_batches |= surplus_of_batches(target.address())? > surplus_before;
    row.runs.push(figures(&outcome, cpu)?);
    row.threads.push(threads);
    Ok(())
}

/// The number of two-phase batches that a node has coordinated, minus that of its joint commits.
fn surplus_of_batches(address: SocketAddr) -> Result<i64> {
    let mut admin = Admin::connect(address)?;
    let mut count = |field| -> Result<i64> {
        let figure = admin.info("transactions", field)?;
        Ok(figure.map_or(Ok(0), |it| it.parse())?)
    };
    Ok(count("transaction_batches")? - count("transaction_joint_commits")?)
}

/// Defines `@apart`: a key of another group than `orders`, if the shape has several.
fn name_key_apart(shape: ClusterShape, address: SocketAddr) -> Result<Names> {
    let mut keys = (0..100).map(|number| format!("due:{number}"));
    let key = if shape.baseline().is_some() {
        let ranges = held_slots(&mut connect(address)?, "")?;
        let taken = holder_of(&ranges, slot_of("orders"));
        keys.find(|key| holder_of(&ranges, slot_of(key)) != taken)
    } else {
        keys.next()
    };
    let key = key.context("all keys are in one group")?;
    Ok(vec![("@apart".to_owned(), key)])
}
