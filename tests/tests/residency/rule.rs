//! What the rule `WITHIN` refuses, and what it lets work.

use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::server::wait_until;

use super::*;

const RULE: &str = "WITHIN eu of 'eu:'";

#[test]
fn orders_that_would_break_the_rule_are_refused_with_its_name() {
    let world = confined(&two_regions(2));
    order(
        &world,
        3,
        &["SET eu:mail marked-mail", "PREFIX CREATE eu:a: GROUP eu"],
    );
    for line in [
        "PREFIX MOVE eu: GROUP us",
        "PREFIX MOVE eu:a: GROUP root",
        "PREFIX CREATE eu:b: GROUP us",
        "PREFIX CREATE eu:b: NODES 1 3",
        "PREFIX CREATE eu:b: OPEN REGIONS us",
        "PREFIX MOVE eu:a: OPEN NODES 1 4",
        "PREFIX SET eu:a: SPREAD GROUPS eu us",
        "PREFIX SET eu:a: SPREAD REGION us",
        "PREFIX DROP eu:",
        "GROUP ADD eu 3",
        "GROUP REPLACE eu 2 WITH 4",
        "GROUP SET eu REGIONS eu:2 us:1",
        "REPLICAOF 127.0.0.1 1",
    ] {
        refused(&world, 4, line, RULE);
    }
    for (line, text) in [
        (
            "PREFIX SET us: WITHIN eu",
            "group 'us' has keys of it, and node 3 in 'us'; move them",
        ),
        ("PREFIX SET none: WITHIN eu", "create it with PREFIX CREATE"),
        (
            "PREFIX CREATE de: GROUP us WITHIN eu",
            "outside WITHIN eu of 'de:'",
        ),
        (
            "PREFIX CREATE de: OPEN WITHIN eu",
            "outside WITHIN eu of 'de:'",
        ),
    ] {
        refused(&world, 2, line, text);
    }
    assert_eq!(world.owner(2, "de:").unwrap().prefix, "");
    let policies = world.cluster.lines(2).call("PREFIX POLICIES");
    assert!(policies.starts_with("*1|"), "{policies}");

    // An open prefix takes the regions of the rule.
    order(
        &world,
        3,
        &[
            "PREFIX CREATE eu:cart: OPEN WRITE 2",
            "SET eu:cart:7 marked-cart",
        ],
    );
    refused(&world, 3, "PREFIX SET eu:cart: REGIONS eu us", RULE);
    refused(&world, 3, "PREFIX MOVE eu:cart: GROUP us", RULE);
    assert_eq!(nodes_with(&world, "marked-"), [1, 2]);
    assert_eq!(state(&world, "eu:"), "unproven");
    order(&world, 1, &["PREFIX PURGE eu:"]);
    assert_eq!(state(&world, "eu:"), "kept");
    order(&world, 1, &["PREFIX SET eu: WITHIN NO", "GROUP ADD eu 3"]);
}

#[test]
fn a_former_home_takes_a_member_outside_only_after_a_purge() {
    let world = confined(&two_regions(2));
    order(
        &world,
        1,
        &["SET eu:mail marked-mail", "GROUP CREATE next NODES 1 2"],
    );
    relocate(&world, "eu:", "next");
    refused(&world, 1, "GROUP ADD next 3", RULE);
    wait_until("the source lets go", || {
        let reply = world.cluster.lines(1).call("GROUP ADD eu 3");
        assert!(reply.contains(RULE), "{reply}");
        reply.contains("run PREFIX PURGE eu: first")
    })
    .unwrap();
    order(&world, 1, &["PREFIX PURGE eu:", "GROUP ADD eu 3"]);
    assert_eq!(nodes_with(&world, "marked-"), [1, 2]);
}

#[test]
fn a_rule_of_the_cluster_file_holds_in_all_ranges_of_a_spread_prefix() {
    let mut options = Options::direct(3)
        .with("--fsync", "never")
        .with("--threads", "1");
    options.regions = [(1, "eu"), (2, "eu"), (3, "us")]
        .map(|(id, it)| (id, it.to_owned()))
        .into();
    options.group = vec![1, 2, 3];
    for (name, node) in [("a", 1), ("b", 2), ("us", 3)] {
        options.tables += &format!("\n[[group]]\nname = \"{name}\"\nnodes = [{node}]\n");
    }
    options.tables += "\n[[prefix]]\nprefix = \"eu:\"\ngroup = \"a\"\nspread = [\"a\", \"b\"]\nwithin = [\"eu\"]\n";
    let cluster = Cluster::start(&options).unwrap();
    let mut client = cluster.lines(3);
    wait_until("the rule", || {
        client.call("PREFIX POLICIES").contains("WITHIN eu")
    })
    .unwrap();
    let has = |node| !files_with(cluster.launch(node).data_path(), "marked-").is_empty();
    let mut number = 0;
    wait_until("keys in both groups", || {
        number += 1;
        assert_eq!(client.call(&format!("SET eu:{number} marked-mail")), "+OK");
        has(1) && has(2)
    })
    .unwrap();
    for line in [
        "PREFIX MOVE eu: SLOTS 0-63 GROUP us",
        "GROUP ADD a 3",
        "GROUP ADD b 3",
    ] {
        wait_until("the ranges", || {
            client.call("PREFIX INFO eu:").contains("ranges")
        })
        .unwrap();
        let reply = client.call(line);
        assert!(reply.contains(RULE), "{line}: {reply}");
    }
    assert!(!has(3));
}

#[test]
fn a_transaction_is_decided_within_the_rules_of_its_keys() {
    let world = confined(&Layout::three(1).with("--fsync", "never"));
    order(
        &world,
        1,
        &[
            "GROUP CREATE de NODES 1",
            "PREFIX CREATE de: GROUP de WITHIN eu",
        ],
    );
    order(&world, 3, &["PREFIX CREATE jp: GROUP ap WITHIN ap"]);
    world.wait_for_owner("de:", "de").unwrap();
    world.wait_for_owner("jp:", "ap").unwrap();
    let mut client = world.cluster.lines(2);
    let script = "redis.call('append', KEYS[1], ARGV[1]) redis.call('append', KEYS[2], ARGV[1]) \
                  return redis.call('incr', KEYS[3])";
    let undeclared = "return #redis.call('get', 'eu:a') + redis.call('incr', KEYS[1])";
    // The argument would enter the log of `us` if that group ran the call.
    let offer = "return redis.call('setnx', KEYS[1], redis.call('get', 'eu:a') or '')";
    for (line, reply) in [
        ("MSET eu:a marked-a de:a marked-b us:n 1 jp:a there", "+OK"),
        (
            &format!("EVAL \"{script}\" 3 eu:a de:a us:n marked-c"),
            ":2",
        ),
        (&format!("EVAL \"{undeclared}\" 1 us:n"), ":19"),
        ("SETRANGE us:large 9999 x", ":10000"),
        (&format!("EVAL \"{offer}\" 1 us:large"), ":0"),
        (&format!("EVAL \"{offer}\" 2 us:large eu:a"), ":0"),
        ("SADD eu:s marked-s", ":1"),
        ("SADD jp:s there", ":1"),
        ("SINTERSTORE us:s eu:s us:none", ":0"),
        ("SINTERCARD 2 eu:s jp:s", ":0"),
        ("RPUSH us:q job", ":1"),
        ("LMPOP 2 eu:marked-name us:q LEFT", "*2|$4|us:q|*1|$3|job"),
    ] {
        assert_eq!(client.call(line), reply, "{line}");
    }
    let rules = "would break WITHIN ap of 'jp:' or WITHIN eu of 'eu:'";
    refused(&world, 2, "SUNIONSTORE eu:s jp:s", rules);
    assert_eq!(client.call("GET de:a"), "$16|marked-bmarked-c");
    assert_eq!(nodes_with(&world, "marked-"), [1]);
}

#[test]
fn other_nodes_keep_no_trace_of_the_keys_and_replicas_need_a_region() {
    let layout = two_regions(1).with("--slowlog-log-slower-than", "0");
    let mut world = confined(&layout.with("--repl-local-keys", "yes"));
    let mut client = world.cluster.lines(2);
    for line in [
        "HOTKEYS START METRICS 1 NET",
        "SET eu:marked-key marked-mail",
        "SET us:shown 1",
        "ACL SETUSER limited on nopass +@all ~us:*",
        "SAVE",
    ] {
        assert_eq!(client.call(line), "+OK", "{line}");
    }
    let mut limited = world.cluster.lines(2);
    limited.call("AUTH limited any");
    assert!(limited.call("GET eu:marked-key").starts_with("-NOPERM"));
    for (line, shown) in [
        ("SLOWLOG GET 99", RULE),
        ("HOTKEYS GET", "us:shown"),
        ("ACL LOG", RULE),
    ] {
        let reply = client.call(line);
        assert!(
            reply.contains(shown) && !reply.contains("marked-"),
            "{reply}"
        );
    }
    assert_eq!(nodes_with(&world, "marked-"), [1]);

    refused(&world, 1, "PSYNC ? -1", RULE);
    order(&world, 1, &["CONFIG SET repl-region us"]);
    refused(&world, 1, "SYNC", RULE);
    order(&world, 1, &["CONFIG SET repl-region eu"]);
    assert!(
        world
            .cluster
            .lines(1)
            .call("PSYNC ? -1")
            .starts_with("+FULLRESYNC")
    );

    world.cluster.kill(1).unwrap();
    world
        .cluster
        .edit_file(1, "region = \"eu\"", "region = \"us\"")
        .unwrap();
    assert!(
        world
            .cluster
            .restart(1)
            .is_err_and(|it| format!("{it:#}").contains(RULE))
    );
}

#[test]
fn a_prefix_that_is_reclaimed_outside_its_rule_takes_no_writes_until_it_moves() {
    let mut layout = two_regions(2).with("--request-timeout", "1500");
    layout.root = vec![3];
    let mut world = confined(&layout);
    order(&world, 1, &["GROUP CREATE next NODES 1"]);
    world.cluster.kill(2).unwrap();
    let plan = world.cluster.lines(3).call("PREFIX RECLAIM eu:");
    assert!(
        plan.contains("would take no writes until PREFIX MOVE"),
        "{plan}"
    );
    order(&world, 3, &["PREFIX RECLAIM eu: FORCE"]);
    for node in [3, 4] {
        let mut client = world.cluster.lines(node);
        wait_until("the new owner", || {
            world.owner(node, "eu:").unwrap().group == "root"
        })
        .unwrap();
        client.send("SET a 1\nSET eu:mail marked-mail\nINCR a\nMSET eu:mail marked-mail us:a 1");
        let replies = [(); 4].map(|()| client.read());
        assert!(
            replies[1].contains(RULE) && replies[3].contains(RULE),
            "{replies:?}"
        );
        assert_eq!([&replies[0], &replies[2]], ["+OK", ":2"]);
    }
    let mut client = world.cluster.lines(3);
    assert_eq!(client.info("cluster", "residency_breaches"), "1");
    assert!(
        client
            .call("CLUSTER STATUS")
            .contains("The rule WITHIN eu of 'eu:' is broken")
    );
    assert_eq!(state(&world, "eu:"), "broken");

    order(&world, 3, &["PREFIX MOVE eu: GROUP next"]);
    wait_until("the move", || {
        client.call("SET eu:mail marked-mail") == "+OK"
    })
    .unwrap();
    assert_eq!(nodes_with(&world, "marked-"), [1]);
    wait_until("no breach", || {
        client.info("cluster", "residency_breaches") == "0"
    })
    .unwrap();
}
