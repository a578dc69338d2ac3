//! `migration`: a node and a Redis replica follow the same master under load, and then the client
//! switches to the node.
//!
//! How it fails: with an error if a value differs or a write is lost.

mod workload;

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use bailiwick_harness::client::{Address, Client, Value, request};

use crate::admin::Admin;
use crate::interrupt;
use crate::report::{Table, figure, times};
use crate::servers::{Binaries, Class, Kind, Server};
use workload::Workload;

const SYNC_TIMEOUT: Duration = Duration::from_secs(300);
const TURN: Duration = Duration::from_millis(100);

#[derive(Debug, clap::Args)]
pub(crate) struct MigrationArgs {
    /// Keys on the master, of all types in equal parts
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(1..))]
    keys: u64,
    /// Writes per second
    #[arg(long, default_value_t = 5000, value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,
    /// Seconds of writes after both replicas have the snapshot
    #[arg(long, default_value_t = 15)]
    seconds: u64,
    /// Durability of both replicas
    #[arg(long, value_enum, default_value = "never")]
    class: Class,
    #[command(flatten)]
    binaries: Binaries,
}

pub(crate) fn run(args: &MigrationArgs) -> Result<()> {
    let master = Server::start(&args.binaries, Kind::Redis, Class::Never)?;
    let theirs = Server::start(&args.binaries, Kind::Redis, args.class)?;
    let ours = Server::start(&args.binaries, Kind::Bailiwick, args.class)?;
    let mut load = Workload::fill(connect(&master)?, args.keys, args.rate)?;
    let clocks = [theirs.clock()?, ours.clock()?];
    let used = || anyhow::Ok([clocks[0].read()?, clocks[1].read()?]);
    let at_start = used()?;
    synchronise(&master, [&theirs, &ours], &mut load)?;
    let at_sync = used()?;
    let rate = load.write_for(Duration::from_secs(args.seconds))?;
    let at_end = used()?;
    drop(theirs);
    let pause = switch(&master, &ours)?;
    let lost = load.missing_in(&mut connect(&ours)?)?;
    let (compared, differing) = compare(&master, &ours)?;

    let mut table = Table::new(1, &["CPU time", "redis s", "bailiwick s", "ratio"]);
    for (name, from, to) in [
        ("snapshot", at_start, at_sync),
        ("stream", at_sync, at_end),
        ("both", at_start, at_end),
    ] {
        let [theirs, ours] = [0, 1].map(|at| (to[at] - from[at]).as_secs_f64());
        table.row(vec![
            name.to_owned(),
            figure(theirs, 2),
            figure(ours, 2),
            times(ours / theirs),
        ]);
    }
    print!("{}", table.render());
    println!("{rate:.0} writes per second; lost: {lost}");
    println!("{compared} keys compared; different: {differing}");
    println!("the client's pause: {} ms", pause.as_millis());
    ensure!(lost == 0 && differing == 0, "the data differs");
    Ok(())
}

fn connect(server: &Server) -> Result<Client> {
    Client::connect(&Address::Tcp(server.address()))
}

fn synchronise(master: &Server, replicas: [&Server; 2], load: &mut Workload) -> Result<()> {
    // Long enough for both to get the same snapshot.
    Admin::connect(master.address())?.ask(&["CONFIG", "SET", "repl-diskless-sync-delay", "1"])?;
    let (port, started) = (master.address().port().to_string(), Instant::now());
    for replica in replicas {
        Admin::connect(replica.address())?.ask(&["REPLICAOF", "127.0.0.1", &port])?;
    }
    for replica in replicas {
        let mut admin = Admin::connect(replica.address())?;
        while admin.info("replication", "master_link_status")?.as_deref() != Some("up") {
            ensure!(
                started.elapsed() < SYNC_TIMEOUT,
                replica.explain(anyhow::anyhow!("no snapshot"))
            );
            load.write_for(TURN)?;
        }
    }
    Ok(())
}

/// Does what an operator does when writes have stopped, and returns the time until the node has
/// accepted one.
fn switch(master: &Server, ours: &Server) -> Result<Duration> {
    let started = Instant::now();
    let offset = |admin: &mut Admin, field| {
        anyhow::Ok(
            admin
                .info("replication", field)?
                .unwrap_or_default()
                .parse::<u64>()?,
        )
    };
    let end = offset(&mut Admin::connect(master.address())?, "master_repl_offset")?;
    let mut node = Admin::connect(ours.address())?;
    while offset(&mut node, "slave_repl_offset")? < end {
        ensure!(
            started.elapsed() < SYNC_TIMEOUT,
            "the node does not catch up"
        );
        thread::sleep(Duration::from_millis(1));
    }
    node.ask(&["REPLICAOF", "NO", "ONE"])?;
    node.ask(&["SET", "switched", "yes"])?;
    let pause = started.elapsed();
    node.ask(&["DEL", "switched"])?;
    Ok(pause)
}

/// Returns the number of the master's keys, and of those that differ or are only on one side.
fn compare(master: &Server, ours: &Server) -> Result<(u64, u64)> {
    let (mut theirs, mut ours) = (connect(master)?, connect(ours)?);
    let size = |client: &mut Client| {
        anyhow::Ok(
            client
                .run("DBSIZE")?
                .as_integer()
                .unwrap_or(0)
                .unsigned_abs(),
        )
    };
    let keys = size(&mut theirs)?;
    let (mut cursor, mut differing) = ("0".to_owned(), size(&mut ours)?.saturating_sub(keys));
    loop {
        interrupt::check()?;
        let page = theirs.call(["SCAN", &cursor, "COUNT", "2000"])?;
        let [next, names] = page.list() else {
            anyhow::bail!("SCAN: {page:?}")
        };
        let head = ["DEBUG", "DIGEST-VALUE"].map(String::from);
        let digests = request(head.into_iter().chain(names.list().iter().map(Value::text)));
        theirs.send(&digests)?;
        ours.send(&digests)?;
        let (expected, found) = (theirs.read()?, ours.read()?);
        let equal = expected
            .list()
            .iter()
            .zip(found.list())
            .filter(|(a, b)| a == b);
        differing += (names.list().len() - equal.count()) as u64;
        cursor = next.text();
        if cursor == "0" {
            return Ok((keys, differing));
        }
    }
}
