//! Snapshots, reconnections, limits and WAIT.

use std::sync::atomic::{AtomicBool, Ordering};

use bailiwick_harness::client::{Client, request};
use bailiwick_harness::server::wait_until;

use super::{await_info, node, replica_of};

/// Reads a snapshot that begins with its length.
fn read_snapshot(client: &mut Client) -> Vec<u8> {
    let mut head = String::new();
    while !head.ends_with("\r\n") {
        head.push(client.read_exactly(1).unwrap()[0].into());
    }
    client
        .read_exactly(head.trim()[1..].parse().unwrap())
        .unwrap()
}

#[test]
fn no_write_is_lost_or_repeated_by_snapshot_reconnection_or_shutdown() {
    let mut master = node();
    let (mut client, mut writer) = (master.lines(), master.lines());
    client.run_all(&[
        "DEBUG POPULATE 5000",
        "CONFIG SET repl-backlog-size 1gb",
        "SELECT 2",
    ]);
    static IS_DONE: AtomicBool = AtomicBool::new(false);
    let writing = std::thread::spawn(move || {
        while !IS_DONE.load(Ordering::Relaxed) {
            writer.run_all(&["SELECT 2", "INCR n"]);
        }
    });
    let replica = replica_of(master.port());
    assert_eq!(client.call("WAIT 1 0"), ":1");
    assert!(
        client
            .info("replication", "slave0")
            .contains("state=online")
    );
    assert!(client.call("ROLE").contains("|*1|*3|$9|127.0.0.1|"));
    assert_eq!(client.call("CLIENT KILL TYPE replica"), ":1");
    await_info(&mut client, "sync_partial_ok", "1");
    IS_DONE.store(true, Ordering::Relaxed);
    writing.join().unwrap();
    assert_eq!(client.info("stats", "sync_full"), "1");
    let digest = client.call("DEBUG DIGEST");
    client.send("SHUTDOWN NOSAVE");
    assert_eq!(master.wait_for_end().unwrap(), 0);
    replica.lines().await_reply("DEBUG DIGEST", &digest);
}

#[test]
fn a_tool_gets_a_length_then_changes_and_pings() {
    let master = node();
    let mut tool = master.connect().unwrap();
    master
        .lines()
        .run_all(&["CONFIG SET repl-ping-replica-period 9999"]);
    tool.send(b"SYNC\r\n").unwrap();
    assert!(read_snapshot(&mut tool).starts_with(b"REDIS0010"));
    master
        .lines()
        .run_all(&["SET k v NX", "CONFIG SET repl-ping-replica-period 1"]);
    for line in ["SELECT 0", "SET k v", "PING"] {
        assert_eq!(tool.read_raw().unwrap(), request(line.split(' ')));
    }
}

#[test]
fn wait_counts_what_replicas_have_acknowledged() {
    let master = node();
    let (mut client, mut replica) = (master.lines(), master.connect().unwrap());
    assert!(
        replica
            .run("PSYNC ? -1")
            .unwrap()
            .text()
            .starts_with("FULLRESYNC")
    );
    read_snapshot(&mut replica);
    client.run_all(&["SET k v"]);
    assert_eq!(client.call("WAIT 1 20"), ":0");
    let offset = client.info("replication", "master_repl_offset");
    replica
        .send(&request(["REPLCONF", "ACK", &offset, "FACK", "1"]))
        .unwrap();
    assert_eq!(client.call("WAIT 1 0"), ":1");
    assert!(client.call("WAITAOF 0 1 20").ends_with(":0"));
    replica
        .send(&request(["REPLCONF", "ACK", &offset, "FACK", &offset]))
        .unwrap();
    assert!(client.call("WAITAOF 0 1 0").ends_with(":1"));
    client.run_all(&["CONFIG SET repl-timeout 1"]);
    await_info(&mut client, "connected_slaves", "0");
}

#[test]
fn a_replica_that_does_not_read_is_dropped_and_then_costs_nothing() {
    let master = node();
    let (mut client, mut writer) = (master.lines(), master.connect().unwrap());
    client.run_all(&["CONFIG SET client-output-buffer-limit 'replica 2mb 0 0'"]);
    let mut replica = master.lines();
    let began = replica.call("PSYNC ? -1");
    wait_until("the backlog is dropped", || {
        writer.call(["SET", "k", &"x".repeat(500_000)]).unwrap();
        client.info("replication", "repl_backlog_active") == "0"
    })
    .unwrap();
    wait_until("the log says why", || {
        master.output().contains("client-output-buffer-limit")
    })
    .unwrap();
    let id = began.split(' ').nth(1).unwrap();
    let again = master.lines().call(&format!("PSYNC {id} 2"));
    assert!(
        again.starts_with("+FULLRESYNC") && !again.contains(id),
        "{again}"
    );
    for line in [
        "PSYNC ? x",
        "REPLCONF capa",
        "REPLCONF listening-port -1",
        "REPLCONF ip-address a,b",
    ] {
        assert!(client.call(line).starts_with("-ERR"), "{line}");
    }
}
