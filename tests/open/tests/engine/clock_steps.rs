//! Steps of any number of clocks, which only the offset follows.

use bailiwick_open::{Archive, Engine, Now, Options};
use bailiwick_open_simulator::{Cluster, START_MS, config};

use crate::{pass, run};

const YEAR_MS: i64 = 365 * 86_400_000;
const STEPS_MS: [i64; 4] = [1000, -1000, YEAR_MS, -YEAR_MS];
const LIFETIME_MS: i64 = 1_800_000;
const ALL: u64 = u64::MAX;

fn true_ms(cluster: &Cluster) -> i64 {
    (START_MS + cluster.elapsed_ms()).cast_signed()
}

fn nodes(cluster: &Cluster, side: u64) -> Vec<usize> {
    let all = 0..cluster.engines().count();
    all.filter(|node| side >> node & 1 == 1).collect()
}

fn set_clocks(cluster: &mut Cluster, side: u64, error_ms: i64) {
    for node in nodes(cluster, side) {
        cluster.set_clock(node, error_ms);
    }
}

fn restart(cluster: &mut Cluster, side: u64) {
    for node in nodes(cluster, side) {
        cluster.restart(node);
    }
}

fn number(cluster: &mut Cluster, node: usize, command: &str) -> i64 {
    run(cluster, node, command)[1..].parse().unwrap()
}

#[track_caller]
fn assert_near(found: i64, expected: i64) {
    assert!(found.abs_diff(expected) < 150, "{found} is not {expected}");
}

fn with_session(members: u64) -> Cluster {
    let mut cluster = Cluster::new(1, members, config(members, members as usize, 1, 1));
    pass(&mut cluster, 1500);
    let at_ms = START_MS.cast_signed() + LIFETIME_MS;
    run(&mut cluster, 0, &format!("SET session 1 PXAT {at_ms}"));
    pass(&mut cluster, 50);
    cluster
}

fn check_lifetime(cluster: &mut Cluster) {
    for node in nodes(cluster, ALL) {
        let left_ms = number(cluster, node, "PTTL session");
        assert_near(left_ms, LIFETIME_MS - cluster.elapsed_ms().cast_signed());
    }
}

/// Checks each way to set an expiry, for a client whose clock has this error.
fn check_new_expiries(cluster: &mut Cluster, error_ms: i64) {
    for command in ["SET k 1 PX 9000", "PEXPIRE k 9000", "GETEX k PX 9000"] {
        run(cluster, 0, command);
        assert_near(number(cluster, 0, "PTTL k"), 9000);
    }
    for command in ["SET k 1 PXAT", "PEXPIREAT k", "GETEX k PXAT"] {
        let at_ms = true_ms(cluster) + error_ms + 5000;
        run(cluster, 0, &format!("{command} {at_ms}"));
        assert_near(number(cluster, 0, "PTTL k"), 5000);
        for node in nodes(cluster, ALL) {
            assert_eq!(number(cluster, node, "PEXPIRETIME k"), at_ms);
        }
    }
    run(cluster, 0, "SET k 1 PXAT 1");
    assert_eq!(run(cluster, 0, "EXISTS k"), ":0");
}

#[test]
fn a_step_there_and_back_changes_no_lifetime_and_no_order_of_writes() {
    const REGION: u64 = 0b01001;
    for (members, side) in [(1, ALL), (3, 1), (3, 0b11), (3, ALL), (5, REGION)] {
        for (error_ms, restarted) in STEPS_MS.into_iter().flat_map(|it| [(it, 0), (it, ALL)]) {
            println!("{error_ms} ms on {side:b} of {members}, restarts on {restarted:b}");
            let (cluster, last) = (&mut with_session(members), members as usize - 1);
            cluster.keep_boots();
            pass(cluster, 100);
            cluster.partition(if side == REGION { side } else { 0 });
            set_clocks(cluster, side, error_ms);
            for _ in 0..2 {
                restart(cluster, restarted);
                pass(cluster, 1000);
                check_lifetime(cluster);
            }
            // The later write must win without having seen the earlier one.
            cluster.partition(1 << last);
            run(cluster, 0, "SET contested earlier");
            set_clocks(cluster, side, 0);
            restart(cluster, restarted);
            pass(cluster, 600);
            assert!(cluster.engines().all(|it| it.clock_offset_ms() == 0));
            run(cluster, last, "SET contested later");
            cluster.heal();
            pass(cluster, 600);
            assert_eq!(run(cluster, 0, "GET contested"), "later");
            check_lifetime(cluster);
            check_new_expiries(cluster, 0);
        }
    }
}

#[test]
fn the_time_after_a_lasting_step_outlives_all_nodes() {
    for error_ms in [YEAR_MS, -YEAR_MS] {
        let cluster = &mut with_session(3);
        set_clocks(cluster, ALL, error_ms);
        pass(cluster, 500);
        for replace in [Cluster::restart, Cluster::wipe] {
            for node in 0..3 {
                replace(cluster, node);
                run(cluster, node, "SET first 1 PX 9000");
                let written_ms = true_ms(cluster);
                pass(cluster, 1000);
                let left_ms = number(cluster, 0, "PTTL first");
                assert_near(left_ms, written_ms + 9000 - true_ms(cluster));
                check_lifetime(cluster);
            }
        }
        restart(cluster, ALL);
        pass(cluster, 500);
        check_lifetime(cluster);
        check_new_expiries(cluster, error_ms);

        let (mut archive, mut snapshot) = (Archive::default(), Vec::new());
        cluster.engine(0).snapshot(0, &mut snapshot);
        archive.replay(&snapshot).unwrap();
        assert_near(archive.clock_offset_ms(), error_ms);
    }
}

#[test]
fn a_majority_that_reboots_with_wrong_clocks_takes_the_time_that_has_run_on() {
    for error_ms in [YEAR_MS, -YEAR_MS] {
        let cluster = &mut with_session(3);
        cluster.partition(0b11);
        set_clocks(cluster, 0b11, error_ms);
        restart(cluster, 0b11);
        pass(cluster, 500);
        cluster.heal();
        pass(cluster, 500);
        for node in 0..3 {
            assert_eq!(run(cluster, node, "EXISTS session"), ":1");
        }
        set_clocks(cluster, ALL, 0);
        pass(cluster, 500);
        check_lifetime(cluster);
        check_new_expiries(cluster, 0);
    }
}

#[test]
fn a_prefix_that_is_created_during_an_error_has_no_offset_afterwards() {
    let cluster = &mut Cluster::new(1, 3, config(3, 3, 1, 1));
    set_clocks(cluster, ALL, YEAR_MS);
    cluster.keep_boots();
    pass(cluster, 500);
    set_clocks(cluster, ALL, 0);
    pass(cluster, 500);
    assert!(cluster.engines().all(|it| it.clock_offset_ms() == 0));
}

#[test]
fn a_node_that_is_cut_off_as_it_becomes_a_member_keeps_the_time_of_the_prefix() {
    for error_ms in STEPS_MS {
        let cluster = &mut Cluster::new(1, 4, config(3, 3, 1, 1));
        cluster.set_clock(3, error_ms);
        cluster.restart(3);
        pass(cluster, 1500);
        let now = Now {
            unix_ms: (true_ms(cluster) + error_ms).cast_unsigned(),
            steady_ms: cluster.elapsed_ms(),
        };
        let mut member = Engine::new(config(4, 3, 1, 1), Options::new(3, "", 1), now);
        member.inherit_time(cluster.engine(3));
        assert_near(member.unix_ms().cast_signed(), true_ms(cluster));
    }
}
