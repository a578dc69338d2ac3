//! Transfer of the keys of a prefix to another group.
//!
//! The source's leader exports the keys in *chunks* ([`State::export_chunk`]) while they are still
//! written to, and has the keyspace record which keys change meanwhile; those it sends again, or
//! reports as deleted ([`State::export_keys`]). A ledger, [`Exported`], has the digest of
//! everything sent. The destination computes the digest of what it has received, in its log, and
//! commits only if the two are equal.
//!
//! ```text
//! chunk  = [label] change*             from level 8: `Keyspace::databases_label`
//! change = record                      as in a checkpoint, with version 0
//!        | GONE u8 | database | key    the key is not there any more
//!        | PATCH u8 | database | key | patch     a part of a large value, from level 7
//!        | DISCARD u8 | database | key           like GONE, for a key that came in patches
//!        | ACCESS u8 | database | key | access u32     follows its last patch, from level 8
//!        | RENAME u8 | database | key | database | key     to a free name, from level 8
//! ```
//!
//! **The digest** is a sum of record hashes. The source hashes what it sends, the destination what
//! it holds after storing it, so a value that was damaged in transit or while it was stored is
//! noticed. A patch adds its own hash, which the destination does only if it finds every step of it
//! in the value afterwards. Neither side takes these out again, so neither reads a whole large value.
//!
//! Expired keys are sent like others until they are removed. All times in a chunk are already those
//! of the destination ([`Exported::set_shift`]).

mod large_keys;

use std::collections::HashMap;

use bailiwick_authority::record::{DISCARD, GONE, put_key_item, put_transferred};
use bailiwick_frame::RequestBuf;
use bailiwick_ids::{Feature, Level};
use bailiwick_keyspace::{Entry, Table, TimeShift, Unreadable};
use xxhash_rust::xxh3::xxh3_64;

use super::State;
use super::tier::NeededValues;
use crate::commands::lookup_logged;
use crate::commands::needs_level_8;
use large_keys::LargeKeys;

/// Maximum number of keys scanned at once, and the number scanned at first, as keys can be large.
const SCAN_KEYS: usize = 256;
const FIRST_SCAN_KEYS: usize = 8;

const DAMAGED: &str = "a value on disk is damaged; the status names its key";
const TOO_NEW: &str = "a stream or JSON document needs a receiver of level 8";
const TOO_LARGE: &str = "a value exceeds maxmemory by more than 64 MB, and cannot be sent in one \
    piece; raise maxmemory, or shorten or delete the value (redis-cli --bigkeys finds it)";

/// Position from which an export continues, in the scan through all databases of a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ExportPosition {
    database: usize,
    position: u64,
}

/// The ledger of an export: everything sent so far.
///
/// Invariant: `digest` is the wrapping sum of the values of `sent` and the hashes of all patches and
/// renames.
#[derive(Default)]
pub struct Exported {
    /// Hash of the record sent last, by the hash of database and key; 0 for a large key.
    sent: HashMap<u64, u64>,
    digest: u64,
    large: LargeKeys,
    /// True if keys are taken from whichever partition has them.
    is_of_visible_keys: bool,
    /// `None` until it is known. The level of the sender says nothing about it.
    receiver_level: Option<Level>,
    failure: Option<&'static str>,
    shift: TimeShift,
}

impl Exported {
    /// Converts all times to the destination's clock. Call it before the first key is exported.
    pub fn set_shift(&mut self, shift: TimeShift) {
        self.shift = shift;
    }

    /// Allows the items and steps that a receiver of this level knows.
    pub fn set_receiver_level(&mut self, level: Level) {
        self.receiver_level = Some(level);
    }

    fn has_receiver_of_level_8(&self) -> bool {
        self.receiver_level
            .is_some_and(|it| it.has(Feature::GUARDED_HANDOFFS))
    }

    /// Fails the export if an older build at the receiver would refuse or misread this value.
    fn check_level(&mut self, entry: &Entry) {
        if self
            .receiver_level
            .is_some_and(|it| it.lacks(Feature::GUARDED_HANDOFFS))
            && needs_level_8(entry)
        {
            self.failure = Some(TOO_NEW);
        }
    }

    /// Returns the number of keys that the destination must have.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.sent.len() as u64
    }

    /// Returns the digest that the destination must have.
    #[must_use]
    pub fn digest(&self) -> u64 {
        self.digest
    }

    /// Returns why a value was left out. The export is useless then.
    #[must_use]
    pub fn failure(&self) -> Option<&'static str> {
        self.failure
    }

    /// Returns the result of a read, or notes its failure.
    pub(super) fn check<T>(&mut self, read: Result<T, Unreadable>) -> Option<T> {
        read.inspect_err(|_| self.failure = Some(DAMAGED)).ok()
    }

    pub(super) fn note(&mut self, database: usize, key: &[u8], record: Option<u64>) {
        self.note_hashed(key_hash(database, key), record);
    }

    fn note_hashed(&mut self, key: u64, record: Option<u64>) {
        let before = match record {
            Some(record) => self.sent.insert(key, record),
            None => self.sent.remove(&key),
        };
        let change = record.unwrap_or(0).wrapping_sub(before.unwrap_or(0));
        self.digest = self.digest.wrapping_add(change);
    }

    pub(super) fn has(&self, database: usize, key: &[u8]) -> bool {
        self.sent.contains_key(&key_hash(database, key))
    }
}

impl State {
    /// Exports keys of a partition from a position on, until the chunk has reached `max_bytes`,
    /// which it may exceed a little, or by one value that cannot travel in patches. Returns the
    /// position to continue from; `None` after the last key.
    pub fn export_chunk(
        &self,
        prefix: &[u8],
        from: ExportPosition,
        max_bytes: usize,
        exported: &mut Exported,
    ) -> (Vec<u8>, Option<ExportPosition>) {
        let mut chunk = Vec::new();
        let (mut at, mut keys, mut sent) = (from, FIRST_SCAN_KEYS, 0);
        let tables = self.keyspace.partition_tables(prefix);
        while let Some(table) = tables.get(at.database) {
            if chunk.len() >= max_bytes || exported.has_patches() || exported.failure.is_some() {
                return (chunk, Some(at));
            }
            let database = at.database;
            at.position = table.scan(at.position, keys, |entry| {
                put_entry(
                    with_read_ahead(table, &entry),
                    database,
                    &mut chunk,
                    exported,
                );
                sent += 1;
            });
            if at.position == 0 {
                at.database += 1;
            }
            keys = fitting_keys(sent, chunk.len(), max_bytes);
        }
        (chunk, None)
    }

    /// Prepares a chunk for another group, whose number of databases differs while that is being raised.
    /// Keys of the first database mean the same everywhere. A group below level 8 refuses the label.
    /// It gets one anyway, since it cannot tell its number, and might take keys for shadow keys.
    #[must_use]
    pub fn label_chunk(&self, prefix: &[u8], mut chunk: Vec<u8>) -> Vec<u8> {
        if self.level.has(Feature::GROWING_DATABASES)
            && self.keyspace.partition_tables(prefix).len() > 1
        {
            chunk.splice(..0, self.keyspace.databases_label());
        }
        chunk
    }

    /// The cold values among the next so many bytes of an export, and the pages of those that travel
    /// whole.
    #[must_use]
    pub fn values_to_export(
        &self,
        prefix: &[u8],
        mut at: ExportPosition,
        max_bytes: usize,
        exported: &Exported,
    ) -> NeededValues {
        let (mut needed, mut bytes, mut keys, mut seen) =
            (NeededValues::default(), 0, FIRST_SCAN_KEYS, 0);
        let tables = self.keyspace.partition_tables(prefix);
        while let Some(table) = tables.get(at.database).filter(|_| bytes < max_bytes) {
            at.position = table.scan(at.position, keys, |entry| {
                bytes += entry.booked_bytes() as usize;
                seen += 1;
                needed.add_value(with_read_ahead(table, &entry));
                if entry.is_paged()
                    && !exported.is_large(&entry)
                    && at.database < self.keyspace.databases()
                {
                    let request = RequestBuf::of([&b"DUMP"[..], entry.key()]);
                    if let Ok(dump) = lookup_logged(request.get(0)) {
                        needed.add_pages(&self.keyspace, at.database, &dump, request.get(0));
                    }
                }
            });
            at.database += usize::from(at.position == 0);
            keys = fitting_keys(seen, bytes, max_bytes);
        }
        needed
    }

    /// Exports the current content of single keys, or that they are deleted, until the chunk has
    /// reached `max_bytes`. Returns the number of keys processed.
    pub fn export_keys(
        &self,
        prefix: &[u8],
        keys: &[(usize, Box<[u8]>)],
        max_bytes: usize,
        exported: &mut Exported,
    ) -> (Vec<u8>, usize) {
        let mut chunk = Vec::new();
        for (done, (database, key)) in keys.iter().enumerate() {
            if chunk.len() >= max_bytes {
                return (chunk, done);
            }
            match self.entry_to_export(prefix, (*database, key), exported) {
                Some(entry) => put_entry(entry, *database, &mut chunk, exported),
                None => put_gone(*database, key, &mut chunk, exported),
            }
        }
        (chunk, keys.len())
    }

    fn entry_to_export(
        &self,
        prefix: &[u8],
        (database, key): (usize, &[u8]),
        exported: &Exported,
    ) -> Option<&Entry> {
        match exported.is_of_visible_keys {
            true => self.keyspace.entry(database, key),
            false => self.keyspace.partition_entry(prefix, database, key),
        }
    }
}

/// The number of keys for the next scan: as many as will fit if they are as large as those before.
fn fitting_keys(keys: usize, bytes: usize, max_bytes: usize) -> usize {
    (max_bytes.saturating_sub(bytes) / (bytes / keys.max(1)).max(1)).clamp(1, SCAN_KEYS)
}

/// A scan makes new stubs, while lookups share theirs.
fn with_read_ahead<'a>(table: &'a Table, entry: &'a Entry) -> &'a Entry {
    entry
        .cold_value()
        .and_then(|_| table.get(entry.key()))
        .unwrap_or(entry)
}

fn put_entry(entry: &Entry, database: usize, chunk: &mut Vec<u8>, exported: &mut Exported) {
    if exported.check(entry.load()).is_some() && !exported.large.defer(entry, database) {
        put_whole(entry, database, chunk, exported);
    }
}

fn put_gone(database: usize, key: &[u8], chunk: &mut Vec<u8>, exported: &mut Exported) {
    // The deletion of a key that was never sent need not be reported.
    if exported.has(database, key) {
        let was_large = exported.large.forget(database, key);
        put_key_item(if was_large { DISCARD } else { GONE }, database, key, chunk);
        exported.note(database, key, None);
    }
}

fn put_whole(entry: &Entry, database: usize, chunk: &mut Vec<u8>, exported: &mut Exported) {
    exported.check_level(entry);
    if !entry.fits_in_memory() {
        exported.failure = Some(TOO_LARGE);
    }
    if exported.failure.is_some() || exported.check(entry.verify()).is_none() {
        return;
    }
    if exported.large.forget(database, entry.key()) {
        put_key_item(DISCARD, database, entry.key(), chunk);
    }
    let hash = put_transferred(&exported.shift.entry(entry), database, chunk);
    exported.note(database, entry.key(), Some(hash));
}

/// The database is mixed in after hashing: short keys whose bytes differ like two small seeds do
/// have the same hash under those seeds.
pub(super) fn key_hash(database: usize, key: &[u8]) -> u64 {
    xxh3_64(key) ^ (database as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

#[cfg(test)]
mod tests;
