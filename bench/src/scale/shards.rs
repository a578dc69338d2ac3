//! `scale shards`: the rate of a script that computes, on a node alone with different `shards`.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use bailiwick_harness::client::request;
use bailiwick_harness::server::wait_until;
use bailiwick_harness::slots::{held_slots, keys_by_group};

use super::nodes::connect;
use super::{key, read_success};
use crate::interrupt;
use crate::node_program::NodeProgram;
use crate::report::{self, Machine, Table, figure, times};
use crate::requests::Xorshift;
use crate::servers::{Binaries, Class, Kind, Server};
use crate::stats::median;

const SCRIPT: &str = "local sum = 0 \
    for i = 1, tonumber(ARGV[1]) do sum = (sum + i * i) % 1000003 end \
    return redis.call('INCRBY', KEYS[1], sum)";
const KEYS: u64 = 10_000;

/// The arguments of `scale shards`.
#[derive(Debug, clap::Args)]
pub(crate) struct ShardsArgs {
    #[command(flatten)]
    node: NodeProgram,
    /// Numbers of shards; the others are compared with the first
    #[arg(long, value_delimiter = ',', default_value = "1,2")]
    shards: Vec<usize>,
    /// Durability of the node
    #[arg(long, value_enum, default_value = "interval")]
    class: Class,
    /// Turns of the script's loop
    #[arg(long, default_value_t = 50_000)]
    turns: u64,
    /// Connections, each with one request at a time
    #[arg(long, default_value_t = 32)]
    clients: u64,
    /// Measurements of each node, by turns
    #[arg(long, default_value_t = 7)]
    rounds: usize,
    /// Length of a measurement in seconds
    #[arg(long, default_value_t = 1.5)]
    seconds: f64,
    /// Write the JSON here instead of after the table
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

pub(super) fn run(args: &ShardsArgs) -> Result<()> {
    let servers = args
        .shards
        .iter()
        .map(|shards| start_sharded(&args.node, args.class, *shards));
    let servers = servers.collect::<Result<Vec<_>>>()?;
    let mut rates = vec![Vec::new(); servers.len()];
    for _ in 0..args.rounds {
        for (server, rates) in servers.iter().zip(&mut rates) {
            rates.push(rate(args, server.address()).map_err(|it| server.explain(it))?);
        }
    }
    let mut table = Table::new(1, &["shards", "scripts/s", "over the first"]);
    for (shards, own) in args.shards.iter().zip(&rates) {
        table.row(vec![
            shards.to_string(),
            figure(median(own.iter().copied()), 0),
            times(median(own.iter().zip(&rates[0]).map(|it| it.0 / it.1))),
        ]);
    }
    let data =
        serde_json::json!({ "machine": Machine::this(), "shards": args.shards, "rates": rates });
    report::publish(&table, &data, args.json.as_deref())
}

/// Starts a node, and waits until each shard has its slots.
pub(crate) fn start_sharded(program: &NodeProgram, class: Class, shards: usize) -> Result<Server> {
    let program = program.with("--shards", &shards.to_string());
    let server = Server::start(&Binaries::of_node(&program), Kind::Bailiwick, class)?;
    let mut client = connect(server.address())?;
    let mut is_divided = || {
        held_slots(&mut client, "").is_ok_and(|ranges| {
            keys_by_group(&ranges)
                .keys()
                .filter(|it| **it != "root")
                .count()
                == shards
                && ranges.iter().all(|it| !it.is_moving && it.group != "root")
        })
    };
    wait_until("each shard has its slots", || shards == 1 || is_divided())
        .map_err(|it| server.explain(it))?;
    Ok(server)
}

/// Scripts per second.
fn rate(args: &ShardsArgs, address: SocketAddr) -> Result<f64> {
    let sha = connect(address)?.call(["SCRIPT", "LOAD", SCRIPT])?.text();
    let (turns, length) = (
        args.turns.to_string(),
        Duration::try_from_secs_f64(args.seconds)?,
    );
    let began = Instant::now();
    let work = |seed: u64| {
        let (mut client, mut random, mut done) = (connect(address)?, Xorshift::new(seed), 0_u32);
        while began.elapsed() < length {
            interrupt::check()?;
            let key = key(random.below(KEYS) as usize);
            client.send(&request(["EVALSHA", &sha, "1", &key, &turns]))?;
            read_success(&mut client)?;
            done += 1;
        }
        anyhow::Ok(done)
    };
    let done: Result<u32> = std::thread::scope(|scope| {
        let threads = Vec::from_iter((1..=args.clients).map(|it| scope.spawn(move || work(it))));
        let ended = threads.into_iter().map(|thread| thread.join());
        ended
            .map(|it| it.map_err(|_| anyhow!("a client panicked"))?)
            .sum()
    });
    let done = done?;
    ensure!(done > 0, "no script has run");
    Ok(f64::from(done) / began.elapsed().as_secs_f64())
}
