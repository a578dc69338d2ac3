//! `directory`: how fast prefixes are created, and how soon running and joining nodes know them.
//!
//! Three nodes form the root group, and a fourth one belongs to no group. While the fourth is down,
//! clients create many prefixes; then it starts with an empty data directory, pulls the signed
//! records from the others, checks each of them, and the clock stops when it knows all. Shown
//! beside it is how long after the last order the nodes that were up knew all. With `--hand-out`,
//! the prefixes go to a second group, and a client calls `DBSIZE` meanwhile.
//!
//! How it fails: nodes that do not know all by `--limit`, or end.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde::Serialize;

use crate::admin::Admin;
use crate::cluster::{Cluster, Place, Plan};
use crate::interrupt;
use crate::node_program::NodeProgram;
use crate::report::{self, Machine, Table, figure};

const GROUP: &str = "root";
/// The group that gets the prefixes with `--hand-out`.
const OTHER_GROUP: &str = "other";

/// The members of the root group, and the node that joins.
const MEMBERS: usize = 3;
const JOINER: Place = MEMBERS;

/// Between two looks at how much a node knows.
const LOOK: Duration = Duration::from_millis(10);
/// Between two listings, whose cost grows with the number of prefixes.
const LIST: Duration = Duration::from_millis(200);

/// The arguments of `directory`.
#[derive(Debug, clap::Args)]
pub(crate) struct DirectoryArgs {
    #[command(flatten)]
    node: NodeProgram,
    /// Prefixes that there are
    #[arg(long, default_value_t = 100_000)]
    prefixes: u64,
    /// Connections that create them
    #[arg(long, default_value_t = 32)]
    clients: usize,
    /// Give the prefixes to another group
    #[arg(long)]
    hand_out: bool,
    /// How often the node joins
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// The longest time of a round in seconds
    #[arg(long, default_value_t = 300.0)]
    limit: f64,
    /// Write the JSON here instead of after the table
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

/// Everything measured, as it goes to JSON.
#[derive(Debug, Serialize)]
struct Report {
    machine: Machine,
    bailiwick_version: String,
    prefixes: u64,
    create_s: f64,
    /// From the last order until all members knew all.
    spread_s: f64,
    created_per_s: f64,
    /// Only with `--hand-out`.
    listings: Option<Listings>,
    rounds: Vec<Round>,
}

/// The calls of `DBSIZE` while the prefixes moved.
#[derive(Debug, Default, Serialize)]
struct Listings {
    calls: u64,
    failed: u64,
    longest_s: f64,
}

/// One time of joining.
#[derive(Clone, Copy, Debug, Serialize)]
struct Round {
    /// From the start of the process until it knows all.
    join_s: f64,
    /// Until it answers, which is part of that.
    listening_s: f64,
    /// Processor time of the node that joins, meanwhile.
    cpu_s: f64,
}

/// Measures, prints and writes the times.
///
/// # Errors
/// See the module.
pub(crate) fn run(args: &DirectoryArgs) -> Result<()> {
    ensure!(args.rounds > 0, "the node has to join at least once");
    ensure!(args.clients > 0, "somebody has to create the prefixes");
    let mut plan = Plan {
        nodes: MEMBERS + 1,
        groups: vec![(GROUP, (0..MEMBERS).collect())],
        prefixes: Vec::new(),
    };
    if args.hand_out {
        plan.groups.push((OTHER_GROUP, (0..MEMBERS).collect()));
    }
    let mut cluster = Cluster::start_as(&plan, &args.node, &[])?;
    let outcome = measure(args, &mut cluster);
    let report = outcome.map_err(|error| cluster.explain(error))?;
    println!("{}", creation_table(&report).render());
    report::publish(&table(&report), &report, args.json.as_deref())
}

fn measure(args: &DirectoryArgs, cluster: &mut Cluster) -> Result<Report> {
    let leader = cluster.wait_for_leader_of(GROUP)?;
    if args.hand_out {
        cluster.wait_for_leader_of(OTHER_GROUP)?;
    }
    cluster.kill(JOINER);
    let (address, is_over) = (cluster.address(leader), AtomicBool::new(false));
    let (mut create_s, mut spread_s) = (0.0, 0.0);
    let listings = std::thread::scope(|scope| {
        let lister = (args.hand_out).then(|| scope.spawn(|| count_keys(address, &is_over)));
        let begun = Instant::now();
        let outcome = create(args, address).and_then(|()| {
            create_s = begun.elapsed().as_secs_f64();
            (0..MEMBERS).try_for_each(|place| wait_until_known(args, cluster, place))
        });
        spread_s = begun.elapsed().as_secs_f64() - create_s;
        is_over.store(true, Ordering::Relaxed);
        let listings = lister.map(|it| it.join().expect("counting keys does not panic"));
        outcome.and(listings.transpose())
    })?;
    eprintln!(
        "{} prefixes created in {create_s:.1} s, known to {MEMBERS} nodes {spread_s:.1} s later",
        args.prefixes
    );
    let mut rounds = Vec::new();
    for number in 0..args.rounds {
        let round = join(args, cluster)?;
        eprintln!(
            "{}/{}: {} prefixes known after {:.1} s",
            number + 1,
            args.rounds,
            args.prefixes,
            round.join_s
        );
        rounds.push(round);
    }
    Ok(Report {
        machine: Machine::this(),
        bailiwick_version: cluster.version()?,
        prefixes: args.prefixes,
        create_s,
        spread_s,
        created_per_s: args.prefixes as f64 / create_s,
        listings,
        rounds,
    })
}

fn count_keys(address: SocketAddr, is_over: &AtomicBool) -> Result<Listings> {
    let (mut admin, mut listings) = (Admin::connect(address)?, Listings::default());
    while !is_over.load(Ordering::Relaxed) {
        let begun = Instant::now();
        listings.calls += 1;
        listings.failed += u64::from(admin.ask(&["DBSIZE"]).is_err());
        listings.longest_s = listings.longest_s.max(begun.elapsed().as_secs_f64());
        std::thread::sleep(LIST);
    }
    Ok(listings)
}

/// Creates all prefixes.
fn create(args: &DirectoryArgs, address: SocketAddr) -> Result<()> {
    let group = if args.hand_out { OTHER_GROUP } else { GROUP };
    let create_some = |first: u64| -> Result<()> {
        let mut admin = Admin::connect(address)?;
        for number in (first..args.prefixes).step_by(args.clients) {
            interrupt::check()?;
            let prefix = format!("tenant:{number}:");
            admin.ask(&["PREFIX", "CREATE", &prefix, "GROUP", group])?;
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        let clients = 0..args.clients as u64;
        let clients: Vec<_> = clients
            .map(|first| scope.spawn(move || create_some(first)))
            .collect();
        clients.into_iter().try_for_each(|client| {
            let created = client.join();
            created.expect("creating prefixes does not panic")
        })
    })
}

fn join(args: &DirectoryArgs, cluster: &mut Cluster) -> Result<Round> {
    cluster.kill(JOINER);
    cluster.wipe(JOINER)?;
    let begun = Instant::now();
    cluster.restart(JOINER)?;
    let clock = cluster.clock(JOINER)?;
    while known(cluster, JOINER).is_err() {
        pause(args, cluster, begun)?;
    }
    let listening_s = begun.elapsed().as_secs_f64();
    wait_until_known(args, cluster, JOINER)?;
    Ok(Round {
        join_s: begun.elapsed().as_secs_f64(),
        listening_s,
        cpu_s: clock.read()?.as_secs_f64(),
    })
}

fn wait_until_known(args: &DirectoryArgs, cluster: &mut Cluster, place: Place) -> Result<()> {
    let begun = Instant::now();
    // The empty prefix is one, too.
    while known(cluster, place)? <= args.prefixes {
        pause(args, cluster, begun)?;
    }
    while args.hand_out && handed_out(cluster, place)? < args.prefixes {
        pause(args, cluster, begun)?;
        std::thread::sleep(LIST);
    }
    Ok(())
}

/// How many prefixes a node knows to have reached the other group.
fn handed_out(cluster: &Cluster, place: Place) -> Result<u64> {
    let list = Admin::connect(cluster.address(place))?.ask(&["PREFIX", "LIST", "tenant:"])?;
    Ok(list.lines().filter(|line| *line == OTHER_GROUP).count() as u64)
}

/// How many prefixes a node knows.
fn known(cluster: &Cluster, place: Place) -> Result<u64> {
    let mut admin = Admin::connect(cluster.address(place))?;
    let known = admin.info("cluster", "directory_prefixes")?;
    Ok(known
        .context("INFO without 'directory_prefixes'")?
        .parse()?)
}

fn pause(args: &DirectoryArgs, cluster: &mut Cluster, begun: Instant) -> Result<()> {
    interrupt::check()?;
    cluster.check_alive()?;
    ensure!(
        begun.elapsed().as_secs_f64() < args.limit,
        "a node does not know all prefixes within {} s",
        args.limit
    );
    std::thread::sleep(LOOK);
    Ok(())
}

fn creation_table(report: &Report) -> Table {
    let mut table = Table::new(1, &["creating", ""]);
    let mut row = |name: &str, value| table.row(vec![name.to_owned(), value]);
    row("prefixes per s", figure(report.created_per_s, 0));
    row(
        "s from the last order until all know",
        figure(report.spread_s, 2),
    );
    row("s in total", figure(report.create_s + report.spread_s, 2));
    if let Some(listings) = &report.listings {
        row(
            "failed DBSIZE",
            format!("{} of {}", listings.failed, listings.calls),
        );
        row("s of the longest DBSIZE", figure(listings.longest_s, 2));
    }
    table
}

fn table(report: &Report) -> Table {
    let mut table = Table::new(1, &["joining", "s", "s until it listens", "CPU s"]);
    for (number, round) in report.rounds.iter().enumerate() {
        table.row(vec![
            (number + 1).to_string(),
            figure(round.join_s, 2),
            figure(round.listening_s, 2),
            figure(round.cpu_s, 2),
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_has_a_row_for_each_time() {
        let round = Round {
            join_s: 4.0,
            listening_s: 0.1,
            cpu_s: 3.0,
        };
        let report = Report {
            machine: Machine::this(),
            bailiwick_version: "0".to_owned(),
            prefixes: 5,
            create_s: 1.0,
            spread_s: 0.1,
            created_per_s: 5.0,
            listings: None,
            rounds: vec![round, round],
        };
        let text = table(&report).render();
        assert_eq!(text.lines().filter(|line| line.contains("4.00")).count(), 2);
    }
}
