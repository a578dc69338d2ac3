//! This build on data of the released one: it keeps the old level until the upgrade is finished.
//!
//! `released/` has the identity and the log that version 0.1.0 (level 6) leaves of a node alone after
//! `SET released 0.1.0`, without most of the zeros at the end of the log. A group's level never
//! falls, so a group that refuses [`NEW_COMMAND`] has no entry of the new level.

use std::fs;

use bailiwick_harness::client::Value;
use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::ports::free_address;
use bailiwick_harness::relay::Rule;
use bailiwick_harness::server::{Launch, Server, wait_until};

use super::upgrade::NEW_COMMAND;

const FILES: [(&str, &[u8]); 2] = [
    ("IDENTITY", include_bytes!("released/IDENTITY")),
    (
        "log/0000000000000001.raftlog",
        include_bytes!("released/0000000000000001.raftlog"),
    ),
];

fn empty_node() -> Launch {
    Launch::bailiwick().unwrap().at(free_address().unwrap())
}

fn released_node() -> Launch {
    let launch = empty_node();
    fs::create_dir_all(launch.data_path().join("log")).unwrap();
    for (name, bytes) in FILES {
        fs::write(launch.data_path().join(name), bytes).unwrap();
    }
    launch
}

fn joining(seed: &Server) -> Launch {
    empty_node().args(["--join", &format!("127.0.0.1:{}", seed.port())])
}

/// Whether the group of a key logs at the new level.
#[track_caller]
fn is_new(server: &Server, key: &str) -> bool {
    let [eval, script, count, _] = NEW_COMMAND;
    let mut client = server.connect().unwrap();
    match client.call([eval, script, count, key]).unwrap() {
        Value::Error(text) if text.contains("'server'") => false,
        Value::Error(text) => panic!("{text}"),
        _ => true,
    }
}

#[test]
fn a_node_alone_keeps_its_level_until_it_is_told_or_the_time_is_over() {
    for (order, is_at_once) in [
        ("CLUSTER UPGRADE FINISH", true),
        ("CONFIG SET upgrade-finish-after 1", false),
    ] {
        let launch = released_node();
        let mut server = launch.start().unwrap();
        let mut client = server.lines();
        assert_eq!(client.call("GET released"), "$5|0.1.0");
        assert!(!is_new(&server, "k"));
        assert_eq!(client.info("server", "upgrade_level"), "6");
        let left = client.info("server", "upgrade_finishes_in_seconds");
        assert!((80_000..=86_400).contains(&left.parse().unwrap()), "{left}");
        let refusal = client.call("STAGEBEGIN 2 0");
        assert!(refusal.contains("CLUSTER UPGRADE FINISH"), "{refusal}");
        assert_eq!(client.call("CLUSTER UPGRADE NOW"), "-ERR syntax error");
        assert_eq!(client.call(order), "+OK");
        if !is_at_once {
            wait_until("the time is over", || is_new(&server, "k")).unwrap();
        }
        server.kill().unwrap();
        let server = launch.start().unwrap();
        assert!(is_new(&server, "k"));
        assert!(server.lines().call("CLUSTER UPGRADE").contains("finished"));
    }
}

#[test]
fn nodes_and_groups_that_are_added_keep_the_level_until_any_node_finishes() {
    let first = released_node().start().unwrap();
    let mut second_launch = joining(&first);
    let mut second = second_launch.clone().args(["--zone", "a"]).start().unwrap();
    let third = joining(&first).start().unwrap();
    first.lines().await_text("GROUP CREATE eu NODES 2", "+OK");
    first
        .lines()
        .await_text("PREFIX CREATE eu: GROUP eu", "+OK");
    assert!(!is_new(&third, "k") && !is_new(&third, "eu:k"));
    let mut piped = third.lines();
    piped.send("INCR piped\nINCR eu:piped\nINCR piped");
    assert_eq!([(); 3].map(|()| piped.read()), [":1", ":1", ":2"]);
    assert_eq!(piped.info("transactions", "transaction_batches"), "0");
    let rule = "ACL SETUSER operator +cluster|upgrade";
    assert!(third.lines().call(rule).ends_with("CLUSTER UPGRADE FINISH"));

    let spread = "PREFIX SET s: SPREAD GROUPS root eu";
    let refusal = third.lines().call(spread);
    assert!(refusal.contains("CLUSTER UPGRADE FINISH"), "{refusal}");
    assert!(!third.lines().call("PREFIX LIST").contains("s:"));
    for line in ["STAGEID", "STAGEBEGIN 2 0", "STAGEKEY 2 eu:k 0 x"] {
        let refusal = third.lines().call(line);
        assert!(refusal.contains("CLUSTER UPGRADE FINISH"), "{refusal}");
    }

    second.kill().unwrap();
    let refusal = third.lines().call("CLUSTER UPGRADE FINISH");
    assert!(refusal.ends_with("; not reachable: node 2"), "{refusal}");
    // One node is enough to keep the upgrade from finishing by itself.
    second_launch = second_launch.args(["--upgrade-finish-after", "0"]);
    let second = second_launch.start().unwrap();
    assert_eq!(second.lines().call("CONFIG GET zone"), "*2|$4|zone|$1|a");
    let joined = fs::read_to_string(second_launch.data_path().join("JOINED")).unwrap();
    assert!(!joined.contains("zone"), "the old build reads {joined}");
    let held = "*12|$5|state|$4|held|$5|level|:6|$12|newest-level|:9|$11|finishes-in|:-1|\
                $9|old-nodes|*0|$17|unreachable-nodes|*0";
    third.lines().await_text("CLUSTER UPGRADE STATUS", held);
    assert!(!is_new(&second, "k") && !is_new(&second, "eu:k"));

    assert_eq!(third.lines().call("CLUSTER UPGRADE FINISH"), "+OK");
    assert!(is_new(&second, "k") && is_new(&first, "eu:k"));
    assert_eq!(third.lines().call(rule), "+OK");
    // A node that joins now learns the level from the others.
    let fourth = joining(&first).start().unwrap();
    first.lines().await_text("GROUP CREATE us NODES 4", "+OK");
    first
        .lines()
        .await_text("PREFIX CREATE us: GROUP us", "+OK");
    assert!(is_new(&fourth, "us:k"));
}

#[test]
fn a_cluster_finishes_by_itself_and_raises_its_idle_groups() {
    // Without links to all nodes, the leader has to ask them.
    for mesh_nodes in ["16", "0"] {
        let flags = ["--mesh-nodes", mesh_nodes];
        let first = released_node().args(flags).start().unwrap();
        let second = joining(&first).args(flags).start().unwrap();
        first.lines().await_text("GROUP CREATE eu NODES 2", "+OK");
        first
            .lines()
            .await_text("PREFIX CREATE eu: GROUP eu", "+OK");
        // Only the new level knows this option, and a read makes no entry.
        let read = "GEOSEARCH eu:places BYPOLYGON 3 0 0 1 1 0 1";
        assert!(second.lines().call(read).starts_with("-ERR"));
        wait_until("both have run for a second", || {
            second.lines().info("server", "uptime_in_seconds") != "0"
        })
        .unwrap();
        for server in [&second, &first] {
            server
                .lines()
                .await_text("CONFIG SET upgrade-finish-after 1", "+OK");
        }
        second.lines().await_text(read, "*0");
        assert_eq!(second.lines().info("server", "upgrade_level"), "9");
    }
}

#[test]
fn a_new_group_begins_at_the_level_of_its_cluster_without_hearing_all_its_members() {
    let options = Options {
        group: vec![1],
        ..Options::relayed(4)
    };
    let cluster = Cluster::start(&options).unwrap();
    for node in [2, 3] {
        cluster.relay().set_both(node, 4, Rule::CUT);
        let is_down = || cluster.link(node, 4, "state").is_ok_and(|it| it != "up");
        wait_until("the link is down", is_down).unwrap();
    }
    let mut client = cluster.lines(1);
    assert_eq!(client.call("PREFIX CREATE g: NODES 2 3 4 AS g"), "+OK");
    let has_arrived = || {
        let info = cluster.lines(2).call("PREFIX INFO g:");
        info.contains("|group|$1|g|") && info.contains("|handoff|$-1")
    };
    wait_until("the prefix", has_arrived).unwrap();
    assert_eq!(cluster.lines(2).call("MSET a 1 g:a 2"), "+OK");
    assert_eq!(cluster.lines(2).call("MGET a g:a"), "*2|$1|1|$1|2");
}

#[test]
fn settings_of_the_new_level_are_accepted_and_rewritten_and_take_effect_with_it() {
    let launch = released_node();
    let file = launch.data_path().with_file_name("node.toml");
    fs::write(&file, "stream-idmp-duration = 3600\n").unwrap();
    let server = launch
        .clone()
        .args(["--config", file.to_str().unwrap()])
        .start()
        .unwrap();
    let mut client = server.lines();
    for size in [6, 7] {
        let line = format!("CONFIG SET stream-idmp-maxsize {size} bf-initial-size 55");
        assert_eq!(client.call(&line), "+OK");
    }
    assert!(
        client
            .call("CONFIG GET stream-idmp-maxsize")
            .ends_with("|7")
    );
    assert!(
        client
            .call("CONFIG SET rdb-listpack-form new")
            .contains("needs level 8")
    );
    assert_eq!(client.call("CONFIG REWRITE"), "+OK");
    assert!(fs::read_to_string(file).unwrap().contains("3600"));

    server.lines().await_text("CLUSTER UPGRADE FINISH", "+OK");
    assert_eq!(client.call("CONFIG SET bf-initial-size 66"), "+OK");
    wait_until("new streams have the limits", || {
        client.call("DEL s");
        client.call("XADD s IDMP p i * f v");
        client
            .call("XINFO STREAM s")
            .contains("|:3600|$12|idmp-maxsize|:7|")
    })
    .unwrap();
    assert!(client.call("CONFIG GET bf-initial-size").ends_with("|66"));
}

#[test]
fn a_new_member_repeats_no_events_from_before_the_upgrade() {
    let events = ["--notify-keyspace-events", "EA"];
    let first = released_node().args(events).start().unwrap();
    let second = joining(&first).args(events).start().unwrap();
    let (mut writer, mut subscriber) = (first.lines(), second.lines());
    assert_eq!(writer.call("SET held 1"), "+OK");
    first.lines().await_text("CLUSTER UPGRADE FINISH", "+OK");
    assert!(is_new(&second, "k"));
    subscriber.call("SUBSCRIBE __keyevent@0__:set");
    let mut check = |key: &str| {
        assert_eq!(writer.call(&format!("SET {key} 1")), "+OK");
        let event = subscriber.read();
        assert!(event.ends_with(key), "{event} instead of {key}");
    };
    check("finished");
    first.lines().await_text("GROUP ADD root 2", "+OK");
    check("added");
}
