//! The settings of filters, and the filters of Valkey.

use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::server::{ALL_COLD, Launch, wait_until};

use crate::tier::{await_move, order_move};

#[test]
fn settings_apply_on_all_members_and_in_new_groups() {
    let cluster = Cluster::start(&Options::direct(3).steady()).unwrap();
    let client = &mut cluster.lines(1);
    client.run_all(&[
        "SET a:first 1",
        "CONFIG SET bf-error-rate 0.002 bf-initial-size 777 bf-expansion-factor 5",
        "CONFIG SET cf-bucket-size 4 cf-initial-size 64 cf-max-iterations 9 cf-expansion-factor 2",
    ]);
    order_move(client);
    await_move(client);
    cluster
        .lines(2)
        .run_all(&["BF.ADD a:bloom x", "CF.ADD cuckoo x"]);
    for node in cluster.nodes() {
        cluster.lines(node).expect_texts(&[
            ("BF.DEBUG a:bloom", "capacity:777 size:1 ratio:0.001"),
            ("BF.INFO a:bloom EXPANSION", ":5"),
            ("CF.DEBUG cuckoo", "bktsize:4 buckets:16"),
            ("CF.DEBUG cuckoo", "max_iterations:9 expansion:2"),
            ("CONFIG GET bf-error-rate", "|0.002"),
        ]);
    }
    client.expect_texts(&[
        ("CONFIG SET bf-error-rate 1", "between 0 and 1"),
        ("CONFIG SET cf-max-expansions 1", "+OK"),
        ("CF.ADD cuckoo y", "Maximum expansions reached"),
    ]);
    cluster.wait_for_agreement().unwrap();
}

#[test]
fn settings_and_filters_of_valkey_outlast_crashes_on_disk() {
    let launch = Launch::bailiwick()
        .unwrap()
        .args(ALL_COLD)
        .args(["--bf-expansion-factor", "7"]);
    let mut node = launch.start().unwrap();
    let client = &mut node.lines();
    client.run_all(&[
        "CONFIG SET bf-initial-size 5000",
        "BF.INSERT v TIGHTENING 0.4 ITEMS x",
    ]);
    wait_until("the disk", || client.info("tier", "tier_values") == "1").unwrap();
    // First from the log, and then from a checkpoint.
    for last in ["PING", "SAVE"] {
        node.lines().run_all(&[last]);
        node.kill().unwrap();
        node = launch.start().unwrap();
        node.lines().expect_texts(&[
            ("TYPE v", "+bloomfltr"),
            ("BF.MEXISTS v x y", "*2|:1|:0"),
            ("BF.ADD new x", ":1"),
            ("BF.INFO new CAPACITY", ":5000"),
            ("BF.INFO new EXPANSION", ":7"),
            ("DEL new", ":1"),
        ]);
    }
}

#[test]
fn invalid_settings_of_filters_do_not_prevent_a_start() {
    let flags = ["--bf-error-rate", "none", "--bf-initial-size", "0"];
    let node = Launch::unsynced().unwrap().args(flags).start().unwrap();
    wait_until("the warnings", || {
        node.output().matches("the default is used").count() == 2
    })
    .unwrap();
    node.lines().expect_texts(&[
        ("BF.ADD b x", ":1"),
        ("BF.DEBUG b", "capacity:100 size:1 ratio:0.005"),
        ("CONFIG SET bf-initial-size 0", "must be between 1 and"),
    ]);
}
