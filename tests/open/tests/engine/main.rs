//! The engine of open prefixes in the simulator: random runs, chosen cases, and Redis's replies.

#![allow(
    clippy::unwrap_used,
    reason = "a test that fails by panicking fails as it should"
)]

mod clock_steps;
mod clocks;
mod costs;
mod disks;
mod distance;
mod like_redis;
mod links;
mod merges;
mod repair;
mod seeds;

use bailiwick_frame::Protocol;
use bailiwick_open::{Config, Counters, Listing};
use bailiwick_open_simulator::Cluster;

fn started(nodes: u64, config: Config) -> Cluster {
    let mut cluster = Cluster::with_placement(1, nodes, config, 2, 64);
    assert!(cluster.run_until(Cluster::is_settled));
    cluster
}

/// The reply in one line, without lengths.
fn run(cluster: &mut Cluster, node: usize, command: &str) -> String {
    let ticket = cluster.submit(node, command, Protocol::Resp3);
    words(&cluster.reply(ticket))
}

fn words(reply: &[u8]) -> String {
    let text = String::from_utf8_lossy(reply);
    let lines = text
        .lines()
        .filter(|it| !it.starts_with(['$', '*', '~', '%']));
    lines.collect::<Vec<_>>().join(" ")
}

fn list(cluster: &mut Cluster, node: usize, listing: Listing) -> String {
    words(&cluster.call(node, |engine, ticket| engine.list(ticket, listing)))
}

fn total(cluster: &Cluster, counter: fn(Counters) -> u64) -> u64 {
    cluster.engines().map(|it| counter(it.counters())).sum()
}

fn pass(cluster: &mut Cluster, ms: u64) {
    (0..ms / 10).for_each(|_| cluster.step());
}

fn cut_off(cluster: &mut Cluster, node: usize) {
    pass(cluster, 30);
    cluster.partition(1 << node);
    cluster.step();
}
