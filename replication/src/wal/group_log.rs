//! The log of a replicated group, written and read as consensus requires.
//!
//! Owns the conversion of a [`LogWrite`] to one record, so that it is on disk completely or not at
//! all, and the *floor*: the highest index that was ever compacted, stored beside the log. One
//! region, that of configuration 0, serves a group for all its configurations.
//!
//! The floor is needed because the engine forgets a compaction with the file that records it, while
//! entries that it had moved to its rewrite files are still there. After a start a log may then
//! begin with old entries, even with some that end before the first that is wanted, and the engine
//! panics when an append leaves a gap. So entries at or below the floor are considered absent, and
//! the next write removes them before it appends.
//!
//! One record may hold a compaction and the entries that follow it: the engine applies the items of
//! a record in order, when it is written and when it is replayed, and a compaction beyond the end
//! leaves a log that may begin anywhere. A start replays ranges of files in parallel and applies
//! the compactions of the later range to the earlier one first. That changes nothing, because the
//! indexes of a group never go back behind its floor.
//!
//! The engine cannot cut off a suffix without replacing it. Instead, the caller's record states
//! where the log ends; entries behind that are to be ignored, and the next entries replace them.
//! The engine's own end must not be used: after a start, entries behind the true end may be there
//! again, like old ones below the floor.

use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;

use super::Wal;
use super::batch::{Scratch, meta_key};
use super::region::region_id;
use crate::consensus::{LogSource, LogWrite};
use crate::{ConfigurationId, GroupId, LogIndex, WalError};

/// Key of the caller's record.
const RECORD_KEY: &[u8] = b"group";
/// Key of the floor, a little-endian u64; absent if nothing was ever compacted.
pub(super) const FLOOR_KEY: &[u8] = b"floor";

impl Wal {
    /// Writes all of `write` to the log of a group, atomically. With `sync`, it is durable on
    /// return, and so is everything that any group appended before.
    ///
    /// `Full` leaves the log as it was; the reserve is kept from entries only, and all other writes
    /// may use it. Asserts that the entries leave no gap, are not compacted, and are within
    /// [`MAX_APPEND_BYTES`](crate::MAX_APPEND_BYTES).
    pub fn write_log(&self, group: GroupId, write: &LogWrite, sync: bool) -> Result<(), WalError> {
        self.write_log_with(group, write, sync, false)
    }

    /// Like [`Wal::write_log`]; with `uses_reserve`, entries may take all free space too.
    pub fn write_log_with(
        &self,
        group: GroupId,
        write: &LogWrite,
        sync: bool,
        uses_reserve: bool,
    ) -> Result<(), WalError> {
        self.write_logs(&[(group, write)], sync, uses_reserve)
    }

    /// Like [`Wal::write_log_with`], with one record for the logs of different groups. Asserts that
    /// each of several writes has entries.
    ///
    /// # Errors
    /// A refusal leaves all logs as they were.
    pub fn write_logs(
        &self,
        writes: &[(GroupId, &LogWrite)],
        sync: bool,
        uses_reserve: bool,
    ) -> Result<(), WalError> {
        self.check_failure()?;
        let mut scratch = self.take_scratch();
        for &(group, write) in writes {
            let region = group_region(group);
            let old_floor = self.floor(region);
            let floor = old_floor.max(write.compact.unwrap_or_default());
            let has_entries = !write.entries.is_empty();
            if has_entries {
                self.assert_no_gap(region, floor, write.first);
                self.admit(group, &write.entries, uses_reserve)?;
            } else {
                assert_eq!(writes.len(), 1, "a shared record without entries");
                scratch.put_mark(region, self.mark());
            }
            if write.compact.is_some() || self.begins_at_or_below(region, floor) {
                scratch.put_compact(region, floor);
            }
            if has_entries {
                scratch.put_entries(region, self.mark(), write.first, &write.entries);
            }
            scratch.put_value(region, RECORD_KEY, &write.meta);
            if floor > old_floor {
                scratch.put_floor(region, floor);
            }
        }
        self.write(scratch, sync)?;
        for &(group, write) in writes {
            if sync && (write.is_binding || write.entries.is_empty()) {
                self.note_members(group, &write.meta)?;
            }
        }
        Ok(())
    }

    /// Replaces one entry of a group, durably, and keeps those behind it. It may use the reserve.
    ///
    /// # Errors
    /// The log lacks the entry, or cannot be written.
    pub fn replace_entry(
        &self,
        group: GroupId,
        index: LogIndex,
        entry: Bytes,
    ) -> Result<(), WalError> {
        let log = (group, ConfigurationId(0));
        let last = self.last_index(log.0, log.1).unwrap_or_default();
        let mut entries = self.read_range(group, index..=last.max(index), usize::MAX)?;
        entries[0] = entry;
        self.append_with(log, index, (&entries, Scratch::put_entries), true, true)
    }

    /// Discards everything that the log has of a group, the floor included, and stores this record
    /// durably. The group's next entry may have any index.
    pub fn begin_anew(&self, group: GroupId, record: &[u8]) -> Result<(), WalError> {
        self.check_failure()?;
        let region = group_region(group);
        let mut scratch = self.take_scratch();
        scratch.put_mark(region, self.mark());
        scratch.put_clean(region);
        scratch.put_value(region, RECORD_KEY, record);
        self.write(scratch, true)?;
        self.note_members(group, record)
    }

    /// The record of the last [`Wal::write_log`] of a group; `None` if there was none.
    pub fn group_meta(&self, group: GroupId) -> Option<Vec<u8>> {
        self.engine.get(group_region(group), &meta_key(RECORD_KEY))
    }

    /// Whether the log of a group has all of these entries.
    pub fn has_entries(&self, group: GroupId, wanted: RangeInclusive<LogIndex>) -> bool {
        let region = group_region(group);
        let covers =
            |(first, last): (LogIndex, LogIndex)| first <= *wanted.start() && *wanted.end() <= last;
        wanted.is_empty() || self.present(region, self.floor(region)).is_some_and(covers)
    }

    /// Checks whether entries of this size would be admitted now; `Full` if not. The append itself
    /// may still find the disk full.
    pub fn has_room(&self, bytes: u64) -> Result<(), WalError> {
        self.check_failure()?;
        self.require_files()?;
        self.space.would_admit(bytes)
    }

    /// Checks whether there is room for any ordinary append, of a few megabytes; `Full` if not.
    pub fn has_margin(&self) -> Result<(), WalError> {
        self.check_failure()?;
        self.require_files()?;
        self.space.has_margin()
    }

    /// Reads entries of a group from the first of the range on: as many as take `max_bytes` in the
    /// log, but at least one. `Missing` unless the whole range is there.
    pub(super) fn read_range(
        &self,
        group: GroupId,
        range: RangeInclusive<LogIndex>,
        max_bytes: usize,
    ) -> Result<Vec<Bytes>, WalError> {
        self.check_failure()?;
        let region = group_region(group);
        let (from, to) = range.into_inner();
        if from > to {
            return Ok(Vec::new());
        }
        let present = self.present(region, self.floor(region));
        let (first, last) = present.unwrap_or_default();
        if from < first || to > last {
            return Err(WalError::Missing {
                index: if from < first { from } else { last.next() },
                first,
                last,
            });
        }
        let records = self.fetch(region, from.0, to.next().0, Some(max_bytes))?;
        let last = from.0 + records.len().max(1) as u64 - 1;
        let indexes = records.iter().map(|record| record.index.0);
        if last > to.0 || !indexes.eq(from.0..=last) {
            let reason = format!("entries {from} to {to} of group {group} have other indexes");
            return Err(self.damage(&reason));
        }
        let payloads = records.into_iter().map(|record| record.payload);
        Ok(payloads.collect())
    }

    /// The highest index that was ever compacted.
    pub(super) fn floor(&self, region: u64) -> LogIndex {
        // The lock is held while the engine is asked, or an old floor could outlast `Wal::write`.
        *self.floors.lock().entry(region).or_insert_with(|| {
            let stored = self.engine.get(region, &meta_key(FLOOR_KEY));
            let bytes = stored.and_then(|stored| stored.try_into().ok());
            LogIndex(bytes.map_or(0, u64::from_le_bytes))
        })
    }

    /// The first and the last index above the floor.
    pub(super) fn present(&self, region: u64, floor: LogIndex) -> Option<(LogIndex, LogIndex)> {
        let first = LogIndex(self.engine.first_index(region)?);
        let last = LogIndex(self.engine.last_index(region)?);
        (last > floor).then_some((first.max(floor.next()), last))
    }

    /// Whether the engine has entries that are considered absent.
    pub(super) fn begins_at_or_below(&self, region: u64, floor: LogIndex) -> bool {
        let first = self.engine.first_index(region);
        first.is_some_and(|first| first <= floor.0)
    }

    /// Asserts that entries from `first` on leave no gap behind those above the floor.
    pub(super) fn assert_no_gap(&self, region: u64, floor: LogIndex, first: LogIndex) {
        assert!(first > floor, "append at {first}, compacted up to {floor}");
        match self.present(region, floor) {
            Some((oldest, last)) => {
                assert!(first <= last.next(), "append at {first} behind {last}");
                assert!(first >= oldest, "append at {first} before {oldest}");
            }
            // A log without a floor may have been compacted before it was replicated.
            None => assert!(
                floor == LogIndex::ZERO || first == floor.next(),
                "append at {first} to a log compacted up to {floor}"
            ),
        }
    }
}

/// The region that serves a group in all its configurations.
fn group_region(group: GroupId) -> u64 {
    region_id(group, ConfigurationId(0))
}

/// Reads the entries of one group for its replica.
pub struct WalSource {
    wal: Arc<Wal>,
    group: GroupId,
    stop: fn(&str) -> !,
}

impl WalSource {
    /// Reads from the log of `group` in `wal`, which stays open as long as this value lives. If a
    /// read fails, `stop` is called with the reason; it must end the process.
    #[must_use]
    pub fn new(wal: Arc<Wal>, group: GroupId, stop: fn(&str) -> !) -> WalSource {
        WalSource { wal, group, stop }
    }
}

impl LogSource for WalSource {
    fn read(&self, from: LogIndex, to: LogIndex, max_bytes: usize) -> Vec<Bytes> {
        match self.wal.read_range(self.group, from..=to, max_bytes) {
            Ok(entries) => entries,
            Err(error) => (self.stop)(&format!(
                "cannot read entries {from} to {to} of group {}: {error}",
                self.group
            )),
        }
    }
}
