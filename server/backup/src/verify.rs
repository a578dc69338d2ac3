//! Reads and replays all of a backup, to find the moments that are good.
//!
//! Three things are compared: the checksum of each object, the digests that leaders have logged, and
//! the keys of each snapshot with those that the snapshot and the log before it lead to.

use std::collections::BTreeMap;

use bailiwick_open::Archive;

use crate::catalog::{Catalog, Spans, union};
use crate::error::Error;
use crate::generation::Generation;
use crate::layout::{OWNER, StreamId};
use crate::moment::Moment;
use crate::restore::Watcher;
use crate::restore::replay::{GroupReplay, Replay, load_snapshot};

/// What a verification has found.
#[derive(Default)]
pub struct Findings {
    /// The good moments of each stream.
    pub spans: BTreeMap<StreamId, Spans>,
    pub damage: Vec<Error>,
    pub snapshots: u64,
    /// The snapshots that were compared with the log before them.
    pub compared: u64,
    pub entries: u64,
}

/// Verifies all streams. Scripts run again, so the thread needs their stack.
///
/// # Errors
/// A target fails.
pub fn verify(catalog: &Catalog, watcher: &mut dyn Watcher) -> Result<Findings, Error> {
    let mut findings = Findings::default();
    findings.damage.extend(catalog.damage().cloned());
    for id in catalog.spans().into_keys() {
        let mut good = Spans::new();
        for generation in catalog.generations(id) {
            good.extend(match id {
                StreamId::Group(_) => findings.walk::<GroupReplay>(generation, watcher)?,
                StreamId::Open { .. } => findings.walk::<Archive>(generation, watcher)?,
            });
        }
        findings.spans.insert(id, union(good.into_iter()));
    }
    if let Some(earliest) = catalog.earliest() {
        let later = catalog
            .user_objects()?
            .into_keys()
            .filter(|it| *it > earliest);
        for at in later.chain([earliest]) {
            findings.note(catalog.users(at))?;
        }
    }
    let generations = catalog.streams.values().flatten();
    let used = BTreeMap::from_iter(generations.map(|it| (it.repository.place(), &it.repository)));
    for repository in used.into_values() {
        findings.note(repository.get_json::<u64>(OWNER))?;
    }
    Ok(findings)
}

impl Findings {
    /// Replays a generation from each snapshot to the next, and returns its good moments.
    fn walk<R: Replay>(
        &mut self,
        generation: &Generation,
        watcher: &mut dyn Watcher,
    ) -> Result<Spans, Error> {
        let (mut good, head) = (Spans::new(), &generation.head);
        // What the log has led to, since which moment it is whole, and its latest moment.
        let mut run: Option<(R, Moment, Moment)> = None;
        // The log may not have reached a snapshot that has just been taken.
        let mut snapshots = generation
            .snapshots
            .iter()
            .filter(|it| it.index <= head.index)
            .peekable();
        while let Some(&name) = snapshots.next() {
            if let Some(loaded) = self.note(load_snapshot::<R>(generation, name, watcher))? {
                self.snapshots += 1;
                if let Some(expected) = run.as_ref().and_then(|it| it.0.digest()) {
                    self.compared += 1;
                    if loaded.digest() != Some(expected) {
                        let what = "has other keys than the log before it leads to";
                        self.damage
                            .push(generation.repository.damage(&generation.name(name), what));
                    }
                }
                let (from, latest) = run.map_or((generation.first_moment(name), Moment(0)), |it| {
                    (it.1, it.2)
                });
                run = Some((loaded, from, latest));
            }
            let Some((result, from, latest)) = &mut run else {
                continue;
            };
            let last = snapshots.peek().map_or(head.index, |it| it.index);
            let read = generation.read_log(
                name.index + 1..=last,
                Moment::END,
                &mut |index, moment, entry| {
                    watcher.read(entry.len(), result.apply(index, moment, entry)?, None);
                    *latest = moment.max(*latest);
                    self.entries += 1;
                    Ok(())
                },
            );
            if self.note(read)?.is_none() {
                // The entry that is lost may be of the same millisecond as the last good one.
                good.push(*from..=Moment(latest.0 - 1).min(head.sealed));
                run = None;
            }
        }
        good.extend(run.map(|it| it.1..=head.sealed));
        Ok(good)
    }

    fn note<T>(&mut self, outcome: Result<T, Error>) -> Result<Option<T>, Error> {
        match outcome {
            Err(error) if error.is_damage() => {
                if !self.damage.contains(&error) {
                    self.damage.push(error);
                }
                Ok(None)
            }
            outcome => outcome.map(Some),
        }
    }
}
