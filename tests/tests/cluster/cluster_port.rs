//! Redis Cluster's protocol: the port for it, what CLUSTER answers, and ROUTE.

use bailiwick_harness::cluster::Cluster;
use bailiwick_harness::server::wait_until;

use super::{leader_and_others, redirecting};

/// The slot of `foo`.
const SLOT: u16 = 12182;

/// Where the node sends those that ask for `foo`; `None` if it is executed there.
fn moved(cluster: &Cluster, node: u32) -> Option<String> {
    let reply = cluster.redirecting_lines(node).call("GET foo");
    let target = reply.strip_prefix(&format!("-MOVED {SLOT} 127.0.0.1:"));
    if target.is_none() {
        assert!(reply.starts_with('$'), "{reply}");
    }
    target.map(str::to_owned)
}

/// The port that CLUSTER SLOTS gives for all slots, as the node sees it.
fn master_port(cluster: &Cluster, node: u32) -> String {
    let reply = cluster.redirecting_lines(node).call("CLUSTER SLOTS");
    let rest = reply.strip_prefix("*1|*5|:0|:16383|*4|$9|127.0.0.1|:");
    let rest = rest.unwrap_or_else(|| panic!("{reply}"));
    rest.split('|').next().unwrap_or_default().to_owned()
}

/// Port of a node for clients that follow redirects.
fn port(cluster: &Cluster, node: u32) -> String {
    cluster.redirecting_address(node).port().to_string()
}

/// Three nodes whose leader stays; that leader, and a follower.
fn leader_and_follower() -> (Cluster, u32, u32) {
    let cluster = Cluster::start(&redirecting(3).steady()).unwrap();
    let (leader, others) = leader_and_others(&cluster);
    (cluster, leader, others[0])
}

#[test]
fn a_redirect_says_what_the_slot_map_says() {
    let (cluster, leader, _) = leader_and_follower();
    let master = port(&cluster, leader);
    for node in cluster.nodes() {
        assert_eq!(master_port(&cluster, node), master);
        let target = (node != leader).then(|| master.clone());
        assert_eq!(moved(&cluster, node), target);
        // Other ports and other clients are never redirected.
        assert_eq!(cluster.lines(node).call("SET foo bar"), "+OK");
    }
}

#[test]
fn only_the_cluster_port_is_that_of_a_cluster_node() {
    let (cluster, leader, follower) = leader_and_follower();
    assert_eq!(cluster.lines(leader).call("SET foo bar"), "+OK");
    let mut names = Vec::new();
    for node in cluster.nodes() {
        for (mut client, mode, enabled) in [
            (cluster.lines(node), "standalone", "0"),
            (cluster.redirecting_lines(node), "cluster", "1"),
        ] {
            assert_eq!(client.info("server", "redis_mode"), mode);
            assert_eq!(client.info("cluster", "cluster_enabled"), enabled);
            let hello = client.call("HELLO");
            assert!(
                hello.contains(&format!("|mode|${}|{mode}|", mode.len())),
                "{hello}"
            );
            assert_eq!(client.call("ASKING"), "+OK");
        }
        names.push(cluster.lines(node).call("CLUSTER MYID"));
        let lines = cluster.redirecting_lines(node).call("CLUSTER NODES");
        assert_eq!(lines.matches(" connected").count(), 3, "{lines}");
        assert_eq!(lines.matches("myself,").count(), 1, "{lines}");
    }
    names.sort();
    names.dedup();
    assert_eq!(names.len(), 3);
    // A copy may be asked by who says so.
    let mut client = cluster.redirecting_lines(follower);
    assert_eq!(client.call("READONLY"), "+OK");
    client.await_reply("GET foo", "$3|bar");
    let redirect = format!("-MOVED {SLOT} {}", cluster.redirecting_address(leader));
    assert_eq!(client.call("SET foo baz"), redirect);
    // A transaction is redirected when its first command is queued.
    let mut client = cluster.redirecting_lines(follower);
    client.call("MULTI");
    assert_eq!(client.call("SET foo baz"), redirect);
    let reply = "-EXECABORT Transaction discarded because of previous errors.";
    assert_eq!(client.call("EXEC"), reply);
}

#[test]
fn slots_are_counted_and_cannot_be_ordered_about() {
    let cluster = Cluster::start(&redirecting(1)).unwrap();
    let mut client = cluster.redirecting_lines(1);
    assert_eq!(client.call("MSET foo 1 {foo}bar 2 other 3"), "+OK");
    assert_eq!(client.call("CLUSTER KEYSLOT {foo}x"), ":12182");
    assert_eq!(client.call("CLUSTER COUNTKEYSINSLOT 12182"), ":2");
    assert_eq!(
        client
            .call("CLUSTER GETKEYSINSLOT 12182 1")
            .matches('$')
            .count(),
        1
    );
    assert_eq!(
        client
            .call("CLUSTER GETKEYSINSLOT 12182 9")
            .matches('$')
            .count(),
        2
    );
    assert_eq!(
        client.call("CLUSTER COUNTKEYSINSLOT 16384"),
        "-ERR Invalid slot"
    );
    assert_eq!(
        client.call("CLUSTER GETKEYSINSLOT 1 -1"),
        "-ERR Invalid slot or number of keys"
    );
    let info = client.call("CLUSTER INFO");
    assert!(
        info.contains("|cluster_state:ok|cluster_slots_assigned:16384|"),
        "{info}"
    );
    let name = client.call("CLUSTER MYID");
    let (_, name) = name.split_once('|').expect("a bulk string");
    assert_eq!(
        client.call(&format!("CLUSTER COUNT-FAILURE-REPORTS {name}")),
        ":0"
    );
    assert_eq!(
        client.call("CLUSTER COUNT-FAILURE-REPORTS x"),
        "-ERR Unknown node x"
    );
    assert_eq!(client.call(&format!("CLUSTER REPLICAS {name}")), "*0");
    for order in [
        "RESET",
        "FAILOVER FORCE",
        "ADDSLOTS 1",
        "SETSLOT 1 STABLE",
        "FLUSHSLOTS",
    ] {
        let reply = client.call(&format!("CLUSTER {order}"));
        assert!(reply.starts_with("-ERR CLUSTER "), "{reply}");
    }
    let shards = client.call("CLUSTER SHARDS");
    assert!(
        shards.starts_with("*1|*4|$5|slots|*2|:0|:16383|$5|nodes|*1|*14|$2|id|"),
        "{shards}"
    );
}

#[test]
fn a_client_learns_where_a_key_lives_and_may_ask_to_be_sent_there() {
    let (cluster, leader, follower) = leader_and_follower();
    let explain = |node| cluster.lines(node).call("ROUTE EXPLAIN foo");
    wait_until("both know who leads", || {
        explain(leader).ends_with("|$4|hops|:0|$4|slot|:12182")
            && explain(follower).ends_with("|$4|hops|:1|$4|slot|:12182")
    })
    .unwrap();
    let explained = explain(follower);
    assert!(
        explained.starts_with("*16|$6|prefix|$0||$5|group|$4|root|$5|epoch|:1|"),
        "{explained}"
    );
    assert!(
        explained.contains("|$7|members|*3|:1|:2|:3|"),
        "{explained}"
    );
    let mut client = cluster.lines(follower);
    assert_eq!(client.call("SET foo 1"), "+OK");
    assert_eq!(client.call("ROUTE MODE redirect"), "+OK");
    let to = cluster.address(leader).port();
    wait_until("the follower redirects", || {
        client.call("SET foo 2") == format!("-MOVED {SLOT} 127.0.0.1:{to}")
    })
    .unwrap();
    assert_eq!(client.call("PING"), "+PONG");
    assert_eq!(client.call("ROUTE MODE proxy"), "+OK");
    assert_eq!(client.call("SET foo 3"), "+OK");
    assert!(
        client
            .call("ROUTE MODE up")
            .starts_with("-ERR expected proxy ")
    );
}

#[test]
fn slot_stats_count_the_keys_of_each_slot() {
    let cluster = Cluster::start(&redirecting(1)).unwrap();
    let mut client = cluster.connect(1).unwrap();
    client.run("MSET {a}1 v {a}2 v b v").unwrap();
    for (selection, expected) in [
        ("ORDERBY key-count LIMIT 2", [[15495, 2], [3300, 1]]),
        ("ORDERBY key-count ASC LIMIT 2", [[0, 0], [1, 0]]),
        ("SLOTSRANGE 3299 3300", [[3299, 0], [3300, 1]]),
    ] {
        bailiwick_harness::server::wait_until(selection, || {
            let reply = client
                .run(&format!("CLUSTER SLOT-STATS {selection}"))
                .unwrap();
            let rows = reply
                .list()
                .iter()
                .map(|row| [&row.list()[0], &row.list()[1].list()[1]]);
            rows.map(|row| row.map(|it| it.as_integer().unwrap()))
                .eq(expected)
        })
        .unwrap();
    }
    for selection in [
        "SLOTSRANGE 2 1",
        "ORDERBY cpu-usec",
        "ORDERBY key-count LIMIT 0",
    ] {
        super::expect_error(
            &cluster,
            1,
            &format!("CLUSTER SLOT-STATS {selection}"),
            "ERR",
        );
    }
}
