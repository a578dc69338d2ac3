//! `scale groups`: how the work of a cluster client divides among the leaders of a spread prefix.
//!
//! Each group has nodes of its own, so a leader's processor time is that of leading. The load grows
//! with the groups, as it would with machines: under a fixed load, more groups only make smaller
//! batches.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bailiwick_harness::client::{Client, request};
use bailiwick_harness::slots::{masters, slot_of};
use serde::Serialize;

use super::nodes::{JoinedNode, JoinedNodes, connect};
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
    /// Numbers of clusters of one group each, under the same client: what sharing the machine costs
    #[arg(long, value_delimiter = ',', default_value = "2,4")]
    apart: Vec<usize>,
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
    clusters: usize,
    requests_per_s: f64,
    share_of_requests: f64,
    share_of_processor_time: f64,
    processor_us_per_request: f64,
}

/// A cluster client with pipelines.
struct Pipelines {
    /// The number of each key, and its master.
    keys: Vec<(usize, SocketAddr)>,
    connections: BTreeMap<SocketAddr, Vec<Client>>,
    random: Xorshift,
}

pub(super) fn run(args: &GroupsArgs) -> Result<()> {
    let sizes = [args.members, args.keys, args.clients, args.pipeline];
    ensure!(
        !sizes.contains(&0) && !args.apart.contains(&0),
        "members, keys, clients, pipeline and apart must be above 0"
    );
    let together = args.groups.iter().map(|groups| (*groups, 1));
    let mut setups = Vec::new();
    for (groups, count) in together.chain(args.apart.iter().map(|count| (1, *count))) {
        eprintln!("clusters: {count}, groups: {groups}");
        let (mut clusters, mut client) = (Vec::new(), Pipelines::new());
        for _ in 0..count {
            let mut nodes = JoinedNodes::start(&args.node, groups.max(1) * args.members)?;
            prepare(args, groups, &mut nodes, &mut client).map_err(|it| nodes.explain(it))?;
            clusters.push(nodes);
        }
        setups.push((groups, clusters, client, Vec::new()));
    }
    // By turns, since the speed of a machine drifts.
    for _ in 0..=args.rounds {
        for (_, clusters, client, rounds) in &mut setups {
            let round = measure_round(args, clusters, client);
            let explain = |error| clusters.iter().fold(error, |it, nodes| nodes.explain(it));
            rounds.push(round.map_err(explain)?);
        }
    }
    let rows = setups.iter();
    let rows = Vec::from_iter(rows.map(|(groups, .., rounds)| medians(*groups, &rounds[1..])));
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
            match (row.groups, row.clusters) {
                (0, _) => "not spread".to_owned(),
                (groups, 1) => groups.to_string(),
                (_, clusters) => format!("{clusters} apart"),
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

fn prepare(
    args: &GroupsArgs,
    groups: usize,
    nodes: &mut JoinedNodes,
    client: &mut Pipelines,
) -> Result<()> {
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
    client.connect(nodes.all[0].redirecting, keys, args.clients)
}

fn medians(groups: usize, rounds: &[Division]) -> Division {
    let middle = |of: fn(&Division) -> f64| median(rounds.iter().map(of));
    Division {
        groups,
        clusters: rounds[0].clusters,
        requests_per_s: middle(|it| it.requests_per_s),
        share_of_requests: middle(|it| it.share_of_requests),
        share_of_processor_time: middle(|it| it.share_of_processor_time),
        processor_us_per_request: middle(|it| it.processor_us_per_request),
    }
}

fn measure_round(
    args: &GroupsArgs,
    clusters: &[JoinedNodes],
    client: &mut Pipelines,
) -> Result<Division> {
    let nodes = &Vec::from_iter(clusters.iter().flat_map(|it| &it.all));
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
        let leaders = done.iter().zip(nodes);
        let leaders =
            leaders.filter(|(_, node)| client.connections.contains_key(&node.redirecting));
        let figures = leaders.map(|(done, _)| done[column]);
        figures.clone().fold(0.0, f64::max) / figures.sum::<f64>()
    };
    Ok(Division {
        groups: client.connections.len(),
        clusters: clusters.len(),
        requests_per_s: requests as f64 / seconds,
        share_of_requests: share(0),
        share_of_processor_time: share(1),
        processor_us_per_request: done.iter().map(|it| it[1]).sum::<f64>() / requests as f64,
    })
}

/// For each node, the commands that it has counted and its processor time in microseconds.
fn work(nodes: &[&JoinedNode]) -> Result<Vec<[f64; 2]>> {
    let mut work = Vec::new();
    for node in nodes {
        let commands = Admin::connect(node.plain)?.info("stats", "total_commands_processed")?;
        let commands = commands.context("INFO does not count commands")?.parse()?;
        work.push([commands, node.clock.read()?.as_secs_f64() * 1e6]);
    }
    Ok(work)
}

impl Pipelines {
    fn new() -> Self {
        Self {
            keys: Vec::new(),
            connections: BTreeMap::new(),
            random: Xorshift::new(1),
        }
    }

    /// Adds the keys and the masters of a cluster.
    fn connect(&mut self, seed: SocketAddr, keys: usize, clients: usize) -> Result<()> {
        let of_slot = masters(&mut connect(seed)?)?;
        let with_master = |number| (number, of_slot[usize::from(slot_of(&key(number)))]);
        self.keys.extend((0..keys).map(with_master));
        for address in BTreeSet::from_iter(&of_slot) {
            let opened = (0..clients).map(|_| connect(*address));
            self.connections
                .insert(*address, opened.collect::<Result<_>>()?);
        }
        Ok(())
    }

    /// Sends requests for random keys to their masters, and reads all replies. A redirect is an
    /// error.
    fn ask(&mut self, count: usize) -> Result<()> {
        let (mut by_master, written) = (BTreeMap::<_, Vec<_>>::new(), value(1));
        for _ in 0..count {
            let (number, master) = self.keys[self.random.below(self.keys.len() as u64) as usize];
            let bytes = match self.random.below(2) {
                0 => request(["GET", &key(number)]),
                _ => request(["SET", &key(number), &written]),
            };
            by_master.entry(master).or_default().push(bytes);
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
