//! Cluster clients with their default options, and BullMQ on top of one, during a rebalance.

use std::path::Path;
use std::process::Command;
use std::thread;

use bailiwick_harness::slots::keys_by_group;
use bailiwick_workloads::libraries::{self, SCRIPTS, run};

use super::{await_ranges, fill, four_nodes, has_no_steps, order};

/// Directory in which libraries are installed.
const INSTALLED: &str = env!("CARGO_TARGET_TMPDIR");

#[test]
#[ignore = "takes minutes; part of tests/run --long"]
fn redis_py_ioredis_and_bullmq_work_while_groups_come_and_go() {
    let mut python = Command::new(libraries::python(Path::new(INSTALLED)).unwrap());
    python.arg("-B").arg(format!("{SCRIPTS}/rebalance_py.py"));
    let mut node = Command::new("node");
    node.current_dir(libraries::node(Path::new(INSTALLED)).unwrap());
    node.arg(format!("{SCRIPTS}/rebalance.mjs"));
    let cluster = four_nodes();
    fill(&cluster, "key:", 2000);
    let port = &cluster.redirecting_address(1).port().to_string();
    // Queues make some ranges heavy, so the groups' numbers of slots differ.
    let await_groups = |count| {
        await_ranges(&cluster, "", |it| {
            keys_by_group(it).len() == count && has_no_steps(&cluster)
        });
    };
    thread::scope(|scope| {
        for mut command in [python, node] {
            scope.spawn(move || run(command.arg(port)).unwrap());
        }
        let changes = scope.spawn(|| {
            cluster.lines(1).await_reply("GET running", "$1|2");
            order(&cluster, "PREFIX SET '' SPREAD REGION here");
            await_groups(4);
            order(&cluster, "CLUSTER DRAIN 2");
            await_groups(3);
        });
        // The scripts end also if a change has failed.
        let outcome = changes.join();
        order(&cluster, "SET over 1");
        outcome.unwrap();
    });
}
