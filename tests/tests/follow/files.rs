//! The first start in a directory with Redis's files.

use std::fs;
use std::time::{Duration, SystemTime};

use bailiwick_harness::client::request;
use bailiwick_harness::server::{Launch, wait_until};

use super::{DEBUG, node, run};

const WRITES: &str = "INCR n; RPUSH l a b; HSET h f v; XADD s MAXLEN ~ 1 LIMIT 5 * f v; \
    SELECT 4; SET t 1 EX 9999; MULTI; ZADD z 1 a; SADD set a; EXEC";

/// Returns a node whose directory has one append-only file, as Redis 6 writes it.
fn with_single_file(head: &[u8], commands: &str, tail: &[u8]) -> Launch {
    let launch = node();
    let commands: Vec<u8> = commands
        .split("; ")
        .flat_map(|it| request(it.split(' ')))
        .collect();
    fs::create_dir_all(launch.data_path()).unwrap();
    fs::write(
        launch.data_path().join("appendonly.aof"),
        [head, &commands, tail].concat(),
    )
    .unwrap();
    launch
}

#[track_caller]
pub(super) fn assert_refused(launch: &Launch, text: &str) {
    let mut server = launch.spawn().unwrap();
    assert_eq!(server.wait_for_end().unwrap(), 1);
    assert!(server.output().contains(text), "{}", server.output());
}

#[test]
fn a_dump_is_loaded_once_and_only_if_it_is_whole() {
    let theirs = Launch::redis().unwrap().args(DEBUG);
    let redis = theirs.start().unwrap();
    run(
        &mut redis.lines(),
        &format!("DEBUG POPULATE 8000; {WRITES}; SAVE"),
    );
    let (path, launch) = (
        theirs.data_path().join("dump.rdb"),
        node().data(theirs.data_path()),
    );
    let dump = fs::read(&path).unwrap();
    fs::write(&path, &dump[..dump.len() - 20]).unwrap();
    assert_refused(&launch, "in the middle of a record");
    fs::write(&path, &dump).unwrap();
    let mut ours = launch.start().unwrap();
    assert_eq!(
        ours.lines().call("DEBUG DIGEST"),
        redis.lines().call("DEBUG DIGEST")
    );
    run(&mut ours.lines(), "FLUSHALL");
    ours.kill().unwrap();
    assert_eq!(launch.start().unwrap().lines().call("DBSIZE"), ":0");
    assert_eq!(fs::read(&path).unwrap(), dump);
    let with_preamble = with_single_file(&dump, "INCR n", b"").start().unwrap();
    assert_eq!(with_preamble.lines().call("INCR n"), ":3");
}

#[test]
fn the_files_of_a_manifest_win_over_a_dump() {
    for preamble in ["yes", "no"] {
        let names = ["--appenddirname", "aof", "--appendfilename", "my log"];
        let theirs = Launch::redis().unwrap().args(DEBUG).args(names);
        let theirs = theirs.args([
            "--aof-use-rdb-preamble",
            preamble,
            "--aof-timestamp-enabled",
            "yes",
            "--appendfsync",
            "always",
        ]);
        let redis = theirs.start().unwrap();
        let mut client = redis.lines();
        run(
            &mut client,
            &format!("{WRITES}; SAVE; CONFIG SET appendonly yes"),
        );
        wait_until("the base is written", || {
            client.info("persistence", "aof_rewrite_in_progress") == "0"
        })
        .unwrap();
        run(&mut client, WRITES);
        let ours = node().data(theirs.data_path()).args(names).start().unwrap();
        assert_eq!(
            ours.lines().call("DEBUG DIGEST"),
            client.call("DEBUG DIGEST")
        );
    }
}

#[test]
fn a_torn_end_is_left_out_and_an_unfinished_takeover_begins_again() {
    let launch = with_single_file(
        b"",
        "INCR n; PEXPIREAT n 5; INCR n; PERSIST n; MULTI; INCR n",
        b"*1\r\n$4\r\nEX",
    );
    assert_refused(
        &launch.clone().args(["--aof-load-truncated", "no"]),
        "incomplete from offset",
    );
    assert_eq!(launch.start().unwrap().lines().call("INCR n"), ":3");
}

#[test]
fn damage_and_unknown_commands_prevent_the_start() {
    assert_refused(
        &with_single_file(b"", "INCR n", b"\0\0"),
        "no command at offset 21",
    );
    assert_refused(
        &with_single_file(b"", "MODULAR.SET k v", b""),
        "MODULAR.SET k",
    );
}

#[test]
fn files_that_redis_wrote_after_the_takeover_are_reported() {
    let launch = with_single_file(b"", "INCR n", b"");
    launch.start().unwrap().kill().unwrap();
    let file = fs::File::open(launch.data_path().join("appendonly.aof")).unwrap();
    file.set_modified(SystemTime::now() + Duration::from_secs(3600))
        .unwrap();
    let server = launch.start().unwrap();
    wait_until("the log warns", || {
        server.output().contains("newer than this node's data")
    })
    .unwrap();
    assert_eq!(server.lines().call("INCR n"), ":2");
}
