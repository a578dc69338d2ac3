//! Moves at level 7 to group 2, which has yet to depart from a prefix that it has handed over.

use bailiwick_replication::{GroupId, Level, NodeId};

use super::{Chance, Faults, World};
use crate::handoff::{Convoy, End, Source, Stage, Step};

fn words(line: &str) -> Vec<Vec<u8>> {
    line.split(' ').map(|it| it.as_bytes().to_vec()).collect()
}

/// Gives orders to the root group, and lets the drivers get as far as they can after each.
fn order(world: &mut World, lines: &[&str]) {
    for line in lines {
        world.execute(GroupId(0), &words(line)).expect(line);
        for _ in 0..1000 {
            world.drive();
            world.check();
        }
    }
}

/// A world in which group 2 stays frozen when it returns this prefix to the root group.
fn stalling(prefix: &str) -> World {
    let mut world = World::at_level(Chance::new(7), Faults::NONE, Level::V7);
    world.write(b"a:b:c1");
    world.stalled = Some(words(&format!("_DEPART {prefix} 3 0")));
    world
}

/// The frozen `a` has a record of `a:b:c`, which is dropped.
fn with_frozen_above(is_retired: bool) -> World {
    let mut world = stalling("a");
    order(&mut world, &["_DELEGATE a:b:c 0"]);
    if is_retired {
        order(&mut world, &["_DROP a:b:c"]);
    }
    order(&mut world, &["_DELEGATE a 2", "_DROP a", "_DROP a:b:c"]);
    world
}

fn has_arrived(world: &World, prefix: &[u8]) -> bool {
    let domain = world.groups[2][0].authority.domain(prefix);
    domain.is_some_and(|it| it.owned.is_some())
}

fn arrives_only_after_the_departure(mut world: World, prefix: &[u8]) {
    assert!(!has_arrived(&world, prefix), "{}", world.describe());
    assert_eq!(world.owner_of(prefix), Some(0));
    world.settle();
    assert!(has_arrived(&world, prefix));
    world.check_all_keys();
}

/// Makes an attempt to move `a:`, and returns its commands.
fn attempt(world: &mut World, before_freeze: impl Fn(&mut World)) -> String {
    world.decide("_MOVE", b"a:", Some(2));
    let mut source = Source::new(GroupId(0), NodeId(0), b"a:");
    let (mut names, mut answer) = (Vec::new(), None);
    loop {
        match source.next(&world.groups[0][0], answer.take()) {
            Step::Ask { group, command } | Step::Send { group, command } => {
                if source.stage() == Stage::Freezing {
                    before_freeze(world);
                }
                answer = Some(world.execute(group, &command));
                names.push(command[0].escape_ascii().to_string());
            }
            Step::Await => unreachable!("every request is answered at once"),
            Step::End(_) => break,
        }
    }
    world.groups[0][0].keyspace.untrack_changes(b"a:");
    names.retain(|it| it != "_IMPORT");
    names.join(" ")
}

#[test]
fn a_prefix_waits_for_a_frozen_one_above_that_has_records_inside_it() {
    for is_retired in [false, true] {
        let mut world = with_frozen_above(is_retired);
        order(
            &mut world,
            &["_DELEGATE a:b 2", "_DELEGATE a:x 2", "_DELEGATE b 2"],
        );
        assert!(has_arrived(&world, b"a:x") && has_arrived(&world, b"b"));
        arrives_only_after_the_departure(world, b"a:b");
    }
}

#[test]
fn a_prefix_waits_for_a_frozen_one_inside_it_only_if_that_was_dropped() {
    let mut world = stalling("a:b");
    order(
        &mut world,
        &["_DELEGATE a:b 2", "_MOVE a:b 0", "_DELEGATE a: 2"],
    );
    assert!(has_arrived(&world, b"a:"));
    let mut world = stalling("a:b");
    order(
        &mut world,
        &["_DELEGATE a:b 2", "_DROP a:b", "_DELEGATE a: 2"],
    );
    arrives_only_after_the_departure(world, b"a:");
}

#[test]
fn a_drop_during_the_copy_is_noticed_after_the_freeze() {
    let mut world = stalling("a:x");
    order(
        &mut world,
        &["_DELEGATE a: 0", "_DELEGATE a:x 2", "_MOVE a:x 0"],
    );
    let commands = attempt(&mut world, |it| it.decide("_DROP", b"a:x", None));
    // Merging the keys invalidates the copy, which ends the attempt before a second check.
    assert_eq!(commands, "_LEAVE _HELD _ARRIVE _FREEZE _ABORT _THAW");
    arrives_only_after_the_departure(world, b"a:");
}

#[test]
fn a_delegation_that_changes_during_the_copy_causes_a_second_check() {
    let mut world = World::at_level(Chance::new(7), Faults::NONE, Level::V7);
    order(&mut world, &["_DELEGATE a: 0", "_DELEGATE a:x 2"]);
    let commands = attempt(&mut world, |it| it.decide("_MOVE", b"a:x", Some(1)));
    assert_eq!(
        commands,
        "_LEAVE _HELD _ARRIVE _FREEZE _HELD _COMMIT _DEPART"
    );
}

#[test]
fn an_ordinary_move_takes_one_read_before_the_copy_and_none_at_level_8() {
    for (level, expected) in [
        (Level::V7, "_LEAVE _HELD _ARRIVE _FREEZE _COMMIT _DEPART"),
        (Level::V8, "_LEAVE _ARRIVE _FREEZE _COMMIT _DEPART"),
    ] {
        let mut world = World::at_level(Chance::new(7), Faults::NONE, level);
        order(&mut world, &["_DELEGATE a: 0"]);
        assert_eq!(attempt(&mut world, |_| {}), expected);
    }
}

#[test]
fn a_convoy_sends_its_reads_together_and_leaves_only_the_contradicted_child_behind() {
    let mut world = with_frozen_above(false);
    world.write(b"a:x:1");
    order(&mut world, &["_DELEGATE a: 0"]);
    world.execute(GroupId(0), &words("_EACH a: 1 :")).unwrap();
    order(&mut world, &["_DIVIDE a: 100"]);
    world.decide("_MOVE", b"a:b:", Some(2));
    world.decide("_MOVE", b"a:x:", Some(2));
    let mut convoy = Convoy::departures(&world.groups[0][0], NodeId(0), GroupId(2));
    let (mut sent, mut most_sent, mut answer) = (Vec::new(), 0, None);
    let end = loop {
        match convoy.next(&world.groups[0][0], answer.take()) {
            Step::Ask { group, command } => answer = Some(world.execute(group, &command)),
            Step::Send { group, command } => sent.push(world.execute(group, &command)),
            Step::Await => answer = Some(sent.remove(0)),
            Step::End(end) => break end,
        }
        most_sent = sent.len().max(most_sent);
    };
    assert!(matches!(end, End::Failed(it) if it.ends_with("has yet to depart")));
    assert_eq!((most_sent, convoy.done), (2, 1));
    arrives_only_after_the_departure(world, b"a:b:");
}
