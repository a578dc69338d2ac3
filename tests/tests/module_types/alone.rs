//! A node alone: its files, its users and its feeds.

use bailiwick_harness::server::{self, Launch};

use super::{check, check_small, fill};
use crate::backup::{await_moment, await_status, expect_tool, moment, path_in, restored_node};

#[test]
fn the_keys_of_redis_come_in() {
    let node = server::start(&[]).unwrap();
    let file = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/tests/module_types/redis-8.6.rdb"
    );
    expect_tool(
        &["import", file, "--to", &node.port().to_string()],
        0,
        "6 keys imported",
    );
    check_small(&mut node.lines());
}

#[test]
fn they_outlast_crashes_and_come_back_from_backups_and_exports() {
    let directory = server::directory().unwrap();
    let (backup, file) = (
        path_in(&directory, "backup"),
        path_in(&directory, "out.rdb"),
    );
    let launch = Launch::bailiwick().unwrap().args(["--backup-to", &backup]);
    let mut node = launch.start().unwrap();
    let client = &mut node.lines();
    await_status(client, "ok");
    fill(client);
    await_moment(&[&backup], &moment(client));
    check(&mut restored_node(&[&backup], 0).lines());
    // First from the log, and then from a checkpoint.
    for last in ["PING", "SAVE"] {
        node.lines().run_all(&[last]);
        node.kill().unwrap();
        node = launch.start().unwrap();
        check(&mut node.lines());
    }
    let port = node.port().to_string();
    expect_tool(&["export", &file, "--from", &port], 0, "8 keys");
    node.lines().run_all(&["FLUSHALL"]);
    expect_tool(&["import", &file, "--to", &port], 0, "8 keys imported");
    check(&mut node.lines());
}

#[test]
fn feeds_users_and_libraries_know_of_them() {
    let node = server::start(&[]).unwrap();
    node.lines().expect_texts(&[
        ("MODULE LIST", "ReJSON|$3|ver|:80400"),
        ("INFO", "module:name=bf,ver=80400"),
        ("COMMAND LIST FILTERBY MODULE ReJSON", "json.mset"),
        ("FT.SEARCH index word", "search is not available"),
        ("PREFIX SET a: FEED a:changes", "+OK"),
        ("JSON.SET a:1 $ {}", "+OK"),
        ("BF.ADD a:2 x", ":1"),
        ("XRANGE a:changes - +", "json.set"),
        ("XRANGE a:changes - +", "bf.add"),
        ("ACL SETUSER reader on nopass ~a:* +@json -@write", "+OK"),
        ("AUTH reader x", "+OK"),
        ("JSON.MGET a:1 $", "[{}]"),
        ("JSON.MGET a:1 b:1 $", "-NOPERM"),
        ("JSON.DEBUG MEMORY b:1", "-NOPERM"),
        ("JSON.CLEAR a:1", "-NOPERM"),
        ("BF.CARD a:2", "-NOPERM"),
    ]);
}
