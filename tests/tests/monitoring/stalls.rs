//! Stalled disks that hold up no group.

use std::net::SocketAddr;

use bailiwick_harness::client::Client;
use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::server::{Launch, wait_until};
use bailiwick_harness::slow_disk::SlowDisk;

use super::scrape::Scrape;
use super::{pipeline, start_with_http};

const WARNING: &str = "the disk is stalled: a background sync";

#[track_caller]
fn await_signals(client: &mut Client, http: SocketAddr, is_stalled: bool) {
    wait_until("the status, INFO and the metric agree", || {
        let mut shows = |line: &str, part: &str| client.run(line).unwrap().text().contains(part);
        let signals = [
            shows("CLUSTER STATUS", "is stalled"),
            shows("INFO persistence", "disk_stalled:1"),
            Scrape::of(http).sum("bailiwick_log_stalled") > 0.0,
        ];
        signals == [is_stalled; 3]
    })
    .unwrap();
}

#[test]
fn a_stalled_background_sync_is_shown_while_clients_are_served() {
    let disk = SlowDisk::new(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let launch = Launch::bailiwick().unwrap().through(disk.through());
    let (server, http) = start_with_http(launch.args(["--fsync", "interval"]));
    let client = &mut server.connect().unwrap();
    pipeline(client, &["SET k 1"]);
    disk.while_stalled(|| {
        pipeline(client, &["SET k 2"]);
        await_signals(client, http, true);
        wait_until("the warning", || server.output().contains(WARNING)).unwrap();
        pipeline(client, &["SET k 3", "GET k"]);
    });
    await_signals(client, http, false);
}

#[test]
fn a_member_shows_a_stalled_background_sync_and_a_stalled_journal() {
    for (fsync, write) in [("interval", "SET k v"), ("always", "SET open:k v")] {
        let disk = SlowDisk::new(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let options = Options {
            through: [(1, disk.through())].into(),
            http: true,
            ..Options::direct(1)
        };
        let cluster = Cluster::start(&options.with("--fsync", fsync)).unwrap();
        let (client, http) = (&mut cluster.connect(1).unwrap(), cluster.http_address(1));
        if write.contains("open:") {
            pipeline(client, &["PREFIX CREATE open: OPEN NODES 1 COPIES 1"]);
        }
        pipeline(client, &[write]);
        let mut waiting = cluster.lines(1);
        disk.while_stalled(|| {
            waiting.send(write);
            await_signals(client, http, true);
            cluster.wait_for_output(1, WARNING).unwrap();
        });
        await_signals(client, http, false);
    }
}
