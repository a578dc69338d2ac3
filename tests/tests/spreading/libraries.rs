//! Cluster clients with their default options, and BullMQ on top of one, during a rebalance.

use std::path::Path;
use std::process::Command;
use std::thread;

use bailiwick_tests::libraries::{self, SCRIPTS, run};

use super::{await_reply, await_shares, fill, four_nodes, order};

/// Directory in which libraries are installed.
const INSTALLED: &str = env!("CARGO_TARGET_TMPDIR");

#[test]
#[ignore = "takes a minute; part of tests/run --long"]
fn redis_py_ioredis_and_bullmq_work_while_groups_come_and_go() {
    let mut python = Command::new(libraries::python(Path::new(INSTALLED)).unwrap());
    python.arg("-B").arg(format!("{SCRIPTS}/rebalance_py.py"));
    let mut node = Command::new("node");
    node.current_dir(libraries::node(Path::new(INSTALLED)).unwrap());
    node.arg(format!("{SCRIPTS}/rebalance.mjs"));
    let cluster = four_nodes();
    fill(&cluster, "key:", 2000);
    let port = &cluster.redirecting_address(1).port().to_string();
    thread::scope(|scope| {
        for mut command in [python, node] {
            scope.spawn(move || run(command.arg(port)).unwrap());
        }
        let changes = scope.spawn(|| {
            await_reply(&mut cluster.lines(1), "GET running", "$1|2");
            order(&cluster, "PREFIX SET '' SPREAD REGION here");
            await_shares(&cluster, "", 4);
            order(&cluster, "CLUSTER DRAIN 2");
            await_shares(&cluster, "", 3);
        });
        // The scripts end also if a change has failed.
        let outcome = changes.join();
        order(&cluster, "SET over 1");
        outcome.unwrap();
    });
}
