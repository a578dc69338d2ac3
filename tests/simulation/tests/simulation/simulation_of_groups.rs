//! Whole clusters of several groups in simulation: some seeds without a bug, and bugs that must be
//! found.
//!
//! `SIMULATION_FIRST_SEED` and `SIMULATION_SEEDS` choose other seeds; `cargo run --release -p
//! bailiwick-simulation --bin simulate -- --groups 3` runs any number of them.

use bailiwick_harness::seeds::seeds;
use bailiwick_simulation::cluster::{InjectedBug, Scenario};

use super::{find, run};

/// Number of groups in a cluster.
const GROUPS: u32 = 3;
/// With one more group, a prefix can move on to several ones; these few seeds were enough to show a
/// bug that clusters of three groups had not shown.
const MORE_GROUPS_SEEDS: u64 = 8;
/// Number of seeds within which each injected bug must be found.
const FOUND_WITHIN: u64 = 150;

#[test]
fn prefixes_that_move_under_faults_break_no_promise() {
    let range = seeds(30, 600);
    let seeds = range.end - range.start;
    let total = run(Scenario::Groups(GROUPS), range);
    let has_all = total.handoffs > 0
        && total.not_served > 0
        && total.swaps > 0
        && total.heartbeats > 0
        && total.overlapping_entries > 0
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
    let total = run(Scenario::Groups(GROUPS + 1), seeds(MORE_GROUPS_SEEDS, 100));
    assert!(total.handoffs > 0 && total.complete_listings > 0, "{total}");
}

#[test]
fn a_cluster_that_was_made_by_joining_breaks_no_promise() {
    let total = run(Scenario::Joined(GROUPS), seeds(10, 100));
    assert!(total.handoffs > 0 && total.changes > 0, "{total}");
}

#[test]
fn the_planner_meets_the_rules_under_faults_and_comes_to_rest() {
    let total = run(Scenario::Planned(GROUPS), seeds(12, 600));
    assert!(
        total.replacements > 0 && total.nodes_replaced > 0 && total.handoffs > 0,
        "{total}"
    );
}

#[test]
fn the_checkers_find_bugs_of_the_planner() {
    find(
        Scenario::Planned(GROUPS),
        &InjectedBug::OF_PLANNER,
        FOUND_WITHIN,
    );
}

#[test]
fn prefixes_that_are_spread_and_gathered_under_faults_break_no_promise() {
    let total = run(Scenario::Spread(GROUPS), seeds(16, 300));
    let steps = [total.range_commits, total.carves, total.folds, total.sorts];
    assert!(
        !steps.contains(&0) && total.complete_listings > 0,
        "{total}"
    );
}

#[test]
fn children_that_come_move_and_go_under_faults_break_no_promise() {
    let total = run(Scenario::Children(GROUPS), seeds(16, 600));
    let steps = [
        total.adoptions,
        total.small_moves,
        total.vacated,
        total.floors,
    ];
    assert!(
        !steps.contains(&0) && total.complete_listings > 0,
        "{total}"
    );
}

#[test]
fn the_checkers_find_bugs_of_children() {
    find(
        Scenario::Children(GROUPS),
        &InjectedBug::OF_CHILDREN,
        FOUND_WITHIN,
    );
}

#[test]
fn the_checkers_find_bugs_of_spreading() {
    find(
        Scenario::Spread(GROUPS),
        &InjectedBug::OF_SPREADING,
        FOUND_WITHIN,
    );
}

#[test]
fn transactions_across_groups_are_strictly_serializable_under_faults() {
    let range = seeds(16, 1000);
    let seeds = range.end - range.start;
    let total = run(Scenario::Transactions(GROUPS), range);
    let counts = [
        total.bank_transfers,
        total.audits,
        total.list_transactions,
        total.snapshots,
        total.conflicts,
        total.discoveries,
        total.detours,
        total.settlements,
        total.uncertain,
        total.locked_checkpoints,
        total.flushes,
        total.handoffs,
    ];
    assert!(
        !counts.contains(&0) || seeds < 16,
        "many seeds and not everything: {total}"
    );
}

#[test]
fn transactions_across_children_are_strictly_serializable_under_faults() {
    let total = run(Scenario::ChildTransactions(GROUPS), seeds(4, 600));
    let counts = [total.bank_transfers, total.audits, total.small_moves];
    assert!(!counts.contains(&0), "{total}");
}

#[test]
fn batches_are_strictly_serializable_under_faults() {
    let total = run(Scenario::Batches(GROUPS), seeds(5, 1000));
    let counts = [total.batches, total.returned_items, total.list_transactions];
    assert!(!counts.contains(&0), "{total}");
}

#[test]
fn shards_are_strictly_serializable_on_every_commit_path() {
    let total = run(Scenario::Shards(GROUPS), seeds(8, 1000));
    let counts = [
        total.joint_shares,
        total.joint_steps,
        total.cancelled_rounds,
        total.batches,
    ];
    assert!(!counts.contains(&0), "{total}");
}

#[test]
fn the_checkers_find_a_round_that_ignores_locks() {
    find(
        Scenario::Shards(GROUPS),
        &InjectedBug::OF_SHARDS,
        FOUND_WITHIN,
    );
}

#[test]
fn scripts_on_large_values_keep_all_items_under_faults() {
    let total = run(Scenario::LargeScripts(GROUPS), seeds(5, 1000));
    assert!(total.stock_scripts > 0, "{total}");
}

#[test]
fn the_checkers_find_wrong_predictions_that_commit() {
    find(
        Scenario::LargeScripts(GROUPS),
        &InjectedBug::OF_LARGE_SCRIPTS,
        FOUND_WITHIN,
    );
}

#[test]
fn the_checkers_find_bugs_of_transactions() {
    find(
        Scenario::Transactions(GROUPS),
        &InjectedBug::OF_TRANSACTIONS,
        FOUND_WITHIN,
    );
}

#[test]
fn power_cuts_leave_only_whole_transactions() {
    let total = run(Scenario::PowerCuts(GROUPS), seeds(8, 5000));
    let counts = [
        total.power_cuts,
        total.bank_transfers,
        total.audits,
        total.handoffs,
    ];
    assert!(!counts.contains(&0), "{total}");
}

/// In this seed, a candidate has applied an entry that the group has lost, and the member with the
/// best log trims that index between making and sending its promise.
#[test]
fn a_candidate_does_not_continue_a_log_that_it_cannot_compare_with_its_own() {
    let total = run(Scenario::PowerCuts(GROUPS), 780_229..780_230);
    assert!(total.power_cuts > 0, "{total}");
}

/// In this seed, a removal waits for the first leader of a new group.
#[test]
fn a_change_of_members_does_not_replace_the_genesis() {
    let total = run(Scenario::PowerCuts(GROUPS), 503_532..503_533);
    assert!(total.handoffs > 0, "{total}");
}

#[test]
fn the_checkers_find_steps_that_are_not_synced() {
    find(
        Scenario::PowerCuts(GROUPS),
        &InjectedBug::OF_POWER_CUTS,
        FOUND_WITHIN,
    );
}

#[test]
fn the_same_seed_of_several_groups_does_the_same_again() {
    for scenario in [
        Scenario::Groups(GROUPS),
        Scenario::Batches(GROUPS),
        Scenario::Shards(GROUPS),
    ] {
        let runs = [(); 2].map(|()| run(scenario, 5..6).to_string());
        assert_eq!(runs[0], runs[1]);
    }
}

#[test]
fn the_checkers_find_bugs_of_handing_over() {
    let bugs = InjectedBug::OF_SEVERAL_GROUPS;
    let found = find(Scenario::Groups(GROUPS), &bugs, FOUND_WITHIN);
    for ((name, _), text) in bugs.iter().zip(found) {
        if ["served-at-time-out", "lost-nodes-served"].contains(name) {
            assert!(text.contains("are lost"), "{name}: {text}");
        }
    }
}

#[test]
fn prefixes_move_between_builds_of_different_levels() {
    let total = run(Scenario::MixedLevels(GROUPS), seeds(6, 200));
    assert!(total.handoffs > 0 && total.upgrades > 0, "{total}");
}
