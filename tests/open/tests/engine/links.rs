//! Requests through nodes that lack some of their links.

use bailiwick_frame::Protocol;
use bailiwick_open::Listing;
use bailiwick_open_simulator::{Cluster, config};

use crate::{cut_off, pass, run, started, words};

#[test]
fn a_node_that_has_just_started_waits_for_its_links() {
    for (read, write) in [(2, 2), (1, 2), (1, 3), (3, 1)] {
        // Owners, other members, and a node without copies.
        for node in 0..6 {
            let cluster = &mut started(6, config(5, 3, read, write));
            cut_off(cluster, node);
            cluster.restart(node);
            let tickets = ["SET k v", "GET k"].map(|it| cluster.submit(node, it, Protocol::Resp3));
            cluster.engine(node).list(0, Listing::Count { db: 1 });
            pass(cluster, 100);
            cluster.heal();
            assert_eq!(tickets.map(|it| words(&cluster.reply(it))), ["+OK", "v"]);
            assert_eq!(words(&cluster.reply(0)), ":0");

            cut_off(cluster, node);
            cluster.restart(node);
            let start_ms = cluster.elapsed_ms();
            assert!(run(cluster, node, "SET k w").starts_with("-CLUSTERDOWN"));
            assert!(cluster.elapsed_ms() - start_ms < 200);
        }
    }
}

/// Node 3 forwards to node 0, which reaches no other owner.
fn with_lone_coordinator(read: usize, write: usize) -> Cluster {
    let mut cluster = started(4, config(3, 3, read, write));
    cluster.cut_link(0, 1);
    cluster.cut_link(0, 2);
    pass(&mut cluster, 200);
    cluster
}

#[test]
fn a_refused_request_goes_to_the_other_owners() {
    let cluster = &mut with_lone_coordinator(2, 2);
    assert_eq!(run(cluster, 3, "INCR k"), ":1");
    assert_eq!(run(cluster, 3, "GET k"), "1");
    cluster.cut_link(1, 2);
    pass(cluster, 200);
    let start_ms = cluster.elapsed_ms();
    assert!(run(cluster, 3, "INCR k").starts_with("-CLUSTERDOWN"));
    assert!(cluster.elapsed_ms() - start_ms < 100);
}

#[test]
fn a_refused_write_does_not_run_after_a_later_request_for_its_key() {
    let cluster = &mut with_lone_coordinator(1, 2);
    let tickets = ["SET k v", "EXISTS k"].map(|it| cluster.submit(3, it, Protocol::Resp3));
    let [set, exists] = tickets.map(|it| words(&cluster.reply(it)));
    assert!(set.starts_with("-CLUSTERDOWN"), "{set}");
    assert_eq!(exists, ":0");
}
