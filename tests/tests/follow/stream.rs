//! A node without a cluster as the replica of one server.

use bailiwick_harness::server::wait_until;
use bailiwick_workloads::differential::{DATABASES, sequence};

use super::{Redis, assert_same, node, run, settle};

#[test]
fn random_commands_lead_to_the_same_data_with_either_kind_of_snapshot() {
    let ours = node().start().unwrap();
    for (diskless, seeds) in [("yes", 1..10), ("no", 10..20)] {
        let redis = Redis::start(&format!("--repl-diskless-sync {diskless}"));
        let (mut master, mut replica) = (redis.server.lines(), ours.lines());
        run(&mut replica, "SET replaced 1");
        for seed in seeds.clone() {
            let mut client = redis.server.connect().unwrap();
            for step in sequence(seed, 300) {
                client.call(&step.words).unwrap();
            }
            // Otherwise a key could expire between the two digests.
            for database in DATABASES {
                run(
                    &mut master,
                    &format!("SELECT {database}; EVAL \"{PERSIST_ALL}\" 0"),
                );
            }
            if seed == seeds.start {
                run(
                    &mut replica,
                    &format!("REPLICAOF 127.0.0.1 {} FORCE", redis.port),
                );
            }
            settle(&mut master);
            assert_eq!(replica.info("replication", "master_last_error"), "");
            let is_same = || replica.call("DEBUG DIGEST") == master.call("DEBUG DIGEST");
            wait_until(&format!("equal digests for seed {seed}"), is_same).unwrap();
        }
        run(&mut replica, "SLAVEOF NO ONE");
    }
}

const PERSIST_ALL: &str =
    "for _, k in ipairs(redis.call('keys', '*')) do redis.call('persist', k) end";

#[test]
fn a_replica_serves_reads_and_messages_but_no_writes() {
    let (redis, ours) = (Redis::start(""), node().start().unwrap());
    let (mut master, mut replica, mut listener) =
        (redis.server.lines(), ours.lines(), ours.lines());
    run(
        &mut master,
        r##"RPUSH l a; FUNCTION LOAD "#!lua name=l\nredis.register_function('f', function() return 7 end)""##,
    );
    run(&mut listener, "SUBSCRIBE news");
    redis.lead(&mut replica);
    settle(&mut master);
    run(&mut master, "MULTI; SET k 1; PUBLISH news hello; EXEC");
    assert!(listener.read().ends_with("hello"));
    assert_same(
        &mut replica,
        &mut master,
        "GET k; FCALL f 0; EVAL \"return redis.call('get', 'k')\" 0",
    );
    for write in [
        "SET k 2",
        "BLPOP l 0",
        "FLUSHALL",
        "EVAL \"return redis.call('del', 'k')\" 0",
    ] {
        let reply = replica.call(write);
        assert!(reply.starts_with("-READONLY"), "{write}: {reply}");
    }
    let role = format!("*5|$5|slave|$9|127.0.0.1|:{}|$9|connected|", redis.port);
    assert!(replica.call("ROLE").starts_with(&role));
    run(&mut replica, "CONFIG SET replica-read-only no");
    replica.await_reply("SET k 2", "+OK");
}

#[test]
fn after_crashes_the_stream_continues_and_after_the_switch_it_does_not() {
    let redis = Redis::start("");
    let launch = node().args(["--replicaof", &format!("127.0.0.1:{}", redis.port)]);
    let (mut ours, mut master) = (launch.start().unwrap(), redis.server.lines());
    run(&mut master, "SELECT 3");
    settle(&mut master);
    for round in 0..4 {
        for number in 0..300 {
            run(&mut master, "MULTI; INCR n; APPEND s x; EXEC");
            match (round, number) {
                (1, 100) => run(&mut ours.lines(), "SAVE"),
                (_, 250) => ours.kill().unwrap(),
                _ => {}
            }
        }
        ours = launch.start().unwrap();
    }
    settle(&mut master);
    assert_same(&mut ours.lines(), &mut master, "DEBUG DIGEST");
    assert_eq!(master.info("stats", "sync_full"), "1");
    run(&mut ours.lines(), "REPLICAOF NO ONE; INCR own");
    ours.kill().unwrap();
    ours = launch.start().unwrap();
    assert_eq!(ours.lines().call("INCR own"), ":2");
}

#[test]
fn a_key_outlives_its_time_until_the_master_has_decided() {
    let (redis, ours) = (Redis::start(""), node().start().unwrap());
    let (mut master, mut replica) = (redis.server.lines(), ours.lines());
    run(&mut master, "ACL SETUSER copy on >secret +psync +replconf");
    run(&mut replica, "CONFIG SET masteruser copy masterauth secret");
    redis.lead(&mut replica);
    settle(&mut master);
    run(&mut master, "SET early 5 PX 1500");
    settle(&mut master);
    run(
        &mut master,
        "ACL SETUSER copy off; CLIENT KILL TYPE replica; INCR early; PERSIST early",
    );
    run(
        &mut master,
        "RPUSH late a; PEXPIRE late 500; RPUSH late b; PERSIST late",
    );
    replica.await_text("INFO replication", "check masterauth");
    replica.await_reply("GET early", "$-1");
    run(&mut master, "ACL SETUSER copy on");
    settle(&mut master);
    assert_same(&mut replica, &mut master, "GET early; LRANGE late 0 -1");
    assert_eq!(master.info("stats", "sync_full"), "1");
}

#[test]
fn a_failed_command_is_reported_even_after_a_restart() {
    let (redis, launch) = (Redis::start(""), node().args(["--databases", "2"]));
    let (mut ours, mut master) = (launch.start().unwrap(), redis.server.lines());
    redis.lead(&mut ours.lines());
    settle(&mut master);
    run(&mut master, "SELECT 5; SET far 1");
    settle(&mut master);
    ours.kill().unwrap();
    ours = launch.start().unwrap();
    let mut replica = ours.lines();
    assert_eq!(replica.info("replication", "master_failed_commands"), "1");
    let reply = replica.call("REPLICAOF NO ONE");
    assert!(
        reply.contains("SET far: ERR DB index is out of range"),
        "{reply}"
    );
    super::assert_refuses(&mut replica, "SET k 1", "READONLY");
    run(&mut replica, "REPLICAOF NO ONE FORCE; SET k 1");
}

#[test]
fn a_node_that_is_told_to_follow_itself_keeps_its_data() {
    let ours = node().start().unwrap();
    let mut client = ours.lines();
    run(
        &mut client,
        &format!("INCR n; REPLICAOF 127.0.0.1 {}", ours.port()),
    );
    client.await_text("INFO replication", "own address");
    run(&mut client, "REPLICAOF NO ONE");
    assert_eq!(client.call("INCR n"), ":2");
}
