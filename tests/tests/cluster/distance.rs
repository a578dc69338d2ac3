//! Members that are far apart.

use std::process::Command;
use std::time::Duration;

use bailiwick_harness::client::Value;
use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::relay::Rule;
use bailiwick_harness::server::{bailiwick_program, wait_until};
use bailiwick_workloads::counting::Counting;

use super::{expect, leader_and_others};
use crate::monitoring::scrape::Scrape;

pub(crate) fn far_apart(options: &Options, round_trip_ms: u64) -> Cluster {
    let cluster = Cluster::start(options).unwrap();
    let far = Rule::slow(round_trip_ms / 2, 0);
    // A link that ends takes the round trips that were timed on it along.
    for (a, b) in [(1, 2), (1, 3), (2, 3)] {
        cluster.relay().set_both(a, b, Rule::CUT);
        wait_until("the link ends", || {
            cluster.link(a, b, "state").unwrap() != "up"
        })
        .unwrap();
        cluster.relay().set_both(a, b, far);
        cluster.wait_for_link(a, b, "state", "up").unwrap();
    }
    cluster
}

fn overlapping_entries(cluster: &Cluster) -> u64 {
    let of = |node| cluster.group_info::<u64>(node, "overlapping_entries");
    cluster.nodes().filter_map(of).sum()
}

#[test]
#[ignore = "part of tests/run --long variants"]
fn entries_overlap_and_each_write_counts_once_when_their_leader_dies() {
    let mut cluster = far_apart(&Options::relayed(3), 60);
    let (leader, others) = leader_and_others(&cluster);
    let load = Counting::start(&cluster, "far", others, 4).unwrap();
    load.wait_for(100).unwrap();
    assert!(overlapping_entries(&cluster) > 0);
    cluster.kill(leader).unwrap();
    load.wait_for(20).unwrap();
    cluster.restart(leader).unwrap();
    load.stop_and_check(&cluster).unwrap();
    expect(&cluster, leader, "SET back again", &Value::ok());
    cluster.wait_for_agreement().unwrap();
}

#[test]
fn with_default_settings_a_far_group_holds_leases_and_fails_over() {
    let options = Options {
        http: true,
        ..Options::relayed(3)
    };
    let mut cluster = far_apart(&options, 200);
    let period =
        || Scrape::of(cluster.http_address(1)).sum("bailiwick_group_election_period_seconds");
    wait_until("the period exceeds the round trip", || period() > 0.2).unwrap();
    let holds_lease = |cluster: &Cluster| {
        cluster
            .nodes()
            .any(|node| cluster.group_info::<u64>(node, "lease_left_ms") > Some(0))
    };
    wait_until("the leader holds a lease", || holds_lease(&cluster)).unwrap();
    let (leader, others) = leader_and_others(&cluster);
    cluster.kill(leader).unwrap();
    expect(&cluster, others[0], "SET after failover", &Value::ok());
    wait_until("its successor holds a lease", || holds_lease(&cluster)).unwrap();
    // It reads the record in which it has stored the length of its grants.
    for node in others {
        cluster.kill(node).unwrap();
    }
    cluster.heal().unwrap();
    expect(&cluster, leader, "GET after", &Value::bytes("failover"));
}

#[test]
fn the_status_names_a_setting_that_is_too_short_for_the_distance() {
    let cluster = far_apart(&Options::relayed(3).with("--election-period", "125"), 200);
    let mut command = Command::new(bailiwick_program().unwrap());
    command.args(["status", "--from", &cluster.address(1).to_string()]);
    wait_until("the status has the advice", || {
        let text = String::from_utf8(command.output().unwrap().stdout).unwrap();
        assert!(!text.contains("lease-duration"), "{text}");
        text.contains("The election-period of node 1 is too short")
    })
    .unwrap();
}

#[test]
fn a_quota_is_exact_while_entries_that_evict_from_another_prefix_are_in_flight() {
    let cluster = far_apart(&Options::relayed(3), 60);
    let (leader, _) = leader_and_others(&cluster);
    let (mut tenant, value) = (cluster.lines(leader), &"v".repeat(3000));
    for rule in [
        "tenant: MAXMEMORY 2000",
        "cache: MAXMEMORY 9000 MAXMEMORY-POLICY allkeys-lru",
    ] {
        assert_eq!(tenant.call(&format!("PREFIX SET {rule}")), "+OK");
    }
    let write = format!("SET tenant:key {value}");
    wait_until("the quota is in force", || {
        tenant.call(&write).starts_with("-OOM")
    })
    .unwrap();
    std::thread::scope(|scope| {
        for number in 0..6 {
            let mut cache = cluster.lines(leader);
            scope.spawn(move || {
                for key in 0..40 {
                    std::thread::sleep(Duration::from_millis(3 * number));
                    cache.call(&format!("SET cache:{number}:{key} {value}"));
                }
            });
        }
        for _ in 0..10 {
            assert_eq!(tenant.call("DEL tenant:key"), ":1");
            assert_eq!(tenant.call(&write), "+OK");
            assert!(tenant.call(&write).starts_with("-OOM"));
        }
    });
}
