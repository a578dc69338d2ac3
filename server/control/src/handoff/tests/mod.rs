//! Simulates groups in memory, with operators, clients, and drivers that are killed between any two
//! steps.
//!
//! Everything follows from a seed, which is printed when a test fails.

mod chance;
mod clocks;
mod in_doubt;
mod large_keys;
mod world;

use bailiwick_harness::seeds::seeds;

use chance::Chance;
use world::{Faults, World};

/// Number of chaotic steps in a run.
const STEPS: usize = 400;

fn run(seed: u64, faults: Faults, steps: usize) {
    let mut world = World::new(Chance::new(seed), faults);
    for _ in 0..steps {
        world.step();
        world.check();
    }
    world.settle();
    world.check_all_keys();
}

fn run_seeds(faults: Faults, count: u64, steps: usize) {
    for seed in seeds(count, 20 * count) {
        let result = std::panic::catch_unwind(|| run(seed, faults, steps));
        assert!(
            result.is_ok(),
            "SIMULATION_FIRST_SEED={seed} SIMULATION_SEEDS=1 {faults:?}"
        );
    }
}

#[test]
fn prefixes_change_hands_while_clients_write() {
    run_seeds(Faults::NONE, 40, STEPS);
}

#[test]
fn killed_drivers_and_lost_orders_leave_one_owner_and_every_write() {
    run_seeds(Faults::ALL, 75, STEPS);
}

#[test]
fn a_source_that_departs_late_does_not_affect_prefixes_that_arrive_meanwhile() {
    run_seeds(Faults::STALLS, 6, 25 * STEPS);
}

/// Checks the invariant of reclaiming: a group that was lost has a lower epoch than the one that
/// serves now.
fn lose_and_bring_back(seed: u64, faults: Faults) {
    let mut chance = Chance::new(seed);
    let lost = 1 + chance.below(2);
    let mut world = World::new(chance, faults);
    let some_steps = |world: &mut World, count: usize| {
        for _ in 0..count {
            world.step();
            world.check();
        }
    };
    some_steps(&mut world, 180);
    world.fan_out();
    some_steps(&mut world, 20);
    world.lose(lost);
    some_steps(&mut world, 50);
    world.reclaim_all();
    some_steps(&mut world, 100);
    world.bring_back();
    some_steps(&mut world, 100);
    world.settle();
    world.check_all_keys();
}

#[test]
fn a_lost_group_that_comes_back_serves_nothing_that_was_reclaimed() {
    for faults in [Faults::NONE, Faults::ALL] {
        for seed in seeds(40, 1000) {
            let result = std::panic::catch_unwind(|| lose_and_bring_back(seed, faults));
            assert!(
                result.is_ok(),
                "SIMULATION_FIRST_SEED={seed} SIMULATION_SEEDS=1 {faults:?}"
            );
        }
    }
}

#[test]
fn a_handoff_without_faults_needs_one_attempt() {
    let mut world = World::new(Chance::new(7), Faults::NONE);
    for number in 0..3000 {
        world.write(format!("a:{number}").as_bytes());
    }
    world.decide("_DELEGATE", b"a:", Some(1));
    world.settle();
    assert_eq!(world.owner_of(b"a:1"), Some(1));
    assert_eq!(world.attempts(), 1);
    world.decide("_MOVE", b"a:", Some(2));
    world.settle();
    assert_eq!(world.owner_of(b"a:1"), Some(2));
    world.decide("_DROP", b"a:", None);
    world.settle();
    assert_eq!(world.owner_of(b"a:1"), Some(0));
    assert_eq!(world.attempts(), 3);
    world.check_all_keys();
}

#[test]
fn a_flush_while_keys_are_copied_does_not_bring_them_back() {
    let mut world = World::new(Chance::new(3), Faults::NONE);
    for number in 0..5000 {
        world.write(format!("a:{number}").as_bytes());
    }
    world.decide("_DELEGATE", b"a:", Some(1));
    for _ in 0..8 {
        world.drive();
    }
    world.flush_all();
    world.write(b"a:1");
    world.settle();
    assert_eq!(world.owner_of(b"a:1"), Some(1));
    world.check_all_keys();
}

#[test]
fn batches_leave_one_owner_and_every_write_under_faults() {
    let mut batches = 0;
    for seed in seeds(40, 1000) {
        println!("SIMULATION_FIRST_SEED={seed} SIMULATION_SEEDS=1");
        let mut world = World::new(Chance::new(seed), Faults::ALL);
        world.may_batch = true;
        for _ in 0..2 * STEPS {
            world.step();
            world.check();
        }
        world.settle();
        world.check_all_keys();
        batches += world.batches;
    }
    assert!(batches > 0);
}

#[test]
fn small_prefixes_are_created_and_moved_in_one_batch_each_time() {
    let mut world = World::new(Chance::new(7), Faults::NONE);
    world.may_batch = true;
    let prefixes = Vec::from_iter((0..50).map(|it| format!("a:{it}:").into_bytes()));
    prefixes.iter().step_by(2).for_each(|it| world.write(it));
    for (order, to) in [("_DELEGATE", 1), ("_MOVE", 2)] {
        (prefixes.iter()).for_each(|it| world.decide(order, it, Some(to)));
        world.settle();
        assert!((prefixes.iter()).all(|it| world.owner_of(it) == Some(to as usize)));
    }
    assert_eq!((world.batches, world.attempts()), (2, 0));
    world.check_all_keys();
}
