//! What each port tells clients about the cluster.

mod cluster_view;
mod sentinel_view;
mod standalone_view;

use bailiwick_harness::cluster::{Cluster, Options};

/// A group of three nodes with all ports, whose leaders change only by order.
fn three_nodes(view: &str) -> Cluster {
    let mut options = Options::direct(3).steady().with("--fsync", "never");
    (options.redirects, options.sentinel) = (true, true);
    let cluster = Cluster::start(&options.with("--client-view", view)).unwrap();
    crate::spreading::await_reply(&mut cluster.lines(1), "CLUSTER PLAN PAUSE", "+OK");
    cluster
}
