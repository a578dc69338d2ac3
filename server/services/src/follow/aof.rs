//! Redis's append-only files, and the manifest that lists them.

use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};

use bailiwick_directory::text_file;
use bailiwick_frame::{Limits, Parser, Requests};
use bailiwick_settings::config::Renames;

use super::decoder::{Shard, StreamDecoder};
use super::dialect::Dialect;
use super::snapshot::{self, BatchSink, SnapshotSummary};
use super::{BATCH_BYTES, FollowError, Result, fail};
use crate::rdb_input::shown_key;

/// Returns the files that a manifest names, in the order in which they are loaded.
pub(super) fn files_of(manifest: &Path) -> Result<Vec<PathBuf>> {
    let text = text_file::read(manifest)?.map_err(|error| FollowError(error.to_string()))?;
    let (mut base, mut increments) = (None, Vec::new());
    for (number, line) in (1..).zip(text.lines().map(str::trim)) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        match name_and_type(line) {
            Some((name, b'b')) if base.is_none() => base = Some(name),
            Some((name, b'i')) => increments.push(name),
            // A rewrite has replaced this one.
            Some((_, b'h')) => {}
            _ => return fail(format!("line {number} is invalid")),
        }
    }
    if base.is_none() && increments.is_empty() {
        return fail("it names no file");
    }
    Ok(base
        .into_iter()
        .chain(increments)
        .map(|name| manifest.with_file_name(name))
        .collect())
}

/// Reads a line such as `file "a b.aof" seq 1 type i`, which is quoted like an inline command.
fn name_and_type(line: &str) -> Option<(String, u8)> {
    let (mut bytes, mut requests) = (format!("{line}\n").into_bytes(), Requests::default());
    Parser::default()
        .parse(&mut bytes, &Limits::default(), 1, &mut requests)
        .ok()?;
    let words = (!requests.is_empty()).then(|| requests.args(0, &bytes))?;
    let value = |name: &[u8]| {
        let mut names = (0..words.len()).step_by(2);
        words.get(names.find(|at| words.arg(*at).eq_ignore_ascii_case(name))? + 1)
    };
    let name = std::str::from_utf8(value(b"file")?)
        .ok()
        .filter(|it| !it.contains('/'))?;
    Some((name.to_owned(), *value(b"type")?.first()?))
}

/// Loads a file of commands, which may begin with a snapshot. `dialect` is that of the file before
/// it. If it `may_be_torn`, an incomplete command or transaction at its end is left out.
pub(super) fn load(
    path: &Path,
    may_be_torn: bool,
    renames: &Renames,
    dialect: Dialect,
    sink: BatchSink<'_>,
) -> Result<SnapshotSummary> {
    let (mut file, mut input) = (File::open(path)?, Vec::new());
    (&file).take(5).read_to_end(&mut input)?;
    let mut summary = match &std::mem::take(&mut input)[..] {
        b"REDIS" | b"VALKE" => snapshot::load(path, &Shard::default(), sink)?,
        _ => SnapshotSummary {
            dialect,
            ..SnapshotSummary::default()
        },
    };
    file.seek(SeekFrom::Start(summary.end))?;
    let mut decoder = StreamDecoder::new(Shard::default(), summary.end, 0);
    decoder.renames = renames.clone();
    decoder.dialect = summary.dialect;
    while (&file).take(BATCH_BYTES as u64).read_to_end(&mut input)? > 0 {
        if let Err(error) = decoder.decode(&mut input) {
            return fail(format!(
                "{error}; redis-check-aof --fix cuts the file there"
            ));
        }
        decoder.excess(&input).map_or(Ok(()), fail)?;
        let ready = std::mem::take(&mut decoder.ready);
        ready
            .failures
            .into_iter()
            .for_each(|it| summary.note_skipped(it));
        sink(ready.batch, decoder.offset)?;
    }
    // There is no master from which these keys could be fetched.
    for key in decoder.stale.iter() {
        summary.note_skipped(format!(
            "a JSON command on {} may have a different result here; BGREWRITEAOF on Redis avoids that",
            shown_key(&key.name)
        ));
    }
    let (offset, torn_bytes) = (decoder.offset, file.stream_position()? - decoder.offset);
    if torn_bytes > 0 && !may_be_torn {
        return fail(format!(
            "it is incomplete from offset {offset} on, which is only accepted in the last file, and with aof-load-truncated yes"
        ));
    }
    if torn_bytes > 0 {
        tracing::warn!(file = %path.display(), offset, torn_bytes, "the last command or transaction is incomplete, and is left out");
    }
    Ok(summary)
}
