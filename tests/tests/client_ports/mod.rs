//! What each port tells clients about the cluster.

mod cluster_view;
mod handshakes;
mod libraries;
mod sentinel_view;
mod standalone_view;
mod unified_view;

use std::net::SocketAddr;

use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::server::wait_until;

use crate::spreading::{move_range, order};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Port {
    Plain,
    Cluster,
    Sentinel,
}

impl Port {
    fn of(self, cluster: &Cluster, node: u32) -> SocketAddr {
        match self {
            Self::Plain => cluster.address(node),
            Self::Cluster => cluster.redirecting_address(node),
            Self::Sentinel => {
                let mut client = cluster.connect(node).unwrap();
                let port = client.run("CONFIG GET sentinel-port").unwrap().list()[1].text();
                SocketAddr::new(cluster.address(node).ip(), port.parse().unwrap())
            }
        }
    }
}

/// A group of three nodes with all ports, whose leaders change only by order.
fn three_nodes(view: &str) -> Cluster {
    let mut options = Options::direct(3).steady().with("--fsync", "never");
    (options.redirects, options.sentinel) = (true, true);
    let cluster = Cluster::start(&options.with("--client-view", view)).unwrap();
    cluster.lines(1).await_reply("CLUSTER PLAN PAUSE", "+OK");
    cluster
}

/// The tags `a`, `b` and `c` are in three groups. Node 1 leads two of them, node 2 that of `b`, and
/// node 3 none: cluster clients see it as a master without slots.
fn spread_cluster() -> Cluster {
    let cluster = three_nodes("standalone");
    order(&cluster, "GROUP CREATE a NODES 1 2 3");
    order(&cluster, "GROUP CREATE b NODES 1 2 3");
    order(&cluster, "PREFIX SET '' SPREAD GROUPS root a b");
    move_range(&cluster, "", "{a}", "a");
    move_range(&cluster, "", "{b}", "b");
    transfer(&cluster, "a", "{a}", 1);
    transfer(&cluster, "b", "{b}", 2);
    transfer(&cluster, "root", "{c}", 1);
    cluster
}

/// Has a node lead the group of a key, and waits until all know.
fn transfer(cluster: &Cluster, group: &str, key: &str, leader: u32) {
    let shown = format!("|leader|:{leader}|");
    wait_until("all know the leader", || {
        cluster
            .lines(1)
            .call(&format!("GROUP TRANSFER {group} {leader}"));
        let explain = |node| cluster.lines(node).call(&format!("ROUTE EXPLAIN {key}"));
        cluster
            .nodes()
            .map(explain)
            .all(|it| it.contains(&format!("|{group}|")) && it.contains(&shown))
    })
    .unwrap();
}
