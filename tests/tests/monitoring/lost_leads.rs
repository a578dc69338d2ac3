//! A node that keeps losing the lead is not handed it again, and the status says so.

use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::server::wait_until;

/// Freezes node 1 until another node leads.
fn depose_first_node(cluster: &mut Cluster) {
    cluster.stop(1).unwrap();
    wait_until("another node leads", || {
        let leaders = [2, 3].map(|node| cluster.group_info::<u32>(node, "leader"));
        matches!(leaders, [Some(2), Some(2)] | [Some(3), Some(3)])
            && cluster.lines(2).call("SET key value") == "+OK"
    })
    .unwrap();
    cluster.cont(1).unwrap();
}

#[track_caller]
fn await_status(cluster: &mut Cluster, parts: &[&str]) {
    let mut status = String::new();
    let waited = wait_until("the status", || {
        // A busy machine causes elections, which node 1 may win.
        if cluster.leader() == Some(1) {
            depose_first_node(cluster);
        }
        status = cluster.lines(2).call("CLUSTER STATUS");
        parts.iter().all(|part| status.contains(part))
    });
    assert!(waited.is_ok(), "{parts:?} in {status}");
}

#[test]
fn the_planner_does_not_return_the_lead_to_a_node_that_keeps_losing_it() {
    let options = Options {
        regions: (1..).zip(["eu", "us", "us"].map(str::to_owned)).collect(),
        ..Options::direct(3)
    };
    let mut cluster = Cluster::start(&options).unwrap();
    let mut operator = cluster.lines(2);
    let mut order = |line: &str| operator.await_reply(line, "+OK");
    // The probation of the fourth loss outlasts the test.
    for _ in 0..4 {
        order("GROUP TRANSFER root 2");
        order("GROUP TRANSFER root 1");
        order("SET key value");
        depose_first_node(&mut cluster);
    }
    let advice = r#""advice":["Node 1 keeps losing the lead or falling silent, so the lead of"#;
    await_status(&mut cluster, &[advice, r#""health":"healthy""#]);

    order("GROUP SET root REGIONS eu:1 us:2 LEADER eu");
    let unmet = "could not be moved to 'eu': the member keeps losing the lead";
    await_status(&mut cluster, &[advice, unmet]);

    // An operator is still obeyed.
    order("GROUP TRANSFER root 1");
}
