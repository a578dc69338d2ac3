//! [`Reading`]: what the tools that read a backup tell their user.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Instant;

use anyhow::{anyhow, ensure};
use bailiwick_backup::catalog::{Catalog, Spans};
use bailiwick_backup::layout::StreamId;
use bailiwick_backup::moment::{Moment, rough_span};
use bailiwick_backup::restore::{History, Image, Selection, Watcher, restore};
use bailiwick_backup::target::Target;
use bailiwick_backup::{Error as BackupError, Repository};
use bailiwick_control::open::OpenSettings;
use bailiwick_group::group::{NodeTier, ROOT_GROUP};
use bailiwick_services::backup::capture::CapturePlan;
use bailiwick_services::backup::read_key;
use bailiwick_settings::clock::now_ms;
use bailiwick_settings::config::BackupPlace;
use bailiwick_settings::system;
use bailiwick_state_machine::state::tier::Tier;
use tempfile::TempDir;

use super::Completion;
use super::progress::Progress;

/// The groups that are being loaded may take one part in this many of the memory that is left.
const MEMORY_SHARE: u64 = 3;
/// Number of moments that are tried in place of a torn one.
const MAX_CUTS: u32 = 12;
/// What the names of the directories for values begin with.
const SPILL_FOLDER: &str = "bailiwick-restore-";

/// The progress and the warnings of a run.
pub(super) struct Reading {
    pub(super) progress: Progress,
    /// A time by the clock that restored keys will expire by, and when it was read.
    clock: (Moment, Instant),
    bytes: u64,
    warnings: BTreeSet<String>,
    /// The directories of the values that did not fit into memory.
    spilled: Vec<(Weak<Tier>, TempDir)>,
}

/// The error for a backup whose streams have these spans, and no moment in common.
pub(super) fn no_common_moment(
    catalog: &Catalog,
    spans: &BTreeMap<StreamId, Spans>,
) -> anyhow::Error {
    let missing = spans.iter().filter(|it| it.1.is_empty());
    let missing =
        Vec::from_iter(missing.map(|it| format!("; nothing of {}", catalog.title(*it.0))));
    anyhow!(
        "there is no moment that all groups have in common{}. If regions or nodes have targets of \
         their own, name them all; restore --partial takes what is there",
        missing.concat()
    )
}

/// Words the age of a wall time. One in the future points to a wrong clock or time zone.
pub(super) fn age(wall: Moment, now: Moment) -> String {
    match wall.since(now).as_secs() {
        0 => format!("{} ago", rough_span(now.since(wall))),
        _ => format!(
            "{} ahead of this machine's clock",
            rough_span(wall.since(now))
        ),
    }
}

/// Takes the targets of a node, and its key unless there is one.
pub(super) fn take_targets(place: &mut BackupPlace, plan: &CapturePlan) -> anyhow::Result<()> {
    place.targets = Target::parse_list(&plan.targets).map_err(anyhow::Error::msg)?;
    if place.key_file.is_empty() {
        place.key_file.clone_from(&plan.key_file);
    }
    ensure!(
        !place.targets.is_empty(),
        "the node has no backup-to; name a directory or s3://bucket/path"
    );
    Ok(())
}

pub(super) fn open_targets(place: &BackupPlace) -> Result<Vec<Repository>, BackupError> {
    let key = read_key(&place.key_file)?;
    place
        .targets
        .iter()
        .map(|it| Repository::open(it, key.clone()))
        .collect()
}

impl Reading {
    pub(super) fn start() -> Self {
        Self {
            progress: Progress::start("read"),
            clock: (Moment(now_ms()), Instant::now()),
            bytes: 0,
            warnings: BTreeSet::new(),
            spilled: Vec::new(),
        }
    }

    /// Restores keys into memory.
    pub(super) fn restore(
        &mut self,
        history: &dyn History,
        at: Moment,
        prefix: &[u8],
        accepts_gaps: bool,
    ) -> Result<Image, BackupError> {
        let open_nodes = |record: &_| {
            let settings = OpenSettings::of(record).unwrap_or_default();
            (
                settings.nodes.iter().map(|it| it.id.0).collect(),
                settings.copies,
            )
        };
        let image = restore(
            history,
            &Selection {
                at,
                now: self.now(),
                prefix,
                accepts_gaps,
                open_nodes,
            },
            self,
        )?;
        image.gaps.iter().for_each(|it| self.warn(it));
        Ok(image)
    }

    /// Looks for a consistent moment before one that is [torn](BackupError::Torn), and words advice.
    pub(super) fn advise_on_tear(
        &mut self,
        history: &dyn History,
        mut at: Moment,
        mut since: Option<Moment>,
        prefix: &[u8],
    ) -> String {
        self.progress
            .say("looking for a moment at which the groups are consistent");
        for round in 0..MAX_CUTS {
            at = Moment(since.map_or(at.0 - (100 << (2 * round)), |it| it.min(at).0 - 1));
            match self.restore(history, at, prefix, false) {
                Ok(image) => {
                    return format!(
                        "The last consistent moment found is \"{}\"; --partial takes what is there",
                        image.at
                    );
                }
                Err(BackupError::Torn { since: earlier, .. }) => since = earlier,
                Err(_) => break,
            }
        }
        "No consistent moment was found; --partial takes what is there".to_owned()
    }

    /// It advances, or a backup that was waited for would seem to end in the future.
    pub(super) fn now(&self) -> Moment {
        let (time, read_at) = self.clock;
        Moment(time.0 + read_at.elapsed().as_millis() as i64)
    }

    pub(super) fn set_now(&mut self, now: Moment) {
        self.clock = (now, Instant::now());
    }

    /// Names something that is damaged or left out.
    pub(super) fn warn(&mut self, what: impl Display) {
        if self.warnings.insert(what.to_string()) {
            self.progress.say(&format!("warning: {what}"));
        }
    }

    /// Says what was done, and how long it took.
    pub(super) fn conclude(&mut self, what: &str) {
        self.progress.say(&format!(
            "{what} in {:.1} s",
            self.progress.elapsed().as_secs_f64()
        ));
    }

    pub(super) fn completion(&self) -> Completion {
        if self.warnings.is_empty() {
            Completion::Whole
        } else {
            Completion::Partial
        }
    }
}

/// Returns the place for temporary files. `/tmp` is often in memory.
pub(super) fn scratch_parent() -> PathBuf {
    std::env::var_os("TMPDIR").map_or_else(|| "/var/tmp".into(), PathBuf::from)
}

/// Creates a private directory for data that may not fit into memory.
pub(super) fn scratch_directory() -> std::io::Result<tempfile::TempDir> {
    static CLEANED: std::sync::Once = std::sync::Once::new();
    let parent = scratch_parent();
    CLEANED.call_once(|| remove_leftovers(&parent));
    tempfile::Builder::new()
        .prefix(SPILL_FOLDER)
        .permissions(Permissions::from_mode(0o700))
        .tempdir_in(parent)
}

impl Watcher for Reading {
    fn spare_bytes(&self) -> u64 {
        system::usable_memory_bytes().saturating_sub(system::resident_bytes()) / MEMORY_SHARE
    }

    fn tier(&mut self) -> Option<Arc<Tier>> {
        let directory = scratch_directory().ok()?;
        let tier = Arc::<NodeTier>::default()
            .open(ROOT_GROUP, directory.path().to_owned(), true)
            .ok()?;
        tier.limit_loading(self.spare_bytes());
        self.spilled.retain(|it| it.0.strong_count() > 0);
        self.spilled.push((Arc::downgrade(&tier), directory));
        Some(tier)
    }

    fn read(&mut self, bytes: usize, keys: usize, part: Option<f64>) {
        self.bytes += bytes as u64;
        self.progress.show(keys as u64, self.bytes, part);
    }

    fn avoided(&mut self, damage: &BackupError) {
        self.warn(format_args!(
            "{damage}; other objects have made up for it, and nothing is lost"
        ));
    }
}

/// Removes the values of runs that were killed. Those of a live run are locked, and have files only then.
fn remove_leftovers(parent: &Path) {
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        let values = entry.path().join("values");
        if entry
            .file_name()
            .to_string_lossy()
            .starts_with(SPILL_FOLDER)
            && fs::read_dir(&values).is_ok_and(|it| it.count() > 0)
            && File::open(values).is_ok_and(|it| it.try_lock().is_ok())
        {
            // It may be another user's.
            let _ = fs::remove_dir_all(entry.path());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_time_in_the_future_is_not_called_recent() {
        let ages = [0, 60_900, 120_000].map(|it| age(Moment(it), Moment(60_000)));
        assert_eq!(
            ages,
            ["1m ago", "0s ago", "1m ahead of this machine's clock"]
        );
    }

    #[test]
    fn the_time_of_a_run_includes_its_waits() {
        let mut reading = Reading::start();
        reading.set_now(Moment(1000));
        reading.clock.1 -= Duration::from_secs(30);
        assert!(reading.now() >= Moment(31_000));
    }
}
