//! Moves at level 7 to group 2, which has yet to depart from a prefix that it has handed over.

use std::cell::{Cell, RefCell};

use bailiwick_cluster::routing::locator::Locator;
use bailiwick_directory::directory::Directory;
use bailiwick_directory::directory::keys::KeyPins;
use bailiwick_directory::directory::record::{DirectoryMember, GroupRecord};
use bailiwick_replication::{GroupId, Level, NodeId};

use super::{Chance, Faults, World};
use crate::handoff::batch::answer_each;
use crate::handoff::{Convoy, End, PrefixBatch, Source, Stage, Step};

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

fn set_each(world: &mut World) {
    order(world, &["_DELEGATE a: 0"]);
    world.execute(GroupId(0), &words("_EACH a: 1 :")).unwrap();
    order(world, &["_DIVIDE a: 100"]);
}

fn raise_root(world: &mut World) {
    world.levels[0] = Level::V8;
    world.execute(GroupId(0), &words("_LEVEL8")).unwrap();
    assert_eq!(world.groups[0][0].level, Level::V8);
}

/// Founds `a:b:` for group 2, and returns the commands with which a node then looks for it.
fn locate(world: &mut World) -> String {
    world
        .execute(GroupId(0), &words("_CLAIM a:b: 2 0"))
        .unwrap();
    let root = GroupRecord {
        id: GroupId(0),
        name: "root".to_owned(),
        configuration: 1,
        members: vec![DirectoryMember {
            node: NodeId(1),
            disk: 1,
        }],
        hash_seed: 0,
        databases: 1,
    };
    let view = Directory::new(root, KeyPins::new()).snapshot();
    let mut locator = Locator::new(&view, [&b"a:b:"[..]].into(), false);
    let mut names = Vec::new();
    while let Some((group, command)) = locator.request(&view) {
        locator.answered(&view, world.execute(group, &command));
        names.push(
            command
                .get(2)
                .unwrap_or(&command[0])
                .escape_ascii()
                .to_string(),
        );
    }
    assert_eq!(locator.error(), None);
    assert_eq!(locator.homes.get(&b"a:b:"[..]), Some(&GroupId(2)));
    names.join(" ")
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
    assert_eq!(commands, "_LEAVE _ARRIVE _HELD _FREEZE _ABORT _THAW");
    arrives_only_after_the_departure(world, b"a:");
}

#[test]
fn a_delegation_that_changes_during_the_copy_causes_a_second_check() {
    let mut world = World::at_level(Chance::new(7), Faults::NONE, Level::V7);
    order(&mut world, &["_DELEGATE a: 0", "_DELEGATE a:x 2"]);
    let commands = attempt(&mut world, |it| it.decide("_MOVE", b"a:x", Some(1)));
    assert_eq!(
        commands,
        "_LEAVE _ARRIVE _HELD _FREEZE _HELD _COMMIT _DEPART"
    );
}

#[test]
fn an_ordinary_move_takes_one_read_before_the_copy_and_none_at_level_8() {
    for (level, expected) in [
        (Level::V7, "_LEAVE _ARRIVE _HELD _FREEZE _COMMIT _DEPART"),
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
    set_each(&mut world);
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

#[test]
fn a_first_home_adopts_only_the_children_that_contradict_nothing() {
    for is_root_newer in [false, true] {
        let mut world = with_frozen_above(false);
        order(&mut world, &["DEL a:b:c1"]);
        world.expected.clear();
        set_each(&mut world);
        if is_root_newer {
            raise_root(&mut world);
        }
        assert_eq!(locate(&mut world), "_HOMEOF _ADOPT _COUNT");
        order(&mut world, &["_CLAIM a:x: 2 0"]);
        assert!(has_arrived(&world, b"a:x:") && !has_arrived(&world, b"a:b:"));
        world.settle();
        assert_eq!(world.owner_of(b"a:b:c1"), Some(2));
        world.check_all_keys();
    }
}

#[test]
fn a_home_without_frozen_prefixes_adopts_without_the_leader_of_the_parent() {
    for (level, expected) in [
        (Level::V7, "_HOMEOF _ADOPT _COUNT _ADOPT"),
        (Level::V8, "_HOMEOF _ADOPT"),
    ] {
        let mut world = World::at_level(Chance::new(7), Faults::NONE, level);
        set_each(&mut world);
        assert_eq!(locate(&mut world), expected);
        assert!(has_arrived(&world, b"a:b:"));
    }
}

#[test]
fn a_source_at_level_8_checks_an_older_destination() {
    for are_children in [false, true] {
        let mut world = with_frozen_above(false);
        world.write(b"a:x:1");
        raise_root(&mut world);
        if are_children {
            set_each(&mut world);
            order(&mut world, &["_MOVE a:b: 2", "_MOVE a:x: 2"]);
        } else {
            order(&mut world, &["_DELEGATE a:b: 2", "_DELEGATE a:x: 2"]);
        }
        assert!(has_arrived(&world, b"a:x:") && !has_arrived(&world, b"a:b:"));
        world.settle();
        assert_eq!(world.owner_of(b"a:b:c1"), Some(2));
        world.check_all_keys();
    }
}

#[test]
fn a_frozen_batch_checks_an_older_destination() {
    let mut world = World::at_level(Chance::new(7), Faults::NONE, Level::V7);
    raise_root(&mut world);
    order(&mut world, &["_DELEGATE a 0", "_DELEGATE b 0"]);
    for line in ["_MOVE a 2", "_MOVE b 2", "_FREEZE a 2 1", "_FREEZE b 2 1"] {
        world.execute(GroupId(0), &words(line)).expect(line);
    }
    let batch = PrefixBatch::select(&world.groups[0][0], GroupId(2), |_| true);
    assert!(batch.is_frozen);
    let mut convoy = Convoy::of_batch(GroupId(0), NodeId(0), &batch);
    let (world, reads) = (RefCell::new(world), Cell::new(0));
    let end = answer_each(
        |answer| convoy.next(&world.borrow().groups[0][0], answer),
        |group, command| {
            reads.set(reads.get() + usize::from(command[0] == b"_HELD"));
            world.borrow_mut().execute(group, command)
        },
    );
    assert_eq!((end, convoy.done, reads.get()), (End::Done, 2, 2));
    assert!(has_arrived(&world.borrow(), b"b"));
}

#[test]
fn a_destination_that_lacks_held_is_asked_about_each_name() {
    let mut world = with_frozen_above(false);
    world.lacks_held = true;
    order(&mut world, &["_DELEGATE a:b 2", "_DELEGATE a:x 2"]);
    assert!(has_arrived(&world, b"a:x"));
    arrives_only_after_the_departure(world, b"a:b");
    for (line, waits) in [("_MOVE a:b 0", false), ("_DROP a:b", true)] {
        let mut world = stalling("a:b");
        world.lacks_held = true;
        order(&mut world, &["_DELEGATE a:b 2", line, "_DELEGATE a: 2"]);
        assert_eq!(has_arrived(&world, b"a:"), !waits);
        world.settle();
        world.check_all_keys();
    }
}
