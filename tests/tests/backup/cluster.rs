//! Prefixes of all kinds, rules and regions.

use std::path::Path;

use bailiwick_harness::lines::Lines;
use bailiwick_harness::regions::{Layout, World};
use bailiwick_harness::server::{self, wait_until};

use super::{await_moment, await_status, expect_tool, moment, path_in, restored_node};

const READ: &str = "MGET plain eu:1 us:1 s:1 s:2 s:3 room:1:a room:2:a cart:1";

fn regions(names: &[&str], targets: &str) -> World {
    let layout = Layout::three(1)
        .with("--fsync", "never")
        .with("--backup-interval", "100ms");
    let regions = names.iter().map(ToString::to_string).collect();
    World::start(&Layout {
        regions,
        root: vec![1],
        ..layout.with("--backup-to", targets)
    })
    .unwrap()
}

fn await_all(world: &World, streams: &str) {
    for node in world.cluster.nodes() {
        let client = &mut world.cluster.lines(node);
        client.await_text("INFO backup", streams);
        await_status(client, "ok");
    }
}

fn siblings(client: &mut Lines) -> bool {
    let versions = client.call("VERSIONS cart:1");
    versions.starts_with("*2|*2|") && versions.contains("red") && versions.contains("blue")
}

#[test]
fn everything_comes_back_in_the_same_cluster_and_in_one_of_another_shape() {
    let directory = server::directory().unwrap();
    let [target, single] = ["backup", "single"].map(|it| path_in(&directory, it));
    let world = regions(&["eu", "us", "ap"], &target);
    let (client, address) = (
        &mut world.cluster.lines(2),
        world.cluster.address(2).to_string(),
    );
    client.run_all(&[
        "PREFIX CREATE cart: OPEN COPIES 2 READ 2 WRITE 2",
        "PREFIX CREATE room: GROUP eu EACH :",
        "PREFIX CREATE s: SPREAD GROUPS eu",
        "ACL SETUSER app on >secret ~* +@read",
        "MSET plain 1 eu:1 2 us:1 3 s:1 4 s:2 5 s:3 6 room:1:a 7 room:2:a 8",
        "SET cart:1 grey",
    ]);
    let context = client
        .call("VERSIONS cart:1")
        .rsplit('|')
        .next()
        .unwrap()
        .to_owned();
    for colour in ["red", "blue"] {
        client.run_all(&[&format!("SET cart:1 {colour} CONTEXT {context}")]);
    }
    await_all(&world, "open prefix");
    let (at, values) = (moment(client), client.call(READ));
    expect_tool(
        &["backup", "now", &single, "--from", &address],
        0,
        "written",
    );
    client.run_all(&["FLUSHALL", "MSET eu:new 1 us:new 1", "SET cart:new 1"]);
    await_moment(&[&target], &at);

    expect_tool(
        &[
            "restore", &target, "--at", &at, "--prefix", "eu:", "--to", &address,
        ],
        0,
        "1 keys",
    );
    assert_eq!(
        client.call("MGET eu:1 eu:new us:1 us:new"),
        "*4|$1|2|$-1|$-1|$1|1"
    );
    expect_tool(
        &["restore", &target, "--at", &at, "--to", &address],
        0,
        "9 keys",
    );
    assert_eq!(
        (client.call(READ), &*client.call("DBSIZE")),
        (values.clone(), ":9")
    );
    assert!(siblings(client));
    drop(world);

    let other = regions(&["eu", "us"], "");
    let (client, address) = (
        &mut other.cluster.lines(1),
        other.cluster.address(1).to_string(),
    );
    let said = expect_tool(
        &["restore", &single, "--at", "latest", "--to", &address],
        3,
        "left out PREFIX CREATE 'ap:'",
    );
    assert_eq!(said.matches("warning").count(), 1, "{said}");
    assert!(
        client.call("PREFIX POLICIES").contains("EACH") && siblings(client),
        "{said}"
    );
    client.run_all(&["AUTH app secret"]);
    assert_eq!(client.call(READ), values);
}

#[test]
fn pruning_keeps_the_last_moment_of_a_region_that_is_down_with_its_target() {
    let directory = server::directory().unwrap();
    let [main, american, away] = ["main", "american", "away"].map(|it| path_in(&directory, it));
    let both = format!("{main},us={american}");
    let mut world = regions(&["eu", "us"], &path_in(&directory, "first"));
    let client = &mut world.cluster.lines(1);
    client.run_all(&["PREFIX SET us: WITHIN us", "SET us:1 1"]);
    client.run_all(&[&format!("CONFIG CLUSTER SET backup-to '{both}'")]);
    await_all(&world, "group");
    let at = moment(client);
    await_moment(&[&both], &at);
    world.cluster.kill(2).unwrap();
    std::fs::rename(&american, &away).unwrap();
    client.run_all(&["CONFIG SET backup-keep 2s"]);
    let warning = "finds no recent backup of group";
    world.cluster.wait_for_output(1, warning).unwrap();
    await_status(client, "err");
    assert!(client.call("INFO backup").contains("GROUP DROP us"));
    await_moment(&[&main, &away], &at);
    for line in ["PREFIX RECLAIM us: FORCE", "GROUP DROP us"] {
        wait_until(line, || !client.call(line).starts_with('-')).unwrap();
    }
    await_status(client, "ok");
}

#[test]
fn confined_keys_go_only_to_a_target_of_their_region_and_a_lost_region_holds_up_no_other() {
    let directory = server::directory().unwrap();
    let [main, american, file] = ["main", "american", "file"].map(|it| path_in(&directory, it));
    let mut world = regions(&["eu", "us"], &main);
    let (client, address) = (
        &mut world.cluster.lines(1),
        world.cluster.address(1).to_string(),
    );
    client.run_all(&[
        "PREFIX SET us: WITHIN us",
        "SET us:1 Qz7secret",
        "SET eu:1 1",
    ]);
    await_status(&mut world.cluster.lines(2), "err");
    expect_tool(&["backup", "now", &main, "--from", &address], 1, "WITHIN");
    let both = format!("{main},us={american}");
    client.run_all(&[&format!("CONFIG CLUSTER SET backup-to '{both}'")]);
    await_all(&world, "group");
    let at = moment(client);
    await_moment(&[&both], &at);
    let has_secret = |path| !crate::residency::files_with(Path::new(path), "Qz7secret").is_empty();
    assert_eq!([&main, &american].map(has_secret), [false, true]);
    expect_tool(
        &["restore", &main, "--at", "-1h", "--rdb", &file],
        1,
        "Nothing was restored",
    );
    let alone = server::start(&[]).unwrap();
    expect_tool(
        &[
            "restore",
            &both,
            "--at",
            &at,
            "--to",
            &alone.port().to_string(),
        ],
        1,
        "WITHIN us",
    );

    world.cluster.kill(2).unwrap();
    client.run_all(&["SET eu:1 2"]);
    let at = moment(client);
    client.run_all(&["DEL eu:1"]);
    expect_tool(
        &[
            "restore", &main, "--at", &at, "--prefix", "eu:", "--to", &address,
        ],
        0,
        "1 keys",
    );
    assert_eq!(client.call("GET eu:1"), "$1|2");
    expect_tool(
        &["restore", &both, "--at", &at, "--rdb", &file],
        1,
        "group us ends",
    );
    let partial = restored_node(&[&both, "--at", &at, "--partial"], 3);
    assert_eq!(
        partial.lines().call("MGET eu:1 us:1"),
        "*2|$1|2|$9|Qz7secret"
    );
}
