//! The nodes on which the workloads run, and what their logs have done.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;

use bailiwick_harness::certificates::{Authority, NOW};
use bailiwick_harness::client::{Address, Client};
use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::lines::Lines;
use bailiwick_harness::ports::free_address;
use bailiwick_harness::server::wait_until;

use crate::monitoring::scrape::Scrape;
use crate::tls::node::{TlsNode, connect};

/// The region of the node that is in no group, and can be a read replica.
pub(super) const FAR: &str = "far";

/// Clients need no certificate, and metrics no TLS.
const TLS_FLAGS: [&str; 4] = ["--tls-auth-clients", "no", "--http-tls", "no"];

/// The slots of one of two groups, less the difference that the planner tolerates.
const NEARLY_HALF: u64 = 16384 / 2 * 97 / 100;

/// Number of transactions in a pipeline of reads that run scripts on keys of both groups. These take
/// locks, each by itself.
const LOGGED_READS: u64 = 2;

/// Work of a log.
#[derive(Clone, Copy)]
pub(super) struct Cost {
    pub(super) entries: u64,
    pub(super) syncs: u64,
}

impl Cost {
    pub(super) const fn new(entries: u64, syncs: u64) -> Self {
        Self { entries, syncs }
    }

    /// Of two middle ones, this is the greater.
    pub(super) fn median(mut costs: Vec<Self>) -> Self {
        costs.sort_unstable_by_key(|it| (it.entries, it.syncs));
        costs[costs.len() / 2]
    }

    pub(super) fn times(self, factor: u64) -> Self {
        Self::new(factor * self.entries, factor * self.syncs)
    }

    pub(super) fn is_within(self, limit: Self) -> bool {
        self.entries <= limit.entries && self.syncs <= limit.syncs
    }
}

impl fmt::Display for Cost {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} entries and {} syncs", self.entries, self.syncs)
    }
}

/// Running nodes, of which one serves the application.
pub(super) struct Site {
    /// A connection of the default user to that node.
    pub(super) admin: Lines,
    /// The least that a pipeline of writes costs.
    pub(super) commit: Cost,
    /// The same for a pipeline of reads.
    pub(super) reads: Cost,
    /// True if the keys are divided among groups by their slots.
    pub(super) is_spread: bool,
    nodes: Nodes,
}

enum Nodes {
    Alone {
        node: TlsNode,
        http: SocketAddr,
    },
    Cluster {
        cluster: Cluster,
        authority: Authority,
        /// The node of the application.
        serving: u32,
        leader: u32,
    },
}

impl Site {
    /// A node without a cluster.
    pub(super) fn alone() -> Self {
        Self::node(&[])
    }

    /// Such a node with two shards. Their entries share a sync.
    pub(super) fn shards() -> Self {
        let arguments = ["--shards", "2", "--enable-debug-command", "yes"];
        Self::node(&arguments).spread_over(["shard-1", "shard-2"], Cost::new(2, 1))
    }

    /// The member of a group of one.
    pub(super) fn only_member() -> Self {
        Self::cluster(Options::direct(2))
    }

    /// The follower in a group of two. Both members sync an entry before it is answered. With three,
    /// one could lag, and then sync several entries at once or during the next count.
    pub(super) fn follower() -> Self {
        Self::cluster(Options::direct(3).steady())
    }

    /// The only member of two groups. Since it has a peer, they commit in two phases: one prepares, and
    /// the other decides. A Redis replica needs a node that has all groups.
    pub(super) fn spread() -> Self {
        let mut options = Options::direct(2);
        options.tables = "[[group]]\nname = 'other'\nnodes = [1]\n\
                          [[prefix]]\nprefix = ''\nspread = ['root', 'other']\n"
            .to_owned();
        Self::cluster(options).spread_over(["other", "root"], Cost::new(2, 2))
    }

    fn node(arguments: &[&str]) -> Self {
        let http = free_address().unwrap();
        let port = http.port().to_string();
        let arguments = [&TLS_FLAGS[..], &["--http-port", &port], arguments].concat();
        let node = TlsNode::start(&arguments).unwrap();
        let mut admin = node.server.lines();
        assert_eq!(admin.call("CONFIG SET fsync always"), "+OK");
        Self::new(admin, Nodes::Alone { node, http })
    }

    /// Starts a cluster whose last node is [`FAR`], and whose other nodes are its group.
    fn cluster(mut options: Options) -> Self {
        let authority = Authority::new().unwrap();
        let identity = authority.sign("node", NOW).unwrap();
        options.arguments.extend(TLS_FLAGS.map(str::to_owned));
        options
            .arguments
            .extend(identity.arguments(&authority.file()));
        (options.tls, options.http) = (true, true);
        options.group = (1..options.nodes).collect();
        options.regions.insert(options.nodes, FAR.to_owned());
        let cluster = Cluster::start(&options).unwrap();
        let leader = cluster.wait_for_leader().unwrap();
        let serving = cluster.group().find(|it| *it != leader).unwrap_or(leader);
        let admin = cluster.lines(serving);
        let nodes = Nodes::Cluster {
            cluster,
            authority,
            serving,
            leader,
        };
        Self::new(admin, nodes)
    }

    fn new(admin: Lines, nodes: Nodes) -> Self {
        Self {
            admin,
            commit: Cost::new(1, 1),
            reads: Cost::new(0, 0),
            is_spread: false,
            nodes,
        }
    }

    /// Waits until each of these groups has half of the slots, and keeps them there. Moves take entries.
    fn spread_over(mut self, groups: [&str; 2], commit: Cost) -> Self {
        let is_balanced = || {
            let slots = settled_slots(&mut self.admin);
            (groups.iter()).all(|group| slots.get(*group).is_some_and(|it| *it >= NEARLY_HALF))
        };
        wait_until("the slots have moved", is_balanced).unwrap();
        self.admin.run_all(&["CLUSTER PLAN PAUSE"]);
        (self.commit, self.reads, self.is_spread) = (commit, commit.times(LOGGED_READS), true);
        self
    }

    /// The plain port of the application's node.
    pub(super) fn address(&self) -> SocketAddr {
        match &self.nodes {
            Nodes::Alone { node, .. } => SocketAddr::new(node.address.ip(), node.server.port()),
            Nodes::Cluster {
                cluster, serving, ..
            } => cluster.address(*serving),
        }
    }

    /// Opens another connection to that port.
    pub(super) fn lines(&self) -> Lines {
        Lines::connect(&Address::Tcp(self.address()))
    }

    /// Connects to the TLS port of the application's node.
    pub(super) fn connect_by_tls(&self) -> Client {
        match &self.nodes {
            Nodes::Alone { node, .. } => node.connect().unwrap(),
            Nodes::Cluster {
                cluster,
                authority,
                serving,
                ..
            } => {
                let [address, _] = cluster.tls_addresses(*serving);
                connect(address, &authority.client(None).unwrap()).unwrap()
            }
        }
    }

    /// Connects to each node. In a cluster, the last one is [`FAR`].
    pub(super) fn lines_to_all(&self) -> Vec<Lines> {
        match &self.nodes {
            Nodes::Alone { node, .. } => vec![node.server.lines()],
            Nodes::Cluster { cluster, .. } => cluster.nodes().map(|it| cluster.lines(it)).collect(),
        }
    }

    /// What the log of each member has done since its start.
    pub(super) fn totals(&self) -> Vec<Cost> {
        let total = |http| {
            let page = Scrape::of(http);
            Cost {
                entries: page.sum("bailiwick_log_entries_total") as u64,
                syncs: page.sum("bailiwick_log_sync_duration_seconds_count") as u64,
            }
        };
        match &self.nodes {
            Nodes::Alone { http, .. } => vec![total(*http)],
            Nodes::Cluster { cluster, .. } => {
                let ports = cluster.group().map(|it| cluster.http_address(it));
                ports.map(total).collect()
            }
        }
    }

    /// The most that the log of any member has done since these [`totals`](Self::totals).
    pub(super) fn cost_since(&self, before: &[Cost]) -> Cost {
        let mut most = Cost::new(0, 0);
        for (now, before) in self.totals().into_iter().zip(before) {
            most.entries = most.entries.max(now.entries - before.entries);
            most.syncs = most.syncs.max(now.syncs - before.syncs);
        }
        most
    }

    /// Asserts that a follower has not become the leader.
    pub(super) fn assert_same_role(&self) {
        if let Nodes::Cluster {
            cluster, leader, ..
        } = &self.nodes
        {
            assert_eq!(cluster.wait_for_leader().unwrap(), *leader);
        }
    }
}

/// The number of slots of each group, without those that are moving.
fn settled_slots(admin: &mut Lines) -> BTreeMap<String, u64> {
    let reply = admin.call("CLUSTER STATUS");
    let text = reply.split_once('|').map_or("", |it| it.1);
    let status = serde_json::from_str::<serde_json::Value>(text).unwrap_or_default();
    let runs = status["prefixes"][0]["spread"]["ranges"].as_array();
    let mut slots = BTreeMap::new();
    for run in runs
        .into_iter()
        .flatten()
        .filter(|it| it["moving_to"].is_null())
    {
        let [first, last] = ["first_slot", "last_slot"].map(|it| run[it].as_u64().unwrap());
        let group = run["group"].as_str().unwrap().to_owned();
        *slots.entry(group).or_default() += last + 1 - first;
    }
    slots
}
