//! The number of databases is raised by a restart.

use std::process::Command;

use bailiwick_harness::lines::Lines;
use bailiwick_harness::regions::{Layout, World};
use bailiwick_harness::server::{Launch, directory, wait_until};

use crate::backup::expect_tool;

/// Waits until a node has 64 databases, and selects the last.
fn in_last(mut lines: Lines) -> Lines {
    wait_until("there are 64 databases", || {
        lines.call("SELECT 63") == "+OK"
    })
    .unwrap();
    assert_eq!(lines.call("CONFIG GET databases"), "*2|$9|databases|$2|64");
    assert_eq!(lines.call("SELECT 64"), "-ERR DB index is out of range");
    lines
}

#[test]
fn a_single_node_gains_databases_and_never_loses_them() {
    for shards in ["1", "2"] {
        let launch = Launch::unsynced().unwrap().args(["--shards", shards]);
        let start = |number| {
            launch
                .clone()
                .args(["--databases", number])
                .start()
                .unwrap()
        };
        let mut server = start("16");
        assert_eq!(server.lines().call("MSET a 0 b 0"), "+OK");
        assert_eq!(server.lines().call("SWAPDB 1 2"), "+OK");
        server.kill().unwrap();
        server = start("64");
        assert_eq!(in_last(server.lines()).call("MSET a 1 b 2"), "+OK");
        // The first start replays the log, and the second loads checkpoints.
        server.kill().unwrap();
        for _ in 0..2 {
            server = start("4");
            assert_eq!(in_last(server.lines()).call("MGET a b"), "*2|$1|1|$1|2");
            assert_eq!(server.lines().call("MGET a b"), "*2|$1|0|$1|0");
            let mut lines = server.lines();
            lines.send("SHUTDOWN");
            assert_eq!(server.wait_for_end().unwrap(), 0);
        }
    }
}

#[test]
fn one_node_adds_databases_to_all_groups_including_absent_and_later_ones() {
    let mut layout = Layout::three(1).with("--fsync", "never");
    layout.root = vec![1];
    let mut world = World::start(&layout).unwrap();
    world.cluster.kill(3).unwrap();
    world.cluster.kill(2).unwrap();
    world
        .cluster
        .restart_with(2, &["--databases", "64"])
        .unwrap();
    let mut first = in_last(world.cluster.lines(1));
    assert_eq!(
        in_last(world.cluster.lines(2)).call("SET us:room:k 1"),
        "+OK"
    );

    world.cluster.spawn(3).unwrap();
    world.wait_until_serving().unwrap();
    let mut third = in_last(world.cluster.lines(3));
    assert_eq!(third.call("SELECT 20"), "+OK");
    assert_eq!(third.call("SET ap:k 2"), "+OK");
    wait_until("the group has all databases", || {
        third.call("MOVE ap:k 63") == ":1"
    })
    .unwrap();

    assert_eq!(first.call("PREFIX CREATE us:room: NODES 3 AS later"), "+OK");
    world.wait_for_owner("us:room:", "later").unwrap();
    assert_eq!(first.call("MGET us:room:k ap:k"), "*2|$1|1|$1|2");
}

#[test]
fn a_restore_keeps_the_databases_that_an_outdated_root_member_lacks() {
    let mut layout = Layout::three(1);
    layout.root = vec![1];
    let mut world = World::start(&layout).unwrap();
    let scratch = directory().unwrap();
    let [outdated, file] =
        ["outdated", "dump.rdb"].map(|it| scratch.path().join(it).display().to_string());
    let [first, second, third] =
        [1, 2, 3].map(|it| world.cluster.launch(it).data_path().display().to_string());
    assert_eq!(world.cluster.lines(1).call("SET low 1"), "+OK");
    world.cluster.kill(1).unwrap();
    let copied = Command::new("cp").args(["-a", &first, &outdated]).status();
    assert!(copied.unwrap().success());
    world
        .cluster
        .restart_with(1, &["--databases", "64"])
        .unwrap();
    assert_eq!(in_last(world.cluster.lines(2)).call("SET us:high 1"), "+OK");
    for node in [2, 3] {
        world.cluster.kill(node).unwrap();
    }
    let mut restore = vec!["restore", "--at", "latest", "--rdb", &file];
    for data in [&outdated, &second, &third] {
        restore.extend(["--from-data", data]);
    }
    expect_tool(&restore, 0, "2 keys");
}

#[test]
fn a_group_that_has_missed_the_increase_takes_part_in_transactions_in_new_databases() {
    let mut layout = Layout::three(1);
    layout.root = vec![1];
    let mut world = World::start(&layout).unwrap();
    world.cluster.kill(3).unwrap();
    world.cluster.kill(2).unwrap();
    world
        .cluster
        .restart_with(2, &["--databases", "64"])
        .unwrap();
    let mut in_new = in_last(world.cluster.lines(2));
    assert_eq!(in_new.call("SET us:k old"), "+OK");
    world.cluster.kill(1).unwrap();
    world.cluster.spawn(3).unwrap();
    let mut client = world.cluster.lines(2);
    client.await_reply("EXISTS ap:k", ":0");
    assert_eq!(in_new.call("MGET ap:k us:k"), "*2|$-1|$3|old");
    assert_eq!(in_new.call("SUNION ap:s ap:t us:s"), "*0");
    assert_eq!(
        client.call("EVAL \"return redis.call('MSET',KEYS[1],1,KEYS[2],2)\" 3 ap:a ap:b us:k"),
        "+OK"
    );
    let script = "redis.call('SELECT',63) return redis.call('MSET',KEYS[1],1,KEYS[2],2)";
    assert_eq!(
        client.call(&format!("EVAL \"{script}\" 2 us:k ap:k")),
        "+OK"
    );
    assert_eq!(client.call("EXISTS ap:k"), ":0");
    assert_eq!(in_new.call("GET ap:k"), "$1|2");
}
