//! Uploads of a model log. Each entry increments a counter, so a restore shows how many it has.

mod audits;
mod bucket;
mod clock_errors;
mod copies;
mod losses;
mod node_heads;
mod sharing;
mod simulation;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bailiwick_frame::RequestBuf;
use bailiwick_keyspace::AccessPolicy;
use bailiwick_replication::log_tap::EntryRun;
use bailiwick_replication::{GroupId, Level, LogIndex};
use bailiwick_state_machine::commands::Counters;
use bailiwick_state_machine::state::{
    EntryHead, EntryWriter, Executor, FrozenState, Origin, State, moment_of,
};
use parking_lot::Mutex;

use crate::catalog::Catalog;
use crate::layout::{Head, StreamId, UploaderId, Users};
use crate::moment::Moment;
use crate::restore::{History, Watcher};
use crate::store::{MemoryStore, Store};
use crate::upload::{SnapshotJob, StreamSource, Upload, Uploaders};
use crate::writer::SnapshotSource;
use crate::{Error, Repository, retention, verify};
use bucket::FailingStore;

const KEEP: Duration = Duration::from_secs(40);

#[derive(Clone, Default)]
struct ModelLog {
    now_ms: i64,
    entries: Vec<Vec<u8>>,
    trimmed: u64,
    has_other_members: bool,
    held: EntryRun,
    /// The digest of the keys from each moment on.
    past: Vec<(i64, u64)>,
}

impl ModelLog {
    fn write(&mut self) {
        self.now_ms += 700;
        let (index, mut entry) = (self.entries.len() as u64 + 1, Vec::new());
        let head = EntryHead {
            level: Level::CURRENT,
            time_ms: self.now_ms,
            seed: 0,
        };
        let mut writer = EntryWriter::new(&mut entry, head);
        let mut proposal = writer.proposal(Origin::default(), index, index - 1);
        if index == 1 {
            proposal.genesis(1, 7, GroupId(0));
        }
        let amount = self.now_ms.to_string();
        proposal.command(
            0,
            RequestBuf::of(["INCRBY", "sum", &amount].map(str::as_bytes)).get(0),
        );
        proposal.finish();
        self.entries.push(entry);
        self.past.push((self.now_ms, self.state().digest_of_keys()));
    }

    fn state(&self) -> State {
        let (mut state, counters) = (State::empty(), Counters::default());
        for (index, entry) in (1..).map(LogIndex).zip(&self.entries) {
            Executor::default()
                .replay(&mut state, index, entry, AccessPolicy::default(), &counters)
                .unwrap();
        }
        state
    }

    fn digest_at(&self, at: Moment) -> u64 {
        self.past.iter().rfind(|it| it.0 <= at.0).unwrap().1
    }
}

impl StreamSource for ModelLog {
    fn seal(&mut self, at_least: Moment) -> Result<Head, Error> {
        self.now_ms = at_least.0.max(self.now_ms + 1);
        let (index, time_ms) = (
            self.entries.len() as u64,
            moment_of(self.entries.last().unwrap()),
        );
        Ok(Head {
            database: 1,
            index,
            time_ms,
            sealed: Moment(self.now_ms),
            ..Head::default()
        })
    }

    fn read(&mut self, index: u64) -> Option<&EntryRun> {
        self.held = EntryRun::new(index, Vec::new());
        for entry in self.entries.iter().skip(index as usize - 1).take(3) {
            self.held.push(moment_of(entry), &[entry]);
        }
        (index > self.trimmed).then_some(&self.held)
    }

    fn time_of(&mut self, index: u64) -> Option<i64> {
        (index > self.trimmed).then(|| Some(moment_of(self.entries.get(index as usize - 1)?)))?
    }

    fn has_other_members(&self) -> bool {
        self.has_other_members
    }

    fn snapshot(&self) -> SnapshotJob {
        let content = ModelContent(self.state(), Moment(self.now_ms));
        Box::new(|| Ok(Box::new(content)))
    }
}

struct ModelContent(State, Moment);

impl SnapshotSource for ModelContent {
    fn position(&self) -> (u64, u32) {
        (self.0.applied.0, Level::CURRENT.0.into())
    }

    fn read(&mut self, out: &mut Vec<u8>) -> Result<Option<Moment>, Error> {
        let mut writer = FrozenState::of(&self.0).into_writer();
        while writer
            .step(9, |block| io::Write::write_all(out, block))
            .unwrap()
        {}
        Ok(Some(self.1))
    }
}

impl Watcher for () {
    fn read(&mut self, _: usize, _: usize, _: Option<f64>) {}
    fn avoided(&mut self, _: &Error) {}
}

/// A node that trusts only uploads from its own directory.
struct ModelDirectory(u64);

impl Uploaders for ModelDirectory {
    fn own(&self) -> UploaderId {
        UploaderId {
            directory: self.0,
            name: self.0.to_string(),
            ..UploaderId::default()
        }
    }

    fn knows(&self, uploader: Option<&UploaderId>) -> bool {
        uploader.is_some_and(|it| it.directory == self.0)
    }
}

struct World {
    store: Arc<FailingStore>,
    repository: Repository,
    log: ModelLog,
}

impl World {
    fn new() -> Self {
        let (store, mut log) = (Arc::<FailingStore>::default(), ModelLog::default());
        log.write();
        Self {
            repository: Repository::on(store.clone(), "test", None),
            store,
            log,
        }
    }

    fn upload(&self) -> Upload {
        self.upload_from(0)
    }

    fn upload_from(&self, directory: u64) -> Upload {
        let uploaders = Arc::new(ModelDirectory(directory));
        Upload::new(
            self.repository.clone(),
            StreamId::ROOT,
            Arc::new(|| Ok(())),
            uploaders,
        )
    }

    fn advance(&mut self, upload: &mut Upload) -> bool {
        let outcome = upload.advance(&mut self.log, &|| Some(Users::new().into()), KEEP);
        upload.await_snapshot();
        outcome.is_ok()
    }

    fn catalog(&self) -> Result<Catalog, Error> {
        Catalog::read(std::slice::from_ref(&self.repository))
    }
}

fn digest_at(catalog: &Catalog, at: Moment) -> Result<u64, Error> {
    catalog
        .group(GroupId(0), at, &mut ())
        .map(|it| it.0.digest_of_keys())
}

#[test]
fn no_damaged_object_is_restored_and_verify_knows_what_is_left() {
    let mut world = World::new();
    let mut upload = world.upload();
    for _ in 0..20 {
        (0..4).for_each(|_| world.log.write());
        assert!(world.advance(&mut upload));
    }
    let objects = world.store.objects.0.lock().clone();
    for (name, is_removed) in objects
        .keys()
        .filter(|it| it.starts_with("group"))
        .flat_map(|it| [(it, true), (it, false)])
    {
        let mut changed = objects.clone();
        changed.get_mut(name).unwrap().pop();
        changed.retain(|it, _| !is_removed || it != name);
        *world.store.objects.0.lock() = changed;
        let catalog = world.catalog().unwrap();
        let found = verify::verify(&catalog, &mut ()).unwrap();
        // One snapshot of several that is gone as a whole looks as if it had never been taken.
        assert_eq!(
            found.damage.is_empty(),
            is_removed && name.contains("snapshots"),
            "{name}"
        );
        for at in (700..world.log.now_ms).step_by(1900).map(Moment) {
            match digest_at(&catalog, at) {
                Ok(digest) => assert_eq!(digest, world.log.digest_at(at), "{name}"),
                Err(_) => assert!(
                    !found.spans[&StreamId::ROOT]
                        .iter()
                        .any(|it| it.contains(&at)),
                    "{name}"
                ),
            }
        }
    }
}

/// A log whose user gets another password just before each seal.
struct ChangingUser<'a>(&'a mut ModelLog, &'a Mutex<Users>);

impl StreamSource for ChangingUser<'_> {
    fn seal(&mut self, at_least: Moment) -> Result<Head, Error> {
        let password = self.0.now_ms.to_string();
        self.1.lock().insert("app".to_owned(), password);
        self.0.seal(at_least)
    }

    fn read(&mut self, index: u64) -> Option<&EntryRun> {
        self.0.read(index)
    }

    fn time_of(&mut self, index: u64) -> Option<i64> {
        self.0.time_of(index)
    }

    fn has_other_members(&self) -> bool {
        self.0.has_other_members()
    }

    fn snapshot(&self) -> SnapshotJob {
        self.0.snapshot()
    }
}

#[test]
fn a_sealed_moment_has_all_earlier_changes_of_users() {
    let (mut world, users) = (World::new(), Mutex::default());
    let mut upload = world.upload();
    for _ in 0..3 {
        world.log.write();
        let source = &mut ChangingUser(&mut world.log, &users);
        let read_users = || Some(users.lock().clone().into());
        upload.advance(source, &read_users, KEEP).unwrap();
        upload.await_snapshot();
        let restored = world.catalog().unwrap().users(Moment(world.log.now_ms));
        assert_eq!(restored.unwrap(), *users.lock());
    }
}

#[test]
fn lost_users_are_never_replaced_by_those_of_another_moment() {
    let (mut world, mut past) = (World::new(), Vec::new());
    for round in 0..4 {
        let users = Users::from([("app".to_owned(), round.to_string())]);
        world.log.write();
        world
            .upload()
            .advance(&mut world.log, &|| Some(users.clone().into()), KEEP)
            .unwrap();
        past.push((Moment(world.log.now_ms), users));
    }
    let objects = world.store.objects.0.lock().clone();
    let names = Vec::from_iter(objects.keys().filter(|it| !it.starts_with("group")));
    assert_eq!(names.len(), 5);
    for lost in 0..1 << names.len() {
        let mut left = objects.clone();
        for at in (0..names.len()).filter(|at| lost >> at & 1 == 1) {
            left.remove(names[at]);
        }
        *world.store.objects.0.lock() = left;
        let catalog = world.catalog().unwrap();
        let found = verify::verify(&catalog, &mut ()).unwrap();
        assert_eq!(found.damage.is_empty(), lost == 0, "{lost:b}");
        for (at, users) in &past {
            assert!(
                catalog.users(*at).map_or(lost != 0, |it| it == *users),
                "{lost:b}"
            );
        }
    }
}

#[test]
fn a_new_member_leaves_a_gap_only_if_no_other_one_uploads_the_log() {
    for is_helped in [false, true] {
        let mut world = World::new();
        world.log.has_other_members = true;
        let [mut old, mut new] = [world.upload(), world.upload()];
        assert!(world.advance(&mut old));
        (0..3).for_each(|_| world.log.write());
        world.log.trimmed = 3;
        for _ in 0..30 {
            world.log.now_ms += 10_000;
            new.expect_other_member();
            assert!(!world.advance(&mut new));
        }
        if is_helped {
            world.log.trimmed = 0;
            assert!(world.advance(&mut old));
            world.log.trimmed = 3;
        } else {
            assert!((1..10).all(|_| !world.advance(&mut new)));
        }
        assert!(world.advance(&mut new) && world.advance(&mut new));
        let spans = &world.catalog().unwrap().spans()[&StreamId::ROOT];
        assert_eq!(spans.len(), if is_helped { 1 } else { 2 });
    }
}

#[test]
fn pruning_bounds_a_backup_and_spares_one_that_has_stopped() {
    let mut world = World::new();
    let mut upload = world.upload();
    for _ in 0..200 {
        world.log.write();
        assert!(world.advance(&mut upload));
    }
    let last = upload.safe().unwrap();
    retention::prune(&world.catalog().unwrap(), &[StreamId::ROOT], Moment::END).unwrap();
    assert!(world.store.objects.0.lock().len() < 40);
    assert_eq!(
        digest_at(&world.catalog().unwrap(), last),
        Ok(world.log.digest_at(last))
    );
}
