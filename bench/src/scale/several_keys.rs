//! `scale several-keys`: what commands with keys of three groups cost, as transactions and split.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::Result;
use bailiwick_harness::client::{Client, request};

use super::nodes::{JoinedNodes, connect};
use super::{key, read_success, value};
use crate::interrupt;
use crate::node_program::NodeProgram;
use crate::report::{self, Machine, Table, figure, times};
use crate::requests::Xorshift;
use crate::stats::median;

const NODES: usize = 3;
const KEYS: usize = 50_000;
/// Commands, each with the value of `ROUTE ATOMIC`; the others are compared with the first.
const KINDS: [(&str, &str); 3] = [("MGET", "OFF"), ("MGET", "ON"), ("MSET", "ON")];

/// The arguments of `scale several-keys`.
#[derive(Debug, clap::Args)]
pub(crate) struct SeveralKeysArgs {
    #[command(flatten)]
    node: NodeProgram,
    /// Random keys in each command
    #[arg(long, default_value_t = 10)]
    keys: usize,
    /// Connections, to all nodes, each with one request at a time
    #[arg(long, default_value_t = 30)]
    clients: usize,
    /// Measurements of each kind, by turns
    #[arg(long, default_value_t = 7)]
    rounds: usize,
    /// Length of a measurement in seconds
    #[arg(long, default_value_t = 1.0)]
    seconds: f64,
    /// Write the JSON here instead of after the table
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

pub(super) fn run(args: &SeveralKeysArgs) -> Result<()> {
    let mut nodes = JoinedNodes::start_spread(&args.node, NODES)?;
    let rounds = measure(args, &mut nodes).map_err(|it| nodes.explain(it))?;
    let mut table = Table::new(
        2,
        &[
            "command",
            "atomic",
            "requests/s",
            "us/request",
            "over the first",
        ],
    );
    for ((command, atomic), own) in KINDS.iter().zip(&rounds) {
        table.row(vec![
            (*command).to_owned(),
            (*atomic).to_owned(),
            figure(median(own.iter().map(|it| it[0])), 0),
            figure(median(own.iter().map(|it| it[1])), 1),
            times(median(
                own.iter().zip(&rounds[0]).map(|it| it.0[1] / it.1[1]),
            )),
        ]);
    }
    let data = serde_json::json!({ "machine": Machine::this(), "kinds": KINDS, "rounds": rounds });
    report::publish(&table, &data, args.json.as_deref())
}

/// For each kind and round: requests per second, and microseconds of all nodes for a request.
fn measure(args: &SeveralKeysArgs, nodes: &mut JoinedNodes) -> Result<Vec<Vec<[f64; 2]>>> {
    nodes.fill(KEYS)?;
    nodes.settle(NODES, drop)?;
    let clients = (0..args.clients).map(|at| connect(nodes.all[at % NODES].plain));
    let mut clients: Vec<Client> = clients.collect::<Result<_>>()?;
    let busy = || -> Result<Duration> { nodes.all.iter().map(|it| Ok(it.clock.read()?)).sum() };
    let (mut random, mut rounds) = (Xorshift::new(1), vec![Vec::new(); KINDS.len()]);
    for (at, (command, atomic)) in (0..args.rounds).flat_map(|_| KINDS.into_iter().enumerate()) {
        ask_all(&mut clients, || request(["ROUTE", "ATOMIC", atomic]))?;
        let (before, began, mut requests) = (busy()?, Instant::now(), 0.0);
        while began.elapsed().as_secs_f64() < args.seconds {
            interrupt::check()?;
            ask_all(&mut clients, || {
                let keys = (0..args.keys).map(|_| key(random.below(KEYS as u64) as usize));
                let words = keys.flat_map(|key| [Some(key), (command == "MSET").then(|| value(1))]);
                request([command.to_owned()].into_iter().chain(words.flatten()))
            })?;
            requests += clients.len() as f64;
        }
        let busy_us = (busy()? - before).as_secs_f64() * 1e6;
        rounds[at].push([requests / began.elapsed().as_secs_f64(), busy_us / requests]);
    }
    Ok(rounds)
}

/// Sends a request on each connection, and waits for all replies.
fn ask_all(clients: &mut [Client], mut next: impl FnMut() -> Vec<u8>) -> Result<()> {
    clients.iter_mut().try_for_each(|it| it.send(&next()))?;
    clients
        .iter_mut()
        .try_for_each(|it| read_success(it).map(drop))
}
