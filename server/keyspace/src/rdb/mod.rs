//! Redis's serialization format: the values of `DUMP` and `RESTORE`, and RDB files.
//!
//! ```text
//! dump  = type u8 | value | version u16 | CRC-64 over all before it
//! file  = "REDIS" version | ( attribute* type key value | setting )* | 255 | CRC-64
//! ```
//!
//! Values can be read in every encoding that Redis wrote up to [`READ_VERSION`], and Valkey up to
//! [`VALKEY_VERSION`]; [`newer`] sorts out those of types that do not exist here. They are written
//! in the oldest version that can hold them: small values as listpacks, others element by element.
//! Values for other servers go through [`portable`].
//!
//! The input comes from clients and files, so it is not trusted. Memory is allocated only for
//! lengths that the input can contain; counts, order, ends and uniqueness are checked for each
//! encoding, even where Redis checks them only if configured to. Invalid input gives [`Malformed`]
//! without details, like Redis's error.
//!
//! The codec knows no commands and no I/O. [`mod@file`] splits a file into records and copies
//! values without decoding more than their length; importing such a value is a `RESTORE`, so data
//! pass the same checks either way.
//!
//! Not supported: compressing strings when writing, and reading values of unknown modules.

mod crc;
mod edition;
mod expiring_hash;
pub mod file;
mod input;
mod json;
mod listpack;
mod lzf;
mod module;
pub mod newer;
mod old;
mod output;
pub mod portable;
mod read;
mod sink;
mod sketch;
mod skip;
pub mod stream;
mod stream_producers;
pub mod stream_scripts;
mod stream_tail;
pub mod stream_value;
mod template;
#[cfg(test)]
mod tests;
mod write;

pub use crc::Crc;
pub use edition::Edition;
pub use input::{Malformed, Stop};
pub use listpack::ListpackForm;
pub use lzf::decompress;
pub use module::document_text;
pub use output::{put_length, put_string};
pub use skip::has_producers;
pub use stream_tail::StreamTail;

use crate::{Entry, Layout, Object, ObjectRef, ValueRef};
use input::Input;
use sink::FlushingSink;

/// Newest version whose types are all known: that of Redis 8.10.
pub const READ_VERSION: u16 = 15;

const VERSION_OF_8_8: u16 = 14;

/// Version of Redis 7.4, the first with expiring hash fields.
pub const FIELD_EXPIRY_VERSION: u16 = 12;

/// Version of Valkey 9, whose additions to [`VALUE_VERSION`] differ from Redis's.
pub const VALKEY_VERSION: u16 = 80;

/// Version of Redis 7.2, the last that Redis and Valkey have in common.
pub const VALUE_VERSION: u16 = 11;

/// Version in which values without expiring fields are written: that of Redis 7.0.
pub const WRITE_VERSION: u16 = 10;

/// The type that [`stream::put`] writes.
pub const STREAM_TYPE: u8 = kind::STREAM_2;

/// The type of all values of modules.
pub const MODULE_TYPE: u8 = kind::MODULE_2;

/// Size of the version and checksum after a dumped value.
const FOOTER_BYTES: usize = 10;

/// Type codes of values in a dump or a file.
mod kind {
    pub(super) const STRING: u8 = 0;
    pub(super) const LIST: u8 = 1;
    pub(super) const SET: u8 = 2;
    pub(super) const ZSET: u8 = 3;
    pub(super) const HASH: u8 = 4;
    pub(super) const ZSET_2: u8 = 5;
    pub(super) const MODULE: u8 = 6;
    pub(super) const MODULE_2: u8 = 7;
    pub(super) const HASH_ZIPMAP: u8 = 9;
    pub(super) const LIST_ZIPLIST: u8 = 10;
    pub(super) const SET_INTSET: u8 = 11;
    pub(super) const ZSET_ZIPLIST: u8 = 12;
    pub(super) const HASH_ZIPLIST: u8 = 13;
    pub(super) const LIST_QUICKLIST: u8 = 14;
    pub(super) const STREAM: u8 = 15;
    pub(super) const HASH_LISTPACK: u8 = 16;
    pub(super) const ZSET_LISTPACK: u8 = 17;
    pub(super) const LIST_QUICKLIST_2: u8 = 18;
    pub(super) const STREAM_2: u8 = 19;
    pub(super) const SET_LISTPACK: u8 = 20;
    pub(super) const STREAM_3: u8 = 21;
    // Hashes with fields that expire; the first two are from previews of Redis 7.4.
    pub(super) const HASH_EXPIRING_PREVIEW: u8 = 22;
    pub(super) const HASH_LISTPACK_EXPIRING_PREVIEW: u8 = 23;
    pub(super) const HASH_EXPIRING: u8 = 24;
    pub(super) const HASH_LISTPACK_EXPIRING: u8 = 25;
    pub(super) const STREAM_4: u8 = 26;
    pub(super) const STREAM_5: u8 = 27;
    pub(super) const ARRAY: u8 = 28;
    // Hashes that share their field names. References exist only in files.
    pub(super) const TEMPLATE_LISTPACK: u8 = 29;
    pub(super) const TEMPLATE_LISTPACK_REFERENCE: u8 = 30;
    pub(super) const TEMPLATE_ARRAY: u8 = 31;
    pub(super) const TEMPLATE_ARRAY_REFERENCE: u8 = 32;
    /// Valkey's hash with expiring fields. This number is only used in memory: Valkey has reused
    /// that of [`HASH_EXPIRING_PREVIEW`].
    pub(super) const HASH_OF_VALKEY: u8 = 128;

    /// Returns the type that a code stands for in this version; `None` if it is unknown.
    pub(super) fn of(code: u8, version: u16) -> Option<u8> {
        match (code, version >= super::VALKEY_VERSION) {
            (HASH_EXPIRING_PREVIEW, true) => Some(HASH_OF_VALKEY),
            (..=MODULE_2 | HASH_ZIPMAP..=STREAM_3, _)
            | (HASH_EXPIRING_PREVIEW..=TEMPLATE_ARRAY_REFERENCE, false) => Some(code),
            _ => None,
        }
    }
}

/// A deserialized value.
#[derive(Debug)]
pub enum Value {
    /// A string, which may be the decimal form of a number.
    String(Vec<u8>),
    /// A value with at least one element.
    Object(Object),
    /// A stream.
    Stream(stream::RdbStream),
}

/// Reason why a dump cannot be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    /// The footer has an unsupported version or a wrong checksum.
    #[error("DUMP payload version or checksum are wrong")]
    Footer,
    /// The bytes before the footer are not a value.
    #[error("Bad data format")]
    Value,
}

/// Returns the dump of an entry's value, without its expiry, for another node. Log entries depend on
/// these bytes, so they must not change.
#[must_use]
pub fn dump(entry: &Entry) -> Vec<u8> {
    let mut out = Vec::new();
    write::put_value(entry.value(), &mut out);
    put_footer(&mut out);
    out
}

/// Passes [`dump`], or with a form [`portable::dump`], to `write` without holding all of it.
pub fn dump_in_pieces(entry: &Entry, form: Option<ListpackForm>, write: &mut dyn FnMut(&[u8])) {
    let (mut rest, mut crc, mut kind) = (Vec::new(), Crc::default(), None);
    let mut flush = |out: &mut Vec<u8>| {
        kind = kind.or(out.first().copied());
        crc.update(out);
        write(out);
        out.clear();
    };
    let mut sink = FlushingSink {
        key: None,
        out: &mut rest,
        flush: &mut flush,
    };
    match form {
        Some(form) => portable::put_dumped(entry, form, &mut sink),
        None => write::put_value(entry.value(), &mut sink),
    }
    flush(&mut rest);
    let version = oldest_version_with(kind).to_le_bytes();
    crc.update(&version);
    write(&version);
    write(&crc.value().to_le_bytes());
}

/// Like [`dump`], but in [`VALUE_VERSION`] for a stream that would otherwise lose the time when a
/// consumer last received an entry.
#[must_use]
pub fn dump_with_active_times(entry: &Entry) -> Vec<u8> {
    match entry.value() {
        ValueRef::Object(ObjectRef::Stream(_)) => portable::dump(entry, ListpackForm::Old),
        _ => dump(entry),
    }
}

/// Returns the type and the value of an object, as in a dump without its footer.
#[must_use]
pub fn value_of(object: &Object) -> Vec<u8> {
    let mut out = Vec::new();
    write::put_value(ValueRef::Object(object.view()), &mut out);
    out
}

/// Whether a type exists in [`WRITE_VERSION`].
#[must_use]
pub fn is_written(kind: u8) -> bool {
    kind < kind::SET_LISTPACK
}

/// Completes a type and a value, as in a file, to a dump.
pub fn put_footer(value: &mut Vec<u8>) {
    let version = oldest_version_with(value.first().copied());
    if version == VALKEY_VERSION {
        value[0] = kind::HASH_EXPIRING_PREVIEW;
    }
    value.extend_from_slice(&version.to_le_bytes());
    let crc = Crc::of(value);
    value.extend_from_slice(&crc.to_le_bytes());
}

fn oldest_version_with(kind: Option<u8>) -> u16 {
    match kind {
        None | Some(..kind::SET_LISTPACK) => WRITE_VERSION,
        Some(kind::HASH_EXPIRING_PREVIEW..=kind::HASH_LISTPACK_EXPIRING) => FIELD_EXPIRY_VERSION,
        Some(kind::STREAM_4..=kind::ARRAY) => VERSION_OF_8_8,
        Some(kind::TEMPLATE_LISTPACK | kind::TEMPLATE_ARRAY) => READ_VERSION,
        Some(kind::HASH_OF_VALKEY) => VALKEY_VERSION,
        Some(_) => VALUE_VERSION,
    }
}

/// Returns the type and value in a dump, without the footer.
///
/// # Errors
/// Fails with [`RestoreError::Footer`].
pub fn without_footer(dump: &[u8]) -> Result<&[u8], RestoreError> {
    checked_value(Edition::LATEST, dump)
}

fn checked_value(edition: Edition, dump: &[u8]) -> Result<&[u8], RestoreError> {
    let at = dump.len().checked_sub(FOOTER_BYTES);
    let (value, footer) = dump.split_at(at.ok_or(RestoreError::Footer)?);
    let version = u16::from_le_bytes([footer[0], footer[1]]);
    let crc = Crc::of(&dump[..value.len() + 2]).to_le_bytes();
    // Redis 8 omits the checksum in some RESTORE commands for its replicas, such as for HIMPORT.
    let is_omitted = footer[2..] == [0; 8]
        && edition >= Edition::Templates
        && (FIELD_EXPIRY_VERSION..VALKEY_VERSION).contains(&version);
    let is_common = value.first().is_some_and(|code| *code <= kind::STREAM_3);
    if !edition.has_version(version, is_common) || (footer[2..] != crc && !is_omitted) {
        return Err(RestoreError::Footer);
    }
    Ok(value)
}

/// Deserializes a dump. `layout` is that of the keyspace that receives the value.
///
/// # Errors
/// Fails if the dump is invalid, or holds anything but a value that Redis could have written.
pub fn restore(dump: &[u8], layout: &Layout) -> Result<Value, RestoreError> {
    restore_as(Edition::LATEST, dump, layout)
}

/// Like [`restore`], but accepts only the formats of an edition.
///
/// # Errors
/// Also fails for later versions and types.
pub fn restore_as(edition: Edition, dump: &[u8], layout: &Layout) -> Result<Value, RestoreError> {
    let value = checked_value(edition, dump)?;
    let (&code, rest) = value.split_first().ok_or(RestoreError::Value)?;
    let kind = kind::of(code, version_behind(value, dump)).filter(|&it| edition.has_kind(it));
    let kind = kind.ok_or(RestoreError::Value)?;
    let mut input = Input::new(rest);
    input.edition = edition;
    let value = read::take_value(kind, &mut input, layout).map_err(|_| RestoreError::Value)?;
    if !input.is_empty() {
        return Err(RestoreError::Value);
    }
    Ok(value)
}

/// Returns the size that the compressed strings in a dump claim to have, as far as it is valid.
#[must_use]
pub fn decompressed_bytes(edition: Edition, dump: &[u8]) -> usize {
    let Ok(value @ [code, rest @ ..]) = checked_value(edition, dump) else {
        return 0;
    };
    let mut input = Input::new(rest);
    if let Some(kind) =
        kind::of(*code, version_behind(value, dump)).filter(|&it| edition.has_kind(it))
    {
        let _ = skip::skip_value(kind, &mut input);
    }
    usize::try_from(input.decompressed_bytes()).unwrap_or(usize::MAX)
}

/// Returns the version in the footer of a dump that begins with `value`.
fn version_behind(value: &[u8], dump: &[u8]) -> u16 {
    u16::from_le_bytes([dump[value.len()], dump[value.len() + 1]])
}
