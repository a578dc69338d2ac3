//! The cluster of a scenario, with the network, disks and clocks that its faults need.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bailiwick_harness::client::Value;
use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::name_server::NameServer;
use bailiwick_harness::regions::in_map;
use bailiwick_harness::slow_disk::SlowDisk;
use bailiwick_harness::thread_limit::ThreadLimit;
use bailiwick_harness::unsynced_log::UnsyncedLog;
use bailiwick_harness::wrong_clock::WrongClock;
use fastrand::Rng;

use super::caller::Caller;
use super::certificates::Certificates;
use super::clock_errors::draw_seconds;
use super::context::Context;
use super::features::{
    FIXED_GROUPS, HOMES, JOINED, MOVING, NARROW, S3, SETTINGS, SHARDS, TLS, WRONG_FIRST_CLOCKS,
};
use super::{Scenario, checks};
use crate::s3;

/// The name by which nodes reach each other if there is a name server, and its address.
pub(crate) const RELAY_HOST: &str = "relay.test";
pub(crate) const RELAY_IP: &str = "127.0.0.1";
/// Time for each report after a failure, when nodes may hang.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct Stage {
    /// Declared first, so that nodes end before their libraries are removed.
    pub cluster: Cluster,
    pub libraries: Libraries,
    pub certificates: Option<Certificates>,
    /// While an upgrade is not finished, the nodes that still run the released build.
    pub old_nodes: Option<Vec<u32>>,
}

/// The preloaded libraries, by node. There are only those that a drawn fault needs.
#[derive(Default)]
pub(crate) struct Libraries {
    pub disks: BTreeMap<u32, Arc<SlowDisk>>,
    pub logs: BTreeMap<u32, UnsyncedLog>,
    pub clocks: BTreeMap<u32, WrongClock>,
    pub names: Option<Arc<NameServer>>,
    pub threads: Option<Arc<ThreadLimit>>,
}

impl Stage {
    pub(crate) fn start(scenario: &Scenario, directory: &Path) -> Result<Self> {
        let libraries = Libraries::build(scenario, &directory.to_string_lossy())?;
        let mut options = options(scenario, directory)?;
        let certificates = scenario.has(TLS).then(Certificates::new).transpose()?;
        if let Some(certificates) = &certificates {
            certificates.require(&mut options);
        }
        for node in scenario.shape.nodes() {
            let words = [
                environment(scenario, directory, node),
                libraries.through(node),
            ];
            options.through.insert(node, words.concat());
        }
        Ok(Self {
            cluster: Cluster::start(&options)?,
            libraries,
            certificates,
            old_nodes: scenario
                .has("upgrade")
                .then(|| scenario.shape.nodes().collect()),
        })
    }

    pub(crate) fn addresses(&self) -> BTreeMap<u32, SocketAddr> {
        self.cluster
            .nodes()
            .map(|it| (it, self.cluster.address(it)))
            .collect()
    }

    pub(crate) fn set_up_homes(&self, context: &Context) -> Result<()> {
        let scenario = &context.scenario;
        if scenario.has("far") && !scenario.has("upgrade") {
            self.set_distances(scenario);
        }
        if scenario.has(NARROW) {
            self.set_bandwidths(scenario);
        }
        if scenario.has(JOINED) {
            create_first_owners(context)?;
        }
        for (group, prefix) in first_owners() {
            context.eventually("the first owners", || {
                ensure_settled(context, prefix, group)
            })?;
        }
        for order in HOMES
            .iter()
            .filter(|it| scenario.has(it.name))
            .flat_map(|it| it.orders)
        {
            context.order(&order.replace("{rule}", scenario.shape.rule()))?;
        }
        if scenario.has("spread") {
            context.eventually("the spreading", || {
                let info = context.order("PREFIX INFO spread:")?;
                let last = in_map(&info, "ranges").and_then(|it| it.list().last());
                let owner = last.and_then(|it| in_map(it, "group")).map(Value::text);
                ensure!(
                    owner.as_deref() == Some("b"),
                    "the last range belongs to {owner:?}"
                );
                Ok(())
            })?;
        }
        // The released build takes more than a minute to spread a prefix over such distances.
        if scenario.has("far") && scenario.has("upgrade") {
            checks::await_rest(context).context("without distances")?;
            self.set_distances(scenario);
        }
        Ok(())
    }

    /// Fails if a node has ended by itself.
    pub(crate) fn ensure_running(&mut self) -> Result<()> {
        self.cluster.ensure_running()
    }

    pub(crate) fn kill(&mut self, nodes: &[u32]) -> Result<()> {
        // The kill would hide a crash.
        self.ensure_running()?;
        // All end at one moment, before any is waited for.
        nodes
            .iter()
            .try_for_each(|it| self.cluster.signal(*it, libc::SIGKILL))?;
        nodes.iter().try_for_each(|it| self.cluster.kill(*it))
    }

    /// Opens all links, frees all disks, and waits until each node runs and has loaded.
    pub(crate) fn heal(&mut self) -> Result<()> {
        for disk in self.cluster.nodes().filter_map(|it| self.cluster.disk(it)) {
            disk.empty()?;
        }
        self.cluster.heal()?;
        self.cluster
            .nodes()
            .try_for_each(|it| self.cluster.wait_until_ready(it))
    }

    /// Saves each node's log of all its starts, its reports and its data in the run's directory.
    pub(crate) fn save_evidence(&mut self, context: &Context) {
        let path = |node, kind| context.directory.join(format!("node-{node}.{kind}"));
        let mut outcomes = vec![self.ensure_running()];
        outcomes.extend(
            self.cluster
                .nodes()
                .map(|it| self.save_reports(it, &path(it, "status"))),
        );
        for node in self.cluster.nodes() {
            outcomes.push(copy(
                &self.cluster.launch(node).output_path(),
                &path(node, "log"),
            ));
        }
        outcomes.extend(self.cluster.nodes().map(|it| self.cluster.kill(it)));
        outcomes.extend(
            self.cluster
                .nodes()
                .map(|it| copy(&self.cluster.data_path(it), &path(it, "data"))),
        );
        for error in outcomes.into_iter().filter_map(Result::err) {
            context.log(format_args!("EVIDENCE {error:#}"));
        }
    }

    fn save_reports(&self, node: u32, path: &Path) -> Result<()> {
        let mut client = self.cluster.connect(node)?;
        client.set_timeout(REPORT_TIMEOUT)?;
        let mut text = String::new();
        for line in [
            "INFO",
            "CLUSTER STATUS",
            "GROUP INFO root",
            "GROUP INFO a",
            "GROUP INFO b",
        ] {
            let reply = client
                .run(line)
                .with_context(|| format!("{line} on node {node}"))?;
            writeln!(text, "> {line}\n{}", reply.text())?;
            // The next report may never come.
            fs::write(path, &text)?;
        }
        Ok(())
    }

    fn set_bandwidths(&self, scenario: &Scenario) {
        let mut rng = Rng::with_seed(scenario.seed);
        for from in scenario.shape.nodes() {
            for to in 1..from {
                let mbits_per_second = rng.u32(8..=50);
                self.cluster
                    .relay()
                    .set_bandwidth(from, to, mbits_per_second);
            }
        }
    }

    fn set_distances(&self, scenario: &Scenario) {
        let (shape, mut rng) = (scenario.shape, Rng::with_seed(scenario.seed));
        let mut round_trips_ms = BTreeMap::new();
        for from in shape.nodes() {
            for to in shape
                .nodes()
                .filter(|it| shape.region_of(from) < shape.region_of(*it))
            {
                let entry = round_trips_ms.entry([from, to].map(|it| shape.region_of(it)));
                let round_trip_ms = entry.or_insert_with(|| if rng.bool() { 80 } else { 200 });
                self.cluster.relay().set_distance(from, to, *round_trip_ms);
            }
        }
    }
}

impl Libraries {
    fn build(scenario: &Scenario, parent: &str) -> Result<Self> {
        let mut libraries = Self::default();
        for node in scenario.shape.nodes() {
            if scenario.has("slow-disk")
                || scenario.has("stalled-disk")
                || scenario.has("kill-and-stall")
            {
                libraries
                    .disks
                    .insert(node, Arc::new(SlowDisk::new(parent)?));
            }
            if scenario.has("power-cut") || scenario.has("power-cut-all") {
                libraries.logs.insert(node, UnsyncedLog::new(parent)?);
            }
            if scenario.has("clock-step") || scenario.has(WRONG_FIRST_CLOCKS) {
                libraries.clocks.insert(node, WrongClock::new(parent)?);
            }
        }
        if let Some((nodes, seconds)) = wrong_first_clocks(scenario) {
            for node in &nodes {
                libraries.clocks[node].set_ahead(seconds)?;
            }
        }
        if scenario.has("name-server") {
            let names = libraries.names.insert(Arc::new(NameServer::new(parent)?));
            names.set(RELAY_HOST, RELAY_IP)?;
        }
        if scenario.has("thread-limit") {
            libraries.threads = Some(Arc::new(ThreadLimit::new(parent)?));
        }
        Ok(libraries)
    }

    fn through(&self, node: u32) -> Vec<String> {
        let all = [
            // It passes syncs on to the next library, once they have waited.
            self.disks.get(&node).map(|it| it.through()),
            self.logs.get(&node).map(UnsyncedLog::through),
            self.clocks.get(&node).map(WrongClock::settable),
            self.names.as_deref().map(NameServer::through),
            self.threads.as_deref().map(ThreadLimit::through),
        ];
        all.into_iter().flatten().flatten().collect()
    }
}

/// The nodes that start with wrong clocks, and the seconds by which these are ahead.
pub(crate) fn wrong_first_clocks(scenario: &Scenario) -> Option<(Vec<u32>, i64)> {
    let (shape, mut rng) = (scenario.shape, Rng::with_seed(scenario.seed).fork());
    let mut nodes = shape.members[rng.usize(1..=2)].to_vec();
    let region = shape.region_of(nodes[rng.usize(..nodes.len())]);
    nodes.retain(|it| shape.region_of(*it) == region);
    let error = (nodes, draw_seconds(&mut rng));
    scenario.has(WRONG_FIRST_CLOCKS).then_some(error)
}

/// The build from which nodes are upgraded, if there is one.
pub(crate) fn released_program() -> Option<PathBuf> {
    std::env::var_os("BAILIWICK_RELEASED_BIN").and_then(|it| fs::canonicalize(it).ok())
}

/// Copies a file or directory as an operator would.
pub(crate) fn copy(from: &Path, to: &Path) -> Result<()> {
    let output = Command::new("cp")
        .args(["-a", "--sparse=always"])
        .args([from, to])
        .output()?;
    ensure!(output.status.success(), "{}", output.stderr.escape_ascii());
    Ok(())
}

/// Fails unless the group owns the prefix, and no move of it is under way.
pub(crate) fn ensure_settled(context: &Context, prefix: &str, group: &str) -> Result<()> {
    let info = Caller::new(context, "stage", 1)
        .without_complaints()
        .call(&["PREFIX", "INFO", prefix])?;
    ensure!(
        in_map(&info, "handoff") == Some(&Value::Null),
        "{prefix} is moving"
    );
    let owner = in_map(&info, "group").map(Value::text);
    ensure!(
        owner.as_deref() == Some(group),
        "{prefix} belongs to {owner:?}, not to {group}"
    );
    Ok(())
}

/// The groups and prefixes of the cluster file. The keys of the root group need no prefix.
fn first_owners() -> impl Iterator<Item = (&'static str, &'static str)> {
    FIXED_GROUPS.into_iter().skip(1).chain([("a", MOVING)])
}

/// Does by commands what the tables of a cluster file would do.
fn create_first_owners(context: &Context) -> Result<()> {
    let groups = FIXED_GROUPS.iter().zip(context.scenario.shape.members);
    for ((name, _), nodes) in groups.skip(1) {
        let nodes = Vec::from_iter(nodes.iter().map(u32::to_string)).join(" ");
        context.order(&format!("GROUP CREATE {name} NODES {nodes}"))?;
    }
    for (group, prefix) in first_owners() {
        context.order(&format!("PREFIX CREATE {prefix} GROUP {group}"))?;
    }
    Ok(())
}

fn options(scenario: &Scenario, directory: &Path) -> Result<Options> {
    let shape = scenario.shape;
    let settings = SETTINGS.iter().filter(|it| scenario.has(it.name));
    let mut options = Options {
        arguments: settings
            .flat_map(|it| it.flags.split_whitespace())
            .map(str::to_owned)
            .collect(),
        group: shape.members[0].to_vec(),
        regions: shape
            .nodes()
            .map(|it| (it, shape.region_of(it).to_owned()))
            .collect(),
        joined: scenario.has(JOINED),
        shards: if scenario.has(SHARDS) { 3 } else { 1 },
        relayed: !scenario.has(JOINED),
        relayed_within_regions: true,
        relay_host: scenario.has("name-server").then_some(RELAY_HOST),
        program: released_program().filter(|_| scenario.has("upgrade")),
        parent_directory: directory.to_owned(),
        ..Options::relayed(shape.regions.len() as u32)
    };
    if !scenario.has("two-threads") {
        options = options.with("--threads", "1");
    }
    if scenario.has("checkpoint") && scenario.has("open-prefixes") {
        // SAVE refuses to write a file that lacks the open keys.
        options = options.with("--rdb", "no");
    }
    if scenario.has("full-disk") || scenario.has("full-disks") || scenario.has("kill-and-fill") {
        options.on_small_disk = shape.nodes().collect();
    }
    for ((name, _), nodes) in FIXED_GROUPS.iter().zip(shape.members).skip(1) {
        writeln!(
            options.tables,
            "\n[[group]]\nname = {name:?}\nnodes = {nodes:?}"
        )?;
    }
    for (group, prefix) in first_owners() {
        writeln!(
            options.tables,
            "\n[[prefix]]\nprefix = {prefix:?}\ngroup = {group:?}"
        )?;
    }
    Ok(options)
}

/// The words that set a node's variables, most of which need debug assertions.
fn environment(scenario: &Scenario, directory: &Path, node: u32) -> Vec<String> {
    let mut words = vec![
        "env".to_owned(),
        format!("BAILIWICK_MARKS={}/marks", directory.display()),
    ];
    words.extend(
        scenario
            .injected_bug
            .iter()
            .map(|it| format!("BAILIWICK_INJECTED_BUG={it}")),
    );
    if scenario.has(S3) {
        words.extend(s3::ENVIRONMENT.map(str::to_owned));
    }
    if scenario.has("rare-windows") {
        words.push(format!(
            "BAILIWICK_RARE_SEED={}",
            scenario.seed << 8 | u64::from(node)
        ));
    }
    words
}
