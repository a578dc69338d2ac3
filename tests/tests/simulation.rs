//! Whole clusters in simulation: some seeds without a bug, and bugs that must be found.
//!
//! `SIMULATION_FIRST_SEED` and `SIMULATION_SEEDS` choose other seeds; `cargo run --release -p
//! bailiwick-tests --bin simulate` runs any number of them.

mod fuzzing;
mod simulation_of_groups;

use std::time::Instant;

use bailiwick_harness::seeds::seeds;
use bailiwick_tests::simulation::{InjectedBug, Summary, violation_of};

#[test]
fn faults_break_no_promise_to_clients() {
    let seeds = seeds(200, 5000);
    let start = Instant::now();
    let mut total = Summary::default();
    for seed in seeds.clone() {
        match violation_of(seed, 1, None) {
            Ok(summary) => total.add(&summary),
            Err(violation) => panic!("{violation}"),
        }
    }
    let seeds = seeds.count();
    let per_second = seeds as f64 / start.elapsed().as_secs_f64();
    println!("{seeds} seeds, {per_second:.1} a second: {total}");
    let has_all = total.answered > 0
        && total.changes > 0
        && total.transfers > 0
        && total.wipes > 0
        && total.stalls > 0
        && total.overruns > 0
        && total.scripts > 0;
    assert!(
        has_all || seeds < 100,
        "many seeds and not every fault: {total}"
    );
}

#[test]
fn the_same_seed_does_the_same_again() {
    let runs = [(); 2].map(|()| violation_of(7, 1, None).map(|summary| summary.to_string()));
    assert_eq!(runs[0], runs[1]);
}

#[test]
fn the_checkers_find_injected_bugs() {
    for (name, bug) in InjectedBug::OF_ONE_GROUP {
        let within = 400;
        let found = (1..=within).find_map(|seed| violation_of(seed, 1, Some(bug)).err());
        let found = found.unwrap_or_else(|| panic!("{name} goes unnoticed for {within} seeds"));
        let text = found.to_string();
        println!("{name}: {}", text.lines().next().unwrap_or_default());
    }
}
