//! Whole clusters in simulation: some seeds without a bug, and bugs that must be found.
//!
//! `SIMULATION_FIRST_SEED` and `SIMULATION_SEEDS` choose other seeds; `cargo run --release -p
//! bailiwick-simulation --bin simulate` runs any number of them.

mod fuzzing;
mod power_cuts;
mod scripts;
mod simulation_of_groups;

use std::ops::Range;
use std::time::Instant;

use bailiwick_harness::seeds::seeds;
use bailiwick_simulation::cluster::{InjectedBug, Scenario, Summary, violation_of};

/// Runs these seeds, which must not break an invariant, and returns their statistics.
fn run(scenario: Scenario, seeds: Range<u64>) -> Summary {
    let start = Instant::now();
    let mut total = Summary::default();
    for seed in seeds.clone() {
        match violation_of(seed, scenario, None) {
            Ok(summary) => total.add(&summary),
            Err(violation) => panic!("{scenario:?}, {violation}"),
        }
    }
    let count = seeds.count();
    let per_second = count as f64 / start.elapsed().as_secs_f64();
    println!("{count} seeds of {scenario:?}, {per_second:.1} a second: {total}");
    total
}

/// Asserts that each bug is found within this many seeds, and returns what was found.
fn find(scenario: Scenario, bugs: &[(&str, InjectedBug)], within: u64) -> Vec<String> {
    let find = |(name, bug): &(&str, InjectedBug)| {
        let found = (1..=within).find_map(|seed| violation_of(seed, scenario, Some(*bug)).err());
        let found = found.unwrap_or_else(|| panic!("{name} goes unnoticed for {within} seeds"));
        println!(
            "{name}: {}",
            found.to_string().lines().next().unwrap_or_default()
        );
        found.text
    };
    bugs.iter().map(find).collect()
}

#[test]
fn faults_break_no_promise_to_clients() {
    let seeds = seeds(200, 5000);
    let total = run(Scenario::Groups(1), seeds.clone());
    let has_all = total.answered > 0
        && total.changes > 0
        && total.transfers > 0
        && total.retirements > 0
        && total.wipes > 0
        && total.stalls > 0
        && total.overruns > 0
        && total.heartbeats > 0
        && total.alarms > 0
        && total.overlapping_entries > 0
        && total.scripts > 0;
    assert!(
        has_all || seeds.count() < 100,
        "many seeds and not every fault: {total}"
    );
}

#[test]
fn the_same_seed_does_the_same_again() {
    for scenario in [
        Scenario::Groups(1),
        Scenario::Alone,
        Scenario::MixedLevels(1),
    ] {
        let runs = [(); 2].map(|()| run(scenario, 7..8).to_string());
        assert_eq!(runs[0], runs[1]);
    }
}

#[test]
fn the_checkers_find_injected_bugs() {
    find(Scenario::Groups(1), &InjectedBug::OF_ONE_GROUP, 400);
}

#[test]
fn a_node_alone_breaks_no_promise() {
    let seeds = seeds(40, 2000);
    let total = run(Scenario::Alone, seeds.clone());
    let counts = [
        total.swaps,
        total.suspensions,
        total.refused_entries,
        total.delayed_entries,
        total.reserve_entries,
        total.stalls,
        total.over_memory,
        total.recoveries,
    ];
    assert!(
        !counts.contains(&0) || seeds.count() < 40,
        "many seeds and not everything: {total}"
    );
}

#[test]
fn the_checkers_find_a_bug_in_the_commit_of_a_node_alone() {
    let found = find(Scenario::Alone, &InjectedBug::OF_NODE_ALONE, 20);
    assert!(found[0].contains("the log ends at"), "{found:?}");
}

#[test]
fn builds_of_different_levels_break_no_promise() {
    let seeds = seeds(40, 2000);
    let total = run(Scenario::MixedLevels(1), seeds.clone());
    let counts = [
        total.upgrades,
        total.downgrades,
        total.upgrades_finished,
        total.levels_raised,
        total.changes,
        total.transfers,
    ];
    assert!(
        !counts.contains(&0) || seeds.count() < 40,
        "many seeds and not everything: {total}"
    );
}

#[test]
fn the_checkers_find_bugs_in_checks_of_levels() {
    let found = find(Scenario::MixedLevels(1), &InjectedBug::OF_MIXED_LEVELS, 40);
    for (text, cause) in found.iter().zip([
        "gets entry",
        "has the command",
        "sends a message",
        "gets entry",
    ]) {
        assert!(text.contains(cause), "{text}");
    }
}
