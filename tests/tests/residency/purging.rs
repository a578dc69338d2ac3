//! `PREFIX CHECK` and `PREFIX PURGE`.

use bailiwick_harness::server::{self, Launch};

use super::*;

#[test]
fn a_purge_leaves_nothing_at_the_old_home() {
    let mut world = World::start(&two_regions(2)).unwrap();
    order(
        &world,
        3,
        &[
            "SET us:user:7:mail marked-mail",
            "SET us:other kept",
            "SAVE",
        ],
    );
    // The group keeps this reply for a node outside it.
    let reply = world
        .cluster
        .lines(1)
        .call("SET us:user:7:mail marked-too GET");
    assert_eq!(reply, "$11|marked-mail");
    assert_eq!(nodes_with(&world, "marked-").first(), Some(&3));

    order(
        &world,
        2,
        &[
            "PREFIX CREATE us:user:7: GROUP eu",
            "PREFIX PURGE us:user:7:",
        ],
    );
    assert_eq!(nodes_with(&world, "marked-"), [1, 2]);
    assert_eq!(holders(&world, 4, "us:user:7:"), "1:keys 2:keys");

    for node in [3, 4] {
        world.cluster.kill(node).unwrap();
    }
    assert_eq!(
        holders(&world, 1, "us:user:7:"),
        "1:keys 2:keys 3:unknown 4:unknown"
    );
    world.cluster.heal().unwrap();
    world.wait_until_serving().unwrap();
    assert_eq!(world.cluster.lines(4).call("GET us:other"), "$4|kept");
    assert_eq!(holders(&world, 4, "us:user:7:"), "1:keys 2:keys");

    relocate(&world, "us:user:7:", "us");
    let all = "1:leftovers 2:leftovers 3:keys 4:keys";
    server::wait_until("the source lets go", || {
        holders(&world, 1, "us:user:7:") == all
    })
    .unwrap();
    world.cluster.kill(2).unwrap();
    order(
        &world,
        3,
        &[
            "CONFIG SET slowlog-log-slower-than 0",
            "HOTKEYS START METRICS 1 NET",
            "SET us:user:7:mail marked-mail",
            "ACL SETUSER limited on nopass +@all ~eu:*",
        ],
    );
    let mut limited = world.cluster.lines(3);
    limited.call("AUTH limited any");
    assert!(limited.call("GET us:user:7:mail").starts_with("-NOPERM"));
    world.cluster.restart(2).unwrap();
    world.wait_until_serving().unwrap();
    order(&world, 4, &["PREFIX PURGE us:user:7:"]);
    assert_eq!(nodes_with(&world, "marked-"), [3, 4]);
    assert!(
        !world
            .cluster
            .lines(3)
            .call("SLOWLOG GET 100")
            .contains("marked-")
    );
    for line in ["HOTKEYS GET", "ACL LOG"] {
        assert!(
            !world.cluster.lines(3).call(line).contains("us:user:7:mail"),
            "{line}"
        );
    }
}

#[test]
fn a_purge_says_which_node_it_has_missed() {
    let mut layout = two_regions(1);
    layout.root = vec![1];
    let mut world = World::start(&layout).unwrap();
    order(&world, 1, &["SET eu:mail marked-mail"]);
    assert_eq!(world.cluster.lines(1).call("DEL eu:mail"), ":1");
    world.cluster.kill(2).unwrap();
    refused(
        &world,
        1,
        "PREFIX PURGE eu:",
        "node 2: it cannot be reached",
    );
    assert_eq!(nodes_with(&world, "marked-"), [0u32; 0]);
    refused(&world, 1, "PREFIX CHECK eu:*", "is a pattern");
}

#[test]
fn a_purge_removes_deleted_values_from_the_journals_of_an_open_prefix() {
    let world = World::start(&two_regions(1)).unwrap();
    let create = "PREFIX CREATE cart: OPEN COPIES 2 WRITE 2";
    order(
        &world,
        1,
        &[create, "SET cart:7 marked-cart", "SET cart:8 kept-cart"],
    );
    assert_eq!(world.cluster.lines(1).call("DEL cart:7"), ":1");
    assert_eq!(nodes_with(&world, "marked-"), [1, 2]);
    order(&world, 2, &["PREFIX PURGE cart:7"]);
    assert_eq!(nodes_with(&world, "marked-"), [0u32; 0]);
    assert_eq!(nodes_with(&world, "kept-cart"), [1, 2]);
}

#[test]
fn a_node_alone_purges_deleted_values_and_keeps_the_rest() {
    let launch = Launch::bailiwick().unwrap();
    let mut node = launch.start().unwrap();
    let mut client = node.lines();
    for line in [
        "MSET user:7 marked-mail other kept",
        "SAVE",
        "SET user:7 new",
    ] {
        assert_eq!(client.call(line), "+OK");
    }
    assert_eq!(files_with(launch.data_path(), "marked-").len(), 3);
    assert_eq!(client.call("PREFIX PURGE user:7"), "+OK");
    assert_eq!(
        files_with(launch.data_path(), "marked-"),
        [] as [PathBuf; 0]
    );

    fs::write(launch.data_path().join("dump.rdb.original"), "REDIS").unwrap();
    assert!(
        client
            .call("PREFIX PURGE user:7")
            .contains("only an operator removes")
    );
    node.kill().unwrap();
    let reply = launch.start().unwrap().lines().call("MGET user:7 other");
    assert_eq!(reply, "*2|$3|new|$4|kept");
}

#[test]
fn a_purge_removes_values_that_have_just_expired() {
    let world = World::start(&two_regions(1)).unwrap();
    order(&world, 1, &["PREFIX CREATE cart: OPEN COPIES 2 WRITE 2"]);
    for key in ["cart:7", "eu:7"] {
        order(&world, 1, &[&format!("SET {key} marked-value PX 1")]);
        std::thread::sleep(std::time::Duration::from_millis(10));
        order(&world, 1, &[&format!("PREFIX PURGE {key}")]);
        assert_eq!(nodes_with(&world, "marked-"), [0u32; 0], "{key}");
    }
}
