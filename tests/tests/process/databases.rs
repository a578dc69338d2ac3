//! The number of databases is raised by a restart.

use bailiwick_harness::lines::Lines;
use bailiwick_harness::regions::{Layout, World};
use bailiwick_harness::server::{Launch, wait_until};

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
