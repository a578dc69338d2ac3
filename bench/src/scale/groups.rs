//! `scale groups`: how the work of a cluster client divides among the leaders of a spread prefix.
//!
//! Each group has nodes of its own, so a leader's processor time is that of leading. The load grows
//! with the groups, as it would with machines: under a fixed load, more groups only make smaller
//! batches.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bailiwick_harness::client::{Client, request};
use bailiwick_harness::slots::{masters, slot_of};
use serde::Serialize;

use super::nodes::{JoinedNodes, connect};
use super::{key, read_success, value};
use crate::admin::Admin;
use crate::interrupt;
use crate::node_program::NodeProgram;
use crate::report::{self, Machine, Table, figure, times};
use crate::requests::Xorshift;
use crate::stats::median;

/// The arguments of `scale groups`.
#[derive(Debug, clap::Args)]
pub(crate) struct GroupsArgs {
    #[command(flatten)]
    node: NodeProgram,
    /// Numbers of groups; 0 is one group whose prefix is not spread
    #[arg(long, value_delimiter = ',', default_value = "0,1,2,4")]
    groups: Vec<usize>,
    /// Nodes in each group
    #[arg(long, default_value_t = 3)]
    members: usize,
    /// Keys for each group, with values of 64 bytes
    #[arg(long, default_value_t = 25_000)]
    keys: usize,
    /// Connections to each master
    #[arg(long, default_value_t = 16)]
    clients: usize,
    /// Requests that a connection sends together, on average; half of them are writes
    #[arg(long, default_value_t = 8)]
    pipeline: usize,
    /// Measurements with each number of groups, after one to warm up
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Length of a measurement in seconds
    #[arg(long, default_value_t = 1.5)]
    seconds: f64,
    /// Write the JSON here instead of after the table
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

/// The work with a number of groups. Shares are those of the busiest leader among all leaders.
#[derive(Debug, Serialize)]
struct Division {
    groups: usize,
    requests_per_s: f64,
    share_of_requests: f64,
    share_of_processor_time: f64,
    processor_us_per_request: f64,
}

/// A cluster client with pipelines.
struct Pipelines {
    /// Each key's master.
    masters: Vec<SocketAddr>,
    connections: BTreeMap<SocketAddr, Vec<Client>>,
    random: Xorshift,
}

pub(super) fn run(args: &GroupsArgs) -> Result<()> {
    let sizes = [args.members, args.keys, args.clients, args.pipeline];
    ensure!(
        !sizes.contains(&0),
        "members, keys, clients and pipeline must be above 0"
    );
    let mut clusters = Vec::new();
    for &groups in &args.groups {
        eprintln!("groups: {groups}");
        let mut nodes = JoinedNodes::start(&args.node, groups.max(1) * args.members)?;
        let client = prepare(args, groups, &mut nodes).map_err(|it| nodes.explain(it))?;
        clusters.push((nodes, client, Vec::new()));
    }
    // By turns, since the speed of a machine drifts.
    for _ in 0..=args.rounds {
        for (nodes, client, rounds) in &mut clusters {
            rounds.push(measure_round(args, nodes, client).map_err(|it| nodes.explain(it))?);
        }
    }
    let rows = args.groups.iter().zip(&clusters);
    let rows = Vec::from_iter(rows.map(|(groups, (.., rounds))| medians(*groups, &rounds[1..])));
    let head = [
        "groups",
        "requests/s",
        "busiest: requests",
        "busiest: processor",
        "us/request",
        "over 1 group",
    ];
    let mut table = Table::new(1, &head);
    let one = rows.iter().find(|it| it.groups == 1);
    let one = one.map_or(f64::NAN, |it| it.processor_us_per_request);
    for row in &rows {
        table.row(vec![
            match row.groups {
                0 => "not spread".to_owned(),
                groups => groups.to_string(),
            },
            figure(row.requests_per_s, 0),
            figure(row.share_of_requests, 3),
            figure(row.share_of_processor_time, 3),
            figure(row.processor_us_per_request, 2),
            times(row.processor_us_per_request / one),
        ]);
    }
    let data = serde_json::json!({ "machine": Machine::this(), "rows": rows });
    report::publish(&table, &data, args.json.as_deref())
}

fn prepare(args: &GroupsArgs, groups: usize, nodes: &mut JoinedNodes) -> Result<Pipelines> {
    let mut names = "root".to_owned();
    for node in 2..=args.members {
        nodes.order(&format!("GROUP ADD root {node}"))?;
    }
    for group in 1..groups {
        let members = (1..=args.members).map(|it| (group * args.members + it).to_string());
        let members = Vec::from_iter(members).join(" ");
        nodes.order(&format!("GROUP CREATE g{group} NODES {members}"))?;
        names += &format!(" g{group}");
    }
    if groups > 0 {
        nodes.order(&format!("PREFIX SET  SPREAD GROUPS {names}"))?;
    }
    nodes.settle(groups, drop)?;
    let keys = args.keys * groups.max(1);
    nodes.fill(keys)?;
    nodes.settle(groups, drop)?;
    Pipelines::connect(nodes.all[0].redirecting, keys, args.clients)
}

fn medians(groups: usize, rounds: &[Division]) -> Division {
    let middle = |of: fn(&Division) -> f64| median(rounds.iter().map(of));
    Division {
        groups,
        requests_per_s: middle(|it| it.requests_per_s),
        share_of_requests: middle(|it| it.share_of_requests),
        share_of_processor_time: middle(|it| it.share_of_processor_time),
        processor_us_per_request: middle(|it| it.processor_us_per_request),
    }
}

fn measure_round(
    args: &GroupsArgs,
    nodes: &JoinedNodes,
    client: &mut Pipelines,
) -> Result<Division> {
    let (before, began) = (work(nodes)?, Instant::now());
    let (length, mut requests) = (Duration::try_from_secs_f64(args.seconds)?, 0);
    let batch = client.connections.len() * args.clients * args.pipeline;
    while began.elapsed() < length {
        interrupt::check()?;
        client.ask(batch)?;
        requests += batch;
    }
    let seconds = began.elapsed().as_secs_f64();
    let done = work(nodes)?.into_iter().zip(before);
    let done = Vec::from_iter(done.map(|(now, then)| [now[0] - then[0], now[1] - then[1]]));
    let share = |column: usize| {
        let leaders = done.iter().zip(&nodes.all);
        let leaders =
            leaders.filter(|(_, node)| client.connections.contains_key(&node.redirecting));
        let figures = leaders.map(|(done, _)| done[column]);
        figures.clone().fold(0.0, f64::max) / figures.sum::<f64>()
    };
    Ok(Division {
        groups: client.connections.len(),
        requests_per_s: requests as f64 / seconds,
        share_of_requests: share(0),
        share_of_processor_time: share(1),
        processor_us_per_request: done.iter().map(|it| it[1]).sum::<f64>() / requests as f64,
    })
}

/// For each node, the commands that it has counted and its processor time in microseconds.
fn work(nodes: &JoinedNodes) -> Result<Vec<[f64; 2]>> {
    let mut work = Vec::new();
    for node in &nodes.all {
        let commands = Admin::connect(node.plain)?.info("stats", "total_commands_processed")?;
        let commands = commands.context("INFO does not count commands")?.parse()?;
        work.push([commands, node.process.clock()?.read()?.as_secs_f64() * 1e6]);
    }
    Ok(work)
}

impl Pipelines {
    fn connect(seed: SocketAddr, keys: usize, clients: usize) -> Result<Self> {
        let of_slot = masters(&mut connect(seed)?)?;
        let masters = Vec::from_iter((0..keys).map(|it| of_slot[usize::from(slot_of(&key(it)))]));
        let mut connections = BTreeMap::from_iter(of_slot.iter().map(|it| (*it, Vec::new())));
        for (address, opened) in &mut connections {
            *opened = (0..clients)
                .map(|_| connect(*address))
                .collect::<Result<_>>()?;
        }
        Ok(Self {
            masters,
            connections,
            random: Xorshift::new(1),
        })
    }

    /// Sends requests for random keys to their masters, and reads all replies. A redirect is an
    /// error.
    fn ask(&mut self, count: usize) -> Result<()> {
        let (mut by_master, written) = (BTreeMap::<_, Vec<_>>::new(), value(1));
        for _ in 0..count {
            let number = self.random.below(self.masters.len() as u64) as usize;
            let bytes = match self.random.below(2) {
                0 => request(["GET", &key(number)]),
                _ => request(["SET", &key(number), &written]),
            };
            by_master
                .entry(self.masters[number])
                .or_default()
                .push(bytes);
        }
        let mut waiting = Vec::new();
        for (address, clients) in &mut self.connections {
            let (requests, parts) = (by_master.remove(address).unwrap_or_default(), clients.len());
            for (at, client) in clients.iter_mut().enumerate() {
                let own = &requests[requests.len() * at / parts..requests.len() * (at + 1) / parts];
                client.send(&own.concat())?;
                waiting.push((client, own.len()));
            }
        }
        for (client, replies) in waiting {
            for _ in 0..replies {
                read_success(client)?;
            }
        }
        Ok(())
    }
}
