use bailiwick_ring::{Config, Table};

use super::World;
use super::experiments::*;

fn ring(nodes: usize, config: Config, seed: u64) -> World {
    let mut world = World::new(config, seed);
    world.grow_to(nodes);
    world
}

fn assert_settles(world: &mut World) {
    world.run(150_000);
    let living = world.living();
    for id in &living {
        assert_eq!(
            *world.table(*id),
            Table::among(*id, Config::default().successors, &living)
        );
    }
}

#[test]
fn paths_have_half_the_logarithm_and_everybody_hears_once() {
    let mut world = World::new(Config::default(), 1);
    for k in 1..=8 {
        world.grow_to(1 << k);
        let lookups = look_up(&mut world, 500);
        assert_eq!(lookups.failed, 0);
        assert!(
            lookups.hops.mean() <= f64::from(k) / 2.0 + 0.5,
            "{k}: {}",
            lookups.hops
        );
        let spread = broadcast(&mut world);
        assert_eq!((spread.missed, spread.messages), (0, (1 << k) - 1));
    }
    assert!(links(&world).percentile(100) <= 24);
}

#[test]
fn after_half_of_the_nodes_crash_only_lost_records_are_missing() {
    let mut world = ring(128, Config::default(), 2);
    let (lookups, lost) = crash(&mut world, 0.5, 1000);
    assert!(lost > 0);
    assert_eq!(lookups.failed, lost);
    assert_settles(&mut world);
}

#[test]
fn lookups_succeed_while_nodes_come_and_go() {
    let lookups = churn(&mut ring(200, PAPER_TIMING, 3), 0.4, 2000);
    assert!(lookups.failed <= 3, "{}", lookups.failed);
}

#[test]
fn a_divided_ring_becomes_one_again() {
    for (seed, (nodes, part)) in (1..).zip([(2, 0.5), (5, 0.5), (40, 0.01), (40, 0.1), (60, 0.5)]) {
        let mut world = ring(nodes, Config::default(), seed);
        assert!(partition(&mut world, part).is_some(), "seed {seed}");
        assert_settles(&mut world);
    }
}

#[test]
fn lookups_go_around_links_that_are_cut_one_way() {
    let mut world = ring(64, Config::default(), 4);
    assert_eq!(one_way_cuts(&mut world, 0.2, 1000).failed, 0);
    assert_settles(&mut world);
}

#[test]
fn an_echo_has_all_answers_or_says_that_it_has_not() {
    let mut world = ring(30, Config::default(), 5);
    let living = world.living();
    for _ in 0..2 {
        world.act(living[0], |ring| {
            ring.gather(b"");
        });
        world.run(5000);
        world.crash(living[20]);
    }
    assert!(
        matches!(world.gathered[..], [(true, 29), (false, _)]),
        "{:?}",
        world.gathered
    );
}
