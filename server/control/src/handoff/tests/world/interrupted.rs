//! Orders to reclaim `a:` from group 1 that are interrupted, and repeated with or without that group.

use bailiwick_authority::authority::Domain;
use bailiwick_cluster::routing::internal_request::{Failure, Reply};
use bailiwick_directory::directory::ROOT_GROUP;
use bailiwick_frame::ErrorCode;
use bailiwick_keyspace::SlotRange;
use bailiwick_replication::{GroupId, Level, NodeId};

use super::{Chance, Faults, GROUPS, PREFIXES, World};
use crate::handoff::owner_audit::is_missing;
use crate::handoff::{Answer, Reclaim, ReclaimPlan, Source, Step};

/// Number of rounds in which every driver gets as far as it can.
const ROUNDS: usize = 200;

/// The owners of `a:` and `a:b`, and a move of one of them.
#[derive(Clone, Copy, Debug)]
struct Scene {
    owners: [u32; 2],
    moved: &'static str,
    to: u32,
}

const FROM_LOST: Scene = Scene {
    owners: [1, 0],
    moved: "a:",
    to: 2,
};
const TO_LOST: Scene = Scene {
    owners: [2, 0],
    moved: "a:",
    to: 1,
};
const BELOW_LOST: Scene = Scene {
    owners: [1, 1],
    moved: "a:b",
    to: 2,
};

/// How far the move has got when the group is lost.
#[derive(Clone, Copy, Debug)]
enum Moment {
    Decided,
    Copying,
    Frozen,
    Committed,
}

fn lost_during(scene: Scene, moment: Moment) -> World {
    lost_at_level(scene, moment, Level::CURRENT)
}

fn lost_at_level(scene: Scene, moment: Moment, level: Level) -> World {
    let mut world = World::at_level(Chance::new(7), Faults::NONE, level);
    for (prefix, owner) in ["a:", "a:b"].into_iter().zip(scene.owners) {
        world.decide("_DELEGATE", prefix.as_bytes(), Some(owner));
        world.settle();
    }
    world.write(b"a:1");
    world.write(b"a:b1");
    let moved = scene.moved.as_bytes();
    let (from, to) = (world.owner_of(moved).unwrap(), scene.to as usize);
    world.decide("_MOVE", moved, Some(scene.to));
    let is_reached = |world: &World| match moment {
        Moment::Decided => true,
        Moment::Copying => domain(world, to, moved).arriving.is_some(),
        Moment::Frozen => domain(world, from, moved).owned.unwrap().is_frozen(),
        Moment::Committed => domain(world, to, moved).owned.is_some(),
    };
    while !is_reached(&world) {
        world.drive();
    }
    world.fan_out();
    world.lose(1);
    world
}

fn domain(world: &World, group: usize, prefix: &[u8]) -> Domain {
    let authority = &world.groups[group][0].authority;
    authority.domain(prefix).copied().unwrap_or_default()
}

fn command(world: &mut World, group: u32, line: &str) -> Answer {
    let words = Vec::from_iter(line.split(' ').map(|it| it.as_bytes().to_vec()));
    world.execute(GroupId(group), &words)
}

fn drive_on(world: &mut World) {
    for _ in 0..ROUNDS {
        if world.is_settled() {
            return;
        }
        world.drive();
        world.check();
    }
}

/// Gives the order. `arrives` runs before each step that changes something, and says if it is taken.
fn order_with(world: &mut World, arrives: impl FnMut(&mut World) -> bool) -> Result<(), Failure> {
    order_for(world, b"a:", arrives).map(drop)
}

fn order_for(
    world: &mut World,
    prefix: &[u8],
    mut arrives: impl FnMut(&mut World) -> bool,
) -> Result<ReclaimPlan, Failure> {
    let mut claims = world.claims();
    claims.retain(|name, _| name.starts_with(prefix));
    let mut ask = |group: GroupId, order: &[Vec<u8>]| {
        let is_read = matches!(order[0].as_slice(), b"_HELD" | b"_STATUS" | b"_RANGES");
        if !is_read && !arrives(world) {
            return World::no_answer();
        }
        let answer = world.ask(group, order);
        world.check();
        answer
    };
    let groups = (0..GROUPS as u32).map(GroupId).collect();
    let mut reclaim = Reclaim::new(&mut ask, groups);
    let plan = reclaim.plan(prefix, ROOT_GROUP, &claims)?;
    reclaim.carry_out(&plan, 1024).map(|()| plan)
}

fn interrupt_after(world: &mut World, steps: usize) {
    let mut left = 0..steps;
    let _ = order_with(world, |_| left.next().is_some());
    drive_on(world);
}

fn come_back(world: &mut World) {
    world.bring_back();
    drive_on(world);
    world.write(b"a:2");
    world.write(b"a:b2");
}

fn finish(world: &mut World) {
    order_with(world, |_| true).unwrap();
    world.settle();
    world.check_all_keys();
}

fn names_the_way_out(world: &World) -> bool {
    world
        .ends
        .iter()
        .any(|it| it.contains("see PREFIX RECLAIM"))
}

fn after_each_interruption(go_on: impl Fn(&mut World)) {
    use Moment::{Committed, Copying, Decided, Frozen};
    for scene in [FROM_LOST, TO_LOST, BELOW_LOST] {
        for moment in [Decided, Copying, Frozen, Committed] {
            // No first order has more than three steps.
            for steps in 1..3 {
                println!("{scene:?}, {moment:?}, after {steps} steps");
                let mut world = lost_during(scene, moment);
                interrupt_after(&mut world, steps);
                go_on(&mut world);
            }
        }
    }
}

#[test]
fn an_interrupted_order_can_be_finished_without_the_lost_group() {
    after_each_interruption(|world| {
        order_with(world, |_| true).unwrap();
        world.reclaim_all();
        world.settle();
        come_back(world);
        world.settle();
        world.check_all_keys();
    });
}

#[test]
fn an_interrupted_order_can_be_finished_after_the_lost_group_has_returned() {
    for steps in 0..4 {
        println!("the second order takes {steps} steps");
        after_each_interruption(|world| {
            come_back(world);
            interrupt_after(world, steps);
            finish(world);
        });
    }
}

#[test]
fn a_move_that_an_order_has_stopped_names_the_way_out_and_can_be_ordered_again() {
    for scene in [FROM_LOST, TO_LOST] {
        let mut world = lost_during(scene, Moment::Copying);
        interrupt_after(&mut world, 1);
        come_back(&mut world);
        assert!(names_the_way_out(&world), "{}", world.describe());
        finish(&mut world);
        assert_eq!(world.owner_of(b"a:2"), Some(1));
        world.decide("_MOVE", b"a:", Some(2));
        world.settle();
        assert_eq!(world.owner_of(b"a:2"), Some(2));
        world.check_all_keys();
    }
}

#[test]
fn a_prefix_that_moves_before_its_group_learns_of_the_order_is_recorded_with_its_keys() {
    let mut world = lost_during(BELOW_LOST, Moment::Decided);
    interrupt_after(&mut world, 1);
    let mut source = Source::new(GroupId(1), NodeId(10), b"a:b").in_one_message();
    let mut answer = None;
    while let Step::Ask { group, command } = source.next(&world.groups[1][0], answer.take()) {
        answer = Some(world.execute(group, &command));
    }
    come_back(&mut world);
    finish(&mut world);
    assert_eq!(world.owner_of(b"a:b2"), Some(2));
}

/// The heir of [`TO_LOST`] runs these commands and freezes, between the plan and the first step.
fn freeze_after_the_plan(mut world: World, lines: &[&str]) {
    let mut lines = lines.iter().copied().chain(["_FREEZE a: 3 1"]);
    let arrives = |world: &mut World| lines.all(|it| command(world, 2, it).is_ok());
    order_with(&mut world, arrives).unwrap();
    come_back(&mut world);
    world.settle();
    world.check_all_keys();
}

#[test]
fn an_heir_that_freezes_after_the_plan_keeps_its_delegations() {
    for level in [Level::V7, Level::CURRENT] {
        freeze_after_the_plan(lost_at_level(TO_LOST, Moment::Copying, level), &[]);
    }
}

#[test]
fn a_prefix_that_the_heir_creates_or_drops_after_the_plan_keeps_its_keys() {
    let create = ["_DELEGATE a:1 2", "_SORT 100"];
    freeze_after_the_plan(lost_during(TO_LOST, Moment::Copying), &create);
    let mut world = lost_during(TO_LOST, Moment::Copying);
    for line in create {
        command(&mut world, 2, line).unwrap();
    }
    freeze_after_the_plan(world, &["_DROP a:1"]);
}

#[test]
fn an_heir_that_completes_its_move_after_the_plan_does_not_begin_empty() {
    let owners = [0, 0];
    let mut world = lost_during(Scene { owners, ..TO_LOST }, Moment::Copying);
    let arrives = |world: &mut World| {
        world.bring_back();
        world.settle();
        true
    };
    let failure = order_with(&mut world, arrives).unwrap_err();
    assert_eq!(failure.code(), ErrorCode::TryAgain);
    world.check_all_keys();
}

#[test]
fn a_barred_move_does_not_hinder_a_later_order() {
    let mut world = lost_during(BELOW_LOST, Moment::Copying);
    order_with(&mut world, |_| true).unwrap();
    come_back(&mut world);
    // The group that has barred the move gets the record of `a:b`, and so knows that it is over.
    world.decide("_MOVE", b"a:b", Some(1));
    world.settle();
    world.decide("_MOVE", b"a:", Some(2));
    world.settle();
    world.decide("_MOVE", b"a:b", Some(0));
    let epoch = domain(&world, 1, b"a:b").owned.unwrap().epoch + 1;
    command(&mut world, 0, &format!("_ABORT a:b {epoch} {}", u64::MAX)).unwrap();
    finish(&mut world);
}

/// The child `a:b:` is about to move from group 2 to the lost group.
fn with_a_moving_child() -> World {
    let mut world = World::new(Chance::new(7), Faults::NONE);
    world.decide("_DELEGATE", b"a:", Some(0));
    world.settle();
    for line in ["_EACH a: 1 :", "_DIVIDE a: 100", "_CLAIM a:b: 2 0"] {
        command(&mut world, 0, line).unwrap();
    }
    world.settle();
    world.write(b"a:b:1");
    assert_eq!(world.owner_of(b"a:b:1"), Some(2));
    world.decide("_MOVE", b"a:b:", Some(1));
    world.lose(1);
    drive_on(&mut world);
    world
}

#[test]
fn a_child_that_is_being_founded_in_a_living_group_is_not_reclaimed() {
    let mut world = with_a_moving_child();
    command(&mut world, 0, "_CLAIM a:c: 2 0").unwrap();
    order_with(&mut world, |_| true).unwrap();
    world.settle();
    assert_eq!(world.owner_of(b"a:c:1"), Some(2));
}

#[test]
fn a_half_reclaimed_child_keeps_its_keys_when_its_destination_returns() {
    let mut world = with_a_moving_child();
    interrupt_after(&mut world, 1);
    assert!(names_the_way_out(&world), "{}", world.describe());
    let home = command(&mut world, 0, "_HOMEOF a:b:");
    assert_eq!(home, Ok(Reply::Simple("2".to_owned())));
    let Ok(Reply::Integer(floor)) = command(&mut world, 0, "_FLOOROF a: 1") else {
        panic!("the owner of the parent has no floor");
    };
    command(&mut world, 1, &format!("_FLOOR a: {floor}")).unwrap();
    come_back(&mut world);
    finish(&mut world);
    assert_eq!(world.owner_of(b"a:b:1"), Some(1));
}

/// `a:b` is being dropped, and its first range is to follow that of `a:` to the lost group.
fn lost_during_a_drop_below_a_spread_prefix() -> World {
    let mut world = World::new(Chance::new(7), Faults::NONE);
    for line in ["_DELEGATE a: 0", "_DELEGATE a:b 0", "_SPREAD a:"] {
        command(&mut world, 0, line).unwrap();
    }
    world.decide("_MOVE", &SlotRange(0).name(b"a:"), Some(1));
    world.settle();
    world.lose(1);
    for line in ["_DROP a:b", "_RESHAPE a:b 1", "_RESHAPE a:b 1"] {
        command(&mut world, 0, line).unwrap();
    }
    assert!(is_drop_stuck(&world));
    world
}

fn is_drop_stuck(world: &World) -> bool {
    let record = domain(world, 0, &SlotRange(0).name(b"a:b")).delegated;
    record.is_some_and(|it| it.moving.is_some())
}

fn advance_drop(world: &mut World) -> bool {
    command(world, 0, "_RESHAPE a:b 1").is_ok()
}

#[test]
fn one_order_ends_the_moves_that_a_drop_starts_meanwhile() {
    let mut world = lost_during_a_drop_below_a_spread_prefix();
    order_with(&mut world, advance_drop).unwrap();
    assert!(advance_drop(&mut world));
    assert!(domain(&world, 0, b"a:b").is_empty());
}

#[test]
fn a_repeated_order_names_the_prefix_below_whose_ranges_are_stuck() {
    let mut world = lost_during_a_drop_below_a_spread_prefix();
    let mut left = 0..2;
    order_with(&mut world, |it| advance_drop(it) && left.next().is_some()).unwrap_err();
    let plan = order_for(&mut world, b"a:", advance_drop).unwrap();
    assert_eq!(plan.stuck_below, Some((b"a:b".to_vec(), GroupId(1))));
    order_for(&mut world, b"a:b", advance_drop).unwrap();
    assert!(!is_drop_stuck(&world));
}

#[test]
fn an_order_fails_if_the_prefix_above_keeps_drawing_ranges_to_the_lost_group() {
    let mut world = lost_during_a_drop_below_a_spread_prefix();
    let mut ask = |group: GroupId, order: &[Vec<u8>]| {
        advance_drop(&mut world);
        world.ask(group, order)
    };
    let mut reclaim = Reclaim::new(&mut ask, vec![ROOT_GROUP, GroupId(1)]);
    let plan = reclaim.plan(b"a:b", ROOT_GROUP, &[].into()).unwrap();
    let text = reclaim.carry_out(&plan, 1024).unwrap_err().to_string();
    assert!(text.contains("the spread prefix above it"), "{text}");
}

#[test]
fn an_order_for_a_dropped_prefix_names_the_one_above_before_any_move_restarts() {
    let mut on_its_way = World::new(Chance::new(7), Faults::NONE);
    for (prefix, home) in [("a:b", 2), ("a", 0)] {
        on_its_way.decide("_DELEGATE", prefix.as_bytes(), Some(home));
        on_its_way.settle();
        command(&mut on_its_way, home, &format!("_SPREAD {prefix}")).unwrap();
        on_its_way.decide("_MOVE", &SlotRange(0).name(prefix.as_bytes()), Some(1));
        on_its_way.settle();
    }
    on_its_way.lose(1);
    command(&mut on_its_way, 0, "_DROP a:b").unwrap();
    let arrived = lost_during_a_drop_below_a_spread_prefix();
    for (mut world, above) in [(on_its_way, "a"), (arrived, "a:")] {
        let failure = order_for(&mut world, b"a:b", |_| true).unwrap_err();
        let advice = format!("PREFIX RECLAIM \"{above}\"");
        assert!(failure.to_string().ends_with(&advice), "{failure}");
        order_for(&mut world, above.as_bytes(), |_| true).unwrap();
        assert!(advance_drop(&mut world) && !is_drop_stuck(&world));
    }
}

#[test]
fn a_prefix_that_its_group_has_deleted_with_the_parent_is_missing_until_the_next_order() {
    let is_found = |world: &mut World| {
        let mut ask = |group: GroupId, order: &[Vec<u8>]| world.ask(group, order);
        is_missing(&mut ask, b"a:b", GroupId(1), ROOT_GROUP)
    };
    let mut world = lost_during(
        Scene {
            to: 1,
            ..BELOW_LOST
        },
        Moment::Decided,
    );
    interrupt_after(&mut world, 1);
    assert!(!is_found(&mut world));
    come_back(&mut world);
    assert!(is_found(&mut world), "{}", world.describe());
    world.decide("_MOVE", b"a:b", Some(2));
    assert!(is_found(&mut world));
    finish(&mut world);
    assert!(!is_found(&mut world));
}

#[test]
fn no_prefix_seems_missing_during_moves_whatever_the_directory_says() {
    for faults in [Faults::NONE, Faults::STALLS, Faults::ALL] {
        let mut world = World::new(Chance::new(7), faults);
        for _ in 0..1000 {
            let name = *world.chance.pick(&PREFIXES);
            let [owner, decider] = [GROUPS; 2].map(|it| GroupId(world.chance.below(it) as u32));
            let mut ask = |group: GroupId, order: &[Vec<u8>]| {
                for _ in 0..world.chance.below(20) {
                    world.step();
                }
                world.execute(group, order)
            };
            let is_found = is_missing(&mut ask, name, owner, decider);
            assert!(!is_found, "{name:?}: {}", world.describe());
        }
    }
}
