//! Who waits while a value is read or written. Here that takes as long as the test wants.

use std::thread;
use std::time::Duration;

use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::server::wait_until;
use bailiwick_harness::slow_disk::SlowDisk;

use super::{accepts, all_cold, await_files, await_move, check, fill, fill_root, order_move};

/// Three nodes with some cold keys. Those from `first` on have the disk.
pub(super) fn start(first: u32, timeout_ms: &str) -> (Cluster, SlowDisk) {
    let disk = SlowDisk::new(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let through = (first..=3).map(|it| (it, disk.through())).collect();
    let options = Options {
        through,
        ..Options::direct(3)
    };
    (
        all_cold(options.with("--request-timeout", timeout_ms)),
        disk,
    )
}

#[test]
fn a_node_whose_spilling_hangs_still_reports_its_status() {
    let disk = SlowDisk::new(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let launch = super::alone::small().args(["--storage", "tiered", "--threads", "1"]);
    let launch = launch.args(["--request-timeout", "1000"]);
    let node = launch.through(disk.through()).start().unwrap();
    let write = |number| {
        let mut writer = node.lines();
        assert_eq!(writer.call("PING"), "+PONG");
        writer.send(&format!("SETRANGE k{number} 999999 x"));
        writer
    };
    let mut admin = node.lines();
    disk.while_spills_stall(|| {
        let mut writers = Vec::from_iter((0..20).map(write));
        wait_until("the stall", || disk.has_stalled_spill()).unwrap();
        writers.extend((20..26).map(write));
        // Writes wait in their connections until the timeout, and are submitted then.
        thread::sleep(Duration::from_millis(1500));
        assert!(admin.call("CLUSTER STATUS").contains("health"));
    });
    admin.await_reply("SET k v", "+OK");
}

#[test]
fn requests_of_other_nodes_pass_those_that_wait_for_the_disk() {
    let (cluster, disk) = start(3, "60000");
    let client = &mut cluster.lines(1);
    accepts(client, &["PREFIX SET a:hot STORE memory"]);
    order_move(client);
    await_move(client);
    fill(client, 0..10);
    await_files(&mut cluster.lines(3), 10);
    let lines = [
        "STRLEN a:0",
        "STRLEN a:1",
        "STRLEN a:2",
        "SETRANGE a:3 0 <",
        "STRLEN a:4",
        "SETRANGE a:5 0 <",
    ];
    let mut waiting = [1, 2, 2, 1, 3, 3].map(|it| cluster.lines(it));
    disk.while_reads_stall(|| {
        for ((client, line), count) in waiting.iter_mut().zip(lines).zip(1..) {
            client.send(line);
            wait_until(line, || disk.stalled_reads() == count).unwrap();
        }
        for node in cluster.nodes() {
            assert_eq!(cluster.lines(node).call("INCR a:hot"), format!(":{node}"));
            assert_eq!(cluster.lines(node).call("GET a:hot"), format!("$1|{node}"));
        }
    });
    assert_eq!(waiting.map(|mut it| it.read()), [":2048"; 6]);
}

#[test]
fn followers_confirm_entries_while_they_wait_for_the_disk() {
    let (cluster, disk) = start(2, "60000");
    fill_root(&cluster);
    let client = &mut cluster.lines(1);
    disk.while_reads_stall(|| {
        assert_eq!(client.call("APPEND a:0 x"), ":2049");
        wait_until("both followers", || disk.stalled_reads() == 2).unwrap();
        (1..10).for_each(|it| assert_eq!(client.call("INCR count"), format!(":{it}")));
    });
    assert_eq!(cluster.lines(3).call("STRLEN a:0"), ":2049");
    cluster.wait_for_agreement().unwrap();
}

#[test]
fn the_clients_of_a_member_whose_reads_stall_are_served_by_the_others() {
    let (cluster, disk) = start(3, "5000");
    fill_root(&cluster);
    let client = &mut cluster.lines(3);
    disk.while_reads_stall(|| {
        assert!(client.call("GET a:1").starts_with("-IOERR The disk"));
        assert_eq!(cluster.lines(1).call("APPEND a:0 x"), ":2049");
        cluster
            .wait_for_output(3, "served through other members")
            .unwrap();
        assert_eq!(client.call("APPEND a:0 x"), ":2050");
        check(client, 1..10);
    });
    cluster
        .wait_for_output(3, "the disk tier has caught up")
        .unwrap();
    cluster.wait_for_agreement().unwrap();
}

#[test]
fn writes_go_on_while_a_move_waits_for_the_disk() {
    let (cluster, disk) = start(1, "60000");
    fill_root(&cluster);
    let client = &mut cluster.lines(1);
    disk.while_reads_stall(|| {
        order_move(client);
        wait_until("the copy", || disk.stalled_reads() == 10).unwrap();
        fill(client, 5..20);
    });
    await_move(client);
    check(client, 0..20);
}
