//! Finds the log entry that ends the process at every start.
//!
//! While a node applies what was in its log when it started, the file `REPLAYING-<group>` names the
//! entry. If the next start finds the file, that entry has ended the process, or was running when
//! the node was killed, and the log says how to skip it. This works for any kind of end, including
//! the kernel's for lack of memory, and costs nothing once the node has caught up.
//!
//! Such an entry is nearly always among the last, since the node that it ended logged little after
//! it. To keep long replays fast, earlier ones are only named after a start has ended in a replay.
//!
//! The file is a hint: it is not synced, and a failure to write it is ignored.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use bailiwick_replication::{GroupId, LogIndex};
use bailiwick_state_machine::state::{EntryName, commands_of};

/// Number of entries at the end of the log that are always named.
const LAST_ENTRIES: u64 = 4096;
/// Length of the file, so that each name overwrites the one before.
const RECORD_BYTES: usize = 40;

/// The record of one group's replay.
pub(crate) struct ReplayRecord {
    path: PathBuf,
    /// The group's name, for the log.
    group: String,
    /// The last entry that was in the log at the start.
    end: LogIndex,
    /// The previous start ended in its replay.
    has_failed: bool,
    /// The entry in which it did, if that is known.
    suspect: Option<EntryName>,
    /// The file, while entries are applied.
    file: Option<File>,
}

impl ReplayRecord {
    /// Takes over what the previous start has left in a data directory.
    pub(crate) fn open(directory: &Path, (id, group): (GroupId, &str), end: LogIndex) -> Self {
        let path = directory.join(format!("REPLAYING-{id}"));
        let left = fs::read_to_string(&path).ok();
        Self {
            path,
            group: group.to_owned(),
            end,
            has_failed: left.is_some(),
            suspect: left.and_then(|text| text.trim().parse().ok()),
            file: None,
        }
    }

    /// Notes that this entry is about to be applied.
    #[inline]
    pub(crate) fn begin(&mut self, index: LogIndex, entry: &[u8], skipped: &[EntryName]) {
        match index <= self.end {
            true => self.write(index, entry, skipped),
            false => self.pause(),
        }
    }

    /// Notes that no entry is being applied.
    #[inline]
    pub(crate) fn pause(&mut self) {
        if self.file.take().is_some() {
            let _ = fs::remove_file(&self.path);
        }
    }

    fn write(&mut self, index: LogIndex, entry: &[u8], skipped: &[EntryName]) {
        if self.file.is_none() {
            self.file = File::create(&self.path).ok();
        }
        let is_named = self.has_failed || self.end.0 - index.0 < LAST_ENTRIES;
        let Some(name) = is_named.then(|| EntryName::of(index, entry)).flatten() else {
            return;
        };
        if let Some(file) = &self.file {
            let line = format!("{:1$}\n", name.to_string(), RECORD_BYTES - 1);
            let _ = file.write_all_at(line.as_bytes(), 0);
        }
        let group = self.group.as_str();
        if self.suspect == Some(name) && !skipped.contains(&name) {
            tracing::warn!(
                group,
                entry = %name,
                commands = commands_of(entry),
                "the last start ended while this log entry was applied; retrying. If every start \
                 ends or hangs here, on all members of the group, restart all of them with \
                 --skip-entries {name}; the commands of the entry then have no effect"
            );
        } else {
            tracing::debug!(group, entry = %name, commands = commands_of(entry), "replaying");
        }
    }
}

#[cfg(test)]
mod tests {
    use bailiwick_replication::Level;
    use bailiwick_state_machine::state::{EntryHead, EntryWriter};

    use super::*;

    #[test]
    fn an_entry_far_from_the_end_is_named_after_the_second_failure() {
        let directory = tempfile::tempdir().unwrap();
        let open = || ReplayRecord::open(directory.path(), (GroupId(0), "root"), LogIndex(9000));
        let (index, seed, mut entry) = (LogIndex(7), 5, Vec::new());
        let head = EntryHead {
            level: Level::V7,
            time_ms: 0,
            seed,
        };
        let _ = EntryWriter::new(&mut entry, head);
        open().begin(index, &entry, &[]);
        let mut second = open();
        assert_eq!((second.has_failed, second.suspect), (true, None));
        second.begin(index, &entry, &[]);
        let mut third = open();
        assert_eq!(third.suspect, Some(EntryName { index, seed }));
        third.begin(index, &entry, &[]);
        third.begin(LogIndex(9001), &entry, &[]);
        assert!(!open().has_failed);
    }
}
