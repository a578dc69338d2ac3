//! Three and five nodes as real processes, with failing machines and networks: no acknowledged
//! write is lost, no read is stale, and clients see latency, not errors.
//!
//! `serving` tests healthy clusters, `failures` nodes that are killed and frozen, `network` links,
//! `reach` nodes that reach only some others, `locks` holders of locks that fail as well, `members`
//! membership and leadership of the group, `disks` full disks, `refusals` nodes that must not
//! start, `starting` nodes that wait for others, `survivor` groups that have lost most members,
//! `copies` directories that are replaced by older copies, `encryption` secured links, `sentinel`
//! Redis Sentinel, `blocking` clients that wait for keys, `caching` clients that cache,
//! `cluster_port` clients that follow redirects, `spread` requests that concern several groups,
//! `encodings` settings of all groups, `users` those of the cluster; `chaos` combines all kinds of
//! faults at random. `joining` has clusters without a file, `memory` the limit of a node,
//! `replies` long replies and their order with pushes, `upgrade` nodes of the released build,
//! `distance` members that are far apart, `quiet` groups that are idle, `planner` rules.
//! `settings` tests those that are set for the whole cluster, `storage_memory` members without a
//! disk, `retiring` the data of groups that a node has left or that were dropped,
//! `upgrade_hold` that of the released build.
//! `live_majority` tests changes that would stop a group, `lost_waiters` blocked clients of failed nodes.
//! `expiry_order` tests keys that expire during a write, `lagging_events` subscribers of members that
//! are behind.

mod blocking;
mod caching;
mod cluster_port;
mod copies;
mod disks;
pub(crate) mod distance;
mod encodings;
mod encryption;
mod expiry_order;
mod failures;
mod field_expiry;
mod joining;
mod lagging_events;
mod live_majority;
mod locks;
mod lost_waiters;
mod members;
mod memory;
mod network;
mod planner;
mod quiet;
pub(crate) mod reach;
mod reference;
mod refusals;
mod replies;
mod retiring;
mod ring;
mod sentinel;
mod sentinel_clients;
mod serving;
mod settings;
mod spread;
mod starting;
mod storage_memory;
mod survivor;
mod upgrade;
mod upgrade_hold;
mod users;

use bailiwick_harness::client::{Client, Value};
use bailiwick_harness::cluster::{Cluster, Options};

/// A `request-timeout` so long that a request which waits for it does not end within the test.
const NEVER_MS: &str = "600000";

/// Options for nodes that have a second port, for clients that follow redirects.
fn redirecting(nodes: u32) -> Options {
    Options {
        redirects: true,
        ..Options::direct(nodes)
    }
}

/// The leader, and the others.
fn leader_and_others(cluster: &Cluster) -> (u32, Vec<u32>) {
    let leader = cluster.wait_for_leader().unwrap();
    let others = cluster.group().filter(|node| *node != leader).collect();
    (leader, others)
}

fn connect(cluster: &Cluster, node: u32) -> Client {
    cluster.connect(node).unwrap()
}

/// Runs a command through a node and checks the answer.
#[track_caller]
fn expect(cluster: &Cluster, node: u32, line: &str, wanted: &Value) {
    let answer = connect(cluster, node).run(line);
    let answer = answer.unwrap_or_else(|error| panic!("{line} on node {node}: {error:#}"));
    assert_eq!(answer, *wanted, "{line} on node {node}");
}

/// Runs a command through a node and checks the first word of the error.
#[track_caller]
fn expect_error(cluster: &Cluster, node: u32, line: &str, code: &str) -> String {
    match connect(cluster, node).run(line).unwrap() {
        Value::Error(text) if text.split(' ').next() == Some(code) => text,
        other => panic!("{line} on node {node} was answered {other:?}, and not with {code}"),
    }
}
