//! Data that cannot be loaded, on each way in.

use std::fs;

use bailiwick_harness::cluster::{Cluster, Options};

use super::files::assert_refused;
use super::scripted::{JSON, ScriptedMaster, UNKNOWN, file_with, odd_key};
use super::{assert_refuses, node, run};
use crate::backup::expect_tool;

/// Data of a module that belongs to no key, such as its number of search indexes.
fn module_data(count: u8) -> Vec<u8> {
    [
        &[0xf7, 0x81][..],
        &UNKNOWN.to_be_bytes(),
        &[2, 2, 2, count, 0],
    ]
    .concat()
}

/// Items of an RDB file, with the words that report them.
fn losses() -> [(Vec<u8>, &'static str); 3] {
    [
        (odd_key(UNKNOWN, "x"), "is left out"),
        (
            odd_key(JSON, "[123456789012345678901234567890]"),
            "is rounded",
        ),
        (module_data(1), "data of a module"),
    ]
}

#[test]
fn a_loss_stops_the_switch_across_restarts_until_a_complete_snapshot_is_loaded() {
    for (item, words) in losses() {
        let (master, launch) = (ScriptedMaster::start("json", &item), node());
        let mut ours = launch.start().unwrap();
        master.lead(&mut ours.lines());
        ours.kill().unwrap();
        ours = launch.start().unwrap();
        let mut client = ours.lines();
        assert_refuses(&mut client, "REPLICAOF NO ONE", words);
        assert_refuses(&mut client, "INCR plain", "READONLY");
        expect_tool(
            &["status", "--from", &ours.port().to_string()],
            0,
            "is incomplete",
        );
        master.script.lock().snapshot = file_with(&module_data(0));
        master.lead(&mut client);
        run(&mut client, "REPLICAOF NO ONE");
        assert_eq!(client.call("INCR plain"), ":2");
    }
}

#[test]
fn the_other_nodes_know_of_a_loss_when_the_leader_that_followed_is_gone() {
    let mut cluster = Cluster::start(&Options::direct(3)).unwrap();
    let leader = cluster.wait_for_leader().unwrap();
    ScriptedMaster::start("json", &odd_key(UNKNOWN, "x")).lead(&mut cluster.lines(leader));
    cluster.wait_for_agreement().unwrap();
    cluster.kill(leader).unwrap();
    let mut client = cluster.lines(cluster.wait_for_leader().unwrap());
    assert_refuses(&mut client, "REPLICAOF NO ONE", "\"odd\" is left out");
    run(&mut client, "REPLICAOF NO ONE FORCE");
    assert_eq!(client.call("INCR plain"), ":2");
}

#[test]
fn a_loss_in_a_file_prevents_the_start_unless_it_is_forced_and_fails_an_import() {
    for (item, words) in losses() {
        for (name, storage) in [
            ("dump.rdb", "disk"),
            ("appendonly.aof", "disk"),
            ("dump.rdb", "memory"),
        ] {
            let launch = node().args(["--storage", storage]);
            let path = launch.data_path().join(name);
            fs::create_dir_all(launch.data_path()).unwrap();
            fs::write(&path, file_with(&item)).unwrap();
            // A service manager starts it again.
            (0..2).for_each(|_| assert_refused(&launch, words));
            let ours = launch.args(["--takeover-force", "yes"]).start().unwrap();
            assert_eq!(ours.lines().call("INCR plain"), ":2");
            let port = ours.port().to_string();
            expect_tool(
                &["import", path.to_str().unwrap(), "--replace", "--to", &port],
                3,
                words,
            );
        }
    }
}

#[test]
fn an_import_puts_no_key_of_a_missing_database_into_another_one() {
    let launch = node().args(["--databases", "2"]);
    let (ours, path) = (launch.start().unwrap(), launch.data_path().join("far.rdb"));
    fs::write(&path, file_with(b"\xfe\x05")).unwrap();
    expect_tool(
        &[
            "import",
            path.to_str().unwrap(),
            "--to",
            &ours.port().to_string(),
        ],
        1,
        "SELECT 5",
    );
    assert_eq!(ours.lines().call("DBSIZE"), ":0");
}
