//! [`JoinedNodes`]: nodes of one region that have joined the first one, each with a port for cluster
//! clients. Nodes have the numbers that the cluster gives them, from 1.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bailiwick_harness::client::{Address, Client, Value, request};
use bailiwick_harness::ports::free_addresses;
use bailiwick_harness::regions::in_map;
use bailiwick_harness::slots::{HeldSlots, held_slots, keys_by_group, slot_of};
use tempfile::TempDir;

use super::{key, read_success, value};
use crate::admin::Admin;
use crate::interrupt;
use crate::node_program::NodeProgram;
use crate::process::Process;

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
    pub(super) process: Process,
}

pub(super) struct JoinedNodes {
    program: NodeProgram,
    // Before the directory, so that the processes are gone when it is removed.
    pub(super) all: Vec<JoinedNode>,
    dir: TempDir,
}

/// Where the keys of the empty prefix are.
pub(super) struct Placement {
    pub(super) ranges: Vec<HeldSlots>,
    pub(super) members: BTreeMap<String, Vec<i64>>,
}

impl JoinedNodes {
    pub(super) fn start(program: &NodeProgram, count: usize) -> Result<Self> {
        let mut nodes = Self {
            program: program.clone(),
            all: Vec::new(),
            dir: program.disk_dir()?,
        };
        (0..count).try_for_each(|_| nodes.add())?;
        Ok(nodes)
    }

    /// Starts one more node, and waits until it answers.
    pub(super) fn add(&mut self) -> Result<()> {
        let (number, free) = (self.all.len() + 1, free_addresses(3)?);
        let mut command = self.program.command();
        command
            .args(["--region", REGION, "--port", &free[0].port().to_string()])
            .args(["--cluster-port", &free[1].port().to_string()])
            .args(["--peer", &free[2].to_string(), "--data"])
            .arg(self.dir.path().join(format!("data-{number}")));
        match self.all.first() {
            Some(first) => command.args(["--join", &first.plain.to_string()]),
            None => command.args(["--found", "bench"]),
        };
        let output = self.dir.path().join(format!("output-{number}"));
        self.all.push(JoinedNode {
            plain: free[0],
            redirecting: free[1],
            process: Process::spawn(&format!("node {number}"), command, &output)?,
        });
        self.wait_until("a new node answers", || {
            let reply = connect(free[0]).and_then(|mut client| client.run("EXISTS key"));
            Ok(reply.is_ok_and(|it| it.as_integer().is_some()))
        })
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
        let nodes = self.all.iter();
        nodes.fold(error, |error, node| node.process.explain(error))
    }

    fn wait_until(&mut self, what: &str, mut is_so: impl FnMut() -> Result<bool>) -> Result<()> {
        let start = Instant::now();
        while !is_so()? {
            interrupt::check()?;
            (self.all.iter_mut()).try_for_each(|node| node.process.check_alive())?;
            ensure!(start.elapsed() < PATIENCE, "gave up waiting until {what}");
            std::thread::sleep(LOOK);
        }
        Ok(())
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

pub(super) fn connect(address: SocketAddr) -> Result<Client> {
    Client::connect(&Address::Tcp(address))
}
