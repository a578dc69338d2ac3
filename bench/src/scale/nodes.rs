//! [`JoinedNodes`]: nodes of one region that have joined the first one, each with a port for cluster
//! clients. Nodes have the numbers that the cluster gives them, from 1.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bailiwick_harness::client::{Address, Client, Value, request};
use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::regions::in_map;
use bailiwick_harness::slots::{HeldSlots, held_slots, keys_by_group, slot_of};

use super::{key, read_success, value};
use crate::admin::Admin;
use crate::cpu::ProcessClock;
use crate::interrupt;
use crate::node_program::NodeProgram;
use crate::target::Target;

pub(super) const REGION: &str = "local";

const PATIENCE: Duration = Duration::from_secs(300);
/// For so long an order is given again: nodes take a moment to learn of each other.
const INSISTENCE: Duration = Duration::from_secs(30);
const LOOK: Duration = Duration::from_millis(100);
/// A planner that has had no step for so long has none to come.
const REST: Duration = Duration::from_secs(2);
const FILL_PIPELINE: usize = 1000;

pub(super) struct JoinedNode {
    pub(super) plain: SocketAddr,
    pub(super) redirecting: SocketAddr,
    pub(super) clock: ProcessClock,
}

pub(crate) struct JoinedNodes {
    cluster: Cluster,
    pub(super) all: Vec<JoinedNode>,
}

/// Where the keys of the empty prefix are.
pub(super) struct Placement {
    pub(super) ranges: Vec<HeldSlots>,
    pub(super) members: BTreeMap<String, Vec<i64>>,
}

impl JoinedNodes {
    pub(super) fn start(program: &NodeProgram, count: usize) -> Result<Self> {
        let options = Options {
            joined: true,
            redirects: true,
            redirects_by_flag: true,
            ..program.cluster_options(1)?
        };
        let mut nodes = Self {
            cluster: Cluster::start(&options.with("--region", REGION))?,
            all: Vec::new(),
        };
        nodes.enlist(1)?;
        (1..count).try_for_each(|_| nodes.add())?;
        Ok(nodes)
    }

    /// Starts nodes with all keys spread over as many groups.
    pub(crate) fn start_spread(program: &NodeProgram, count: usize) -> Result<Self> {
        let mut nodes = Self::start(program, count)?;
        let ordered = nodes.order(&format!("PREFIX SET  SPREAD REGION {REGION}"));
        let settled = ordered.and_then(|()| nodes.settle(count, drop));
        settled.map_err(|error| nodes.explain(error))?;
        Ok(nodes)
    }

    /// Starts one more node, and waits until it answers.
    pub(super) fn add(&mut self) -> Result<()> {
        let id = self.cluster.add_node()?;
        self.enlist(id)
    }

    fn enlist(&mut self, id: u32) -> Result<()> {
        let plain = self.cluster.address(id);
        self.all.push(JoinedNode {
            plain,
            redirecting: self.cluster.redirecting_address(id),
            clock: ProcessClock::of(self.cluster.pid(id).context("the node is down")?)?,
        });
        self.wait_until("a new node answers", || {
            let reply = connect(plain).and_then(|mut client| client.run("EXISTS key"));
            Ok(reply.is_ok_and(|it| it.as_integer().is_some()))
        })
    }

    /// The first node's port for cluster clients.
    pub(crate) fn redirecting_address(&self) -> SocketAddr {
        self.all[0].redirecting
    }

    /// A connection to the first node.
    pub(super) fn connect(&self) -> Result<Client> {
        connect(self.all[0].plain)
    }

    /// Gives an order whose words are separated by spaces, so that two in a row make an empty word.
    pub(super) fn order(&mut self, line: &str) -> Result<()> {
        let (mut client, start) = (self.connect()?, Instant::now());
        self.wait_until(line, || {
            let reply = client.run(line)?;
            let is_done = reply == Value::ok();
            ensure!(is_done || start.elapsed() < INSISTENCE, "{line}: {reply:?}");
            Ok(is_done)
        })
    }

    /// Sets so many keys to their first version.
    pub(super) fn fill(&self, keys: usize) -> Result<()> {
        let (mut client, first) = (self.connect()?, value(0));
        // A pipeline waits for a commit at each change of group.
        let mut by_slot = Vec::from_iter((0..keys).map(key));
        by_slot.sort_by_cached_key(|key| slot_of(key));
        for keys in by_slot.chunks(FILL_PIPELINE) {
            let set = |key: &String| request(["SET", key, &first]);
            client.send(&Vec::from_iter(keys.iter().flat_map(set)))?;
            for _ in keys {
                read_success(&mut client)?;
            }
            interrupt::check()?;
        }
        Ok(())
    }

    pub(super) fn placement(&self) -> Result<Placement> {
        Placement::ask(&mut self.connect()?)
    }

    /// Waits until so many groups have the empty prefix and the planner rests, and returns since
    /// when it does. `watch` sees the placements on the way.
    pub(super) fn settle(
        &mut self,
        groups: usize,
        mut watch: impl FnMut(Placement),
    ) -> Result<Instant> {
        let (mut client, mut since) = (self.connect()?, Instant::now());
        let what = format!("the planner rests with {groups} groups");
        let waited = self.wait_until(&what, || {
            let (placement, plan) = (Placement::ask(&mut client)?, client.run("CLUSTER PLAN")?);
            let is_at_rest = keys_by_group(&placement.ranges).len() == groups
                && !placement.ranges.iter().any(|it| it.is_moving)
                && in_map(&plan, "steps").is_some_and(|it| it.list().is_empty());
            watch(placement);
            if !is_at_rest {
                since = Instant::now();
            }
            Ok(since.elapsed() >= REST)
        });
        waited.with_context(|| {
            let plan =
                Admin::connect(self.all[0].plain).and_then(|mut it| it.ask(&["CLUSTER", "PLAN"]));
            format!(
                "CLUSTER PLAN: {}",
                plan.unwrap_or_default().replace('\n', " ")
            )
        })?;
        Ok(since)
    }

    /// Adds what the nodes wrote to an error.
    pub(super) fn explain(&self, error: anyhow::Error) -> anyhow::Error {
        crate::cluster::explain(&self.cluster, error)
    }

    fn wait_until(&mut self, what: &str, mut is_so: impl FnMut() -> Result<bool>) -> Result<()> {
        let start = Instant::now();
        while !is_so()? {
            interrupt::check()?;
            self.cluster.ensure_running()?;
            ensure!(start.elapsed() < PATIENCE, "gave up waiting until {what}");
            std::thread::sleep(LOOK);
        }
        Ok(())
    }
}

impl Target for JoinedNodes {
    fn address(&self) -> SocketAddr {
        self.all[0].plain
    }

    fn pids(&self) -> Vec<u32> {
        let ids = self.cluster.nodes();
        ids.filter_map(|id| self.cluster.pid(id)).collect()
    }

    fn explain(&self, error: anyhow::Error) -> anyhow::Error {
        self.explain(error)
    }
}

impl Placement {
    fn ask(client: &mut Client) -> Result<Self> {
        let reply = client.run("GROUP LIST")?;
        let parse = |row: &Value| {
            let members = in_map(row, "members")?.list().iter();
            let members = members.filter_map(Value::as_integer).collect();
            Some((in_map(row, "group")?.text(), members))
        };
        let members: Option<_> = reply.list().iter().map(parse).collect();
        Ok(Self {
            members: members.with_context(|| format!("GROUP LIST: {reply:?}"))?,
            ranges: held_slots(client, "")?,
        })
    }
}

pub(crate) fn connect(address: SocketAddr) -> Result<Client> {
    Client::connect(&Address::Tcp(address))
}
