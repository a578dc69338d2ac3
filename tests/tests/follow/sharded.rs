//! `bailiwick follow` with a Redis Cluster.

use std::process::Command;

use bailiwick_harness::ports::free_address;
use bailiwick_harness::server::{bailiwick_program, wait_until};

use super::{Redis, assert_refuses, node, run, settle};

#[test]
fn all_masters_are_followed_and_each_flushes_only_its_slots() {
    let buses = [(); 2].map(|()| free_address().unwrap().port());
    let servers =
        buses.map(|bus| Redis::start(&format!("--cluster-enabled yes --cluster-port {bus}")));
    let [mut low, mut high] = [0, 1].map(|at| servers[at].server.lines());
    run(&mut high, "CLUSTER ADDSLOTSRANGE 8192 16383");
    run(
        &mut low,
        &format!(
            "CLUSTER ADDSLOTSRANGE 0 8191; CLUSTER MEET 127.0.0.1 {} {}",
            servers[1].port, buses[1]
        ),
    );
    wait_until("the cluster is up", || {
        low.call("SET b 1") == "+OK" && high.call("SET a 1") == "+OK"
    })
    .unwrap();
    let ours = node().start().unwrap();
    let mut replica = ours.lines();
    run(&mut replica, "SET replaced 1");
    let line = format!("follow {} --to {}", servers[0].port, ours.port());
    let output = Command::new(bailiwick_program().unwrap())
        .args(line.split(' '))
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    assert_eq!(replica.call("MGET a b replaced"), "*3|$1|1|$1|1|$-1");
    let (seed, port) = (
        format!("127.0.0.1:{}", servers[0].port),
        ours.port().to_string(),
    );
    crate::backup::expect_tool(&["compare", &seed, "--to", &port], 0, "2 keys compared");
    run(&mut high, "INCR a");
    settle(&mut high);
    run(&mut low, "FLUSHALL");
    settle(&mut low);
    run(&mut replica, "REPLICAOF NO ONE");
    assert_eq!(replica.call("MGET a b"), "*2|$1|2|$-1");
}

#[test]
fn the_switch_is_refused_when_keys_have_moved_to_a_master_that_is_not_followed() {
    let buses = [(); 2].map(|()| free_address().unwrap().port());
    let mut servers =
        buses.map(|bus| Redis::start(&format!("--cluster-enabled yes --cluster-port {bus}")));
    let [mut old, mut new] = [0, 1].map(|at| servers[at].server.lines());
    let ([old_port, new_port], ours) = ([0, 1].map(|at| servers[at].port), node().start().unwrap());
    let meeting = format!("CLUSTER MEET 127.0.0.1 {new_port} {}", buses[1]);
    run(
        &mut old,
        &format!("CLUSTER ADDSLOTSRANGE 0 16383; {meeting}"),
    );
    let [old_id, new_id] = [&mut old, &mut new].map(|it| it.call("CLUSTER MYID")[4..].to_owned());
    wait_until("the masters know each other", || {
        old.call("SET a 1") == "+OK"
            && old.call("CLUSTER NODES").contains(&new_id)
            && new.call("CLUSTER INFO").contains("cluster_state:ok")
    })
    .unwrap();
    let mut replica = ours.lines();
    run(
        &mut replica,
        &format!("REPLICAOF CLUSTER 127.0.0.1:{old_port}"),
    );
    settle(&mut old);

    // The slot of the key stays in the middle of its move, which CLUSTER SLOTS does not show.
    run(
        &mut new,
        &format!("CLUSTER SETSLOT 15495 IMPORTING {old_id}"),
    );
    run(
        &mut old,
        &format!("CLUSTER SETSLOT 15495 MIGRATING {new_id}"),
    );
    run(&mut old, &format!("MIGRATE 127.0.0.1 {new_port} a 0 60000"));
    assert_refuses(&mut replica, "REPLICAOF NO ONE", "Following goes on");
    replica.await_text("INFO replication", "master_failed_commands:1");
    servers[0].server.kill().unwrap();
    assert_refuses(&mut replica, "REPLICAOF NO ONE", "slots have moved");
}
