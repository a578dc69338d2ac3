//! Following into an empty prefix that is spread, while its ranges move.

use std::process::Command;
use std::thread;

use bailiwick_harness::ports::free_address;
use bailiwick_harness::server::{bailiwick_program, wait_until};
use bailiwick_harness::slots::{keys_by_group, slot_of};

use super::{Redis, assert_same, run, settle};
use crate::spreading::{
    PAUSE, await_owner_at, await_ranges, await_shares, move_range, order, order_move, three_groups,
};

#[test]
fn a_redis_cluster_lands_in_ranges_that_the_planner_moves_meanwhile() {
    let buses = [(); 2].map(|()| free_address().unwrap().port());
    let servers =
        buses.map(|bus| Redis::start(&format!("--cluster-enabled yes --cluster-port {bus}")));
    let mut masters = [0, 1].map(|at| servers[at].server.lines());
    let meeting = format!("CLUSTER MEET 127.0.0.1 {} {}", servers[1].port, buses[1]);
    run(&mut masters[1], "CLUSTER ADDSLOTSRANGE 8192 16383");
    run(
        &mut masters[0],
        &format!("CLUSTER ADDSLOTSRANGE 0 8191; {meeting}"),
    );
    let cluster = three_groups();
    order(&cluster, "PREFIX SET '' SPREAD GROUPS root a");
    wait_until("the Redis Cluster is up", || {
        (masters.iter_mut()).all(|it| it.call("CLUSTER INFO").contains("cluster_state:ok"))
    })
    .unwrap();
    let master_of = |tag: &str| usize::from(slot_of(tag) >= 8192);
    let tags = Vec::from_iter((0..40).map(|number| format!("{{{number}}}")));
    let mut write = || {
        for tag in &tags {
            let commands = "MULTI; INCR #n; RPUSH #in x; LMOVE #in #out LEFT LEFT; EXEC";
            run(&mut masters[master_of(tag)], &commands.replace('#', tag));
        }
    };
    write();
    let line = format!("follow {} --to {}", servers[0].port, cluster.address(1));
    let mut command = Command::new(bailiwick_program().unwrap());
    let output = command.args(line.split(' ')).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    order(&cluster, "CLUSTER PLAN RESUME");
    thread::scope(|scope| {
        let moves = scope.spawn(|| await_shares(&cluster, "", 2));
        while !moves.is_finished() {
            write();
            thread::sleep(PAUSE);
        }
    });
    write();
    masters.iter_mut().for_each(settle);
    let mut replica = cluster.lines(3);
    for tag in &tags {
        let reads = "GET #n; LLEN #in; LLEN #out".replace('#', tag);
        assert_same(&mut replica, &mut masters[master_of(tag)], &reads);
    }
    run(&mut masters[1], "FLUSHALL");
    settle(&mut masters[1]);
    assert_same(&mut replica, &mut masters[0], "DBSIZE");
    assert!(
        masters
            .iter_mut()
            .all(|it| it.info("stats", "sync_full") == "1")
    );
    order(&cluster, "REPLICAOF NO ONE");
}

#[test]
fn commands_across_ranges_are_applied_and_a_flush_reaches_a_new_group() {
    let (mut cluster, redis) = (three_groups(), Redis::start(""));
    order(&cluster, "PREFIX SET '' SPREAD GROUPS a b");
    move_range(&cluster, "", "x", "a");
    move_range(&cluster, "", "y", "b");
    let (mut master, mut replica) = (redis.server.lines(), cluster.lines(1));
    redis.lead(&mut replica);
    settle(&mut master);
    run(
        &mut master,
        "MULTI; MSET x 1 y 2 z 3; RENAME x {y}a; SADD {x}s 1 2; SADD {y}s 2 3; \
         SUNIONSTORE {z}s {x}s {y}s; RPUSH {x}l a b; LMOVE {x}l {y}l LEFT LEFT; DEL y {x}s; EXEC",
    );
    settle(&mut master);
    let reads = "MGET x y z {y}a; SMEMBERS {z}s; LRANGE {x}l 0 -1; LRANGE {y}l 0 -1; DBSIZE";
    assert_same(&mut replica, &mut master, reads);

    // Each step learns the groups from the root group. This one then waits for `a`, so the flush is
    // the first step after the new group was made.
    cluster.stop(2).unwrap();
    run(&mut master, "MSET x held z held");
    replica.await_reply("GET z", "$4|held");
    order(&cluster, "GROUP CREATE new NODES 3");
    order_move(&cluster, "", "y", "new");
    await_owner_at(&cluster, 1, "y", "new");
    replica.await_reply("LLEN {y}l", ":1");
    run(&mut master, "FLUSHALL; SET y 1");
    cluster.cont(2).unwrap();
    settle(&mut master);
    assert_same(&mut replica, &mut master, reads);
    let ranges = await_ranges(&cluster, "", |_| true);
    assert_eq!(keys_by_group(&ranges)["new"], 1);
    assert_eq!(master.info("stats", "sync_full"), "1");
}
