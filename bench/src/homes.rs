//! `homes`: what the children of a prefix with `EACH` cost.
//!
//! Three regions each have one group. The parent is in the root group, which has a member in each.
//! Rooms are first used in `us`, and then in `ap`.
//!
//! How it fails: a node does not start, a request gets an error, or rooms do not move.

use std::ops::Range;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bailiwick_harness::client::{Client, Value, request};
use bailiwick_harness::regions::{Layout, World};
use bailiwick_harness::relay::Rule;

use crate::interrupt;
use crate::report::{self, Table, figure};
use crate::stats::median;

/// Number of rooms for a median, in a pipeline, and whose users change region.
const SAMPLES: u64 = 9;
const PIPELINE: u64 = 1000;
const FOLLOWERS: u64 = 1000;
/// Number of connections that found one room after the other.
const FOUNDERS: u64 = 250;
const PATIENCE: Duration = Duration::from_secs(120);

/// The arguments of `homes`.
#[derive(Debug, clap::Args)]
pub(crate) struct HomesArgs {
    /// The delay of each direction between regions in milliseconds
    #[arg(long, default_value_t = 40, value_parser = clap::value_parser!(u64).range(1..))]
    delay_ms: u64,
    /// The period of FOLLOW in seconds
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u64).range(1..))]
    follow: u64,
    /// Rooms to fill the cluster with at the end, without a delay; each takes about a kilobyte
    #[arg(long, default_value_t = 1_000_000)]
    rooms: u64,
    /// Write the JSON here instead of after the table
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

type Figures = Vec<(&'static str, f64)>;

/// Measures, prints and writes the figures.
///
/// # Errors
/// See the module.
pub(crate) fn run(args: &HomesArgs) -> Result<()> {
    let world = World::start(&Layout::three(1))?;
    ask(&mut world.connect("eu")?, "PREFIX SET room: EACH :")?;
    let set_rule = |rule| {
        ["eu", "us", "ap"]
            .into_iter()
            .for_each(|it| world.set_around(it, rule))
    };
    set_rule(Rule::slow(args.delay_ms, 0));
    let mut figures = round_trips(&world, Duration::from_millis(2 * args.delay_ms))?;
    figures.push((
        "new rooms a second, one to a request",
        founding_rate(&world)?,
    ));
    figures.extend(following(&world, args.follow)?);
    drop(world);
    figures.extend(filling(args.rooms)?);
    let (mut table, mut rows) = (Table::new(1, &["what", "figure"]), Vec::new());
    for (what, value) in figures {
        table.row(vec![what.to_owned(), figure(value, 2)]);
        rows.push(serde_json::json!({ "what": what, "figure": value }));
    }
    report::publish(&table, &rows, args.json.as_deref())
}

fn round_trips(world: &World, trip: Duration) -> Result<Figures> {
    let (mut us, mut ap) = (world.connect("us")?, world.connect("ap")?);
    let mut samples = [Vec::new(), Vec::new(), Vec::new()];
    for room in 0..SAMPLES {
        for writes in &mut samples[..2] {
            let began = Instant::now();
            ask(&mut us, &format!("RPUSH room:t{room}:messages hello"))?;
            writes.push(began.elapsed().div_duration_f64(trip));
        }
        std::thread::sleep(6 * trip);
        let began = Instant::now();
        us.send(&request([
            "PREFIX",
            "MOVE",
            &format!("room:t{room}:"),
            "GROUP",
            "ap",
        ]))?;
        while info(&mut ap, "children_served")? <= room as f64 {
            ensure!(began.elapsed() < PATIENCE, "the room does not move");
            std::thread::sleep(Duration::from_millis(1));
        }
        samples[2].push(began.elapsed().div_duration_f64(trip));
        checked(us.read()?)?;
        std::thread::sleep(6 * trip);
    }
    let names = [
        "first write, round trips",
        "second write, round trips",
        "move of a small room, round trips",
    ];
    Ok(names.into_iter().zip(samples.map(median)).collect())
}

fn founding_rate(world: &World) -> Result<f64> {
    const EACH: u64 = 20;
    let clients: Vec<_> = (0..FOUNDERS)
        .map(|_| world.connect("us"))
        .collect::<Result<_>>()?;
    let began = Instant::now();
    std::thread::scope(|scope| {
        let found = |(at, mut client)| {
            scope.spawn(move || {
                (0..EACH).try_for_each(|it| {
                    ask(&mut client, &format!("SET room:r{at}-{it}:a 1")).map(drop)
                })
            })
        };
        let threads = Vec::from_iter(clients.into_iter().enumerate().map(found));
        threads
            .into_iter()
            .try_for_each(|it| it.join().expect("a client does not panic"))
    })?;
    Ok((FOUNDERS * EACH) as f64 / began.elapsed().as_secs_f64())
}

/// Uses rooms from both regions alike for two periods, and then from `ap` alone.
fn following(world: &World, seconds: u64) -> Result<Figures> {
    let (mut us, mut ap) = (world.connect("us")?, world.connect("ap")?);
    pipeline(&mut us, 0..FOLLOWERS, "SET room:f#:a 1")?;
    ask(&mut us, &format!("PREFIX SET room: FOLLOW {seconds}"))?;
    let (before, two_periods) = (
        info(&mut ap, "children_served")?,
        Duration::from_secs(2 * seconds),
    );
    let began = Instant::now();
    while began.elapsed() < two_periods {
        pipeline(&mut us, 0..FOLLOWERS, "GET room:f#:a")?;
        pipeline(&mut ap, 0..FOLLOWERS, "GET room:f#:a")?;
    }
    let (mixed, began) = (info(&mut ap, "children_served")?, Instant::now());
    while info(&mut ap, "children_served")? - before < 0.95 * FOLLOWERS as f64 {
        ensure!(
            began.elapsed() < PATIENCE + two_periods,
            "the rooms do not follow"
        );
        pipeline(&mut ap, 0..FOLLOWERS, "GET room:f#:a")?;
    }
    let periods = began.elapsed().as_secs_f64() / seconds as f64;
    ask(&mut us, "PREFIX SET room: FOLLOW NO")?;
    Ok(vec![
        ("rooms that an even mix has moved", mixed - before),
        ("periods until 95 % of the rooms have followed", periods),
    ])
}

/// The cost of a room at the beginning and at the end. Here the root group is in `eu` alone, so that
/// the node in `ap` has neither rooms nor their parent.
fn filling(rooms: u64) -> Result<Figures> {
    let mut layout = Layout::three(1);
    layout.root = vec![1];
    let world = World::start(&layout)?;
    let (mut us, mut ap) = (world.connect("us")?, world.connect("ap")?);
    ask(&mut us, "PREFIX SET room: EACH :")?;
    let one_by_one = |us: &mut Client, name: &str| {
        let time = |room| {
            let began = Instant::now();
            ask(us, &format!("SET room:{name}{room}:a 1"))
                .map(|_| began.elapsed().as_secs_f64() * 1e3)
        };
        (0..200).map(time).collect::<Result<Vec<_>>>().map(median)
    };
    let (first_ms, began) = (one_by_one(&mut us, "first")?, Instant::now());
    let all = || {
        (0..rooms)
            .step_by(PIPELINE as usize)
            .map(|from| from..rooms.min(from + PIPELINE))
    };
    all().try_for_each(|some| pipeline(&mut us, some, "SET room:#:a 1"))?;
    let (rate, last_ms) = (
        rooms as f64 / began.elapsed().as_secs_f64(),
        one_by_one(&mut us, "last")?,
    );
    all().try_for_each(|some| pipeline(&mut ap, some, "GET room:#:a"))?;
    let megabytes = |region| {
        Ok::<_, anyhow::Error>(info(&mut world.connect(region)?, "used_memory_rss")? / 1e6)
    };
    Ok(vec![
        ("new rooms a second, in pipelines without a delay", rate),
        ("one of the first rooms, ms", first_ms),
        ("one of the last rooms, ms", last_ms),
        ("node with the parent, MB", megabytes("eu")?),
        ("node with the rooms, MB", megabytes("us")?),
        (
            "node that has read them all and owns none, MB",
            megabytes("ap")?,
        ),
    ])
}

/// Sends one request for each room, in which `#` stands for its number.
fn pipeline(client: &mut Client, mut rooms: Range<u64>, line: &str) -> Result<()> {
    interrupt::check()?;
    let words = |room: u64| request(line.replace('#', &room.to_string()).split(' '));
    client.send(&Vec::from_iter(rooms.clone().flat_map(words)))?;
    rooms.try_for_each(|_| checked(client.read()?).map(drop))
}

fn ask(client: &mut Client, line: &str) -> Result<Value> {
    checked(client.run(line)?).context(line.to_owned())
}

fn checked(reply: Value) -> Result<Value> {
    ensure!(!matches!(reply, Value::Error(_)), "{}", reply.text());
    Ok(reply)
}

fn info(client: &mut Client, field: &str) -> Result<f64> {
    let text = ask(client, "INFO cluster memory")?.text();
    let value = text
        .lines()
        .find_map(|it| it.strip_prefix(field)?.strip_prefix(':'));
    Ok(value
        .with_context(|| format!("INFO has no {field}"))?
        .parse()?)
}
