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
            .advance(&mut self.log, Some(&Users::new()), KEEP);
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
