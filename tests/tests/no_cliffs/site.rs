//! The nodes on which the workloads run, and what their logs have done.

use std::fmt;
use std::net::SocketAddr;

use bailiwick_harness::certificates::{Authority, NOW};
use bailiwick_harness::client::{Address, Client};
use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::lines::Lines;
use bailiwick_harness::ports::free_address;

use crate::monitoring::scrape::Scrape;
use crate::tls::node::{TlsNode, connect};

/// The region of the node that is in no group, and can be a read replica.
pub(super) const FAR: &str = "far";

/// Clients need no certificate, and metrics no TLS.
const TLS_FLAGS: [&str; 4] = ["--tls-auth-clients", "no", "--http-tls", "no"];

/// Work of a log.
#[derive(Clone, Copy)]
pub(super) struct Cost {
    pub(super) entries: u64,
    pub(super) syncs: u64,
}

impl Cost {
    pub(super) fn of_commits(count: u64) -> Self {
        Self {
            entries: count,
            syncs: count,
        }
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
        let http = free_address().unwrap();
        let port = http.port().to_string();
        let node = TlsNode::start(&[&TLS_FLAGS[..], &["--http-port", &port]].concat()).unwrap();
        let mut admin = node.server.lines();
        assert_eq!(admin.call("CONFIG SET fsync always"), "+OK");
        let nodes = Nodes::Alone { node, http };
        Self { admin, nodes }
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
        Self {
            admin: cluster.lines(serving),
            nodes: Nodes::Cluster {
                cluster,
                authority,
                serving,
                leader,
            },
        }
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
        let mut most = Cost::of_commits(0);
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
