//! [`BackupCheck`]: finds out whether the target still has what a restore of the latest moment needs.
//!
//! Parts and log are checked by their names, and read only if a scan has made them suspect.
//! `verify` reads them all.
//!
//! *Invariant: once a generation is found damaged, only a check that passes makes it safe again.*

use std::collections::BTreeSet;
use std::time::Duration;

use bailiwick_runtime::Task;
use bailiwick_runtime::threads::JoinHandle;
use serde::{Deserialize, Serialize};

use super::{Current, threads};
use crate::error::Error;
use crate::generation::Generation;
use crate::layout::{Head, Manifest, NodeHead, SnapshotName, USERS, Users, UsersName};
use crate::moment::Moment;
use crate::repository::Repository;
use crate::writer::GenerationWriter;

/// A second uploader, or the cache of a file system, may show a head that is this much older.
const HEAD_LAG: Duration = Duration::from_secs(90);

/// A head that a node has written, which any other node must find in the same target.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct WrittenHead {
    pub(super) folder: String,
    pub(super) sealed: Moment,
    /// The name of the node head that has it, if it is not in its folder.
    pub(super) node_head: Option<String>,
}

impl WrittenHead {
    /// Whether a target has this head or a later one.
    ///
    /// # Errors
    /// The target fails, or the head is damaged or needs another key.
    pub fn is_in(&self, repository: &Repository) -> Result<bool, Error> {
        let head = match &self.node_head {
            Some(name) => repository
                .find_json::<NodeHead>(name)?
                .and_then(|mut it| it.remove(&self.folder)),
            None => repository.find_json::<Head>(&format!("{}/head", self.folder))?,
        };
        Ok(head.is_some_and(|it| self.sealed.since(it.sealed) < HEAD_LAG))
    }
}

/// The checks of one generation. Requested ones run on a thread, so the log goes on meanwhile.
pub(super) struct BackupCheck {
    pub(super) is_requested: bool,
    /// True while it relies on objects of an earlier upload that this one has not looked for.
    pub(super) is_inherited: bool,
    /// What keeps the latest moment from being restored.
    pub(super) damage: Option<Error>,
    pub(super) running: Option<JoinHandle<Result<CheckOutcome, Error>>>,
    task: Task,
}

pub(super) struct CheckOutcome {
    damage: Option<Error>,
    lost_users: Option<Error>,
}

impl BackupCheck {
    pub(super) fn new() -> Self {
        Self {
            is_requested: false,
            is_inherited: false,
            damage: None,
            running: None,
            task: Task::new("backup-check"),
        }
    }
}

impl Current {
    /// Checks what was taken over, and returns what was lost. The round waits for that, since it could
    /// call the stream neither safe nor unsafe. `head` has been written.
    pub(super) fn check_inherited(&mut self, head: &Head) -> Result<Option<Error>, Error> {
        let outcome = run_check(&self.writer, head.index, head.users)?;
        (self.check.is_inherited, self.check.is_requested) = (false, false);
        Ok(self.note_check(outcome, head.sealed))
    }

    /// Starts a check if one is due. `head` has been written.
    pub(super) fn start_check(&mut self, head: &Head) {
        let has_base = self.snapshot.is_some() || self.is_branch;
        let check = &mut self.check;
        if !check.is_requested || !has_base || check.running.is_some() {
            return;
        }
        let (writer, index, users) = (self.writer.clone(), head.index, head.users);
        let run = move || run_check(&writer, index, users);
        check.running = threads::spawn_with_result("backup-check", run).ok();
        check.is_requested = check.running.is_none();
    }

    /// Takes the outcome of a check that has ended, starts the repair, and returns what was lost.
    pub(super) fn finish_check(&mut self, now: Moment) -> Option<Error> {
        let thread = self.check.running.take_if(|it| it.is_finished())?;
        let outcome = thread.join().expect("a panic ends the process");
        let Ok(outcome) = self.check.task.record(outcome) else {
            self.check.is_requested = true;
            return None;
        };
        self.note_check(outcome, now)
    }

    fn note_check(&mut self, outcome: CheckOutcome, now: Moment) -> Option<Error> {
        self.has_lost_users |= outcome.lost_users.is_some();
        if let Some(damage) = &outcome.damage {
            // A target that loses each snapshot must not keep the node busy with them.
            if self.check.damage.is_some() {
                self.failure = Some((now, damage.clone()));
            }
            // That makes a snapshot due, and a check after it.
            (self.snapshot, self.is_branch) = (None, false);
            self.check.is_requested = true;
        }
        self.check.damage.clone_from(&outcome.damage);
        outcome.damage.or(outcome.lost_users)
    }
}

/// What keeps the end of a generation from being restored.
pub(super) fn find_damage(generation: &Generation) -> Result<Option<Error>, Error> {
    let (repository, folder) = (generation.repository.clone(), generation.folder.clone());
    let writer = GenerationWriter { repository, folder };
    Ok(run_check(&writer, generation.head.index, Moment(0))?.damage)
}

fn run_check(writer: &GenerationWriter, index: u64, users: Moment) -> Result<CheckOutcome, Error> {
    let search = ObjectSearch {
        repository: &writer.repository,
    };
    Ok(CheckOutcome {
        damage: confirmed_damage(|| search.generation(writer.folder.clone(), index, u64::MAX))?,
        lost_users: confirmed_damage(|| search.users(users))?,
    })
}

/// Pruning may remove what a search is about to look for. It removes the manifest first, so the next
/// search starts from another one, and only real damage shows twice.
fn confirmed_damage(mut search: impl FnMut() -> Result<(), Error>) -> Result<Option<Error>, Error> {
    match search() {
        Err(first) if first.is_damage() => match search() {
            Err(second) if second == first => Ok(Some(first)),
            outcome => outcome.map(|()| None),
        },
        outcome => outcome.map(|()| None),
    }
}

struct ObjectSearch<'a> {
    repository: &'a Repository,
}

impl ObjectSearch<'_> {
    /// Looks for the newest snapshot up to `max_base`, and the log from there to `index`.
    fn generation(&self, folder: String, index: u64, max_base: u64) -> Result<(), Error> {
        let generation = Generation::read(self.repository, folder)?;
        let names = generation.snapshots.iter().rev();
        let names = Vec::from_iter(names.filter(|it| it.index <= max_base));
        let mut outcome = Err(self.missing(&generation.name("snapshots")));
        // The repair of an idle stream has the same index as the damaged snapshot.
        for name in names.iter().take_while(|it| it.index == names[0].index) {
            outcome = self.snapshot(&generation, **name).map(|()| name.index);
            if !outcome.as_ref().is_err_and(Error::is_damage) {
                break;
            }
        }
        self.log(&generation, outcome?, index)
    }

    fn snapshot(&self, generation: &Generation, name: SnapshotName) -> Result<(), Error> {
        self.rely_on(&generation.name(name))?;
        if name.is_reference {
            return self.generation(generation.referenced_folder(name)?, name.index, name.index);
        }
        let manifest: Manifest = self.repository.get_json(&generation.name(name))?;
        if manifest.parts == 0 {
            return Ok(());
        }
        let (folder, after) = (generation.name("parts"), format!("{:020}", name.index));
        let found = self.repository.list_after(&folder, &after)?;
        let found = BTreeSet::from_iter(found.iter().map(|it| format!("{folder}/{it}")));
        let mut parts = (0..manifest.parts).map(|it| generation.name(name.part(it)));
        parts.try_for_each(|it| match found.contains(&it) {
            true => self.rely_on(&it),
            false => Err(self.missing(&it)),
        })
    }

    fn log(&self, generation: &Generation, base: u64, index: u64) -> Result<(), Error> {
        if base >= index {
            return Ok(());
        }
        let (segments, mut next) = (generation.segments_after(base)?, base + 1);
        for segment in segments {
            if (segment.first..=segment.last).contains(&next) {
                self.rely_on(&generation.name(segment))?;
                next = segment.last.saturating_add(1);
            }
        }
        match next > index {
            true => Ok(()),
            false => Err(generation.missing_entry(next)),
        }
    }

    /// Looks for the users that a head names. Later ones of another uploader replace them.
    fn users(&self, named: Moment) -> Result<(), Error> {
        if named == Moment(0) {
            return Ok(());
        }
        let after = format!("{:020}", named.0 - 1);
        let names = self.repository.list_after(USERS, &after)?;
        let newest = names.iter().rev().find_map(|it| UsersName::parse(it));
        match newest.filter(|it| it.moment >= named) {
            Some(name) => {
                let name = name.to_string();
                self.repository.note_found(&name);
                self.repository.get_json::<Users>(&name).map(drop)
            }
            None => Err(self.missing(&format!("{USERS}/{:020}", named.0))),
        }
    }

    /// Has scans look for an object from now on.
    fn rely_on(&self, name: &str) -> Result<(), Error> {
        match self.repository.note_found(name) {
            true => self.repository.get(name).map(drop),
            false => Ok(()),
        }
    }

    fn missing(&self, name: &str) -> Error {
        self.repository.damage(name, "is missing")
    }
}
