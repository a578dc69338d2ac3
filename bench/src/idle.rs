//! `idle`: what three nodes spend while nothing is to be done.
//!
//! The same nodes are watched without clients, with workers that wait on empty queues, and with
//! many groups that have all three as members.
//!
//! How it fails: an error reply, a worker that gets a job, or a group that does not answer.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use serde::Serialize;

use crate::admin::Admin;
use crate::cluster::Cluster;
use crate::compare::POPPING;
use crate::load::{Generator, LoadSpec, TICK};
use crate::node_program::NodeProgram;
use crate::report::{self, Table, figure};
use crate::requests::Mix;
use crate::template::Names;
use crate::{interrupt, procfs};

/// Time for what a change sets off, and for each worker's first timeout.
const SETTLING: Duration = Duration::from_secs(3);
/// Further time until groups that were used have ended their threads, and the node has returned
/// the memory of these.
const GROUPS_SETTLING: Duration = Duration::from_secs(7);

/// The arguments of `idle`.
#[derive(Debug, clap::Args)]
pub(crate) struct IdleArgs {
    #[command(flatten)]
    node: NodeProgram,
    /// Connections to the leader that wait in BRPOP, with a timeout of 2 s
    #[arg(long, default_value_t = 2000)]
    workers: usize,
    /// Groups in addition to the root group
    #[arg(long, default_value_t = 200)]
    groups: usize,
    /// For how long each situation is watched; quiet groups take a turn every thirty seconds
    #[arg(long, default_value_t = 30.0)]
    seconds: f64,
    /// Write the JSON here instead of after the table
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

/// One situation; each figure is that of the node where it is highest.
#[derive(Debug, Serialize)]
struct Row {
    situation: String,
    percent_of_a_core: f64,
    logged_bytes_per_s: f64,
    threads: usize,
}

/// Measures, prints and writes the costs.
///
/// # Errors
/// See the module.
pub(crate) fn run(args: &IdleArgs) -> Result<()> {
    let mut cluster = Cluster::start(&args.node, &[])?;
    let rows = measure(args, &mut cluster).map_err(|error| cluster.explain(error))?;
    let mut table = Table::new(1, &["situation", "% of a core", "logged B/s", "threads"]);
    for row in &rows {
        table.row(vec![
            row.situation.clone(),
            figure(row.percent_of_a_core, 1),
            figure(row.logged_bytes_per_s, 0),
            row.threads.to_string(),
        ]);
    }
    report::publish(&table, &rows, args.json.as_deref())
}

fn measure(args: &IdleArgs, cluster: &mut Cluster) -> Result<Vec<Row>> {
    let length = Duration::try_from_secs_f64(args.seconds)?;
    let leader = cluster.wait_for_leader()?;
    let address = cluster.address(leader);
    let mut rows = vec![watch(cluster, "no clients".to_owned(), length, sleep)?];
    if args.workers > 0 {
        let spec = LoadSpec::at_random(address, args.workers, Mix::Get, (1, 1));
        let workers = Generator::connect(spec)?;
        let mut workers = workers.with_workers(args.workers, POPPING, &Names::new(), false)?;
        let situation = format!("{} workers", args.workers);
        rows.push(watch(cluster, situation, length, |time| {
            workers.idle(time)
        })?);
    }
    if args.groups > 0 {
        let mut admin = Admin::connect(address)?;
        for group in 0..args.groups {
            interrupt::check()?;
            let name = format!("idle-{group}");
            admin.ask(&["GROUP", "CREATE", &name, "NODES", "1", "2", "3"])?;
            admin.ask(&["PREFIX", "CREATE", &format!("{name}:"), "GROUP", &name])?;
        }
        // A group that has never had a leader would be idle too cheaply.
        for group in 0..args.groups {
            admin.ask(&["SET", &format!("idle-{group}:key"), "value"])?;
        }
        sleep(GROUPS_SETTLING)?;
        rows.push(watch(
            cluster,
            format!("{} groups", args.groups),
            length,
            sleep,
        )?);
    }
    Ok(rows)
}

/// `pass` lets a time go by.
fn watch(
    cluster: &Cluster,
    situation: String,
    length: Duration,
    mut pass: impl FnMut(Duration) -> Result<()>,
) -> Result<Row> {
    let logged = || -> Result<Vec<f64>> {
        let of = |place| {
            let mut admin = Admin::connect(cluster.address(place))?;
            let bytes = admin.info("all", "log_bytes_appended")?;
            Ok(bytes
                .context("INFO without 'log_bytes_appended'")?
                .parse()?)
        };
        cluster.places().map(of).collect()
    };
    let cpu = || -> Result<Vec<f64>> {
        let of = |place| Ok(cluster.clock(place)?.read()?.as_secs_f64());
        cluster.places().map(of).collect()
    };
    pass(SETTLING)?;
    let (logged_before, cpu_before, start) = (logged()?, cpu()?, Instant::now());
    pass(length)?;
    let seconds = start.elapsed().as_secs_f64();
    let highest_rate = |before: &[f64], after: Vec<f64>| {
        let rises = after
            .iter()
            .zip(before)
            .map(|(after, before)| after - before);
        rises.fold(0.0, f64::max) / seconds
    };
    let threads = |pid| procfs::threads_at_work(pid).len();
    Ok(Row {
        situation,
        percent_of_a_core: 100.0 * highest_rate(&cpu_before, cpu()?),
        logged_bytes_per_s: highest_rate(&logged_before, logged()?),
        threads: cluster.pids().into_iter().map(threads).max().unwrap_or(0),
    })
}

fn sleep(time: Duration) -> Result<()> {
    let start = Instant::now();
    while start.elapsed() < time {
        interrupt::check()?;
        std::thread::sleep(TICK);
    }
    Ok(())
}
