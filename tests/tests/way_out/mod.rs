//! Data leaves for a real Redis: `effects` compares a replica with its master, `links` tests the
//! protocol, `groups` clusters, `saves` the RDB file, and `migrate` single keys.

mod effects;
mod groups;
mod links;
mod migrate;
mod saves;

use bailiwick_harness::lines::Lines;
use bailiwick_harness::server::{Launch, Server, wait_until};

const DEBUG: [&str; 2] = ["--enable-debug-command", "yes"];

fn node() -> Server {
    Launch::unsynced().unwrap().args(DEBUG).start().unwrap()
}

/// Starts a Redis that follows this port, and stops if a command of its master fails.
fn start_replica(port: u16) -> Server {
    let launch = Launch::redis().unwrap().args(DEBUG);
    let launch = launch.args(["--propagation-error-behavior", "panic"]);
    let replica = launch.start().unwrap();
    let order = format!("REPLICAOF 127.0.0.1 {port}");
    assert_eq!(replica.lines().call(&order), "+OK");
    replica
}

/// Starts such a Redis, and waits until it has its snapshot.
pub(crate) fn replica_of(port: u16) -> Server {
    let replica = start_replica(port);
    await_info(&mut replica.lines(), "master_link_status", "up");
    replica
}

#[track_caller]
fn await_info(client: &mut Lines, field: &str, wanted: &str) {
    let is_so = || client.info("replication stats persistence", field) == wanted;
    wait_until(&format!("{field} is {wanted}"), is_so).unwrap();
}
