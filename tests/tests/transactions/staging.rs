//! Keys are staged, and replace those of a prefix at one moment.

use std::thread;

use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::lines::Lines;
use bailiwick_harness::regions::World;
use bailiwick_harness::server::{Launch, wait_until};
use bailiwick_keyspace::{Entry, NewValue, Stamp, rdb};

use super::{exec, expect_all, layout};
use crate::way_out::replica_of;

fn world() -> World {
    World::start(&layout().with("--request-timeout", "30000")).unwrap()
}

/// The request that stages a dump.
fn staging_dump(id: u64, key: &str, dump: &[u8]) -> String {
    let escaped = Vec::from_iter(dump.iter().map(|it| format!("\\x{it:02x}")));
    format!("STAGEKEY {id} {key} 0 \"{}\"", escaped.concat())
}

/// The request that stages a key, whose value is the id.
fn staging(id: u64, key: &str) -> String {
    let text = id.to_string();
    let entry = Entry::new(
        b"",
        NewValue::from_bytes(text.as_bytes()),
        None,
        Stamp::default(),
    );
    staging_dump(id, key, &rdb::dump(&entry))
}

/// Stages keys in one pipeline.
#[track_caller]
fn stage(client: &mut Lines, id: u64, keys: &str) {
    client.send(&Vec::from_iter(keys.split(' ').map(|key| staging(id, key))).join("\n"));
    for key in keys.split(' ') {
        assert_eq!(client.read(), "+OK", "{key}");
    }
}

#[track_caller]
fn accepts(client: &mut Lines, lines: &[&str]) {
    for line in lines {
        assert_eq!(client.call(line), "+OK", "{line}");
    }
}

#[track_caller]
fn refuses(client: &mut Lines, line: &str, reason: &str) {
    let reply = client.call(line);
    assert!(
        reply.starts_with('-') && reply.contains(reason),
        "{line}: {reply}"
    );
}

#[test]
fn a_reader_of_several_groups_sees_all_of_a_restore_or_nothing_also_during_a_move() {
    let world = world();
    let (mut client, mut reader) = (world.cluster.lines(2), world.cluster.lines(3));
    accepts(
        &mut client,
        &["MSET a 0 eu:a 0 us:a 0 ap:a 0 ap:old 0", "ROUTE ATOMIC OFF"],
    );
    let restores = thread::spawn(move || {
        for id in (2..=40).step_by(2) {
            accepts(&mut client, &[&format!("STAGEBEGIN {id} 0 ''")]);
            if id == 10 {
                accepts(&mut client, &["PREFIX MOVE us: GROUP ap"]);
            }
            stage(&mut client, id, "a eu:a us:a ap:a");
            assert_eq!(client.call("STAGECOUNT ''"), ":4");
            accepts(&mut client, &[&format!("STAGECOMMIT {id} ''")]);
        }
    });
    while !restores.is_finished() {
        let reply = reader.call("MGET a eu:a us:a ap:a");
        let values = Vec::from_iter(reply.split('|').skip(2).step_by(2));
        assert_eq!(values, [values[0]; 4], "{reply}");
    }
    restores.join().unwrap();
    for line in ["STAGECOMMIT 40 ''", "STAGECOMMIT 42 ''", "STAGEBEGIN 40 0"] {
        refuses(&mut reader, line, "STALE");
    }
    expect_all(
        &mut reader,
        &[("STAGEID", ":41"), ("DBSIZE", ":4"), ("GET us:a", "$2|40")],
    );
}

#[test]
fn staged_keys_outlast_a_flush_a_move_and_a_checkpoint_and_need_no_other_region() {
    let mut world = world();
    let client = &mut world.cluster.lines(3);
    accepts(client, &["STAGEBEGIN 2 500 us:"]);
    stage(client, 2, "us:a us:b");
    accepts(
        client,
        &[
            "FLUSHALL",
            "MSET us:old 1 ap:a 1",
            "PREFIX MOVE us: GROUP ap",
        ],
    );
    world.wait_for_owner("us:", "ap").unwrap();
    world.wait_until_settled(3, "us:").unwrap();
    accepts(client, &["SAVE"]);
    world.cluster.kill(3).unwrap();
    world.cluster.restart(3).unwrap();

    let client = &mut world.cluster.lines(3);
    client.await_reply("STAGECOUNT us:", ":2");
    assert_eq!(client.info("persistence", "restore_staged_keys"), "2");
    world.cluster.kill(1).unwrap();
    let steps = [
        ("KEYS us:*", "*1|$6|us:old"),
        ("STAGEID us:", ":2"),
        ("STAGECOMMIT 2 us:", "+OK"),
        ("MGET us:a us:old ap:a", "*3|$1|2|$-1|$1|1"),
        ("SET us:lock 1 NX FENCE", ":501"),
        ("STAGEBEGIN 4 0 us:", "+OK"),
    ];
    expect_all(client, &steps);
}

#[test]
fn children_and_ranges_are_restored_and_open_prefixes_are_left_alone() {
    let world = world();
    let client = &mut world.cluster.lines(2);
    accepts(
        client,
        &["PREFIX CREATE room: GROUP eu", "PREFIX CREATE o: OPEN"],
    );
    world.wait_for_owner("room:", "eu").unwrap();
    client.await_reply("PREFIX SET room: EACH :", "+OK");
    wait_until("it is open", || {
        !client.call("VERSIONS o:a").starts_with('-')
    })
    .unwrap();
    accepts(
        client,
        &[
            "SET o:a 1",
            "SET room:1:old 1",
            "SET s:old 1",
            "STAGEBEGIN 2 0",
        ],
    );
    stage(client, 2, "room:1:a room:2:a s:a s:b s:c");
    refuses(client, &staging(2, "o:b"), "open");
    refuses(client, "STAGEBEGIN 4 0 o:", "open");
    stage(client, 2, "p:a");
    refuses(client, "PREFIX CREATE p: OPEN", "staged keys");
    accepts(client, &["PREFIX CREATE s: SPREAD GROUPS us ap"]);
    client.await_reply("PREFIX MOVE room:2: GROUP ap", "+OK");
    for key in ["room:2:a", "s:a", "s:b", "s:c"] {
        let has_moved = |group: &str| group == "ap" || group == "us" && key.starts_with("s:");
        wait_until(key, || {
            world.owner(2, key).is_ok_and(|it| has_moved(&it.group))
        })
        .unwrap();
    }
    client.await_reply("STAGECOUNT", ":6");
    let steps = [
        ("STAGECOUNT room:2:", ":1"),
        ("STAGECOUNT s:a", ":1"),
        ("STAGECOMMIT 2 ''", "+OK"),
        ("EXISTS room:1:a room:2:a s:a s:b s:c", ":5"),
        ("EXISTS room:1:old s:old", ":0"),
        ("GET o:a", "$1|1"),
    ];
    expect_all(client, &steps);
}

#[test]
fn a_child_is_restored_into_a_group_that_has_not_seen_the_beginning() {
    let world = world();
    let client = &mut world.cluster.lines(2);
    accepts(client, &["PREFIX SET eu: EACH :", "STAGEBEGIN 2 500 eu:"]);
    stage(client, 2, "eu:1:a");
    let token = client.call("SET eu:1:lock 1 NX FENCE");
    assert!(token[1..].parse::<u64>().unwrap() > 500, "{token}");
    expect_all(
        client,
        &[
            ("STAGECOUNT eu:", ":1"),
            ("STAGECOMMIT 2 eu:", "+OK"),
            ("GET eu:1:a", "$1|2"),
        ],
    );
}

#[test]
fn watchers_caches_blocked_clients_and_fresh_copies_notice_only_the_commit() {
    let world = world();
    let [mut client, mut watcher, cache, mut popper] = [2; 4].map(|it| world.cluster.lines(it));
    let (client, mut cache, mut far) = (&mut client, cache.resp3(), world.cluster.lines(3));
    accepts(
        client,
        &[
            "PREFIX SET us: READERS ap FRESH",
            "SET us:a 1",
            "STAGEBEGIN 2 0",
        ],
    );
    // A list with the element `x`.
    let mut list = b"\x01\x01\x01x".to_vec();
    rdb::put_footer(&mut list);
    accepts(&mut watcher, &["WATCH us:a"]);
    expect_all(
        &mut cache,
        &[("CLIENT TRACKING ON", "+OK"), ("GET us:a", "$1|1")],
    );
    popper.send("BLPOP us:l 0");
    wait_until("it blocks", || {
        client.info("clients", "blocked_clients") == "1"
    })
    .unwrap();
    accepts(
        client,
        &[&staging(2, "us:a"), &staging_dump(2, "us:l", &list)],
    );
    let is_near = || far.call("GET us:a") == "$1|1" && far.info("readers", "near_reads") != "0";
    wait_until("a copy answers", is_near).unwrap();
    assert_eq!(cache.call("PING"), "+PONG");

    accepts(client, &["STAGECOMMIT 2 ''"]);
    assert_eq!(far.call("GET us:a"), "$1|2");
    assert_eq!(exec(&mut watcher, &["GET us:a"]), "*-1");
    assert_eq!(cache.read(), ">2|$10|invalidate|_");
    assert_eq!(popper.read(), "*2|$4|us:l|$1|x");
}

#[test]
fn a_redis_replica_of_a_follower_gets_the_keys_with_the_commit() {
    let cluster = Cluster::start(&Options::direct(3)).unwrap();
    let follower = cluster.wait_for_leader().unwrap() % 3 + 1;
    let client = &mut cluster.lines(follower);
    accepts(client, &["STAGEBEGIN 2 0"]);
    stage(client, 2, "a");
    let replica = replica_of(cluster.address(follower).port());
    let reader = &mut replica.lines();
    stage(client, 2, "b");
    accepts(client, &["SET old 1"]);
    reader.await_reply("MGET a b old", "*3|$-1|$-1|$1|1");
    accepts(client, &["STAGECOMMIT 2 ''"]);
    reader.await_reply("MGET a b old", "*3|$1|2|$1|2|$-1");

    // With a second group, the commit is a transaction.
    accepts(client, &["GROUP CREATE other NODES 1 2 3"]);
    client.await_reply("PREFIX CREATE b GROUP other", "+OK");
    wait_until("it has moved", || {
        client.call("PREFIX OWNER b").contains("other")
    })
    .unwrap();
    accepts(client, &["SET b 3", "STAGEBEGIN 4 0"]);
    reader.await_reply("GET b", "$1|3");
    stage(client, 4, "b");
    accepts(client, &["STAGECOMMIT 4 ''"]);
    reader.await_reply("MGET a b", "*2|$-1|$1|4");
}

#[test]
fn a_node_alone_cancels_without_memory_and_refuses_scripts_and_limited_users() {
    let node = Launch::unsynced().unwrap().start().unwrap();
    let client = &mut node.lines();
    accepts(
        client,
        &["STAGEBEGIN 2 0", &staging(2, "a"), "CONFIG SET maxmemory 1"],
    );
    refuses(client, "SELECT 16", "out of range");
    refuses(client, &staging(2, "b"), "OOM");
    expect_all(client, &[("STAGEBEGIN 4 0", "+OK"), ("STAGECOUNT", ":0")]);
    accepts(client, &["CONFIG SET maxmemory 0", "MULTI"]);
    refuses(client, "STAGECOMMIT 4 a", "not allowed");
    accepts(client, &["DISCARD"]);
    refuses(
        client,
        "EVAL \"return redis.call('stagecommit', 4, 'a')\" 0",
        "not allowed",
    );
    accepts(
        client,
        &[
            "ACL SETUSER few on >secret +@all ~a* %R~*",
            "AUTH few secret",
        ],
    );
    for line in ["STAGEBEGIN 6 0 a", "STAGECOMMIT 4 a", &staging(4, "b")] {
        refuses(client, line, "NOPERM");
    }
    stage(client, 4, "a");
}
