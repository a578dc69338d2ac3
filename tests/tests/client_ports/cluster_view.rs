//! The cluster port while leaders change.

use std::collections::BTreeSet;

use bailiwick_harness::cluster::Cluster;

use super::{spread_cluster, three_nodes, transfer};
use crate::spreading::{move_range, order, three_groups};

/// Node 1 leads both the root group and `jobs`, which has this prefix.
fn two_groups(prefix: &str) -> Cluster {
    let cluster = three_nodes("member");
    order(
        &cluster,
        &format!("PREFIX CREATE {prefix} NODES 1 2 3 AS jobs"),
    );
    transfer(&cluster, "jobs", prefix, 1);
    transfer(&cluster, "root", "k", 1);
    cluster
}

/// Writes 300 keys of the root group, and checks that a SCAN on node 1 finds them across a change.
fn scan_across(cluster: &Cluster, change: impl FnOnce()) {
    let pairs = String::from_iter((0..300).map(|it| format!(" key{it} 1")));
    order(cluster, &format!("MSET{pairs}"));
    let (mut cursor, mut found, mut change) = ("0".to_owned(), Vec::new(), Some(change));
    while cursor != "0" || change.is_some() {
        // As from a pool, each step has another connection.
        let page = cluster
            .redirecting_lines(1)
            .call(&format!("SCAN {cursor} COUNT 20"));
        cursor = page.split('|').nth(2).expect(&page).to_owned();
        found.extend(
            page.split('|')
                .filter(|it| it.starts_with("key"))
                .map(str::to_owned),
        );
        if let Some(change) = change.take() {
            assert_ne!(cursor, "0");
            change();
        }
    }
    assert_eq!((found.len(), BTreeSet::from_iter(&found).len()), (300, 300));
}

#[track_caller]
fn assert_masters(cluster: &Cluster, masters: &[u32]) {
    for node in cluster.nodes() {
        let mut client = cluster.redirecting_lines(node);
        let (role, in_hello) = match masters.contains(&node) {
            true => ("master", "|master|"),
            false => ("slave", "|replica|"),
        };
        assert_eq!(client.info("replication", "role"), role);
        assert_eq!(client.call("ROLE").split('|').nth(2), Some(role));
        assert!(client.call("HELLO").contains(in_hello));
        assert!(
            client
                .call("CLUSTER NODES")
                .contains(&format!("myself,{role}"))
        );
        let shards = client.call("CLUSTER SHARDS");
        let counts = ["|slots|", "|master|", "|id|"].map(|it| shards.matches(it).count());
        assert_eq!(counts, [masters.len(), masters.len(), 3], "{shards}");
    }
}

#[test]
fn a_former_master_lists_the_keys_of_the_new_one_and_refuses_to_flush() {
    let cluster = two_groups("jobs:");
    assert_masters(&cluster, &[1]);
    scan_across(&cluster, || transfer(&cluster, "root", "k", 2));
    assert_masters(&cluster, &[2]);
    let mut old = cluster.redirecting_lines(1);
    assert_eq!(
        old.info("replication", "master_port"),
        cluster.redirecting_address(2).port().to_string()
    );
    assert!(old.call("FLUSHALL").starts_with("-READONLY "));
    assert_eq!(old.call("DBSIZE"), ":300");
    assert_eq!(cluster.redirecting_lines(2).call("FLUSHALL"), "+OK");
    assert_eq!(old.call("DBSIZE"), ":0");
}

#[test]
fn a_part_of_the_slots_goes_to_an_empty_master_and_a_scan_stays_complete() {
    let cluster = two_groups("{jobs}");
    assert_masters(&cluster, &[1, 2, 3]);
    scan_across(&cluster, || transfer(&cluster, "root", "k", 2));
    assert_masters(&cluster, &[1, 2]);
}

#[test]
fn shard_subscribers_stay_when_only_the_leader_changes() {
    let cluster = two_groups("jobs:");
    order(&cluster, "PREFIX SET '' SPREAD GROUPS root jobs");
    move_range(&cluster, "", "news", "jobs");
    let mut listener = cluster.redirecting_lines(1);
    assert_eq!(
        listener.call("SSUBSCRIBE news"),
        "*3|$10|ssubscribe|$4|news|:1"
    );
    transfer(&cluster, "jobs", "news", 2);
    for node in [1, 2] {
        cluster.lines(node).call("SPUBLISH news 1");
        assert_eq!(listener.read(), "*3|$8|smessage|$4|news|$1|1");
    }
    assert_eq!(
        listener.call("SUNSUBSCRIBE news"),
        "*3|$12|sunsubscribe|$4|news|:0"
    );
}

#[test]
fn without_redirects_requests_are_forwarded() {
    let cluster = three_groups();
    order(&cluster, "PREFIX SET '' SPREAD GROUPS root a");
    let mut client = cluster.redirecting_lines(2);
    let moved = format!("-MOVED 12182 {}", cluster.redirecting_address(1));
    client.await_reply("SET foo 1", &moved);
    // The read must not overtake the write that the client will resend.
    client.send("SET foo 1\r\nCONFIG SET cluster-redirects no\r\nGET foo");
    assert_eq!(
        [client.read(), client.read(), client.read()],
        [&moved, "+OK", &moved]
    );
    assert_eq!(client.call("SET foo 2"), "+OK");
    let mut listener = cluster.redirecting_lines(2);
    assert_eq!(
        listener.call("SSUBSCRIBE foo"),
        "*3|$10|ssubscribe|$3|foo|:1"
    );
    client.call("SPUBLISH foo 1");
    assert_eq!(listener.read(), "*3|$8|smessage|$3|foo|$1|1");
    assert_eq!(client.call("ROUTE MODE redirect"), "+OK");
    assert_eq!(client.call("GET foo"), moved);
}

#[test]
fn shard_subscribers_return_to_a_restarted_master() {
    let mut cluster = spread_cluster();
    assert!(
        cluster
            .redirecting_lines(3)
            .call("SSUBSCRIBE b")
            .starts_with("-MOVED ")
    );
    cluster.terminate(2).unwrap();
    cluster.restart(2).unwrap();
    transfer(&cluster, "b", "{b}", 1);
    let mut listener = cluster.redirecting_lines(2);
    assert_eq!(listener.call("SSUBSCRIBE b"), "*3|$10|ssubscribe|$1|b|:1");
    cluster.lines(1).call("SPUBLISH b 1");
    assert_eq!(listener.read(), "*3|$8|smessage|$1|b|$1|1");
}

#[test]
fn shard_subscribers_stay_through_a_move_if_only_keys_are_redirected() {
    let cluster = spread_cluster();
    let mut client = cluster.redirecting_lines(2);
    assert_eq!(client.call("CONFIG SET cluster-redirects keys"), "+OK");
    let mut listener = cluster.redirecting_lines(2);
    assert_eq!(listener.call("SSUBSCRIBE b"), "*3|$10|ssubscribe|$1|b|:1");
    move_range(&cluster, "", "{b}", "a");
    let moved = format!("-MOVED 3300 {}", cluster.redirecting_address(1));
    client.await_reply("GET b", &moved);
    cluster.lines(1).call("SPUBLISH b 1");
    assert_eq!(listener.read(), "*3|$8|smessage|$1|b|$1|1");
}

#[test]
fn on_request_the_slot_map_lists_nodes_that_are_down_or_have_no_slots() {
    let mut cluster = spread_cluster();
    let port = format!("|:{}|", cluster.redirecting_address(3).port());
    cluster.terminate(3).unwrap();
    let mut client = cluster.redirecting_lines(1);
    assert!(!client.call("CLUSTER SLOTS").contains(&port));
    assert_eq!(client.call("CONFIG SET cluster-slots-all-nodes yes"), "+OK");
    assert!(client.call("CLUSTER SLOTS").contains(&port));
}

#[test]
fn a_client_that_may_not_know_a_new_master_is_told_before_it_lists_or_flushes() {
    let cluster = spread_cluster();
    let mut clients = [(); 3].map(|()| cluster.redirecting_lines(1));
    for client in &mut clients {
        assert_eq!(client.call("DBSIZE"), ":0");
    }
    let [scanning, flushing, informed] = &mut clients;
    transfer(&cluster, "a", "{a}", 3);
    assert!(
        scanning
            .call("SCAN 0")
            .starts_with("-CLUSTERDOWN a new master")
    );
    assert!(
        flushing
            .call("FLUSHALL")
            .starts_with("-CLUSTERDOWN a new master")
    );
    assert_eq!(flushing.call("FLUSHALL"), "+OK");
    informed.call("CLUSTER SLOTS");
    assert_eq!(informed.call("DBSIZE"), ":0");
    assert_eq!(cluster.redirecting_lines(1).call("DBSIZE"), ":0");
}

#[test]
fn without_redirects_a_scan_and_a_flush_cover_the_keys_of_a_new_master() {
    let cluster = spread_cluster();
    let call = |line| cluster.redirecting_lines(1).call(line);
    assert_eq!(call("CONFIG SET cluster-redirects no"), "+OK");
    assert_eq!(call("SET {a} 1"), "+OK");
    transfer(&cluster, "a", "{a}", 3);
    assert_eq!(call("SCAN 0 COUNT 1000"), "*2|$1|0|*1|$3|{a}");
    assert_eq!(call("KEYS *"), "*1|$3|{a}");
    assert_eq!(call("FLUSHALL"), "+OK");
    assert_eq!(call("EXISTS {a}"), ":0");
}

#[test]
fn each_event_comes_from_exactly_one_node_while_leaders_change() {
    let cluster = two_groups("jobs:");
    order(&cluster, "PREFIX CREATE solo: NODES 3 AS solo");
    let listeners = [1, 2, 3].map(|node| {
        let mut listener = cluster.redirecting_lines(node);
        assert_eq!(listener.call("CONFIG SET notify-keyspace-events E$"), "+OK");
        listener.call("SUBSCRIBE __keyevent@0__:set");
        listener
    });
    let (mut writer, mut written) = (cluster.lines(3), Vec::new());
    std::thread::scope(|scope| {
        let transfers = scope.spawn(|| {
            for node in [2, 3, 1, 3, 2, 1] {
                transfer(&cluster, "root", "k", node);
                transfer(&cluster, "jobs", "jobs:", node);
            }
        });
        // Only the root group has slots.
        for prefix in ["solo:", "k", "solo:", "jobs:"]
            .iter()
            .cycle()
            .take_while(|_| !transfers.is_finished())
        {
            let key = format!("{prefix}{}", written.len());
            assert_eq!(writer.call(&format!("SET {key} 1")), "+OK");
            written.push(key);
        }
    });
    // After these reads, each member has applied all writes. The message follows the forwarded events.
    for node in cluster.nodes() {
        assert_eq!(cluster.lines(node).call("EXISTS k"), ":0");
        assert_eq!(cluster.lines(node).call("EXISTS jobs:"), ":0");
    }
    let mut listeners = listeners.map(|mut it| {
        it.send("SUBSCRIBE end");
        it
    });
    let mut reported = Vec::new();
    for last in ["|subscribe|", "|end|"] {
        for listener in &mut listeners {
            let events =
                std::iter::repeat_with(|| listener.read()).take_while(|it| !it.contains(last));
            reported.extend(events.map(|it| it.rsplit('|').next().unwrap().to_owned()));
        }
        writer.call("PUBLISH end .");
    }
    written.sort();
    reported.sort();
    assert!(
        reported == written,
        "{} of {}",
        reported.len(),
        written.len()
    );
}
