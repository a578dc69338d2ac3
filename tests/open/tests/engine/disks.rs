//! Nodes that were emptied, and disks that stall.

use bailiwick_frame::Protocol;
use bailiwick_open::Listing;
use bailiwick_open_simulator::{Cluster, config};

use crate::{cut_off, list, pass, run, started, words};

#[test]
fn an_emptied_node_does_not_count_until_it_is_repaired() {
    let cluster = &mut started(3, config(3, 3, 2, 2));
    run(cluster, 0, "SET k old");
    cut_off(cluster, 0);
    run(cluster, 1, "MSET k new other 1");
    cluster.heal();
    cluster.partition(1 << 2);
    cluster.wipe(1);
    // The second round shows that the node remembers its loss.
    for _ in 0..2 {
        pass(cluster, 500);
        for node in 0..2 {
            assert!(run(cluster, node, "GET k").starts_with("-CLUSTERDOWN"));
            assert!(list(cluster, node, Listing::Count { db: 0 }).starts_with("-CLUSTERDOWN"));
        }
        assert!(cluster.engine(1).status().has_lost_copies);
        cluster.restart(1);
    }
    cluster.heal();
    assert!(cluster.run_until(|it| it.engines().all(|it| !it.status().has_lost_copies)));
    cut_off(cluster, 2);
    assert_eq!(run(cluster, 0, "GET k"), "new");
}

#[test]
fn an_emptied_node_that_is_cut_off_takes_writes_but_denies_no_key() {
    let cluster = &mut started(3, config(3, 3, 1, 1));
    run(cluster, 0, "SET k 1");
    cut_off(cluster, 1);
    cluster.wipe(1);
    assert!(run(cluster, 1, "GET k").starts_with("-CLUSTERDOWN"));
    assert!(list(cluster, 1, Listing::Count { db: 0 }).starts_with("-CLUSTERDOWN"));
    assert_eq!(run(cluster, 1, "SET own 2"), "+OK");
    assert_eq!(run(cluster, 1, "GET own"), "2");
}

#[test]
fn the_nodes_of_a_new_prefix_count_as_soon_as_they_are_settled() {
    for nodes in 1..=4 {
        let cluster = started(nodes, config(nodes, 3, 1, 1));
        assert!(cluster.engines().all(|it| !it.status().has_lost_copies));
    }
}

#[test]
fn a_new_member_counts_although_it_has_no_files() {
    let cluster = &mut started(4, config(3, 3, 2, 2));
    (0..20).for_each(|n| _ = run(cluster, 0, &format!("SET k{n} {n}")));
    cut_off(cluster, 0);
    cluster.reconfigure(|it| it.members = config(4, 3, 2, 2).members);
    pass(cluster, 300);
    (0..20).for_each(|n| assert_eq!(run(cluster, 1, &format!("GET k{n}")), n.to_string()));
}

fn with_stalled_disk(nodes: u64) -> Cluster {
    let mut cluster = started(nodes, config(nodes, 3, 1, 1));
    cluster.set_options(|it| it.max_unpersisted_bytes = 20_000);
    pass(&mut cluster, 500);
    cluster.set_stalled(0, true);
    cluster
}

#[test]
fn the_backlog_of_a_stalled_disk_is_bounded_and_every_client_is_answered_in_time() {
    let cluster = &mut with_stalled_disk(3);
    let (began_ms, mut tickets) = (cluster.elapsed_ms(), Vec::new());
    for n in 0..60 {
        let command = format!("SET k{} {n:01000}", n % 7);
        tickets.push(cluster.submit(n % 3, &command, Protocol::Resp2));
        pass(cluster, if n % 6 == 5 { 10 } else { 0 });
    }
    for (n, ticket) in tickets.into_iter().enumerate() {
        let reply = words(&cluster.reply(ticket));
        assert_eq!(reply == "+OK", n % 3 != 0, "{reply}");
        // The timeout, and a period.
        assert!(cluster.elapsed_ms() <= began_ms + n as u64 / 6 * 10 + 320);
    }
    pass(cluster, 1000);
    let status = cluster.engine(0).status();
    assert!(status.is_disk_stalled);
    assert!(status.unpersisted_bytes < 22_000, "{status:?}");

    assert_eq!(run(cluster, 0, "SET k1 through-others"), "+OK");
    assert_eq!(run(cluster, 0, "GET k1"), "through-others");
    cluster.set_stalled(0, false);
    assert!(cluster.run_until(|it| {
        let first = it.engines().next().unwrap().digest(0, b"k1");
        it.is_settled() && it.engines().all(|engine| engine.digest(0, b"k1") == first)
    }));
}

#[test]
fn a_write_that_is_forwarded_before_a_stall_is_reported_goes_to_another_owner() {
    for quorum in 1..=2 {
        let cluster = &mut started(4, config(4, 3, quorum, quorum));
        pass(cluster, 500);
        cluster.set_stalled(0, true);
        for n in 0..32 {
            cluster.submit(1, &format!("SET other{n} 1"), Protocol::Resp2);
        }
        assert!(cluster.run_until(|it| it.engines().any(|it| it.status().is_disk_stalled)));
        // Node 3 prefers node 0, which is in its region, and has yet to get its report.
        let mut tickets = Vec::new();
        for n in 0..32 {
            tickets.push(cluster.submit(3, &format!("INCR k{n}"), Protocol::Resp2));
        }
        for ticket in tickets {
            assert_eq!(cluster.reply(ticket), b":1\r\n");
        }
    }
}

#[test]
fn the_only_node_refuses_writes_while_its_disk_stalls_and_then_goes_on() {
    let cluster = &mut with_stalled_disk(1);
    assert!(run(cluster, 0, "SET k 1").starts_with("-UNCERTAIN"));
    pass(cluster, 50);
    assert!(run(cluster, 0, "SET k 2").contains("does not respond"));
    assert_eq!(run(cluster, 0, "GET k"), "1");
    cluster.set_stalled(0, false);
    cluster.step();
    assert_eq!(run(cluster, 0, "SET k 3"), "+OK");
}

#[test]
fn a_node_with_a_full_disk_writes_through_the_others() {
    let cluster = &mut started(3, config(3, 3, 1, 1));
    pass(cluster, 500);
    cluster.fill_disk(0);
    assert_eq!(run(cluster, 0, "SET k through-others"), "+OK");
    assert_eq!(run(cluster, 0, "GET k"), "through-others");
}

#[test]
fn writes_that_are_under_way_when_a_disk_fills_succeed_in_order() {
    // With four nodes, one forwards to a coordinator whose report is out of date.
    for (quorum, full) in (1..=2).flat_map(|quorum| (0..4).map(move |full| (quorum, full))) {
        let cluster = &mut started(4, config(4, 3, 2, quorum));
        pass(cluster, 500);
        let mut tickets = Vec::new();
        for n in 0..48 {
            let command = format!("INCR k{}", n % 16);
            tickets.push(cluster.submit(n % 4, &command, Protocol::Resp2));
        }
        cluster.fill_disk(full);
        for (n, ticket) in tickets.into_iter().enumerate() {
            assert_eq!(
                cluster.reply(ticket),
                format!(":{}\r\n", n / 16 + 1).as_bytes()
            );
        }
    }
}

#[test]
fn a_full_disk_refuses_a_write_that_is_large_or_needs_its_copy() {
    for (quorum, bytes) in [(2, 2 << 20), (3, 1)] {
        let cluster = &mut started(3, config(3, 3, 2, quorum));
        pass(cluster, 500);
        let ticket = cluster.submit(0, &format!("SET k {}", "x".repeat(bytes)), Protocol::Resp2);
        cluster.fill_disk(0);
        assert!(cluster.reply(ticket).starts_with(b"-MISCONF"));
    }
}
