//! A cluster of several groups as the replica of one server.

use bailiwick_harness::regions::{Layout, World};
use bailiwick_harness::server::wait_until;

use super::{Redis, assert_same, run, settle};

const READS: &str = "MGET n eu:n us:n shop:n eu:a us:a ap:a ap:b us:gone; LRANGE us:q 0 -1; \
    LRANGE ap:q 0 -1; SMEMBERS ap:s; PEXPIRETIME ap:b; DBSIZE; SELECT 2; GET us:c; SELECT 0";

#[test]
fn commands_reach_their_homes_once_while_prefixes_move_and_nodes_die() {
    let layout = Layout::three(1)
        .owning("shop:", "us")
        .with("--fsync", "never");
    let (mut world, redis) = (World::start(&layout).unwrap(), Redis::start(""));
    let mut master = redis.server.lines();
    run(&mut world.cluster.lines(1), "SET us:gone 1");
    run(&mut master, "SADD eu:s 1 2; SADD us:s 2 3");
    redis.lead(&mut world.cluster.lines(1));
    settle(&mut master);
    assert!(
        world
            .cluster
            .lines(2)
            .call("SET us:k 1")
            .starts_with("-READONLY")
    );
    run(
        &mut master,
        "MSET eu:a 1 us:a 2 ap:a 3; EXPIRE eu:a 9999; COPY eu:a us:c DB 2; RENAME eu:a ap:b",
    );
    run(
        &mut master,
        "SUNIONSTORE ap:s eu:s us:s; DEL us:a eu:s; RPUSH us:q a b c; LMOVE us:q ap:q LEFT RIGHT",
    );
    let mut count = || {
        run(
            &mut master,
            "MULTI; INCR n; INCR eu:n; INCR us:n; INCR shop:n; EXEC",
        )
    };
    run(&mut world.cluster.lines(1), "PREFIX MOVE shop: GROUP ap");
    wait_until("the prefix has moved", || {
        count();
        world.owner(1, "shop:n").is_ok_and(|it| it.group == "ap")
    })
    .unwrap();
    settle(&mut master);

    // The following node dies when only some groups have a transaction, and another takes over.
    world.cluster.kill(2).unwrap();
    run(
        &mut master,
        "MULTI; INCR eu:n; INCR us:n; INCR shop:n; EXEC",
    );
    let mut third = world.cluster.lines(3);
    wait_until("a part is applied", || {
        third.call("GET shop:n") == master.call("GET shop:n")
    })
    .unwrap();
    assert_eq!(master.call("WAIT 1 1"), ":0");
    world.cluster.kill(1).unwrap();
    world.cluster.restart(2).unwrap();
    world.cluster.restart(1).unwrap();
    settle(&mut master);
    world.wait_until_serving().unwrap();
    let order = format!("REPLICAOF 127.0.0.1 {}", redis.port);
    third.await_reply(&order, "+OK");
    run(&mut master, "INCR us:n");
    settle(&mut master);
    third.await_text("INFO replication", "master_link_status:up");
    assert_same(&mut third, &mut master, READS);
    assert_eq!(master.info("stats", "sync_full"), "1");
    run(&mut third, "REPLICAOF NO ONE");
    run(
        &mut world.cluster.lines(2),
        "INCR n; INCR eu:n; INCR us:n; INCR shop:n",
    );
}
