//! Each kind of bulk transfer between nodes, over lines with little bandwidth.
//!
//! The cluster has three regions with one node each, default timing, and such a line between any
//! two. The root group spans all three, so a transfer that delays heartbeats causes an election.
//! Each transfer has a prefix of its own, and goes to or from node 2.
//!
//! Failures: a command that is refused, and a transfer that does not end, are errors.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use crate::client::{Client, Value, request};
use crate::cluster::field;
use crate::regions::{Layout, World, in_map};
use crate::relay::Rule;
use crate::server::DEADLINE;

/// The node that has the data and leads the root group, and the one whose traffic is counted.
const HOME: u32 = 1;
const FAR: u32 = 2;
/// Size of a value, unless the transfer is one of large values.
const VALUE_BYTES: usize = 10_000;
/// Number of clients that share the data of a transfer of large values.
const CLIENTS: usize = 2;
const POLL: Duration = Duration::from_millis(20);

/// A kind of transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransferKind {
    /// A member was down, and lacks entries.
    ReturningMember,
    /// A new member fetches the log.
    Log,
    /// A new member fetches a checkpoint.
    Checkpoint,
    Move,
    /// A prefix moves into the root group, whose log carries the keys.
    MoveToFarGroup,
    ReadReplica,
    /// A strong prefix is opened.
    Opening,
    /// An open prefix is closed into the root group.
    Closing,
    /// The same if the leader of that group has no copy of the keys.
    ClosingFromAfar,
    /// A node of an open prefix was down, and gets hints.
    OpenHints,
    /// An open prefix gets a further copy.
    OpenRepair,
    /// Large values wait for a write quorum.
    OpenWrite,
    ProxiedRead,
    ProxiedWrite,
    /// Large values go from a follower to the leader, and return in the log.
    ForwardedWrite,
}

impl TransferKind {
    /// All kinds. Those that restart a node come first, since it would fetch a read replica again.
    pub const ALL: [Self; 15] = [
        Self::ReturningMember,
        Self::OpenHints,
        Self::Log,
        Self::Checkpoint,
        Self::Move,
        Self::MoveToFarGroup,
        Self::ReadReplica,
        Self::Opening,
        Self::Closing,
        Self::ClosingFromAfar,
        Self::OpenRepair,
        Self::OpenWrite,
        Self::ProxiedRead,
        Self::ProxiedWrite,
        Self::ForwardedWrite,
    ];

    fn streams_into_root_group(self) -> bool {
        matches!(
            self,
            Self::MoveToFarGroup | Self::Closing | Self::ClosingFromAfar
        )
    }
}

/// What a transfer has cost.
#[derive(Clone, Copy, Debug)]
pub struct TransferCost {
    /// Bytes on the line for each byte of the values, in the busier direction.
    pub traffic: f64,
    /// The time that the line needs for the values, divided by the time from the command until they
    /// are usable.
    pub share_of_line: f64,
    /// The rise of the root group's ballot.
    pub elections: u64,
}

/// A running cluster with narrow lines.
pub struct NarrowCluster {
    world: World,
    mbits_per_second: u32,
    round_trip_ms: u64,
}

/// The keys of one transfer.
struct DataSet {
    /// The name of their group, and with a colon their prefix.
    name: String,
    bytes: usize,
}

impl DataSet {
    fn keys(&self, count: usize) -> impl Iterator<Item = String> {
        (0..count).map(|number| format!("{}:{number}", self.name))
    }

    fn small_values(&self) -> usize {
        self.bytes / VALUE_BYTES
    }
}

impl NarrowCluster {
    /// Starts the nodes.
    ///
    /// # Errors
    /// They do not start.
    pub fn start(mbits_per_second: u32, round_trip_ms: u64) -> Result<Self> {
        // Otherwise SAVE is refused once there is an open prefix.
        let layout = Layout::three(1).with("--rdb", "no");
        let cluster = Self {
            world: World::start(&layout)?,
            mbits_per_second,
            round_trip_ms,
        };
        cluster.order("CLUSTER PLAN PAUSE")?;
        Ok(cluster)
    }

    /// Transfers values of this total size. Each kind can run once.
    ///
    /// # Errors
    /// See the module.
    pub fn transfer(&mut self, kind: TransferKind, bytes: usize) -> Result<TransferCost> {
        let name = format!("{kind:?}");
        let data = DataSet { name, bytes };
        self.set_lines(Rule::OPEN);
        self.order(&format!("GROUP TRANSFER root {HOME}"))?;
        self.prepare(kind, &data)?;
        let rule = Rule::slow(self.round_trip_ms / 2, 0).narrow(self.mbits_per_second);
        self.set_lines(rule);
        self.wait_for_distance()?;
        if kind.streams_into_root_group() {
            self.wait_for_overlapping_entries()?;
        }
        let (ballot, before) = (self.group_number(HOME, "root", "ballot")?, self.traffic());
        if self.world.cluster.pid(FAR).is_none() {
            self.world.cluster.spawn(FAR)?;
        }
        let begun = Instant::now();
        let outcome = self.run(kind, &data);
        outcome.with_context(|| format!("{kind:?}: {}", self.world.cluster.states()))?;
        let (elapsed, after) = (begun.elapsed(), self.traffic());
        Ok(TransferCost {
            traffic: (after[0] - before[0]).max(after[1] - before[1]) as f64 / bytes as f64,
            share_of_line: self.time_on_line(&data).div_duration_f64(elapsed),
            elections: self.group_number(HOME, "root", "ballot")? - ballot,
        })
    }

    /// Creates the prefix and its keys, while the lines are fast.
    fn prepare(&mut self, kind: TransferKind, data: &DataSet) -> Result<()> {
        use TransferKind as Kind;
        let name = &data.name;
        let create = |place: String| self.order(&format!("PREFIX CREATE {name}: {place}"));
        let on_both = format!("OPEN NODES {HOME} {FAR} COPIES 2 READ 1");
        match kind {
            Kind::ReturningMember | Kind::ForwardedWrite => {}
            Kind::Closing | Kind::OpenRepair => create(format!("OPEN NODES {HOME} COPIES 1"))?,
            Kind::ClosingFromAfar => create(format!("OPEN NODES {FAR} COPIES 1"))?,
            Kind::OpenHints => create(format!("{on_both} WRITE 1"))?,
            Kind::OpenWrite => create(format!("{on_both} WRITE 2"))?,
            _ => create(format!("NODES {HOME} AS {name}"))?,
        }
        self.wait_until(data, || {
            Ok(self
                .world
                .cluster
                .connect(FAR)?
                .run(&format!("GET {name}:0"))?
                == Value::Null)
        })?;
        match kind {
            Kind::OpenWrite | Kind::ProxiedWrite | Kind::ForwardedWrite => Ok(()),
            Kind::ProxiedRead => self.write_large_values(HOME, data),
            Kind::ReturningMember | Kind::OpenHints => {
                self.world.cluster.kill(FAR)?;
                self.fill(data)
            }
            Kind::Checkpoint => self.fill(data).and_then(|()| self.trim(data)),
            _ => self.fill(data),
        }
    }

    /// Begins the transfer, and waits until the data is usable.
    fn run(&self, kind: TransferKind, data: &DataSet) -> Result<()> {
        use TransferKind as Kind;
        let name = &data.name;
        match kind {
            Kind::ReturningMember => self.wait_for_entries("root", data),
            Kind::Log | Kind::Checkpoint => {
                self.order_within(&format!("GROUP ADD {name} {FAR}"), self.patience(data))?;
                self.wait_for_entries(name, data)
            }
            Kind::Move => self.move_to("us", data),
            Kind::MoveToFarGroup => self.move_to("root", data),
            Kind::ReadReplica => {
                self.order(&format!("PREFIX SET {name}: READERS us"))?;
                self.wait_for_prefix(HOME, data, |info| {
                    let mut readers = in_map(info, "readers").map_or(&[][..], Value::list).iter();
                    readers.any(|it| in_map(it, "age-ms").is_some_and(|age| *age != Value::Null))
                })
            }
            Kind::Opening => {
                self.order(&format!(
                    "PREFIX MOVE {name}: OPEN NODES {HOME} {FAR} COPIES 2"
                ))?;
                self.wait_for_open_copy(data)
            }
            Kind::Closing | Kind::ClosingFromAfar => {
                self.order(&format!("PREFIX MOVE {name}: GROUP root"))?;
                self.wait_for_prefix(HOME, data, |info| in_map(info, "copies").is_none())
            }
            Kind::OpenHints => self.wait_for_open_copy(data),
            Kind::OpenRepair => {
                self.order(&format!("PREFIX SET {name}: NODES {HOME} {FAR} COPIES 2"))?;
                self.wait_for_open_copy(data)
            }
            Kind::OpenWrite => self.write_large_values(HOME, data),
            Kind::ProxiedWrite | Kind::ForwardedWrite => self.write_large_values(FAR, data),
            Kind::ProxiedRead => self.for_large_values(FAR, data, |client, key| {
                match client.call(["GET", key])? {
                    Value::Error(error) => anyhow::bail!(error),
                    value => ensure!(value != Value::Null, "{key} is missing"),
                }
                Ok(())
            }),
        }
    }

    fn move_to(&self, group: &str, data: &DataSet) -> Result<()> {
        let prefix = format!("{}:", data.name);
        self.order(&format!("PREFIX MOVE {prefix} GROUP {group}"))?;
        self.wait_until(data, || Ok(self.world.owner(FAR, &prefix)?.group == group))
    }

    fn fill(&self, data: &DataSet) -> Result<()> {
        let mut client = self.world.cluster.connect(HOME)?;
        let keys = Vec::from_iter(data.keys(data.small_values()));
        for some in keys.chunks(20) {
            let set = |key: &String| request([b"SET", key.as_bytes(), &random(VALUE_BYTES)]);
            client.send(&Vec::from_iter(some.iter().flat_map(set)))?;
            some.iter().try_for_each(|_| expect_ok(&client.read()?))?;
        }
        Ok(())
    }

    /// Has checkpoints written until the log no longer has the keys.
    fn trim(&self, data: &DataSet) -> Result<()> {
        let filled = self.group_number(HOME, &data.name, "applied")?;
        self.wait_until(data, || {
            self.order(&format!("SET {}:trim 1", data.name))?;
            self.order("SAVE")?;
            Ok(self.group_number(HOME, &data.name, "trimmed")? >= filled)
        })
    }

    fn write_large_values(&self, node: u32, data: &DataSet) -> Result<()> {
        let value = random(data.bytes / CLIENTS);
        self.for_large_values(node, data, |client, key| {
            expect_ok(&client.call([b"SET", key.as_bytes(), &value])?)
        })
    }

    /// Makes a request for each large value, all at the same time.
    fn for_large_values(
        &self,
        node: u32,
        data: &DataSet,
        ask: impl Fn(&mut Client, &str) -> Result<()> + Sync,
    ) -> Result<()> {
        thread::scope(|scope| {
            let (ask, mut threads) = (&ask, Vec::new());
            for key in data.keys(CLIENTS) {
                let mut client = self.world.cluster.connect(node)?;
                client.set_timeout(self.patience(data))?;
                threads.push(scope.spawn(move || ask(&mut client, &key)));
            }
            let mut threads = threads.into_iter();
            threads.try_for_each(|it| it.join().expect("a client does not panic"))
        })
    }

    /// Waits until the links have measured the round trip, as they would have in a far cluster.
    fn wait_for_distance(&self) -> Result<()> {
        let cluster = &self.world.cluster;
        let running = || cluster.nodes().filter(|it| cluster.pid(*it).is_some());
        let mut last_us = String::new();
        // The timeouts of a group follow the second slow probe.
        for _ in 0..2 {
            self.world.wait_for("the round trip is not measured", || {
                for node in running().filter(|it| *it != HOME) {
                    let measured_us: u64 = cluster.link(node, HOME, "round-trip-us")?.parse()?;
                    ensure!(measured_us >= 900 * self.round_trip_ms);
                }
                let measured_us = cluster.link(HOME, 3, "round-trip-us")?;
                ensure!(measured_us.parse::<u64>()? >= 900 * self.round_trip_ms);
                ensure!(std::mem::replace(&mut last_us, measured_us) != last_us);
                Ok(())
            })?;
        }
        self.order(&format!("GROUP TRANSFER root {HOME}"))
    }

    /// Writes until the root group's leader has noticed that its majority is far. The lines were
    /// fast a moment ago, and until then it sends one entry at a time.
    fn wait_for_overlapping_entries(&self) -> Result<()> {
        let overlapping = || self.group_number(HOME, "root", "overlapping_entries");
        let before = overlapping()?;
        let mut first = self.world.cluster.connect(HOME)?;
        self.world.wait_for("entries do not overlap", || {
            first.send(&request(["SET", "first", "1"]))?;
            thread::sleep(POLL);
            let second = self.order("SET second 1");
            expect_ok(&first.read()?).and(second)?;
            ensure!(overlapping()? > before);
            Ok(())
        })
    }

    fn wait_for_entries(&self, group: &str, data: &DataSet) -> Result<()> {
        let applied = self.group_number(HOME, group, "applied")?;
        self.wait_until(data, || {
            Ok(self.group_number(FAR, group, "applied")? >= applied)
        })
    }

    fn wait_for_open_copy(&self, data: &DataSet) -> Result<()> {
        let wanted = [format!("id={FAR}"), format!("keys={}", data.small_values())];
        self.wait_for_prefix(FAR, data, |info| {
            let mut nodes = in_map(info, "nodes").map_or(&[][..], Value::list).iter();
            let has = |line: &str, field: &str| line.split([' ', ',']).any(|it| it == field);
            nodes.any(|line| wanted.iter().all(|field| has(&line.text(), field)))
        })
    }

    fn wait_for_prefix(
        &self,
        node: u32,
        data: &DataSet,
        test: impl Fn(&Value) -> bool,
    ) -> Result<()> {
        self.wait_until(data, || {
            let mut client = self.world.cluster.connect(node)?;
            let info = client.run(&format!("PREFIX INFO {}:", data.name))?;
            ensure!(!matches!(info, Value::Error(_)) && test(&info), "{info:?}");
            Ok(true)
        })
    }

    fn wait_until(&self, data: &DataSet, is_done: impl Fn() -> Result<bool>) -> Result<()> {
        let deadline = Instant::now() + self.patience(data);
        loop {
            match is_done() {
                Ok(true) => return Ok(()),
                last => ensure!(Instant::now() < deadline, "it does not end: {last:?}"),
            }
            thread::sleep(POLL);
        }
    }

    fn order(&self, command: &str) -> Result<()> {
        self.order_within(command, DEADLINE)
    }

    fn order_within(&self, command: &str, timeout: Duration) -> Result<()> {
        let mut client = self.world.cluster.connect(HOME)?;
        client.set_timeout(timeout)?;
        expect_ok(&client.run(command)?).with_context(|| command.to_owned())
    }

    fn group_number(&self, node: u32, group: &str, name: &str) -> Result<u64> {
        let mut client = self.world.cluster.connect(node)?;
        let info = client.call(["GROUP", "INFO", group])?.text();
        Ok(field(&info, name).with_context(|| info.clone())?.parse()?)
    }

    fn set_lines(&self, rule: Rule) {
        for node in self.world.cluster.nodes() {
            self.world.cluster.relay().set_all_of(node, rule);
        }
    }

    /// The bytes that the far node has received, and sent.
    fn traffic(&self) -> [u64; 2] {
        let relay = self.world.cluster.relay();
        let others = || self.world.cluster.nodes().filter(|it| *it != FAR);
        [
            others().map(|it| relay.carried_bytes(it, FAR)).sum(),
            others().map(|it| relay.carried_bytes(FAR, it)).sum(),
        ]
    }

    fn time_on_line(&self, data: &DataSet) -> Duration {
        Duration::from_micros(8 * data.bytes as u64) / self.mbits_per_second
    }

    /// The time after which a transfer counts as hung.
    fn patience(&self, data: &DataSet) -> Duration {
        DEADLINE + 4 * self.time_on_line(data)
    }
}

fn expect_ok(reply: &Value) -> Result<()> {
    ensure!(*reply == Value::ok(), "{}", reply.text());
    Ok(())
}

/// Bytes that cannot be compressed.
fn random(count: usize) -> Vec<u8> {
    let mut bytes = vec![0; count];
    fastrand::Rng::new().fill(&mut bytes);
    bytes
}
