//! A healthy prefix needs no other group: after a restart, with partial directories, and as a child.

use std::fs;
use std::path::PathBuf;

use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::server::wait_until;

/// Number of prefixes in the tests of partial directories.
const PREFIXES: usize = 16;

/// Starts a cluster whose root group is node 1, and in which each node has its own region.
fn start(options: Options) -> Cluster {
    let mut options = options
        .with("--threads", "1")
        .with("--request-timeout", "2000");
    options.group = vec![1];
    options.regions = (1..=options.nodes)
        .map(|node| (node, format!("r{node}")))
        .collect();
    let mut cluster = Cluster::start(&options).unwrap();
    cluster
        .nodes()
        .for_each(|node| cluster.wait_until_ready(node).unwrap());
    cluster
}

/// Creates the groups `g2` and `g3` on the nodes with these numbers.
fn create_groups(cluster: &Cluster) {
    for node in [2, 3] {
        cluster
            .lines(1)
            .await_text(&format!("GROUP CREATE g{node} NODES {node}"), "+OK");
    }
}

/// Creates a prefix through a node, waits until it has arrived, and writes its key `k`.
#[track_caller]
fn hand_out(cluster: &Cluster, node: u32, prefix: &str, group: &str) {
    cluster
        .lines(node)
        .await_text(&format!("PREFIX CREATE {prefix} GROUP {group}"), "+OK");
    let arrived = format!("|{prefix}|$5|epoch|:2|$5|group|$2|{group}");
    cluster
        .lines(node)
        .await_text(&format!("PREFIX OWNER {prefix}"), &arrived);
    cluster
        .lines(node)
        .await_text(&format!("SET {prefix}k v"), "+OK");
}

/// Seven partial nodes on a ring. Group `g2` owns `a:`, and `g3` the prefixes `a:0:` and so on, most
/// of whose records nodes 4 to 7 have dropped.
fn start_partial() -> Cluster {
    let options = Options::direct(7).with("--directory", "partial");
    let cluster = start(
        options
            .with("--mesh-nodes", "0")
            .with("--peer-encryption", "off"),
    );
    create_groups(&cluster);
    hand_out(&cluster, 1, "a:", "g2");
    (0..PREFIXES).for_each(|n| hand_out(&cluster, 2, &format!("a:{n}:"), "g3"));
    for node in 4..=7 {
        let mut client = cluster.lines(node);
        let has_dropped = || {
            client
                .info("cluster", "directory_prefixes")
                .parse::<usize>()
                .unwrap()
                < PREFIXES
        };
        wait_until("dropped records", has_dropped).unwrap();
    }
    cluster
}

/// Four nodes with a group each, of which `g2` owns `a:`.
fn start_with_a_parent() -> Cluster {
    let cluster = start(Options::direct(4));
    create_groups(&cluster);
    cluster
        .lines(1)
        .await_text("GROUP CREATE g4 NODES 4", "+OK");
    hand_out(&cluster, 1, "a:", "g2");
    cluster
}

/// Waits until a node has saved all groups and a record of a prefix, and returns the file's path.
fn saved_directory(cluster: &Cluster, node: u32, prefix: &str) -> PathBuf {
    let path = cluster.launch(node).data_path().join("DIRECTORY");
    let has_records = |content: Vec<u8>| {
        let names =
            ["g2", "g3", "g4", prefix].map(|it| [&[it.len() as u8], it.as_bytes()].concat());
        names
            .iter()
            .all(|name| content.windows(name.len()).any(|it| it == name))
    };
    wait_until("the saved records", || {
        fs::read(&path).is_ok_and(has_records)
    })
    .unwrap();
    path
}

/// Checks that nodes 3 and 4 can read, list and divide `a:b:`.
fn check_served_and_divided(cluster: &Cluster) {
    cluster.lines(4).await_text("GET a:b:k", "$1|v");
    hand_out(cluster, 4, "a:b:c:", "g4");
    for node in [3, 4] {
        cluster.lines(node).await_text("KEYS a:b:*", "*2|");
        cluster
            .lines(node)
            .await_text("PREFIX LIST a:b:", "|a:b:c:|");
    }
}

#[test]
fn a_prefix_is_served_and_divided_although_its_record_was_lost_with_the_groups_above_it() {
    let mut cluster = start_with_a_parent();
    let files = [3, 4].map(|node| saved_directory(&cluster, node, "a:"));
    let earlier = files.map(|path| (fs::read(&path).unwrap(), path));
    hand_out(&cluster, 3, "a:b:", "g3");
    cluster.nodes().for_each(|node| cluster.kill(node).unwrap());
    for (content, path) in earlier {
        fs::write(path, content).unwrap();
    }
    for node in [3, 4] {
        cluster.restart(node).unwrap();
    }
    check_served_and_divided(&cluster);

    for node in [1, 2] {
        cluster.restart(node).unwrap();
    }
    for node in cluster.nodes() {
        cluster.lines(node).await_text("KEYS *", "*3|");
        cluster.lines(node).await_text("PREFIX LIST", "|a:b:c:|");
    }
}

#[test]
fn a_prefix_is_served_and_divided_after_a_restart_without_the_groups_above_it() {
    let mut cluster = start_with_a_parent();
    hand_out(&cluster, 3, "a:b:", "g3");
    let [_, file] = [3, 4].map(|node| saved_directory(&cluster, node, "a:b:"));
    cluster.nodes().for_each(|node| cluster.kill(node).unwrap());
    let content = fs::read(&file).unwrap();
    fs::write(&file, &content[..content.len() - 1]).unwrap();
    for node in [3, 4] {
        cluster.restart(node).unwrap();
    }
    cluster
        .wait_for_output(4, "cannot use all of DIRECTORY")
        .unwrap();

    check_served_and_divided(&cluster);
}

#[test]
fn a_partial_directory_finds_a_prefix_without_its_parent_or_the_holders_of_its_record() {
    let mut cluster = start_partial();
    // Nodes 7, 4, 1 and 6 are adjacent on the ring.
    for node in [1, 2, 4, 6, 7] {
        cluster.kill(node).unwrap();
    }
    for node in [3, 5] {
        assert_eq!(cluster.terminate(node).unwrap(), 0);
    }
    for node in [3, 5] {
        cluster.restart(node).unwrap();
    }
    for n in (0..PREFIXES).step_by(2) {
        cluster.lines(5).await_text(&format!("GET a:{n}:k"), "$1|v");
        cluster
            .lines(5)
            .await_text(&format!("KEYS a:{}:*", n + 1), "*1|");
    }
    cluster
        .lines(5)
        .await_text("PREFIX CREATE a:0:new: GROUP g3", "+OK");
    cluster
        .lines(5)
        .await_text("PREFIX LIST a:0:", "|a:0:new:|");
    // The lost groups may have handed out prefixes of which no record is left.
    let reply = cluster.lines(5).call("PREFIX LIST");
    assert!(reply.starts_with("-TRYAGAIN"), "{reply}");
}

#[test]
fn a_partial_directory_lists_all_prefixes_or_fails_while_a_node_hangs() {
    let mut cluster = start_partial();
    cluster
        .lines(4)
        .await_text("PREFIX LIST CURSOR 0", &format!("|*{}|", PREFIXES + 2));
    cluster.stop(4).unwrap();
    let whole = format!("*{}|", PREFIXES + 1);
    let mut clients = [5, 6, 7].map(|node| cluster.lines(node));
    clients.iter_mut().for_each(|it| it.send("PREFIX LIST a:"));
    for reply in clients.map(|mut it| it.read()) {
        assert!(
            reply.starts_with(&whole) || reply.starts_with("-TRYAGAIN"),
            "{reply}"
        );
    }
    cluster.lines(5).await_text("PREFIX LIST a:", &whole);
}

#[test]
fn children_are_found_and_listed_from_any_region_without_the_group_of_their_parent() {
    let mut cluster = start(Options::direct(4));
    create_groups(&cluster);
    cluster.lines(1).await_text("PREFIX SET t: EACH :", "+OK");
    for child in ["read", "written", "listed", "left", "right"] {
        cluster
            .lines(2)
            .await_text(&format!("SET t:{child}:k v"), "+OK");
        // Node 2 may not have known the rule yet.
        let mut admin = cluster.lines(1);
        wait_until("the child's home", || {
            admin.call(&format!("PREFIX MOVE t:{child}: GROUP g2"));
            admin
                .call(&format!("PREFIX OWNER t:{child}:"))
                .ends_with("|g2")
        })
        .unwrap();
    }
    for node in 2..=4 {
        cluster.lines(node).await_text("PREFIX POLICIES", "t:");
    }
    cluster.kill(1).unwrap();
    // The region of node 3 has another group, and that of node 4 has none.
    for node in 2..=4 {
        cluster
            .lines(node)
            .await_text("KEYS t:listed:*", "t:listed:k");
        cluster
            .lines(node)
            .await_text("SCAN 0 MATCH t:listed:k* COUNT 1000", "t:listed:k");
        cluster.lines(node).await_text("GET t:read:k", "$1|v");
        cluster.lines(node).await_text("SET t:written:k w", "+OK");
        cluster
            .lines(node)
            .await_text("MSET t:left:k 1 t:right:k 2", "+OK");
    }
    // Only the parent's group knows that a child does not exist.
    for line in ["GET t:none:k", "KEYS t:none:*", "KEYS t:*"] {
        let reply = cluster.lines(3).call(line);
        assert!(reply.starts_with("-CLUSTERDOWN"), "{line}: {reply}");
    }
}

#[test]
fn a_node_in_no_group_brings_no_old_records_into_a_rebuilt_cluster() {
    let mut cluster = start(Options::direct(2));
    cluster
        .lines(1)
        .await_text("PREFIX CREATE old: GROUP root", "+OK");
    cluster.lines(2).await_text("PREFIX LIST", "|old:|");
    assert_eq!(cluster.terminate(2).unwrap(), 0);
    cluster.kill(1).unwrap();
    cluster.wipe(1).unwrap();
    for node in [2, 1] {
        cluster.spawn(node).unwrap();
    }
    for node in [1, 2] {
        cluster.wait_until_ready(node).unwrap();
    }
    cluster
        .lines(1)
        .await_text("PREFIX CREATE new: GROUP root", "+OK");
    cluster.lines(2).await_text("PREFIX LIST", "|new:|");
    assert!(!cluster.lines(2).call("PREFIX LIST").contains("|old:|"));
}

#[test]
fn without_the_root_group_a_prefix_is_described_and_refused_commands_change_nothing() {
    let mut cluster = start(Options::direct(4));
    create_groups(&cluster);
    hand_out(&cluster, 1, "a:", "g2");
    for node in [2, 4] {
        cluster.lines(node).await_text("PREFIX OWNER a:", "|g2");
        cluster.lines(node).await_text("GET a:k", "$1|v");
    }
    cluster.kill(1).unwrap();
    let [mut client, mut outsider] = [2, 4].map(|node| cluster.lines(node));
    for line in [
        "PREFIX SET a: SPREAD GROUPS g2 g3",
        "CONFIG SET hash-max-listpack-entries 1",
    ] {
        let reply = client.call(line);
        assert!(reply.starts_with('-'), "{line}: {reply}");
    }
    let info = client.call("PREFIX INFO a:");
    assert!(
        info.contains("|keys|:1|") && !info.contains("spread"),
        "{info}"
    );
    assert_eq!(client.call("HSET a:h f 1 g 2"), ":2");
    assert_eq!(client.call("OBJECT ENCODING a:h"), "$8|listpack");
    for (line, reply) in [
        ("MULTI", "+OK"),
        ("PUBLISH c m", "+QUEUED"),
        ("EXEC", "*1|:0"),
    ] {
        assert_eq!(outsider.call(line), reply);
    }
}

#[test]
fn a_removed_directory_file_is_written_again() {
    let cluster = start_with_a_parent();
    // The first removal may meet a write that was due anyway.
    for _ in 0..2 {
        fs::remove_file(saved_directory(&cluster, 3, "a:")).unwrap();
    }
    saved_directory(&cluster, 3, "a:");
}

#[test]
fn a_listing_of_prefixes_fails_while_no_reachable_node_has_the_records() {
    let mut cluster = start_with_a_parent();
    hand_out(&cluster, 1, "b:", "g3");
    let file = saved_directory(&cluster, 3, "b:");
    cluster.nodes().for_each(|node| cluster.kill(node).unwrap());
    fs::remove_file(file).unwrap();
    cluster.restart(3).unwrap();
    cluster.lines(3).await_text("GET b:k", "$1|v");
    cluster.lines(3).await_text("PREFIX LIST b:", "|b:|");
    for line in ["PREFIX LIST", "PREFIX LIST a: CURSOR 0"] {
        let reply = cluster.lines(3).call(line);
        assert!(reply.starts_with("-TRYAGAIN"), "{line}: {reply}");
    }
    cluster.restart(1).unwrap();
    cluster.lines(3).await_text("PREFIX LIST", "|a:|");
}
