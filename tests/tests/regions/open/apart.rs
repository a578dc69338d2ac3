//! Regions that are cut off, nodes that crash, and files that are damaged.

use std::fs;
use std::path::PathBuf;

use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::regions::{Layout, World};
use bailiwick_harness::relay::Rule;
use bailiwick_harness::server::wait_until;

use super::{check, everywhere, fill, start};

/// Cuts a region off, and waits until its node has noticed.
fn cut(world: &World, region: &str) {
    world.set_around(region, Rule::CUT);
    world
        .cluster
        .lines(world.node_in(region))
        .await_text("INFO cluster", "cluster_links_up:0");
}

#[test]
fn both_sides_of_a_cut_write_also_after_a_restart_and_nothing_is_lost() {
    let mut world = start(Layout::three(1), "c:", "");
    let mut eu = world.cluster.lines(1);
    check(&mut eu, &[("SADD c:cart old", ":1")]);
    everywhere(&world, "SCARD c:cart", ":1");
    cut(&world, "us");
    check(
        &mut eu,
        &[
            ("SADD c:cart book", ":1"),
            ("INCRBY c:n 5", ":5"),
            ("SET c:s eu", "+OK"),
        ],
    );
    check(
        &mut world.cluster.lines(2),
        &[("DEL c:cart", ":1"), ("INCR c:n", ":1")],
    );
    world.cluster.kill(2).unwrap();
    world.cluster.restart(2).unwrap();
    world.cluster.lines(2).await_text("GET c:n", "$1|1|");
    let alone = [
        ("SADD c:cart pen", ":1"),
        ("SET c:s us", "+OK"),
        ("KEYS c:*", "*3|"),
        ("PREFIX INFO c:", "degraded"),
    ];
    check(&mut world.cluster.lines(2), &alone);
    world.cluster.relay().heal();
    everywhere(&world, "SMISMEMBER c:cart book pen old", "*3|:1|:1|:0");
    everywhere(&world, "GET c:n", "$1|6|");
    everywhere(&world, "PREFIX INFO c:", "balanced");
    world.wait_until_serving().unwrap();
    check(
        &mut eu,
        &[
            ("PREFIX DROP c:", "-CONFLICT"),
            ("INCR c:n", ":7"),
            ("PREFIX DROP c: CONFLICTS newest", "+OK"),
        ],
    );
    world.wait_until_gone("c:").unwrap();
    everywhere(&world, "MGET c:n c:s", "$1|7|$2|us|");
}

/// Returns a snapshot of the only open prefix on a node.
fn snapshot(world: &World, node: u32) -> Option<PathBuf> {
    let entries = |path: PathBuf| {
        fs::read_dir(path)
            .into_iter()
            .flatten()
            .flatten()
            .map(|it| it.path())
    };
    let top = world.cluster.launch(node).data_path().join("open");
    entries(top)
        .flat_map(entries)
        .flat_map(entries)
        .find(|path| path.to_string_lossy().contains("/snapshot-"))
}

#[test]
fn copies_come_back_from_snapshots_and_damaged_ones_from_other_nodes() {
    let mut world = start(
        Layout::three(1).with("--checkpoint-log-size", "1mb"),
        "c:",
        "",
    );
    fill(&mut world.cluster.lines(1), "c:", 60, &"v".repeat(20_000));
    wait_until("a snapshot is written", || snapshot(&world, 2).is_some()).unwrap();
    fill(&mut world.cluster.lines(1), "c:late", 5, "v");
    (1..=3)
        .try_for_each(|node| world.cluster.kill(node))
        .unwrap();
    let path = snapshot(&world, 2).unwrap();
    let mut bytes = fs::read(&path).unwrap();
    let at = bytes.windows(64).position(|run| run == [b'v'; 64]).unwrap();
    bytes[at + 32] = b'w';
    fs::write(path, bytes).unwrap();
    (1..=3)
        .try_for_each(|node| world.cluster.restart(node))
        .unwrap();
    everywhere(&world, "INFO cluster", ",keys=65,");
    check(
        &mut world.cluster.lines(2),
        &[("INFO cluster", "damaged=1,")],
    );
}

#[test]
fn a_cut_snapshot_is_counted_as_damage_and_its_keys_come_back() {
    let mut world = start(
        Layout::three(1).with("--checkpoint-log-size", "1mb"),
        "c:",
        "",
    );
    fill(&mut world.cluster.lines(1), "c:", 60, &"v".repeat(20_000));
    wait_until("a snapshot is written", || snapshot(&world, 2).is_some()).unwrap();
    world.cluster.kill(2).unwrap();
    let path = snapshot(&world, 2).unwrap();
    let bytes = fs::read(&path).unwrap();
    let half = bytes.windows(64).position(|run| run == [b'v'; 64]).unwrap();
    fs::write(path, &bytes[..half]).unwrap();
    world.cluster.restart(2).unwrap();
    check(
        &mut world.cluster.lines(2),
        &[("INFO cluster", "damaged=1,")],
    );
    world
        .cluster
        .wait_for_output(2, "has lost its end")
        .unwrap();
    world
        .cluster
        .lines(2)
        .await_text("INFO cluster", "lost_copies=0,");
    world
        .cluster
        .lines(2)
        .await_text("INFO cluster", ",keys=60,");
}

#[test]
fn a_node_in_no_group_serves_its_open_prefix_after_a_restart_alone() {
    let options = Options {
        group: vec![1],
        ..Options::direct(2)
    };
    let mut cluster = Cluster::start(&options).unwrap();
    let mut client = cluster.lines(2);
    check(&mut client, &[("PREFIX CREATE c: OPEN", "+OK")]);
    // On a slow machine, the order does not wait long enough for this.
    wait_until("node 2 counts for reads", || {
        client.call("INFO cluster").contains("lost_copies=0,")
    })
    .unwrap();
    check(&mut client, &[("SADD c:cart book", ":1")]);
    (1..=2).try_for_each(|node| cluster.kill(node)).unwrap();
    cluster.restart(2).unwrap();
    check(
        &mut cluster.lines(2),
        &[
            ("SADD c:cart pen", ":1"),
            ("SCARD c:cart", ":2"),
            ("SELECT 1", "+OK"),
            ("SCARD c:cart", ":0"),
        ],
    );
}

#[test]
fn writes_are_refused_while_memory_or_disk_are_full() {
    let options = Options {
        on_small_disk: vec![1],
        ..Options::direct(1)
    };
    let cluster = Cluster::start(&options).unwrap();
    let mut client = cluster.lines(1);
    check(
        &mut client,
        &[("PREFIX CREATE c: OPEN", "+OK"), ("SET c:kept 1", "+OK")],
    );
    let writes_get = |code: &str| {
        let mut client = cluster.lines(1);
        wait_until(code, || client.call("SET c:new 1").starts_with(code)).unwrap();
        check(&mut client, &[("GET c:kept", "$1|1")]);
    };
    for (limit, code) in [(1, "-OOM"), (0, "+OK")] {
        check(
            &mut client,
            &[(&format!("CONFIG SET maxmemory {limit}"), "+OK")],
        );
        writes_get(code);
    }
    if let Some(disk) = cluster.disk(1) {
        disk.fill().unwrap();
        writes_get("-MISCONF");
        disk.empty().unwrap();
        writes_get("+OK");
    }
}
