//! Turns an RDB file into batches. Expired keys are kept: later commands may still need them.

use std::path::Path;

use bailiwick_keyspace::rdb;
use bailiwick_keyspace::rdb::file::{CHECKSUM_BYTES, CHECKSUM_VERSION, FileError, Item};
use bailiwick_keyspace::rdb::newer::{Converted, keep};
use bailiwick_state_machine::commands::put_restore;
use bailiwick_state_machine::upstream::put_command;

use super::decoder::Shard;
use super::dialect::Dialect;
use super::{BATCH_BYTES, Result, UNIT_MAX_BYTES, fail};
use crate::rdb_input::{Source, SourceError, loss_of, shown_key};

/// Maximum number of skipped values that are named.
const NAMED_MAX: u64 = 20;

/// Applies a batch, which ends at this offset of its file.
pub(super) type BatchSink<'a> = &'a mut dyn FnMut(Vec<u8>, u64) -> Result<()>;

/// What was found in a file.
#[derive(Default)]
pub(super) struct SnapshotSummary {
    pub(super) keys: u64,
    /// Number of values that were left out or rounded.
    pub(super) skipped: u64,
    /// Describes the first of them.
    pub(super) first_skipped: String,
    /// The likely dialect of the server that wrote the file.
    pub(super) dialect: Dialect,
    /// The database that is selected where the master's stream begins.
    pub(super) stream_database: usize,
    /// Offset behind the snapshot.
    pub(super) end: u64,
}

#[derive(Default)]
struct SnapshotLoader {
    summary: SnapshotSummary,
    batch: Vec<u8>,
    database: usize,
    expires_at_ms: Option<i64>,
    dump: Vec<u8>,
}

/// Reads a file to its end, for as long as `goes_on` says so. Returns what is in the way if it has
/// something that cannot be loaded; damage is an error, as another copy may be whole.
pub(super) fn examine(
    path: &Path,
    databases: u64,
    goes_on: &mut dyn FnMut() -> bool,
) -> Result<Option<String>> {
    let (mut selected, mut highest) = (0, 0);
    let mut note = |item: Item<'_>, offset| {
        match item {
            Item::Select(database) => selected = database,
            Item::Entry { .. } => highest = selected.max(highest),
            _ => {}
        }
        offset
    };
    let mut read = || -> std::result::Result<bool, SourceError> {
        let (mut source, mut asked_at) = (open(path)?, 0);
        while let Some(offset) = source.next(&mut note)? {
            if offset - asked_at >= BATCH_BYTES as u64 {
                asked_at = offset;
                if !goes_on() {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    };
    match read() {
        Ok(true) => Ok((highest >= databases).then(|| {
            format!(
                "it has keys in database {highest}, but there are only {databases} databases here; \
                 a restart with a higher value of the setting databases adds more"
            )
        })),
        Ok(false) => fail("cancelled"),
        Err(SourceError::TooLarge { what, .. }) => Ok(Some(what)),
        Err(SourceError::Content { what, .. }) if !matches!(what, FileError::Malformed) => {
            Ok(Some(what.to_string()))
        }
        Err(error) => Err(error.into()),
    }
}

fn open(path: &Path) -> std::result::Result<Source, SourceError> {
    Ok(Source::open(path)?.with_limit(UNIT_MAX_BYTES))
}

pub(super) fn load(path: &Path, shard: &Shard, sink: BatchSink<'_>) -> Result<SnapshotSummary> {
    let (mut source, mut loader) = (open(path)?, SnapshotLoader::default());
    while source.next(|item, _| loader.take(item, shard))?.is_some() {
        if loader.batch.len() >= BATCH_BYTES {
            let next = Vec::with_capacity(2 * BATCH_BYTES);
            sink(
                std::mem::replace(&mut loader.batch, next),
                source.position().0,
            )?;
        }
    }
    let checksum_bytes = CHECKSUM_BYTES * usize::from(source.version() >= CHECKSUM_VERSION);
    loader.summary.end = source.position().0 + checksum_bytes as u64;
    sink(loader.batch, loader.summary.end)?;
    Ok(loader.summary)
}

impl SnapshotLoader {
    fn take(&mut self, item: Item<'_>, shard: &Shard) {
        match item {
            Item::Select(database) => {
                self.database = usize::try_from(database).unwrap_or(usize::MAX)
            }
            Item::ExpireAt(at_ms) => self.expires_at_ms = Some(at_ms),
            Item::Entry { key, kind, value } => self.restore(&key, kind, value, shard),
            Item::Function(code) if !shard.skips_functions => {
                put_command(
                    &mut self.batch,
                    0,
                    [&b"FUNCTION"[..], b"LOAD", b"REPLACE", &code],
                );
            }
            // Before version 7, Redis may send EVALSHA.
            Item::Aux(name, code) if *name == *b"lua" => {
                put_command(&mut self.batch, 0, [&b"SCRIPT"[..], b"LOAD", &code]);
            }
            Item::Aux(name, number) if *name == *b"repl-stream-db" => {
                self.summary.stream_database =
                    String::from_utf8_lossy(&number).parse().unwrap_or(0);
            }
            Item::Aux(name, _) if *name == *b"valkey-ver" => self.summary.dialect = Dialect::Valkey,
            Item::ModuleData(name) => self.skip("data of a module", &name),
            _ => {}
        }
    }

    fn restore(&mut self, key: &[u8], kind: u8, value: &[u8], shard: &Shard) {
        let expires_at_ms = self.expires_at_ms.take();
        if let Ok(Converted::OfModule(name)) = keep(kind, value, 0) {
            self.skip(&shown_key(key), &name);
            return;
        }
        if shard.skips_module_types && kind == rdb::MODULE_TYPE {
            let key = shown_key(key);
            return self.summary.note_skipped(format!(
                "{key} is left out: its type needs CLUSTER UPGRADE FINISH"
            ));
        }
        if let Some(loss) = loss_of(kind, value, shard.skips_producers) {
            self.summary
                .note_skipped(format!("{} {loss}", shown_key(key)));
        }
        self.dump.clear();
        self.dump.push(kind);
        self.dump.extend_from_slice(value);
        rdb::put_footer(&mut self.dump);
        put_restore(
            &mut self.batch,
            self.database,
            key,
            expires_at_ms,
            &self.dump,
        );
        self.summary.keys += 1;
    }

    fn skip(&mut self, what: &str, kind: &str) {
        self.summary.note_skipped(format!(
            "{what} is left out: its type '{kind}' or its format is not supported, or it exceeds a limit"
        ));
    }
}

impl SnapshotSummary {
    /// Counts a value that is not here as Redis had it.
    pub(super) fn note_skipped(&mut self, description: String) {
        self.skipped += 1;
        if self.skipped <= NAMED_MAX {
            tracing::warn!("{description}");
        }
        if self.skipped == 1 {
            self.first_skipped = description;
        }
    }
}
