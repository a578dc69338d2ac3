//! Checks the files of the log before the engine opens them, and cuts torn tails.
//!
//! Owns the interpretation of a bad record. The engine checks the entries of the last record of a
//! file only, cuts at the first bad record of the last file even if good ones follow, and skips
//! every file before a gap in the numbering; its errors name no place. So all files are read here,
//! once per start, and the engine is then opened in a mode that tolerates no errors.
//!
//! The rules, for each of the two queues (appended and rewritten records):
//! - Zeros at the end of a file are reserved space that was not used. They are cut silently.
//! - In every file but the last, anything else is damage, as a file is synced before the next
//!   begins.
//! - In the last file a bad record is a torn tail, unless something shows that its bytes had been
//!   durable: a later record with a sync mark beyond them (appended), or any later good record
//!   (rewritten; there each record is synced before the next).
//! - A last file whose header is incomplete holds nothing and is removed.
//! - Whatever the above says, a file that has less than [the manifest](crate::log_manifest) lists
//!   is damaged, and so is a log that lacks such a file.
//!
//! So only damage at the end of the newest appended file cannot be distinguished from a torn tail.
//!
//! The files are read as they are on disk. When a sync fails, the system considers the data written
//! although it could not write it, and goes on to return it to readers, until the memory is needed
//! or the power fails. Nothing is written behind a failed sync, neither to that file nor to a new
//! one, so only the last file of a queue can hold such bytes: it is read from the disk itself
//! ([`forget_cache`]), and the engine then reads the same. Checkpoints and the small files of a
//! data directory need no such care: they get their names after their sync has succeeded.
//!
//! Nothing is changed on disk before every file has been found good. Layout of a record of the
//! engine: header (56-bit length, compression type, 64-bit offset of the footer, big-endian),
//! entries and their CRC-32 (absent if there are none), footer and its CRC-32 XOR the low half of
//! the file's sequence number, both little-endian.

use std::fs::{self, File, OpenOptions};
use std::path::{Path, PathBuf};

use super::record::DurableExtent;
use crate::injected_io_bug::InjectedIoBug;
use crate::log_file_name::{FileName, FileQueue};
use crate::log_manifest::LogManifest;
use crate::{DataDir, Error, sys};

/// First bytes of every file, before its version and alignment.
const MAGIC: &[u8] = b"RAFT-LOG-FILE-HEADER-9986AB3E47F320B394C8E84916EB0ED5";
/// Magic, version 2 and alignment 0, each a big-endian u64.
pub(super) const FILE_HEADER_BYTES: usize = MAGIC.len() + 16;
/// Length, compression type and footer offset.
const HEADER_BYTES: usize = 16;
/// An item count and a checksum.
const MIN_FOOTER_BYTES: usize = 5;
const CRC_BYTES: usize = 4;
/// Key under which a record without entries carries its mark, as its first item.
pub(crate) const MARK_KEY: &[u8] = &[0];
/// Limit on the search behind a bad record, in checksummed bytes per byte of the file.
const SEARCH_FACTOR: usize = 16;

const ADVICE: &str = "nothing was changed; check the disk, restore this node's directory from a \
                      copy, or remove it and let the node join again as a new one. Without \
                      other members or a backup, bailiwick restore --from-data with --partial \
                      recovers the data from before the damage";

/// A part that was cut off a file because it was not completely written when the node died.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CutTail {
    pub file: PathBuf,
    /// Offset at which it was cut.
    pub offset: u64,
    /// Number of bytes that were cut, up to the last that was not zero.
    pub bytes: u64,
    /// Description of the error at `offset`.
    pub reason: String,
}

/// Result of checking the log at a start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovery {
    /// Torn tails that were cut, at most one per queue. None of these bytes was acknowledged as
    /// durable, unless the disk lost the last record after it had been written.
    pub cut: Vec<CutTail>,
    /// Number of files of the log.
    pub files: u64,
    /// Number of bytes read and checked.
    pub bytes: u64,
    /// Number of good records found.
    pub records: u64,
}

/// Planned change of one file.
struct Plan {
    path: PathBuf,
    /// The length to keep; `None` removes the file.
    keep: Option<u64>,
    changed: bool,
}

/// Checks all files of the log, cuts torn tails and makes the result durable.
pub(crate) fn recover(data: &DataDir) -> Result<Recovery, Error> {
    let (dir, tag) = (&data.log_path(), data.identity().log_tag);
    let mut manifest = data.manifest.lock();
    match check_presence(data, &manifest) {
        Err(Error::LogLost { .. }) if InjectedIoBug::MissingLogAccepted.is_on() => {
            manifest.files.clear()
        }
        checked => checked?,
    }
    let mut recovery = Recovery::default();
    let mut plans = Vec::new();
    for queue in [FileQueue::Append, FileQueue::Rewrite] {
        let files = list(dir, queue)?;
        for (at, (name, path)) in files.iter().enumerate() {
            let last = at + 1 == files.len();
            if last {
                forget_cache(path)?;
            }
            let plan = check_file(path, *name, last, tag, &mut recovery)?;
            let (intact, synced) = (plan.keep.unwrap_or(0), manifest.synced_bytes(*name));
            if intact < synced {
                let reason = format!("its valid records end here, but {synced} bytes were synced");
                return Err(damaged(path, intact as usize, reason));
            }
            plans.push(plan);
        }
    }
    for plan in &plans {
        carry_out(plan)?;
    }
    sys::sync_dir(dir).map_err(Error::io("cannot sync", dir))?;
    Ok(recovery)
}

/// Checks that no file is missing at either end of a queue.
fn check_presence(data: &DataDir, manifest: &LogManifest) -> Result<(), Error> {
    let dir = data.log_path();
    if manifest.is_rebuilding {
        let reason = "the replacement of a damaged log was interrupted";
        return Err(damaged(&dir, 0, reason.to_owned()));
    }
    let appended = list(&dir, FileQueue::Append)?;
    let rewritten = list(&dir, FileQueue::Rewrite)?;
    if appended.is_empty() && rewritten.is_empty() && data.has_had_log() {
        return Err(Error::LogLost { path: dir });
    }
    let mut listed = manifest.files.keys().map(|name| name.path_in(&dir));
    if let Some(path) = listed.find(|path| !path.exists()) {
        return Err(damaged(&path, 0, "the file is missing".to_owned()));
    }
    // This much shows without a manifest.
    let suffix = match appended.first() {
        None if data.has_had_log() => "raftlog",
        Some((oldest, _)) if oldest.seq > 1 && rewritten.is_empty() => "rewrite",
        _ => return Ok(()),
    };
    Err(damaged(&dir, 0, format!("its .{suffix} files are missing")))
}

/// Makes the next reader of a file see its content on disk. Data that still waits to be written is
/// written first, because its cached pages cannot be dropped.
fn forget_cache(path: &Path) -> Result<(), Error> {
    let file = File::open(path).map_err(Error::io("cannot open", path))?;
    file.sync_data().map_err(Error::io("cannot sync", path))?;
    sys::forget_cached(&file, None).map_err(Error::io("cannot reread", path))
}

/// Finds the first damage in `dir` without changing anything, to name the place after a read of the
/// running node has failed. The tail of the last file may be in flight and is skipped.
pub(crate) fn locate_damage(dir: &Path, tag: u64) -> Option<Error> {
    for queue in [FileQueue::Append, FileQueue::Rewrite] {
        let files = list(dir, queue).ok()?;
        for (at, (name, path)) in files.iter().enumerate() {
            let last = at + 1 == files.len();
            let checked = check_file(path, *name, last, tag, &mut Recovery::default());
            if let Err(error @ Error::Damaged { .. }) = checked {
                return Some(error);
            }
        }
    }
    None
}

/// The files of one queue in order; a gap in the numbering is damage.
fn list(dir: &Path, queue: FileQueue) -> Result<Vec<(FileName, PathBuf)>, Error> {
    let mut names = FileName::all_in(dir)?;
    names.retain(|name| name.queue == queue);
    let files: Vec<_> = names
        .iter()
        .map(|name| (*name, name.path_in(dir)))
        .collect();
    for pair in files.windows(2) {
        if pair[0].0.seq + 1 != pair[1].0.seq {
            return Err(damaged(
                &pair[1].1,
                0,
                format!("the files between {} and this one are gone", pair[0].0.seq),
            ));
        }
    }
    Ok(files)
}

fn check_file(
    path: &Path,
    name: FileName,
    last: bool,
    tag: u64,
    recovery: &mut Recovery,
) -> Result<Plan, Error> {
    let bytes = fs::read(path).map_err(Error::io("cannot read", path))?;
    let plan = |keep: Option<usize>| Plan {
        path: path.to_owned(),
        keep: keep.map(|keep| keep as u64),
        changed: keep != Some(bytes.len()),
    };
    recovery.files += 1;
    recovery.bytes += bytes.len() as u64;
    // Trailing zeros can belong to the last record as well, so this is only the earliest possible
    // end.
    let data_end = bytes
        .iter()
        .rposition(|byte| *byte != 0)
        .map_or(0, |at| at + 1);
    if last && header_is_unwritten(&bytes, data_end) {
        return Ok(plan(None));
    }
    if let Err(reason) = check_file_header(&bytes) {
        return Err(damaged(path, 0, reason));
    }
    let (mut offset, mut failure) = (FILE_HEADER_BYTES, None);
    let mut unbounded = usize::MAX;
    while offset < data_end {
        match check_record(&bytes[offset..], name.seq, &mut unbounded) {
            Ok(len) if offset == FILE_HEADER_BYTES && is_foreign(&bytes[offset..][..len], tag) => {
                let reason = "it belongs to the log of another data directory";
                return Err(damaged(path, offset, reason.to_owned()));
            }
            Ok(len) => offset += len,
            Err(reason) => {
                failure = Some(reason);
                break;
            }
        }
        recovery.records += 1;
    }
    let Some(reason) = failure else {
        return Ok(plan(Some(offset)));
    };
    if !last {
        return Err(damaged(path, offset, reason));
    }
    if let Some(at) = proof_of_durability(&bytes, offset, name, tag) {
        let reason = format!("{reason}, though the record at byte {at} shows that it was durable");
        return Err(damaged(path, offset, reason));
    }
    recovery.cut.push(CutTail {
        file: path.to_owned(),
        offset: offset as u64,
        bytes: (data_end - offset) as u64,
        reason,
    });
    Ok(plan(Some(offset)))
}

fn damaged(path: &Path, offset: usize, reason: String) -> Error {
    Error::Damaged {
        path: path.to_owned(),
        offset: offset as u64,
        reason,
        advice: ADVICE,
    }
}

/// Whether the node died while it created the file, which then holds only a part of its header.
fn header_is_unwritten(bytes: &[u8], data_end: usize) -> bool {
    let header = file_header();
    let whole = data_end >= FILE_HEADER_BYTES - 8;
    // The alignment is eight zeros, so a whole header ends with them.
    !(whole && bytes.len() >= FILE_HEADER_BYTES) && header.starts_with(&bytes[..data_end])
}

fn file_header() -> [u8; FILE_HEADER_BYTES] {
    let mut header = [0; FILE_HEADER_BYTES];
    header[..MAGIC.len()].copy_from_slice(MAGIC);
    header[MAGIC.len()..MAGIC.len() + 8].copy_from_slice(&2u64.to_be_bytes());
    header
}

fn check_file_header(bytes: &[u8]) -> Result<(), String> {
    if bytes.starts_with(&file_header()) {
        return Ok(());
    }
    Err("this is not the header of a log file of version 2".to_owned())
}

/// Whether the headers of records lead from the first of these bytes exactly to their end.
pub(super) fn are_whole_records(mut bytes: &[u8]) -> bool {
    while let Some(rest) = record_header(bytes)
        .ok()
        .and_then(|(_, len)| bytes.get(len..))
    {
        bytes = rest;
    }
    bytes.is_empty()
}

/// The length of the record at the start of `bytes`, or the error in it. `budget` limits the bytes
/// that may be checksummed.
fn check_record(bytes: &[u8], seq: u64, budget: &mut usize) -> Result<usize, String> {
    let (footer_at, len) = record_header(bytes)?;
    if len > bytes.len() {
        return Err(format!(
            "a record of {len} bytes has only {} in the file",
            bytes.len()
        ));
    }
    *budget = budget.saturating_sub(len);
    let (footer, crc) = bytes[footer_at..len].split_at(len - footer_at - CRC_BYTES);
    if crc32fast::hash(footer) ^ seq as u32 != le_u32(crc) {
        return Err("the checksum of a record's index does not match".to_owned());
    }
    if footer_at > HEADER_BYTES {
        let (entries, crc) =
            bytes[HEADER_BYTES..footer_at].split_at(footer_at - HEADER_BYTES - CRC_BYTES);
        if crc32fast::hash(entries) != le_u32(crc) {
            return Err("the checksum of a record's entries does not match".to_owned());
        }
    }
    Ok(len)
}

/// The offset of the footer and the length, if they are possible for a record.
fn record_header(bytes: &[u8]) -> Result<(usize, usize), String> {
    if bytes.len() < HEADER_BYTES {
        return Err(format!("a record header has only {} bytes", bytes.len()));
    }
    let (len, footer_at) = (be_u64(&bytes[..8]), be_u64(&bytes[8..16]));
    if len & 0xff != 0 {
        return Err(format!(
            "a record has the unknown compression type {}",
            len & 0xff
        ));
    }
    let (Ok(len), Ok(footer_at)) = (usize::try_from(len >> 8), usize::try_from(footer_at)) else {
        return Err("a record header has impossible lengths".to_owned());
    };
    let entries_fit = footer_at == HEADER_BYTES || footer_at > HEADER_BYTES + CRC_BYTES;
    if !entries_fit || len < footer_at.saturating_add(MIN_FOOTER_BYTES) {
        return Err("a record header has impossible lengths".to_owned());
    }
    Ok((footer_at, len))
}

/// The offset of a good record behind the bad one at `bad` that proves that the bad one had been
/// durable. The search is bounded, because a value in the log may be made to look like records.
fn proof_of_durability(bytes: &[u8], bad: usize, name: FileName, tag: u64) -> Option<usize> {
    let mut budget = bytes.len().saturating_mul(SEARCH_FACTOR);
    let mut at = bad + 1;
    while at + HEADER_BYTES + MIN_FOOTER_BYTES <= bytes.len() && budget > 0 {
        // Lengths below 2^32 leave these bytes zero; longer ones are not worth a closer look.
        let rest = &bytes[at..];
        let plausible = rest[..3] == [0; 3] && rest[8..12] == [0; 4];
        let Some(len) = plausible
            .then(|| check_record(rest, name.seq, &mut budget).ok())
            .flatten()
        else {
            at += 1;
            continue;
        };
        let proven = match name.queue {
            FileQueue::Rewrite => true,
            FileQueue::Append => mark_of(&rest[..len]).is_some_and(|mark| {
                mark.tag == tag
                    && mark.seq == name.seq as u32
                    && mark.durable > bad as u64
                    && mark.durable <= at as u64
            }),
        };
        if proven {
            return Some(at);
        }
        at += len;
    }
    None
}

/// Whether a good record was written by another node, as on a volume that is mounted by mistake.
fn is_foreign(record: &[u8], tag: u64) -> bool {
    mark_of(record).is_some_and(|mark| mark.tag != tag)
}

/// The sync mark of a good record: in its first entry, or else as its first item.
fn mark_of(record: &[u8]) -> Option<DurableExtent> {
    let (footer_at, _) = record_header(record).ok()?;
    if footer_at > HEADER_BYTES {
        return DurableExtent::of_entries(&record[HEADER_BYTES..footer_at - CRC_BYTES]);
    }
    // Item count, region, item type 3 (a key and a value), operation 1 (put), key, value.
    let mut rest = &record[footer_at..];
    varint(&mut rest)?;
    varint(&mut rest)?;
    rest = rest.strip_prefix(&[3, 1])?;
    let key_len = varint(&mut rest)?;
    if key_len != MARK_KEY.len() as u64 {
        return None;
    }
    rest = rest.strip_prefix(MARK_KEY)?;
    (varint(&mut rest)? == DurableExtent::BYTES as u64)
        .then(|| DurableExtent::decode(rest))
        .flatten()
}

/// Removes a number of seven bits per byte from the front, the lowest bits first.
fn varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut value = 0u64;
    for shift in (0..64).step_by(7) {
        let (byte, rest) = bytes.split_first()?;
        *bytes = rest;
        value |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some(value);
        }
    }
    None
}

fn be_u64(bytes: &[u8]) -> u64 {
    bytes
        .iter()
        .fold(0, |value, byte| value << 8 | u64::from(*byte))
}

fn le_u32(bytes: &[u8]) -> u32 {
    bytes
        .iter()
        .rev()
        .fold(0, |value, byte| value << 8 | u32::from(*byte))
}

/// Cuts or removes a file as planned. Remaining files are synced even if nothing changed: the
/// content that this start reads and acts upon may so far be in the page cache only.
fn carry_out(plan: &Plan) -> Result<(), Error> {
    let path = &plan.path;
    let Some(keep) = plan.keep else {
        return fs::remove_file(path).map_err(Error::io("cannot remove", path));
    };
    let file: File = OpenOptions::new()
        .read(true)
        .write(true)
        .open(path)
        .map_err(Error::io("cannot open", path))?;
    if plan.changed {
        file.set_len(keep).map_err(Error::io("cannot cut", path))?;
    }
    file.sync_all().map_err(Error::io("cannot sync", path))
}
