//! Members that are far apart, whose entries overlap.

use bailiwick_harness::client::Value;
use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::relay::{Flow, Rule};
use bailiwick_harness::server::wait_until;
use bailiwick_workloads::counting::Counting;

use super::{expect, leader_and_others};

const FAR: Flow = Flow {
    held: false,
    delay_ms: 30,
    jitter_ms: 0,
};

fn far_apart() -> Cluster {
    let cluster = Cluster::start(&Options::relayed(3).with("--election-period", "250")).unwrap();
    let far = Rule {
        cut: false,
        there: FAR,
        back: FAR,
    };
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
fn entries_overlap_and_each_write_counts_once_when_their_leader_dies() {
    let mut cluster = far_apart();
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
