//! Idempotent producers and unowned entries of streams, on their ways in and out.

use bailiwick_harness::server::wait_until;

use super::scripted::{ScriptedMaster, file_with};
use super::{Redis, assert_same, node, run};
use crate::backup::expect_tool;

/// An empty stream of Redis 8.6 that remembers the message `i` of the producer `p` as [`ORIGINAL`].
const STREAM: &[u8] = b"\x1a\x03odd\0\0\0\0\0\0\0\0\0\0\
    \x09\x09\x01\x01p\x01\x01i\x81\0\0\x10\0\0\0\0\0\x01\x01\0";
const ORIGINAL: &str = "17592186044416-1";

#[test]
fn records_come_from_an_import_and_from_a_master_which_decides_what_is_new() {
    let launch = node();
    let (ours, path) = (launch.start().unwrap(), launch.data_path().join("in.rdb"));
    let (mut client, port) = (ours.lines(), ours.port().to_string());
    std::fs::write(&path, file_with(STREAM)).unwrap();
    expect_tool(&["import", path.to_str().unwrap(), "--to", &port], 0, "");
    assert!(client.call("XADD odd IDMP p i * f v").ends_with(ORIGINAL));
    run(&mut client, "FLUSHALL");

    let master = ScriptedMaster::start("json", STREAM);
    master.lead(&mut client);
    let offset = master.append(
        "XADD s IDMP p expired 1-1 f v; XADD s IDMP p expired * f v; XCFGSET s IDMP-MAXSIZE 5; \
         XADD s IDMPAUTO p 9000000000000-1 f v; \
         XADD s IDMPAUTO p MAXLEN = 9 LIMIT 9 9000000000000-2 f v; \
         XGROUP CREATE s g $; XNACK s g FAIL IDS 1 1-1 FORCE",
    );
    master.send(offset, &mut client);
    run(&mut client, "REPLICAOF NO ONE");
    assert!(client.call("XADD odd IDMP p i * f v").ends_with(ORIGINAL));
    assert!(client.call("XADD s IDMPAUTO p * f v").ends_with("0-2"));
    assert_eq!(client.call("XLEN s"), ":3");
    assert_eq!(client.call("XACK s g 1-1"), ":1");
}

#[test]
fn a_file_keeps_the_records_or_its_writer_warns() {
    let launch = node();
    let (ours, path) = (launch.start().unwrap(), launch.data_path().join("out.rdb"));
    let (mut client, port) = (ours.lines(), ours.port().to_string());
    let (path, add) = (path.to_str().unwrap(), "XADD s IDMP p i * f v");
    run(
        &mut client,
        "XADD plain 1 f v; XADD s 1 f v; XCFGSET s IDMP-DURATION 9000; XGROUP CREATE s g 0; \
         XNACK s g FAIL IDS 1 1 FORCE",
    );
    let original = client.call(add);
    for way in [&[][..], &["--scan"]] {
        let export = [&["export", path, "--from", &port], way].concat();
        let output = expect_tool(&export, 0, "(IDMP) are left out");
        assert_eq!(output.matches("warning").count(), 1, "{output}");
        let output = expect_tool(&[&export[..], &["--rdb-version", "14"]].concat(), 0, "");
        assert!(!output.contains("warning"), "{output}");
        run(&mut client, "FLUSHALL");
        expect_tool(&["import", path, "--to", &port], 0, "");
        assert_eq!(client.call(add), original);
        assert_eq!(client.call("XINFO CONSUMERS s g"), "*0");
        assert!(client.call("XPENDING s g").starts_with("*4|:1|"));
    }
    run(&mut client, "SAVE");
    wait_until("the node warns", || ours.output().contains("streams=1")).unwrap();
}

#[test]
fn replicas_get_as_much_as_they_understand() {
    let (ours, newer, older) = (
        node().start().unwrap(),
        node().start().unwrap(),
        Redis::start(""),
    );
    let (mut master, mut replicas) = (ours.lines(), [newer.lines(), older.server.lines()]);
    let fill = "XADD @ 1 f v; XADD @ 2 f v; XCFGSET @ IDMP-DURATION 9000; XADD @ IDMP 1 2 * f v; \
        XADD @ IDMPAUTO 3 * f v; XGROUP CREATE @ g 0; XREADGROUP GROUP g c STREAMS @ >; \
        XNACK @ g FATAL IDS 2 2 1";
    run(&mut master, &fill.replace('@', "early"));
    for replica in &mut replicas {
        run(replica, &format!("REPLICAOF 127.0.0.1 {}", ours.port()));
        replica.await_text("INFO replication", "master_link_status:up");
    }
    run(&mut master, &fill.replace('@', "late"));
    assert_eq!(master.call("WAIT 2 0"), ":2");
    for replica in &mut replicas {
        run(replica, "REPLICAOF NO ONE");
    }
    for key in ["early", "late"] {
        let same = "XINFO STREAM @; XINFO GROUPS @; XPENDING @ g - 2 9; XADD @ IDMP 1 2 * f v";
        assert_same(&mut master, &mut replicas[0], &same.replace('@', key));
        let same = "XRANGE @ - +; XAUTOCLAIM @ g d 9000000 0";
        assert_same(&mut master, &mut replicas[1], &same.replace('@', key));
    }
}
