//! [`RetentionHold`]: keeps pruning away from what a tool is reading.
//!
//! A hold is an empty object at the top of a target, so a node can see and remove it whichever user
//! has written it. Its name has the time of its renewal by two clocks, either of which keeps it alive:
//! the reader's may be wrong, and the backup's jumps when stopped nodes start again.

use std::collections::BTreeMap;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use bailiwick_runtime::threads::{self, JoinHandle};

use crate::catalog::Catalog;
use crate::error::Error;
use crate::generation::Generation;
use crate::layout::{SnapshotName, numbers};
use crate::moment::Moment;
use crate::object::random;
use crate::repository::Repository;

const PREFIX: &str = "hold-";
const RENEW_EVERY: Duration = Duration::from_secs(10);
/// A hold that is not renewed lasts for `backup-keep`, within these bounds.
const MIN_LIFE: Duration = Duration::from_secs(30);
const MAX_LIFE: Duration = Duration::from_secs(600);

/// Renews a hold until it is dropped.
pub struct RetentionHold(Option<(mpsc::Sender<()>, JoinHandle<()>)>);

impl RetentionHold {
    /// Holds what a moment needs, or everything. Does nothing in a target that refuses writes.
    #[must_use]
    pub fn take(catalog: &Catalog, at: Option<Moment>, now: Moment) -> Self {
        let generations = || catalog.streams.values().flatten();
        // A snapshot that is still being written must not replace the one that the reader has chosen.
        let replaceable = |it: &Generation| base(it, at).filter(|name| name.index < it.head.index);
        let moments = generations().filter_map(replaceable).map(|it| it.moment);
        let from = moments.fold(at.unwrap_or_default(), Moment::min).0.max(0);
        let (began, id) = (Instant::now(), u32::from_le_bytes(random()));
        let clocks = [now, backup_time(catalog)];
        let name = move || {
            let elapsed_ms = began.elapsed().as_millis() as i64;
            let [own, backup] = clocks.map(|it| it.0.saturating_add(elapsed_ms));
            format!("{PREFIX}{from:020}-{own}-{backup}-{id}")
        };
        let used =
            BTreeMap::from_iter(generations().map(|it| (it.repository.place(), &it.repository)));
        let mut held = Vec::from_iter(used.into_values().map(|it| (it.clone(), None)));
        renew(&mut held, &name());
        let (sender, receiver) = mpsc::channel::<()>();
        let thread = threads::spawn("backup-hold", move || {
            while receiver.recv_timeout(RENEW_EVERY) == Err(RecvTimeoutError::Timeout) {
                renew(&mut held, &name());
            }
            for (repository, last) in held {
                release(&repository, last);
            }
        });
        Self(thread.ok().map(|it| (sender, it)))
    }
}

impl Drop for RetentionHold {
    fn drop(&mut self) {
        if let Some((sender, thread)) = self.0.take() {
            drop(sender);
            let _ = thread.join();
        }
    }
}

/// Whether pruning has removed what a moment needs, or anything, since the catalog was read.
#[must_use]
pub fn has_overtaken(catalog: &Catalog, at: Option<Moment>) -> bool {
    catalog.streams.values().flatten().any(|old| {
        // Pruning removes snapshots before their logs, and leaves nothing that looks damaged.
        base(old, at).is_some_and(|name| {
            let is_other = |it: &SnapshotName| (it.index, it.random) != (name.index, name.random);
            Generation::read(&old.repository, old.folder.clone())
                .is_ok_and(|new| new.damage.is_none() && new.snapshots.iter().all(is_other))
        })
    })
}

/// Lowers the limit of pruning to what is held, and removes the holds that have expired.
pub(super) fn lower_limit(catalog: &Catalog, mut limit: Moment) -> Result<Moment, Error> {
    let now = backup_time(catalog);
    let life = now.since(limit).clamp(MIN_LIFE, MAX_LIFE);
    let mut aliases = vec![now];
    for clocks in catalog.all_clocks() {
        aliases.extend(clocks.aliases(now));
    }
    let is_recent = |it: Moment| {
        aliases
            .iter()
            .any(|now| now.since(it).max(it.since(*now)) < life)
    };
    for repository in &catalog.repositories {
        for name in repository.list("")? {
            let Some(fields) = name.strip_prefix(PREFIX).and_then(numbers::<4>) else {
                continue;
            };
            let [from, own, backup, _] = fields.map(|it| Moment(it as i64));
            if is_recent(own) || is_recent(backup) {
                limit = limit.min(from);
            } else {
                release(repository, Some(name));
            }
        }
    }
    Ok(limit)
}

/// The snapshot from which a reader of this moment, or of everything, begins.
fn base(generation: &Generation, at: Option<Moment>) -> Option<SnapshotName> {
    let mut all = generation.snapshots.iter().copied();
    match at {
        Some(at) => all.rfind(|it| it.moment <= at && at <= generation.head.sealed),
        None => all.next(),
    }
}

fn backup_time(catalog: &Catalog) -> Moment {
    let generations = catalog.streams.values().flatten();
    generations
        .map(|it| it.head.sealed)
        .max()
        .unwrap_or_default()
}

pub(crate) fn renew(held: &mut [(Repository, Option<String>)], name: &str) {
    for (repository, last) in held {
        if repository.put(name, &[]).is_ok() {
            release(repository, last.replace(name.to_owned()));
        }
    }
}

fn release(repository: &Repository, name: Option<String>) {
    if let Some(name) = name {
        // If it stays, it expires.
        let _ = repository.delete_named(&[name]);
    }
}
