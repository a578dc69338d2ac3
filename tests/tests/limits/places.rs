//! `MAXMEMORY` with several members, groups and kinds of prefixes.

use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::server::{Launch, wait_until};

use super::{FULL, await_figure, figure, fill, pipeline, present};
use crate::feeds::places::two_regions;
use crate::process::shards::groups;

#[test]
fn reads_through_a_follower_keep_keys_and_the_next_leader_keeps_the_limits() {
    let mut cluster =
        Cluster::start(&Options::direct(3).with("--fsync", "never").steady()).unwrap();
    let leader = cluster.wait_for_leader().unwrap();
    let (client, of_leader) = (
        &mut cluster.lines(leader % 3 + 1),
        &mut cluster.lines(leader),
    );
    client.expect_texts(&[
        ("CONFIG CLUSTER SET maxmemory-samples 32", "+OK"),
        ("PREFIX SET t: MAXMEMORY 10kb", "+OK"),
        (
            "PREFIX SET c: MAXMEMORY 30kb MAXMEMORY-POLICY allkeys-lfu",
            "+OK",
        ),
    ]);
    assert_eq!(fill(client, "t:", 0..20), 11);
    assert_eq!(fill(client, "c:", 0..1), 1);
    wait_until("the leader knows of the reads", || {
        pipeline(client, &vec!["STRLEN c:0".to_owned(); 200]);
        of_leader.call("OBJECT FREQ c:0")[1..]
            .parse::<u8>()
            .unwrap()
            > 12
    })
    .unwrap();
    assert_eq!(fill(client, "c:", 1..150), 149);
    cluster.kill(leader).unwrap();
    cluster.wait_for_leader().unwrap();
    assert_eq!(fill(client, "c:", 150..160), 10);
    await_figure(client, "c:", "keys", 30);
    client.expect_texts(&[
        ("SET t:new 1", FULL),
        ("EXISTS c:0", ":1"),
        ("DBSIZE", ":41"),
    ]);
    cluster.restart(leader).unwrap();
    cluster.wait_for_agreement().unwrap();
}

#[test]
fn a_deposed_leader_does_not_refuse_writes_for_which_there_is_room() {
    let mut cluster = Cluster::start(&Options::direct(3).with("--fsync", "never")).unwrap();
    let leader = cluster.wait_for_leader().unwrap();
    let [of_leader, other] = &mut [leader, leader % 3 + 1].map(|it| cluster.lines(it));
    assert_eq!(of_leader.call("PREFIX SET t: MAXMEMORY 10kb"), "+OK");
    assert_eq!(fill(of_leader, "t:", 0..20), 11);
    cluster.stop(leader).unwrap();
    cluster.wait_for_leader().unwrap();
    assert_eq!(other.call("DEL t:0 t:1 t:2"), ":3");
    of_leader.send("SET t:new 1");
    cluster.cont(leader).unwrap();
    assert_eq!(of_leader.read(), "+OK");
}

#[test]
fn a_full_prefix_stops_transactions_across_groups_also_after_a_move() {
    let world = two_regions();
    let client = &mut world.cluster.lines(1);
    client.expect_texts(&[
        ("PREFIX CREATE t: GROUP us MAXMEMORY 10kb", "+OK"),
        ("SET eu:a 1", "+OK"),
    ]);
    assert_eq!(fill(client, "t:", 0..20), 11);
    let script = "EVAL \"redis.call('DEL',KEYS[1]) redis.call('SET','t:new',1)\" 1 eu:a";
    let refusals = [
        ("MSET eu:a 2 t:new 1", FULL),
        ("RENAME eu:a t:new", FULL),
        (script, FULL),
        ("MULTI", "+OK"),
        ("DEL eu:a", "+QUEUED"),
        ("SET t:new 1", "+QUEUED"),
        ("EXEC", FULL),
        ("MGET eu:a t:new", "*2|$1|1|$-1"),
        ("COPY t:0 eu:copy REPLACE", ":1"),
    ];
    for node in [1, 2] {
        world.cluster.lines(node).expect_texts(&refusals);
    }
    client.expect_texts(&[("PREFIX MOVE t: GROUP eu", "+OK")]);
    wait_until("it has moved", || {
        client.expect_texts(&[("SET t:new 1", FULL)]);
        world.owner(1, "t:").unwrap().group == "eu"
    })
    .unwrap();
    world.wait_until_settled(1, "t:").unwrap();
    client.expect_texts(&refusals);
    client.expect_texts(&[
        ("RENAME t:0 us:0", "+OK"),
        ("EXISTS t:0", ":0"),
        ("SET t:new 1", "+OK"),
        ("PREFIX MOVE t: OPEN", "does not go together"),
        ("PREFIX CREATE t:o OPEN", "does not go together"),
        (
            "PREFIX CREATE o: OPEN MAXMEMORY 1mb",
            "does not go together",
        ),
        ("PREFIX CREATE o: OPEN", "+OK"),
        ("PREFIX SET o MAXMEMORY 1mb", "does not go together"),
        ("PREFIX SET o:a MAXMEMORY 1mb", "does not go together"),
    ]);
}

#[test]
fn each_child_has_the_limit_and_groups_share_one_above_them() {
    let world = two_regions();
    let (eu, us) = (&mut world.cluster.lines(1), &mut world.cluster.lines(2));
    eu.expect_texts(&[
        ("PREFIX SET t: MAXMEMORY 30kb", "+OK"),
        ("PREFIX SET t:c EACH : MAXMEMORY 5kb", "+OK"),
        ("PREFIX SET t:c3: MAXMEMORY 1mb", "+OK"),
    ]);
    assert_eq!(fill(eu, "t:c1:", 0..10), 6);
    assert_eq!(fill(us, "t:c2:", 0..10), 6);
    eu.expect_texts(&[("SET t:c2:new 1", "prefix 't:c2:'")]);
    assert_eq!(figure(eu, "t:c2:", "keys"), Some(6));
    assert_eq!(figure(eu, "t:c", "full"), Some(2));
    wait_until("the status", || {
        eu.call("CLUSTER STATUS").contains("Writes below 't:c2:'")
    })
    .unwrap();
    assert_eq!(fill(us, "t:c3:", 0..19), 19);
    await_figure(eu, "t:", "full", 2);
    eu.expect_texts(&[
        ("SET t:c1:new 1", "prefix 't:c1:'"),
        ("SET t:c3:new 1", FULL),
        ("DEL t:c1:0", ":1"),
    ]);
    await_figure(eu, "t:", "full", 0);
}

#[test]
fn a_cache_in_one_group_makes_room_for_the_durable_keys_of_another() {
    let world = two_regions();
    let client = &mut world.cluster.lines(1);
    client.expect_texts(&[
        (
            "PREFIX CREATE t: GROUP us MAXMEMORY 100kb MAXMEMORY-POLICY allkeys-lru",
            "+OK",
        ),
        (
            "PREFIX CREATE t:db: GROUP eu MAXMEMORY 1mb MAXMEMORY-POLICY noeviction",
            "+OK",
        ),
    ]);
    // A key that moves is briefly in the reports of two groups, which could evict one too many.
    for (prefix, group) in [("t:", "us"), ("t:db:", "eu")] {
        world.wait_for_owner(prefix, group).unwrap();
    }
    assert_eq!(fill(client, "t:db:", 0..1), 1);
    assert_eq!(fill(client, "t:", 0..120), 120);
    await_figure(client, "t:", "keys", 100);
    for numbers in [1..20, 20..80] {
        assert_eq!(fill(client, "t:db:", numbers.clone()), numbers.len());
        await_figure(client, "t:", "keys", 100);
    }
    assert_eq!(fill(client, "t:db:", 80..120), 21);
    await_figure(client, "t:", "keys", 101);
    client.expect_texts(&[("SET t:db:new 1", FULL)]);
    assert_eq!(present(client, "t:db:", 0..120), 101);
}

#[test]
fn shards_share_the_limit_of_a_cache() {
    let server = Launch::unsynced()
        .unwrap()
        .args(["--shards", "2"])
        .start()
        .unwrap();
    let client = &mut server.lines();
    wait_until("the rule is set", || {
        client.call("PREFIX SET c: MAXMEMORY 40kb MAXMEMORY-POLICY allkeys-lru") == "+OK"
    })
    .unwrap();
    assert_eq!(fill(client, "kept:", 0..50), 50);
    wait_until("the slots have reached the shards", || {
        groups(&server).1 == ["shard-1", "shard-2"]
    })
    .unwrap();
    wait_until("they have the limit together", || {
        assert_eq!(fill(client, "c:", 0..200), 200);
        (38..=42).contains(&present(client, "c:", 0..200))
    })
    .unwrap();
    assert_eq!(present(client, "kept:", 0..50), 50);
}

#[test]
fn the_status_counts_the_keys_of_children_in_all_groups() {
    let world = two_regions();
    let client = &mut world.cluster.lines(1);
    client.expect_texts(&[("PREFIX SET t: EACH :", "+OK"), ("SET t:count 1", "+OK")]);
    fill(client, "t:1:", 0..10);
    fill(&mut world.cluster.lines(2), "t:2:", 0..20);
    // Prefixes are named in base64.
    wait_until("the sum", || {
        client
            .call("CLUSTER STATUS")
            .contains(r#""dDo=":{"keys":31,"#)
    })
    .unwrap();
}
