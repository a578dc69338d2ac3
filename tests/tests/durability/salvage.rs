//! `restore --from-data --partial` recovers what is left of a node that cannot start.

use std::fs;

use bailiwick_harness::server::{Launch, Server, wait_until};

use super::aged::{founder, order};
use super::{Which, assert_filled, files, flip, log_file, refused, write_keys};
use crate::backup::expect_tool;
use crate::process::shards::groups;

fn shut_down(mut node: Server) {
    let mut client = node.lines();
    client.send("SHUTDOWN");
    assert_eq!(node.wait_for_end().unwrap(), 0);
}

/// Follows the advice of the refused start, and starts the restored node.
fn salvage(launch: &Launch) -> Server {
    refused(launch, &["restore --from-data", "--partial"]);
    let next = Launch::unsynced().unwrap();
    let [from, to] = [launch, &next].map(|it| it.data_path().to_str().unwrap());
    let restore = [
        "restore",
        "--from-data",
        from,
        "--at",
        "latest",
        "--data",
        to,
    ];
    expect_tool(&restore, 1, "--partial");
    expect_tool(
        &[&restore[..], &["--partial"]].concat(),
        3,
        "only its checkpoints",
    );
    next.start().unwrap()
}

#[test]
fn shards_are_recovered_although_the_root_groups_checkpoint_is_older() {
    let launch = Launch::unsynced().unwrap();
    let node = launch.start().unwrap();
    order(&mut node.lines(), "SET deleted 1");
    shut_down(node);
    let launch = launch.args(["--shards", "2"]);
    let node = launch.start().unwrap();
    wait_until("the slots have moved", || {
        groups(&node).1 == ["shard-1", "shard-2"]
    })
    .unwrap();
    assert_eq!(node.lines().call("DEL deleted"), ":1");
    write_keys(&mut node.connect().unwrap(), 20);
    shut_down(node);
    let of_root = files(&launch.data_path().join("checkpoint/group-0"));
    fs::write(of_root.iter().max().unwrap(), "damaged").unwrap();
    fs::remove_dir_all(launch.data_path().join("log")).unwrap();
    assert_filled(&salvage(&launch), 20);
}

#[test]
fn the_log_before_the_damage_and_open_prefixes_are_recovered() {
    for (launch, is_member) in [(Launch::bailiwick().unwrap(), false), (founder(), true)] {
        let node = launch.start().unwrap();
        let client = &mut node.lines();
        if is_member {
            client.await_text("PREFIX CREATE key:1 OPEN COPIES 1", "+OK");
            client.await_text("VERSIONS key:1", "*2|");
        }
        write_keys(&mut node.connect().unwrap(), 20);
        for key in ["damaged", "later", "last"] {
            order(client, &format!("SET {key} 1"));
        }
        drop(node);
        let log = log_file(launch.data_path(), Which::Last);
        let offset = fs::read(&log)
            .unwrap()
            .windows(7)
            .position(|it| it == b"damaged");
        flip(&log, offset.unwrap() as u64);
        assert_filled(&salvage(&launch), 20);
    }
}

#[test]
fn a_partial_restore_deletes_no_key_that_its_source_knows_nothing_of() {
    let source = founder();
    let node = source.start().unwrap();
    node.lines()
        .await_text("PREFIX CREATE open: OPEN COPIES 1", "+OK");
    order(&mut node.lines(), "SET key old");
    drop(node);
    let live = Launch::unsynced().unwrap().start().unwrap();
    let client = &mut live.lines();
    order(client, "MSET key new other 1 open:1 live");
    let (from, to) = (
        source.data_path().to_str().unwrap(),
        live.port().to_string(),
    );
    let restore = [
        "restore",
        "--from-data",
        from,
        "--at",
        "latest",
        "--partial",
        "--only",
        "keys",
        "--to",
        &to,
    ];
    expect_tool(&restore, 1, "would delete keys such as \"open:1\"");
    assert_eq!(client.call("DEL open:1"), ":1");
    expect_tool(&restore, 3, "1 keys");
    assert_eq!(client.call("MGET key other"), "*2|$3|old|$-1");
}
