//! Whole clusters of several groups in simulation: some seeds without a bug, and bugs that must be
//! found.
//!
//! `SIMULATION_FIRST_SEED` and `SIMULATION_SEEDS` choose other seeds; `cargo run --release -p
//! bailiwick-tests --bin simulate -- --groups 3` runs any number of them.

use std::ops::Range;
use std::time::Instant;

use bailiwick_harness::seeds::seeds;
use bailiwick_tests::simulation::{InjectedBug, Summary, run_joined, violation_of};

/// Number of groups in a cluster.
const GROUPS: u32 = 3;
/// With one more group, a prefix can move on to several ones; these few seeds were enough to show a
/// bug that clusters of three groups had not shown.
const MORE_GROUPS_SEEDS: u64 = 8;
/// Number of seeds within which each injected bug must be found.
const FOUND_WITHIN: u64 = 150;

/// Runs these seeds, which must not break an invariant, and returns their statistics.
fn run(groups: u32, seeds: Range<u64>) -> Summary {
    let start = Instant::now();
    let mut total = Summary::default();
    for seed in seeds.clone() {
        match violation_of(seed, groups, None) {
            Ok(summary) => total.add(&summary),
            Err(violation) => panic!("{violation}"),
        }
    }
    let count = seeds.count();
    let per_second = count as f64 / start.elapsed().as_secs_f64();
    println!("{count} seeds of {groups} groups, {per_second:.1} a second: {total}");
    total
}

#[test]
fn prefixes_that_move_under_faults_break_no_promise() {
    let range = seeds(30, 600);
    let seeds = range.end - range.start;
    let total = run(GROUPS, range);
    let has_all = total.handoffs > 0
        && total.not_served > 0
        && total.swaps > 0
        && total.complete_listings > 0
        && total.forgeries > 0
        && total.changes > 0
        && total.passed_on >= seeds
        && total.served > 0
        && total.asked_anew > 0
        && total.scripts > 0;
    assert!(
        has_all || seeds < 30,
        "many seeds and not everything: {total}"
    );
}

#[test]
fn one_group_more_breaks_no_promise_either() {
    let total = run(GROUPS + 1, seeds(MORE_GROUPS_SEEDS, 100));
    assert!(total.handoffs > 0 && total.complete_listings > 0, "{total}");
}

#[test]
fn a_cluster_that_was_made_by_joining_breaks_no_promise() {
    let mut total = Summary::default();
    for seed in seeds(10, 100) {
        total.add(&run_joined(seed, GROUPS).unwrap_or_else(|violation| panic!("{violation}")));
    }
    assert!(total.handoffs > 0 && total.changes > 0, "{total}");
}

#[test]
fn the_same_seed_of_several_groups_does_the_same_again() {
    let run = |()| violation_of(5, GROUPS, None).map(|summary| summary.to_string());
    let runs = [(); 2].map(run);
    assert_eq!(runs[0], runs[1]);
}

#[test]
fn the_checkers_find_bugs_of_handing_over() {
    for (name, bug) in InjectedBug::OF_SEVERAL_GROUPS {
        let found = (1..=FOUND_WITHIN).find_map(|seed| violation_of(seed, GROUPS, Some(bug)).err());
        let found =
            found.unwrap_or_else(|| panic!("{name} goes unnoticed for {FOUND_WITHIN} seeds"));
        let text = found.to_string();
        println!("{name}: {}", text.lines().next().unwrap_or_default());
    }
}
