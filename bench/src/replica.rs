//! `replica`: a redis-server follows a master under load, and then takes its place.
//!
//! How it fails: a server refuses a command, the replica does not catch up, or the data differs.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use crate::admin::Admin;
use crate::report::{self, Table, figure};
use crate::servers::{Binaries, Class, Kind, Server};

/// A write for each type of value; `#` stands for a number.
const WRITES: [&str; 6] = [
    "APPEND s:# #",
    "RPUSH l:# #",
    "HINCRBY h:# f #",
    "SADD t:# #",
    "ZINCRBY z:# 1 #",
    "XADD x:# * f #",
];

/// Runs the write in `ARGV[3]` for the numbers from `ARGV[1]` to `ARGV[2]`.
const FILL: &str = "for n = tonumber(ARGV[1]), tonumber(ARGV[2]) do local words = {} \
    for word in ARGV[3]:gsub('#', n):gmatch('%S+') do words[#words + 1] = word end \
    redis.call(unpack(words)) end return 0";
const FILL_KEYS: u64 = 1000;

/// Longest wait for the replica's snapshot.
const PATIENCE: Duration = Duration::from_secs(300);

/// The arguments of `replica`.
#[derive(Debug, clap::Args)]
pub(crate) struct ReplicaArgs {
    #[command(flatten)]
    binaries: Binaries,
    /// Keys of six types that are loaded before
    #[arg(long, default_value_t = 1_000_000)]
    keys: u64,
    /// Writes per second
    #[arg(long, default_value_t = 5000, value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,
    /// Duration of the writes after the replica has its snapshot
    #[arg(long, default_value_t = 3)]
    seconds: u64,
    /// Write the JSON here instead of after the table
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

/// Everything measured with one master, as it goes to JSON.
#[derive(Debug, Default, serde::Serialize)]
struct Switchover {
    master: &'static str,
    snapshot_s: f64,
    writes_per_s: f64,
    slowest_write_ms: f64,
    pause_ms: f64,
}

/// Measures both masters, and prints the figures.
///
/// # Errors
/// See the module.
pub(crate) fn run(args: &ReplicaArgs) -> Result<()> {
    let head = [
        "master",
        "data",
        "snapshot s",
        "writes/s",
        "slowest write ms",
        "pause ms",
    ];
    let (mut table, mut all) = (Table::new(2, &head), Vec::new());
    for kind in [Kind::Bailiwick, Kind::Redis] {
        let start = |kind| Server::start(&args.binaries, kind, Class::Never);
        let (master, replica) = (start(kind)?, start(Kind::Redis)?);
        let seen = measure(args, &master, &replica).map_err(|error| master.explain(error))?;
        table.row(vec![
            seen.master.to_owned(),
            "equal".to_owned(),
            figure(seen.snapshot_s, 2),
            figure(seen.writes_per_s, 0),
            figure(seen.slowest_write_ms, 1),
            figure(seen.pause_ms, 1),
        ]);
        all.push(seen);
    }
    report::publish(&table, &all, args.json.as_deref())
}

fn measure(args: &ReplicaArgs, master: &Server, replica: &Server) -> Result<Switchover> {
    let (mut old, mut new) = (
        Admin::connect(master.address())?,
        Admin::connect(replica.address())?,
    );
    let each = args.keys.div_ceil(WRITES.len() as u64);
    for first in (0..each).step_by(FILL_KEYS as usize) {
        let last = (first + FILL_KEYS).min(each) - 1;
        for write in WRITES {
            old.ask(&[
                "EVAL",
                FILL,
                "0",
                &first.to_string(),
                &last.to_string(),
                write,
            ])?;
        }
    }
    old.ask(&["CONFIG", "SET", "repl-diskless-sync-delay", "0"])?;
    let (host, port) = (master.address().ip(), master.address().port());
    new.ask(&["REPLICAOF", &host.to_string(), &port.to_string()])?;
    let mut seen = write_meanwhile(args, &mut old)?;
    let stopped = Instant::now();
    ensure!(
        old.ask(&["WAIT", "1", "20000"])? == "1",
        "the replica stays behind"
    );
    new.ask(&["REPLICAOF", "NO", "ONE"])?;
    new.ask(&["SET", "switched", "yes"])?;
    seen.pause_ms = stopped.elapsed().as_secs_f64() * 1000.0;
    seen.master = master.name();
    new.ask(&["DEL", "switched"])?;
    let digest = ["DEBUG", "DIGEST"];
    ensure!(
        old.ask(&digest)? == new.ask(&digest)?,
        "the replica has other data"
    );
    Ok(seen)
}

/// Writes until some time after the replica has first acknowledged something.
fn write_meanwhile(args: &ReplicaArgs, master: &mut Admin) -> Result<Switchover> {
    let (started, mut seen) = (Instant::now(), Switchover::default());
    let (mut count, mut end) = (0, None);
    while end.is_none_or(|end| started.elapsed() < end) {
        let due = Duration::from_secs(count) / args.rate;
        std::thread::sleep(due.saturating_sub(started.elapsed()));
        let line = WRITES[count as usize % WRITES.len()].replace('#', &count.to_string());
        let sent = Instant::now();
        master.ask(&line.split(' ').collect::<Vec<_>>())?;
        seen.slowest_write_ms = (seen.slowest_write_ms).max(sent.elapsed().as_secs_f64() * 1000.0);
        count += 1;
        if end.is_none() && count.is_multiple_of(100) {
            ensure!(started.elapsed() < PATIENCE, "the replica gets no snapshot");
            let line = master.info("replication", "slave0")?;
            if line.is_some_and(|line| !line.contains("offset=0,")) {
                seen.snapshot_s = started.elapsed().as_secs_f64();
                end = Some(started.elapsed() + Duration::from_secs(args.seconds));
            }
        }
    }
    seen.writes_per_s = count as f64 / started.elapsed().as_secs_f64();
    Ok(seen)
}
