//! Bulk copies and retransmissions between distant nodes, in simulated time.

use bailiwick_frame::Protocol;
use bailiwick_open::{Config, Options};
use bailiwick_open_simulator::{Cluster, config};

use crate::{cut_off, pass, run, total};

const DATA_BYTES: usize = 48_000_000;

/// Two nodes with the default timing.
fn start(config: Config) -> Cluster {
    let mut cluster = Cluster::with_placement(1, 2, config, 2, 64);
    let defaults = Options::new(0, "", 0);
    cluster.set_options(|it| {
        it.period_ms = defaults.period_ms;
        it.request_timeout_ms = defaults.request_timeout_ms;
    });
    assert!(cluster.run_until(Cluster::is_settled));
    cluster
}

/// Fills node 0, lets `begin` start a copy to node 1, and checks its rate once the window has grown.
fn check_rate(config: Config, value_bytes: usize, begin: fn(&mut Cluster)) {
    let cluster = &mut start(config);
    cut_off(cluster, 1);
    let (keys, value) = (DATA_BYTES / value_bytes, "v".repeat(value_bytes));
    for n in 0..keys {
        cluster.submit(0, &format!("SET {n} {value}"), Protocol::Resp2);
    }
    pass(cluster, 100);
    cluster.set_round_trip(180..=220);
    begin(cluster);
    cluster.heal();
    let [half_ms, all_ms] = [keys / 2, keys].map(|keys| {
        assert!(cluster.run_until(|it| it.engines().last().unwrap().status().keys >= keys as u64));
        cluster.elapsed_ms() as usize
    });
    let megabytes_per_second = DATA_BYTES / 2 / (all_ms - half_ms) / 1000;
    assert!(megabytes_per_second >= 25, "{megabytes_per_second}");
    let sent = total(cluster, |it| it.bytes_sent) as usize;
    assert!(sent < DATA_BYTES / 10 * 11, "{sent}");
}

#[test]
fn hints_for_small_and_large_keys_keep_a_window_in_flight() {
    for value_bytes in [10_000, 20_000] {
        check_rate(config(2, 2, 1, 1), value_bytes, |_| {});
    }
}

#[test]
fn repair_keeps_a_window_in_flight() {
    check_rate(config(2, 2, 1, 1), 10_000, |it| it.restart(0));
}

#[test]
fn rebalancing_keeps_a_window_in_flight() {
    check_rate(config(1, 1, 1, 1), 10_000, |cluster| {
        cluster.reconfigure(|it| {
            it.members = config(2, 1, 1, 1).members;
            it.members[0].weight = 0;
        });
    });
}

#[test]
fn a_write_to_a_distant_copy_is_sent_once() {
    let cluster = &mut start(config(2, 2, 2, 2));
    cluster.set_round_trip(300..=500);
    pass(cluster, 2000);
    let (before, value) = (total(cluster, |it| it.bytes_sent), "v".repeat(100_000));
    for n in 0..20 {
        assert_eq!(run(cluster, 0, &format!("SET {n} {value}")), "+OK");
    }
    let sent = total(cluster, |it| it.bytes_sent - it.transfer_bytes) - before;
    assert!(sent < 2_100_000, "{sent}");
}
