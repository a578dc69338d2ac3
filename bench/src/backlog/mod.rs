//! `backlog`: collections whose pages are on disk. A queue grows to many times `maxmemory` and is
//! drained, and a cold hash or sorted set gets single writes.
//!
//! How it fails: at once for a wrong reply or a lost write, and at the end for a missed target.

mod cold_writes;
mod nodes;
mod queue;

use std::ops::Range;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use bailiwick_harness::client::{Address, Client};

use self::nodes::Nodes;
use self::queue::{Direction, ENTRY_BYTES, Queue};
use crate::admin::Admin;
use crate::compare::node_counts;
use crate::interrupt;
use crate::node_program::NodeProgram;
use crate::report::{Table, figure, times};

const MIB: u64 = 1 << 20;
/// The least rate with a limit, as a share of that without.
const RATE_SHARE_MIN: f64 = 0.5;

/// What to measure.
#[derive(Debug, clap::Args)]
pub(crate) struct BacklogArgs {
    #[command(flatten)]
    node: NodeProgram,
    /// Streams and lists are queues; the others get single writes
    #[arg(long, value_delimiter = ',', default_value = "stream,list,hash,zset")]
    types: Vec<Collection>,
    /// The nodes of a queue
    #[arg(long, default_value = "1", value_parser = node_counts())]
    nodes: usize,
    /// Size of a queue in MiB
    #[arg(long, default_value_t = 4096)]
    size_mb: u64,
    /// Its largest size in the run without a limit
    #[arg(long, default_value_t = 512)]
    base_size_mb: u64,
    /// The limit in MiB
    #[arg(long, default_value_t = 128)]
    maxmemory_mb: u64,
    /// Entries in each of the two batches in flight
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u64).range(1..))]
    batch: u64,
    /// Elements of a hash or sorted set
    #[arg(long, default_value_t = 1_000_000)]
    elements: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, clap::ValueEnum)]
enum Collection {
    Stream,
    List,
    Hash,
    Zset,
}

/// The filling or draining of a queue.
struct Pass {
    /// Without the time of the restart.
    entries_per_s: f64,
    restart_s: f64,
}

struct QueueRun {
    fill: Pass,
    drain: Pass,
    catch_up_s: f64,
    peak_mb: u64,
}

/// Measures and prints the figures.
///
/// # Errors
/// See the module.
pub(crate) fn run(args: &BacklogArgs) -> Result<()> {
    let mut missed = Vec::new();
    for &collection in &args.types {
        let meets_targets = match collection {
            Collection::Stream | Collection::List => compare_queue(args, collection)?,
            Collection::Hash | Collection::Zset => cold_writes::measure(args, collection)?,
        };
        missed.extend((!meets_targets).then_some(collection));
    }
    ensure!(missed.is_empty(), "targets are missed for {missed:?}");
    Ok(())
}

/// Prints the runs with and without a limit. Returns whether the targets are met.
fn compare_queue(args: &BacklogArgs, collection: Collection) -> Result<bool> {
    let queue = Queue::new(collection == Collection::Stream);
    let measure = |size_mb: u64, limit_mb: u64| {
        eprintln!("{collection:?} of {size_mb} MiB, maxmemory {limit_mb}mb");
        let program = args.node.with("--maxmemory", &(limit_mb * MIB).to_string());
        let mut nodes = Nodes::start(&program, args.nodes)?;
        if limit_mb > 0 {
            nodes.store_on_disk()?;
        }
        let entries = size_mb * MIB / ENTRY_BYTES as u64;
        fill_and_drain(&mut nodes, &queue, entries, args.batch)
            .map_err(|error| nodes.explain(error))
    };
    let base = measure(args.base_size_mb.min(args.size_mb), 0)?;
    let own = measure(args.size_mb, args.maxmemory_mb)?;
    let bound_mb = args.maxmemory_mb * 3 / 2 + 256;

    let mut table = Table::new(
        1,
        &[
            &format!("{collection:?}"),
            "no limit",
            "limit",
            "ratio",
            "target",
        ],
    );
    let mut row = |name: &str, of: fn(&QueueRun) -> f64, target: String| {
        let ratio = of(&own) / of(&base);
        table.row(vec![
            name.to_owned(),
            figure(of(&base), 1),
            figure(of(&own), 1),
            times(ratio),
            target,
        ]);
        ratio
    };
    let fill = row("fill /s", |it| it.fill.entries_per_s, times(RATE_SHARE_MIN));
    let drain = row(
        "drain /s",
        |it| it.drain.entries_per_s,
        times(RATE_SHARE_MIN),
    );
    row(
        "peak resident MiB",
        |it| it.peak_mb as f64,
        bound_mb.to_string(),
    );
    row("restart in fill, s", |it| it.fill.restart_s, String::new());
    row(
        "restart in drain, s",
        |it| it.drain.restart_s,
        String::new(),
    );
    if args.nodes > 1 {
        row("catch-up, s", |it| it.catch_up_s, String::new());
    }
    println!("{}", table.render());
    Ok(fill.min(drain) >= RATE_SHARE_MIN && own.peak_mb <= bound_mb)
}

fn fill_and_drain(nodes: &mut Nodes, queue: &Queue, entries: u64, batch: u64) -> Result<QueueRun> {
    queue.create(&mut Admin::connect(nodes.address())?)?;
    let fill = pass(nodes, queue, Direction::Fill, entries, batch).context("filling")?;
    let catch_up_s = nodes.hand_over_to_absent_member()?.as_secs_f64();
    let drain = pass(nodes, queue, Direction::Drain, entries, batch).context("draining")?;
    let left = queue.length(&mut Admin::connect(nodes.address())?)?;
    ensure!(left == 0, "{left} entries are left");
    Ok(QueueRun {
        fill,
        drain,
        catch_up_s,
        peak_mb: nodes.note_peak()? as u64 / MIB,
    })
}

/// Kills the leader halfway, with a batch in flight.
fn pass(
    nodes: &mut Nodes,
    queue: &Queue,
    direction: Direction,
    entries: u64,
    batch: u64,
) -> Result<Pass> {
    let exchange = |nodes: &Nodes, numbers: Range<u64>| -> Result<Client> {
        let mut client = Client::connect(&Address::Tcp(nodes.address()))?;
        let mut awaited = String::new();
        for first in numbers.clone().step_by(batch as usize) {
            interrupt::check()?;
            let next = queue.batch(direction, first..numbers.end.min(first + batch))?;
            client.send(next.requests.as_bytes())?;
            expect_replies(&mut client, &awaited)?;
            awaited = next.replies;
        }
        expect_replies(&mut client, &awaited)?;
        Ok(client)
    };
    let (began, in_flight) = (
        Instant::now(),
        entries / 2..entries.min(entries / 2 + batch),
    );
    let mut client = exchange(nodes, 0..in_flight.start)?;
    client.send(
        queue
            .batch(direction, in_flight.clone())?
            .requests
            .as_bytes(),
    )?;

    let killed = Instant::now();
    nodes.kill_and_restart()?;
    let admin = &mut Admin::connect(nodes.address())?;
    let done = match direction {
        Direction::Fill => queue.length(admin)?,
        Direction::Drain => queue.resume_draining(admin, entries, in_flight.end)?,
    };
    ensure!(
        (in_flight.start..=in_flight.end).contains(&done),
        "{done} entries are done after a kill with {in_flight:?} in flight"
    );
    let restart_s = killed.elapsed().as_secs_f64();

    exchange(nodes, done..entries)?;
    let entries_per_s = entries as f64 / (began.elapsed().as_secs_f64() - restart_s);
    eprintln!(
        "{direction:?}: {entries_per_s:.0}/s, peak {} MiB",
        nodes.note_peak()? as u64 / MIB
    );
    Ok(Pass {
        entries_per_s,
        restart_s,
    })
}

fn expect_replies(client: &mut Client, mut expected: &str) -> Result<()> {
    while !expected.is_empty() {
        let reply = client.read_raw()?;
        ensure!(
            expected.as_bytes().starts_with(&reply),
            "expected {expected:.120}\nreceived {:.300}",
            String::from_utf8_lossy(&reply)
        );
        expected = &expected[reply.len()..];
    }
    Ok(())
}
