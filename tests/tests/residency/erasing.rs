//! After `PREFIX PURGE`, deleted data is gone, or the error names the place that has it.

use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::lines::Lines;
use bailiwick_harness::server::{Launch, wait_until};

use super::{files_with, nodes_with};
use crate::feeds::places::two_regions;

const SECRET: &str = "secret-5f1c";

/// Expects that a purge names a stream, and succeeds after the command in its error.
#[track_caller]
fn purge_as_advised(client: &mut Lines, head: &str, stream: &str) {
    let purge = &format!("PREFIX PURGE {head}");
    let reply = client.call(purge);
    let advice = reply.find(&format!("XTRIM \"{stream}\"")).expect(&reply);
    client.expect_texts(&[(&reply[advice..], ":"), (purge, "+OK")]);
}

#[test]
fn a_purge_names_the_feed_that_has_former_data() {
    let launch = Launch::unsynced().unwrap();
    let server = launch.start().unwrap();
    let client = &mut server.lines();
    for (rule, write, removal) in [
        ("VALUES", "SET u:7 #", "DEL u:7"),
        ("VALUES", "SET u:7 #", "SET u:7 anonymous"),
        ("VALUES", "HSET u:7:h a # b 1", "HDEL u:7:h a"),
        ("VALUES", "SET u:7 #", "FLUSHALL"),
        ("VALUES", "SET u:7 #", "PREFIX SET u: FEED NO,DEL u:7"),
        ("", "SET u:7:# 1", "DEL u:7:#"),
    ] {
        client.expect_texts(&[(&format!("PREFIX SET u: FEED log {rule}"), "+OK")]);
        for line in format!("{write},{removal},SET u:8 kept")
            .replace('#', SECRET)
            .split(',')
        {
            let reply = client.call(line);
            assert!(!reply.starts_with('-'), "{line}: {reply}");
        }
        purge_as_advised(client, "u:7", "log");
        let files = files_with(launch.data_path(), SECRET);
        assert!(files.is_empty(), "{removal}: {files:?}");
        client.expect_texts(&[("PREFIX PURGE u:8", "+OK")]);
    }
}

#[test]
fn a_purge_finds_the_feed_of_a_child_in_another_group() {
    let world = two_regions();
    world.cluster.lines(2).expect_texts(&[
        ("PREFIX SET t: EACH : FEED t:*:log VALUES", "+OK"),
        (&format!("SET t:1:a {SECRET}"), "+OK"),
        ("DEL t:1:a", ":1"),
    ]);
    purge_as_advised(&mut world.cluster.lines(1), "t:1:", "t:1:log");
    assert_eq!(nodes_with(&world, SECRET), [0_u32; 0]);
}

#[test]
fn a_forgotten_node_is_purged_or_named() {
    let options = Options {
        group: vec![1],
        ..Options::direct(4).with("--fsync", "never")
    };
    let mut cluster = Cluster::start(&options).unwrap();
    let client = &mut cluster.lines(1);
    let mut insist = |line: &str| client.await_reply(line, "+OK");
    insist("PREFIX CREATE g: NODES 2 AS g MAXOPS 1000");
    insist(&format!("SET g:a {SECRET}"));
    insist("PREFIX DROP g:");
    insist("GROUP DROP g");
    assert!(!files_with(cluster.launch(2).data_path(), SECRET).is_empty());
    insist("CLUSTER FORGET 2");
    let files = files_with(cluster.launch(2).data_path(), SECRET);
    assert!(files.is_empty(), "{files:?}");
    insist("PREFIX PURGE g:");
    cluster.kill(3).unwrap();
    insist("CLUSTER FORGET 3");
    client.expect_texts(&[
        ("PREFIX PURGE g:", "'g:': node 3."),
        ("PREFIX CHECK g:", "forgotten without being purged"),
        ("CLUSTER FORGET 3 ERASED", "+OK"),
    ]);
    wait_until("another node knows", || {
        cluster.lines(4).call("PREFIX PURGE g:") == "+OK"
    })
    .unwrap();
}
