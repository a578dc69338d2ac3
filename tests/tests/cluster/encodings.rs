//! Thresholds of encodings: settings of all groups, which any node changes.

use std::fs;
use std::path::{Path, PathBuf};

use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::lines::Lines;
use bailiwick_harness::server::{Launch, wait_until};

/// The encoding of a hash of three fields that is written now.
fn encoding(client: &mut Lines, key: &str) -> String {
    client.call(&format!("DEL {key}"));
    assert_eq!(client.call(&format!("HSET {key} a 1 b 2 c 3")), ":3");
    client.call(&format!("OBJECT ENCODING {key}"))
}

#[test]
fn a_threshold_is_in_force_stays_after_a_restart_and_gives_way_to_a_flag() {
    let large = "$9|hashtable";
    let launch = Launch::bailiwick().unwrap();
    let mut node = launch.start().unwrap();
    let mut client = node.lines();
    assert_eq!(encoding(&mut client, "h"), "$8|listpack");
    let set = "CONFIG SET hash-max-ziplist-entries 2 list-max-listpack-size 2";
    assert_eq!(client.call(set), "+OK");
    assert_eq!(encoding(&mut client, "h"), large);
    client.send("SHUTDOWN");
    node.wait_for_end().unwrap();
    node = launch.start().unwrap();
    let mut client = node.lines();
    let shown = "*2|$25|hash-max-listpack-entries|$1|2";
    assert_eq!(client.call("CONFIG GET hash-max-listpack-entries"), shown);
    assert_eq!(encoding(&mut client, "h"), large);
    client.send("SHUTDOWN");
    node.wait_for_end().unwrap();
    let flag = ["--hash-max-listpack-entries", "512"];
    node = launch.args(flag).start().unwrap();
    let mut client = node.lines();
    assert_eq!(encoding(&mut client, "h"), "$8|listpack");
    assert_eq!(client.call("RPUSH l a b c"), ":3");
    assert_eq!(client.call("OBJECT ENCODING l"), "$9|quicklist");
}

#[test]
fn what_one_node_sets_holds_in_all_groups_and_in_those_to_come() {
    let cluster = Cluster::start(&Options::direct(3)).unwrap();
    let mut clients: Vec<Lines> = cluster.nodes().map(|node| cluster.lines(node)).collect();
    let create = |client: &mut Lines, name: &str, id: u32| {
        let order = format!("PREFIX CREATE {name}: NODES {id} AS {name}");
        assert_eq!(client.call(&order), "+OK");
        let owned = format!("|group|$2|{name}|");
        wait_until("the group has its prefix", || {
            let owner = client.call(&format!("PREFIX OWNER {name}:key"));
            format!("{owner}|").contains(&owned)
        })
        .unwrap();
    };
    create(&mut clients[0], "eu", 2);
    let set = "CONFIG SET hash-max-listpack-entries 2";
    assert_eq!(clients[2].call(set), "+OK");
    create(&mut clients[1], "us", 3);
    for client in &mut clients {
        for key in ["root", "eu:key", "us:key"] {
            assert_eq!(encoding(client, key), "$9|hashtable", "{key}");
        }
        let shown = "*2|$25|hash-max-listpack-entries|$1|2";
        assert_eq!(client.call("CONFIG GET hash-max-listpack-entries"), shown);
    }
}

#[test]
fn a_node_in_no_group_shows_the_thresholds_of_the_groups() {
    let options = Options {
        group: vec![1],
        ..Options::direct(2)
    };
    let cluster = Cluster::start(&options).unwrap();
    let (mut member, mut bystander) = (cluster.lines(1), cluster.lines(2));
    assert_eq!(
        bystander.call("CONFIG SET hash-max-listpack-entries 2"),
        "+OK"
    );
    assert_eq!(member.call("CONFIG SET hash-max-listpack-entries 3"), "+OK");
    let shown = bystander.call("CONFIG GET HASH-MAX-ZIPLIST-ENTRIES");
    assert_eq!(shown, "*2|$24|HASH-MAX-ZIPLIST-ENTRIES|$1|3");
    assert_eq!(member.call("CONFIG SET hash-max-listpack-entries 4"), "+OK");
    let shown = bystander.resp3().call("CONFIG GET hash-max-listpack-e*");
    assert_eq!(shown, "%1|$25|hash-max-listpack-entries|$1|4");
}

/// Starts two nodes, of which only the first is in the root group. The second has a configuration
/// file, whose path is returned.
fn cluster_with_file() -> (Cluster, PathBuf) {
    let options = Options {
        group: vec![1],
        ..Options::direct(2).with("--request-timeout", "3000")
    };
    let mut cluster = Cluster::start(&options).unwrap();
    let file = cluster.data_path(2).with_file_name("node.toml");
    fs::write(&file, "").unwrap();
    cluster.kill(2).unwrap();
    let arguments = ["--config", file.to_str().unwrap()];
    cluster.restart_with(2, &arguments).unwrap();
    (cluster, file)
}

/// Runs CONFIG REWRITE, and returns the lines of the file as CONFIG SET takes them.
fn rewritten(client: &mut Lines, file: &Path) -> Vec<String> {
    assert_eq!(client.call("CONFIG REWRITE"), "+OK");
    let text = fs::read_to_string(file).unwrap();
    text.lines().map(|it| it.replace(" = ", " ")).collect()
}

fn has(lines: &[String], start: &str) -> bool {
    lines.iter().any(|it| it.starts_with(start))
}

#[test]
fn a_node_in_no_group_rewrites_only_thresholds_that_are_confirmed() {
    let (mut cluster, file) = cluster_with_file();
    let (mut member, mut bystander) = (cluster.lines(1), cluster.lines(2));
    let stored = "hash-max-listpack-entries 2";
    assert_eq!(member.call(&format!("CONFIG SET {stored}")), "+OK");
    let is_stored = || has(&rewritten(&mut bystander, &file), stored);
    wait_until("the threshold is stored", is_stored).unwrap();

    // The node sees the first of these changes, and misses the second.
    let set = |it| format!("CONFIG SET hash-max-listpack-entries {it} set-max-intset-entries {it}");
    assert_eq!(member.call(&set(3)), "+OK");
    let has_seen = || {
        bystander
            .call("CONFIG GET set-max-intset-entries")
            .ends_with("|3")
    };
    wait_until("the change is shown", has_seen).unwrap();
    assert_eq!(member.call(&set(4)), "+OK");
    cluster.kill(1).unwrap();
    assert_eq!(bystander.call("CONFIG SET timeout 777"), "+OK");
    let lines = rewritten(&mut bystander, &file);
    assert!(
        has(&lines, "timeout 777") && has(&lines, stored),
        "{lines:?}"
    );
    assert!(!has(&lines, "set-max-intset-entries"), "{lines:?}");
    let warning = "leaves the thresholds of encodings";
    cluster.wait_for_output(2, warning).unwrap();

    cluster.restart(1).unwrap();
    wait_until("the newest thresholds are stored", || {
        let lines = rewritten(&mut bystander, &file);
        has(&lines, "hash-max-listpack-entries 4") && has(&lines, "set-max-intset-entries 4")
    })
    .unwrap();
}

#[test]
fn the_thresholds_of_a_group_that_has_missed_a_change_are_not_rewritten() {
    let (mut cluster, file) = cluster_with_file();
    let mut client = cluster.lines(1);
    let is_created = || client.call("GROUP CREATE eu NODES 2") == "+OK";
    wait_until("the group is created", is_created).unwrap();
    assert_eq!(client.call("CONFIG SET hash-max-listpack-entries 2"), "+OK");
    cluster.kill(2).unwrap();
    let refused = client.call("CONFIG SET hash-max-listpack-entries 3");
    assert!(refused.contains("'eu' keeps its thresholds"), "{refused}");
    cluster.restart(2).unwrap();
    let mut member = cluster.lines(2);
    wait_until("the threshold of the root group is stored", || {
        let lines = rewritten(&mut member, &file);
        assert!(!has(&lines, "hash-max-listpack-entries 2"), "{lines:?}");
        has(&lines, "hash-max-listpack-entries 3")
    })
    .unwrap();
}
