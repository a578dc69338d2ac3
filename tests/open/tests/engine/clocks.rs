//! One wrong clock of three.

use bailiwick_ids::Level;
use bailiwick_open::Listing;
use bailiwick_open_simulator::{Cluster, config};

use crate::{cut_off, list, pass, run, started};

const HOUR_MS: i64 = 3_600_000;

/// Checks that the sessions live through node 2, and that its writes have the true time.
fn check_sessions(cluster: &mut Cluster) {
    for n in 0..20 {
        assert_eq!(run(cluster, 2, &format!("EXISTS session:{n}")), ":1");
    }
    run(cluster, 2, "SET new 1 EX 1800");
    run(cluster, 2, "SET contested earlier");
    pass(cluster, 600);
    run(cluster, 0, "SET contested later");
    cluster.heal();
    pass(cluster, 600);
    for node in 0..3 {
        assert_eq!(list(cluster, node, Listing::Count { db: 0 }), ":22");
        assert_eq!(run(cluster, node, "GET contested"), "later");
        let ttl: i64 = run(cluster, node, "TTL new")[1..].parse().unwrap();
        assert!((1795..=1800).contains(&ttl), "{ttl}");
    }
}

fn with_sessions(members: u64) -> Cluster {
    let mut cluster = started(3, config(members, members as usize, 1, 1));
    for n in 0..20 {
        run(&mut cluster, 0, &format!("SET session:{n} 1 EX 1800"));
    }
    pass(&mut cluster, 100);
    cluster
}

#[test]
fn a_wrong_clock_does_no_harm_with_links_without_them_and_across_a_restart() {
    for error_ms in [HOUR_MS, -HOUR_MS] {
        for (is_cut_off, restarts) in [(false, false), (true, false), (false, true), (true, true)] {
            let cluster = &mut with_sessions(3);
            if is_cut_off {
                cut_off(cluster, 2);
            }
            cluster.set_clock(2, error_ms);
            pass(cluster, 600);
            let ahead_ms = cluster.engine(2).status().clock_ahead_ms;
            assert!(ahead_ms.abs_diff(error_ms) < 100, "{ahead_ms}");
            if restarts {
                cluster.restart(2);
            }
            check_sessions(cluster);
        }
    }
}

#[test]
fn a_node_that_starts_with_a_wrong_clock_answers_its_first_request_rightly() {
    for error_ms in [HOUR_MS, -HOUR_MS] {
        for has_one_peer in [false, true] {
            let cluster = &mut with_sessions(3);
            if has_one_peer {
                cut_off(cluster, 1);
            }
            cluster.set_clock(2, error_ms);
            cluster.restart(2);
            check_sessions(cluster);
        }
    }
}

#[test]
fn a_clock_that_is_set_right_while_its_node_is_down_is_used_again() {
    for error_ms in [HOUR_MS, -HOUR_MS] {
        let cluster = &mut with_sessions(3);
        cluster.set_clock(2, error_ms);
        pass(cluster, 200);
        cut_off(cluster, 2);
        cluster.set_clock(2, 0);
        cluster.restart(2);
        check_sessions(cluster);
    }
}

#[test]
fn nodes_without_copies_outvote_the_clock_of_the_only_member() {
    let cluster = &mut with_sessions(1);
    cluster.set_clock(0, HOUR_MS);
    pass(cluster, 600);
    check_sessions(cluster);
}

#[test]
fn the_time_follows_most_clocks_while_a_member_is_below_level_8() {
    for error_ms in [HOUR_MS, -HOUR_MS] {
        let cluster = &mut started(3, config(3, 3, 1, 1));
        cluster.set_level(1, Level::V7);
        pass(cluster, 50);
        run(cluster, 0, "SET k 1 EX 7200");
        (0..2).for_each(|node| cluster.set_clock(node, error_ms));
        pass(cluster, 300);
        let expected = format!(":{}", 7200 - error_ms / 1000);
        assert_eq!(run(cluster, 2, "TTL k"), expected);
    }
}

#[test]
fn a_clock_that_is_set_nearly_right_does_not_get_its_old_correction() {
    let cluster = &mut with_sessions(3);
    cut_off(cluster, 2);
    cluster.set_clock(2, -HOUR_MS);
    pass(cluster, 50);
    cluster.set_clock(2, -500);
    cluster.restart(2);
    check_sessions(cluster);
}
