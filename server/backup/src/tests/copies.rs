//! A node and a copy of it, which upload to the same target.

use super::*;
use crate::fork::Fork;

struct ModelNode {
    log: ModelLog,
    upload: Upload,
}

impl ModelNode {
    fn copy_of(log: &ModelLog, world: &World, directory: u64) -> Self {
        let log = ModelLog {
            now_ms: log.now_ms,
            entries: log.entries.clone(),
            past: log.past.clone(),
            ..ModelLog::default()
        };
        Self {
            log,
            upload: world.upload_from(directory),
        }
    }

    fn round(&mut self, now_ms: i64, writes: bool) -> Result<u64, Error> {
        self.log.now_ms = now_ms;
        if writes {
            self.log.write();
        }
        let outcome = self
            .upload
            .advance(&mut self.log, &|| Some(Users::new().into()), KEEP);
        self.upload.await_snapshot();
        outcome
    }

    #[track_caller]
    fn assert_restored(&self, world: &World, at: Moment) {
        assert_eq!(
            digest_at(&world.catalog().unwrap(), at),
            Ok(self.log.digest_at(at))
        );
    }
}

fn original_and_copy(world: &World) -> [ModelNode; 2] {
    let mut original = ModelNode::copy_of(&world.log, world, 1);
    original.round(1000, true).unwrap();
    let copy = ModelNode::copy_of(&original.log, world, 2);
    [original, copy]
}

fn forks(world: &World) -> Vec<Fork> {
    world.catalog().unwrap().forks
}

#[test]
fn a_copy_writes_nothing_until_the_original_is_gone_and_then_both_histories_are_named() {
    for is_busy in [false, true] {
        let world = World::new();
        let [mut original, mut copy] = original_and_copy(&world);
        for second in 2..40 {
            original.round(second * 1000, is_busy).unwrap();
            let before = world.repository.written_bytes();
            let outcome = copy.round(second * 1000 + 50, true);
            assert_eq!(outcome.is_err(), second >= 4, "{second}: {outcome:?}");
            assert_eq!(world.repository.written_bytes(), before);
        }
        for second in 40..60 {
            let outcome = copy.round(second * 1000, true);
            assert_eq!(outcome.is_ok(), second >= 55, "{second}: {outcome:?}");
        }
        let [fork] = &forks(&world)[..] else {
            panic!("{:?}", forks(&world));
        };
        assert_eq!([&fork.earlier, &fork.later], ["1", "2"]);
        assert_eq!(Some(fork.until), original.upload.safe());
        original.assert_restored(&world, fork.until);
        copy.assert_restored(&world, copy.upload.safe().unwrap());
        retention::prune(&world.catalog().unwrap(), &[StreamId::ROOT], Moment::END).unwrap();
        assert_eq!(forks(&world), []);
    }
}

#[test]
fn a_moved_directory_is_no_fork_unless_the_original_comes_back() {
    for is_shut_down in [false, true] {
        let world = World::new();
        let [mut original, mut copy] = original_and_copy(&world);
        original
            .upload
            .set_schedule(Duration::from_secs(1), is_shut_down);
        original.round(2000, false).unwrap();
        for second in 3..15 {
            copy.round(second * 1000, true).unwrap();
        }
        assert_eq!(forks(&world), []);
        let generations = world.catalog().unwrap().generations(StreamId::ROOT).len();
        assert_eq!(generations, if is_shut_down { 1 } else { 2 });
        for second in 15..20 {
            let outcome = original.round(second * 1000 - 50, true);
            assert_eq!(outcome.is_err(), second >= 17, "{second}: {outcome:?}");
            copy.round(second * 1000, true).unwrap();
        }
        original.assert_restored(&world, forks(&world)[0].until);
        copy.assert_restored(&world, copy.upload.safe().unwrap());
    }
}

#[test]
fn a_copy_with_a_young_log_leaves_the_earlier_moments_to_the_original() {
    let world = World::new();
    let [mut original, mut copy] = original_and_copy(&world);
    copy.log.write();
    original.round(5000, false).unwrap();
    for second in 6..15 {
        copy.round(second * 1000, false).unwrap();
    }
    original.assert_restored(&world, original.upload.safe().unwrap());
    copy.assert_restored(&world, copy.upload.safe().unwrap());
}

/// Each reboot gives the directory another id. The power cut takes `lost` entries.
fn rebooted_three_times(world: &World, lost: usize) -> ModelNode {
    let mut node = ModelNode::copy_of(&world.log, world, 1);
    node.log.trimmed = 1;
    for second in 1..60 {
        if second % 15 == 0 {
            node = ModelNode::copy_of(&node.log, world, second as u64);
            node.log.trimmed = 1;
            node.log.entries.truncate(node.log.entries.len() - lost);
            node.log
                .past
                .push((node.log.now_ms + 1, node.log.state().digest_of_keys()));
        }
        node.round(second * 1000, true).unwrap();
    }
    node
}

#[test]
fn reboots_leave_no_gap_and_pruning_keeps_what_a_reference_needs() {
    for lost in [0, 2] {
        let world = World::new();
        let node = rebooted_three_times(&world, lost);
        for limit in (2000..59_000).step_by(4000) {
            retention::prune(&world.catalog().unwrap(), &[StreamId::ROOT], Moment(limit)).unwrap();
            let found = verify::verify(&world.catalog().unwrap(), &mut ()).unwrap();
            assert_eq!(found.damage, []);
            assert_eq!(found.spans[&StreamId::ROOT].len(), 1, "{:?}", found.spans);
            for at in (limit..59_000).step_by(1000) {
                node.assert_restored(&world, Moment(at));
            }
        }
        assert_eq!(
            world.catalog().unwrap().generations(StreamId::ROOT).len(),
            1
        );
    }
}

#[test]
fn a_reference_to_objects_that_are_gone_restores_nothing() {
    for folder in ["head", "snapshots", "log", ""] {
        let world = World::new();
        let node = rebooted_three_times(&world, 0);
        let gone = world.catalog().unwrap().generations(StreamId::ROOT)[0].name(folder);
        world
            .store
            .objects
            .0
            .lock()
            .retain(|name, _| !name.starts_with(&gone));
        let (catalog, at) = (world.catalog().unwrap(), Moment(17_000));
        match digest_at(&catalog, at) {
            Ok(digest) => assert_eq!((folder, digest), ("head", node.log.digest_at(at))),
            Err(error) => assert!(error.is_damage(), "{error}"),
        }
        assert_ne!(verify::verify(&catalog, &mut ()).unwrap().damage, []);
        node.assert_restored(&world, Moment(25_000));
    }
}

#[test]
fn a_reference_is_not_combined_with_the_former_history_of_another_stream() {
    let world = World::new();
    let node = rebooted_three_times(&world, 0);
    let fork = Fork {
        stream: StreamId::Group(1),
        title: String::new(),
        earlier: String::new(),
        until: Moment(16_000),
        lead_ms: 0,
        later: String::new(),
    };
    fork.write(&world.repository).unwrap();
    let refused = digest_at(&world.catalog().unwrap(), fork.until);
    assert!(matches!(refused, Err(Error::Uncovered(_))), "{refused:?}");
    node.assert_restored(&world, Moment(16_001));
}

#[test]
fn a_fork_is_kept_as_long_as_a_later_one() {
    let world = World::new();
    rebooted_three_times(&world, 2);
    let all = forks(&world);
    retention::prune(&world.catalog().unwrap(), &[StreamId::ROOT], all[1].until).unwrap();
    assert_eq!(forks(&world), all);
}
