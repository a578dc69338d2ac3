//! Encoding of a key with everything that belongs to it, used in checkpoints and for transfers to
//! another group.
//!
//! ```text
//! record = kind u8 | database | version u32 | access u32 | [expiry i64] | key | value
//! ```
//!
//! A string with a fencing token is encoded as the token (u64) and the string. A value with several
//! elements is encoded as its representation (u8) and the parts of its elements in order, each
//! after its length; the parts of a list are its packs, those of a stream its nodes and groups.
//! They are grouped into chunks of whole elements, so that a large value is never needed in memory
//! as a whole; each chunk follows its length, and an empty one marks the end. Fixed-size numbers
//! are little-endian, the database and lengths are LEB128.
//!
//! Records can be compared by their hashes ([`record_hash`]), even between two keyspaces whose
//! elements are in different orders.

mod chunks;
pub mod full_mark;
mod import;
mod loader;
mod skeleton;

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use bailiwick_json::Document;
use bailiwick_keyspace::codec::{put_bytes, put_varint};
use bailiwick_keyspace::{
    Aggregate, Elements, Entry, Expiry, Fenced, Hash, Layout, List, NewValue, Object, ObjectRef,
    Parts, Set, Sketch, SortedSet, Stamp, Stream, ValueRef,
};

pub use chunks::ChunkCursor;
pub use import::MovedKey;
pub use import::{DecodedChunk, ImportRules, import_chunk};
pub use loader::{RecordLoader, SpillLimit};
pub use skeleton::{RunCursor, put_frame_part};

const KIND_INT: u8 = 0;
const KIND_STRING: u8 = 1;
/// A string that has been edited in place, or is too long to be stored in its entry.
const KIND_RAW: u8 = 2;
/// The record of a list.
pub const KIND_LIST: u8 = 3;
const KIND_SET: u8 = 4;
const KIND_HASH: u8 = 5;
const KIND_SORTED_SET: u8 = 6;
/// A string with a fencing token.
const KIND_FENCED: u8 = 16;
const KIND_STREAM: u8 = 7;
const KIND_SKETCH: u8 = 8;
const KIND_JSON: u8 = 9;
const KIND_MASK: u8 = 0x7f;
const EXPIRES: u8 = 0x80;
/// First byte of an item that stands in place of a record and says that a key is deleted.
pub const GONE: u8 = KIND_MASK;
/// First byte of an item that names a prefix over its `MAXMEMORY`. No record begins with it.
const FULL: u8 = 0x68;
/// The same for a prefix that is overdrawn; from level 8 on.
const OVERDRAWN: u8 = 0x58;
/// First byte of an item that stands in place of a record and names the staged partition of the
/// following records.
pub const PARTITION: u8 = KIND_MASK - 1;
/// First byte of an item that stands in place of a record and holds the size limits of compact
/// values.
pub const THRESHOLDS: u8 = KIND_MASK - 2;
/// First byte of an item that stands in place of a record and identifies the last entry of the log.
pub const LAST_ENTRY: u8 = KIND_MASK - 3;
/// First byte of an item that stands in place of a record and tells which master is followed.
pub const UPSTREAM: u8 = KIND_MASK - 14;
/// First byte of an item that stands in place of a record and holds the cluster's users.
pub const USERS: u8 = KIND_MASK - 4;
/// First byte of an item that stands in place of a record and holds the cluster's settings.
pub const SETTINGS: u8 = KIND_MASK - 9;
/// First byte of an item that stands in place of a record and holds the numbers of nodes.
pub const NODES: u8 = KIND_MASK - 5;
/// First byte of an item of a transfer that holds a part of a large value.
pub const PATCH: u8 = KIND_MASK - 32;
/// First byte of an item of a transfer that says that a key which came in patches is deleted.
pub const DISCARD: u8 = KIND_MASK - 33;
/// First byte of an item of a transfer that holds the access clock of a key which came in patches.
pub const ACCESS: u8 = KIND_MASK - 34;
/// First byte of an item of a transfer that gives another name to a key which came in patches.
pub const RENAME: u8 = KIND_MASK - 35;

/// A decoded record.
pub struct Record<'a> {
    pub database: usize,
    pub stamp: Stamp,
    pub expiry: Expiry,
    pub key: &'a [u8],
    pub value: NewValue<'a>,
}

/// What precedes the key of a record.
struct RecordHead {
    kind: u8,
    database: usize,
    stamp: Stamp,
    expires_at_ms: Option<i64>,
}

/// Reason why a record cannot be decoded.
pub enum Stop {
    /// More bytes may complete it.
    Incomplete,
    Malformed,
}

/// Writes a key with its value. The stamp is the part of the entry's history that a checkpoint
/// keeps; hashes are taken with the default one.
pub fn put_record(entry: &Entry, database: usize, stamp: Stamp, out: &mut Vec<u8>) {
    put_head(entry, database, stamp, out);
    if let Some(elements) = entry.value().elements() {
        let mut scratch = Vec::new();
        for from in (0..elements.pieces()).step_by(elements.pieces_at_once()) {
            put_chunk(elements, from, &mut scratch, out);
        }
        put_end(out);
    }
}

/// Like [`put_record`], but gives up as soon as it is clear that `out` would exceed `max_bytes`.
pub fn put_record_within(
    entry: &Entry,
    (database, stamp): (usize, Stamp),
    max_bytes: usize,
    out: &mut Vec<u8>,
) -> Option<()> {
    let value = entry.value();
    if let ValueRef::Object(object) = value
        && object.as_string().is_some_and(|it| it.len() > max_bytes)
    {
        return None;
    }
    put_head(entry, database, stamp, out);
    if let Some(elements) = value.elements() {
        if elements.least_bytes() > max_bytes {
            return None;
        }
        let mut chunk = Vec::new();
        for from in (0..elements.pieces()).step_by(elements.pieces_at_once()) {
            let (room, mut fits) = (max_bytes.checked_sub(out.len())?, true);
            chunk.clear();
            elements.visit_pieces(from, elements.pieces_at_once(), &mut |part| {
                fits &= chunk.len() + part.len() <= room;
                if fits {
                    put_bytes(&mut chunk, part);
                }
            });
            if !fits {
                return None;
            }
            put_bytes(out, &chunk);
        }
        put_end(out);
    }
    (out.len() <= max_bytes).then_some(())
}

/// Writes a key for a transfer, and returns its [`record_hash`]. The record has the key's access
/// clock. The hash does not, because that is no replicated state.
pub fn put_transferred(entry: &Entry, database: usize, out: &mut Vec<u8>) -> u64 {
    let start = out.len();
    put_record(entry, database, Stamp::default(), out);
    let record = &mut out[start..];
    let hash = record_hash(entry, database, record);
    let database_bytes = 1 + database.max(1).ilog2() as usize / 7;
    let access = &mut record[1 + database_bytes + size_of::<u32>()..][..size_of::<u32>()];
    access.copy_from_slice(&entry.access().to_le_bytes());
    hash
}

/// Writes the start of an item that stands in place of a key's record.
pub fn put_key_item(item: u8, database: usize, key: &[u8], out: &mut Vec<u8>) {
    out.push(item);
    put_varint(out, database as u64);
    put_bytes(out, key);
}

/// Writes a record up to the elements of its value, or all of it if the value has none.
pub fn put_head(entry: &Entry, database: usize, stamp: Stamp, out: &mut Vec<u8>) {
    let value = entry.value();
    let kind = match value {
        ValueRef::Int(_) => KIND_INT,
        ValueRef::String(_) => KIND_STRING,
        ValueRef::Object(ObjectRef::String(_)) => KIND_RAW,
        ValueRef::Object(ObjectRef::Fenced(_)) => KIND_FENCED,
        ValueRef::Object(ObjectRef::List(_)) => KIND_LIST,
        ValueRef::Object(ObjectRef::Set(_)) => KIND_SET,
        ValueRef::Object(ObjectRef::Hash(_)) => KIND_HASH,
        ValueRef::Object(ObjectRef::SortedSet(_)) => KIND_SORTED_SET,
        ValueRef::Object(ObjectRef::Stream(_)) => KIND_STREAM,
        ValueRef::Object(ObjectRef::Sketch(_)) => KIND_SKETCH,
        ValueRef::Object(ObjectRef::Json(_)) => KIND_JSON,
    };
    let expires_at_ms = entry.expires_at_ms();
    out.push(kind | if expires_at_ms.is_some() { EXPIRES } else { 0 });
    put_varint(out, database as u64);
    out.extend_from_slice(&stamp.version.to_le_bytes());
    out.extend_from_slice(&stamp.access.to_le_bytes());
    if let Some(at_ms) = expires_at_ms {
        out.extend_from_slice(&at_ms.to_le_bytes());
    }
    put_bytes(out, entry.key());
    match value {
        ValueRef::Int(number) => out.extend_from_slice(&number.to_le_bytes()),
        ValueRef::String(bytes) => put_bytes(out, bytes),
        ValueRef::Object(ObjectRef::String(string)) => {
            put_varint(out, string.len() as u64);
            string.append_to(out);
        }
        ValueRef::Object(ObjectRef::Fenced(fenced)) => {
            out.extend_from_slice(&fenced.token.to_le_bytes());
            put_bytes(out, &fenced.value);
        }
        ValueRef::Object(object) => {
            let elements = object.elements().expect("all but strings have elements");
            out.push(elements.representation());
        }
    }
}

/// Writes a chunk of a value, starting at piece number `from`. Overwrites `scratch`.
pub fn put_chunk(elements: &dyn Elements, from: usize, scratch: &mut Vec<u8>, out: &mut Vec<u8>) {
    scratch.clear();
    elements.visit_pieces(from, elements.pieces_at_once(), &mut |part| {
        put_bytes(scratch, part);
    });
    put_bytes(out, scratch);
}

/// Writes the end of a value's chunks.
pub fn put_end(out: &mut Vec<u8>) {
    put_bytes(out, b"");
}

/// Returns the hash of the output of [`put_record`] for an entry with the default stamp. It is the
/// same for two keyspaces with the same data, whatever their hash seeds.
pub fn record_hash(entry: &Entry, database: usize, record: &[u8]) -> u64 {
    let value = entry.value();
    let value = value.elements();
    let Some((elements, parts)) = value.and_then(|value| Some((value, value.hash_ordered()?)))
    else {
        return xxh3_64(record);
    };
    let (mut sum, mut element, mut part_number) = (0u64, 0, 0);
    elements.visit(0, elements.len(), &mut |part| {
        element = xxh3_64_with_seed(part, element);
        part_number += 1;
        if part_number == parts {
            sum = sum.wrapping_add(element);
            (element, part_number) = (0, 0);
        }
    });
    let mut head = Vec::with_capacity(64);
    put_head(entry, database, Stamp::default(), &mut head);
    xxh3_64_with_seed(&head, sum)
}

/// Like [`record_hash`], without holding the record, and only for keyspaces with the same seed.
#[must_use]
pub fn streamed_hash(entry: &Entry, database: usize) -> u64 {
    let mut head = Vec::new();
    put_head(entry, database, Stamp::default(), &mut head);
    let mut hash = xxh3_64(&head);
    if let Some(elements) = entry.value().elements() {
        elements.visit_pieces(0, elements.pieces(), &mut |part| {
            hash = xxh3_64_with_seed(part, hash);
        });
    }
    hash
}

impl RecordHead {
    #[inline]
    fn take(rest: &mut &[u8]) -> Result<Self, Stop> {
        let [tag] = take(rest)?;
        Ok(Self {
            kind: tag & KIND_MASK,
            database: usize::try_from(take_varint(rest)?).map_err(|_| Stop::Malformed)?,
            stamp: Stamp {
                version: u32::from_le_bytes(take(rest)?),
                access: u32::from_le_bytes(take(rest)?),
            },
            expires_at_ms: match tag & EXPIRES {
                0 => None,
                _ => Some(i64::from_le_bytes(take(rest)?)),
            },
        })
    }
}

/// Decodes a record. `layout` defines the values that are allowed.
pub fn take_record<'a>(rest: &mut &'a [u8], layout: &Layout) -> Result<Record<'a>, Stop> {
    let (head, key) = (RecordHead::take(rest)?, take_bytes(rest)?);
    let value = match head.kind {
        KIND_INT => NewValue::Int(i64::from_le_bytes(take(rest)?)),
        KIND_STRING => NewValue::String(take_bytes(rest)?),
        KIND_RAW => NewValue::raw(take_bytes(rest)?),
        KIND_FENCED => {
            let token = u64::from_le_bytes(take(rest)?);
            let value = take_bytes(rest)?.into();
            NewValue::Object(Object::Fenced(Box::new(Fenced { value, token })))
        }
        KIND_LIST => take_elements::<List>(rest, layout)?,
        KIND_SET => take_elements::<Set>(rest, layout)?,
        KIND_HASH => take_elements::<Hash>(rest, layout)?,
        KIND_SORTED_SET => take_elements::<SortedSet>(rest, layout)?,
        KIND_STREAM => take_elements::<Stream>(rest, layout)?,
        KIND_SKETCH => take_elements::<Sketch>(rest, layout)?,
        KIND_JSON => take_elements::<Document>(rest, layout)?,
        _ => return Err(Stop::Malformed),
    };
    Ok(Record {
        database: head.database,
        stamp: head.stamp,
        expiry: head.expires_at_ms.map_or(Expiry::None, Expiry::At),
        key,
        value,
    })
}

fn take_elements<T: Aggregate>(
    rest: &mut &[u8],
    layout: &Layout,
) -> Result<NewValue<'static>, Stop> {
    let [representation] = take(rest)?;
    let start = *rest;
    while !take_bytes(rest)?.is_empty() {}
    // Excludes the empty chunk at the end, which is one byte.
    let mut parts = Parts::chunked(&start[..start.len() - rest.len() - 1]);
    let value = T::restore(representation, &mut parts, layout)
        .filter(|value| parts.is_done() && !value.is_empty())
        .ok_or(Stop::Malformed)?;
    Ok(NewValue::Object(value.into_object()))
}

/// Takes a fixed number of bytes.
pub fn take<const N: usize>(rest: &mut &[u8]) -> Result<[u8; N], Stop> {
    let (bytes, after) = rest.split_first_chunk::<N>().ok_or(Stop::Incomplete)?;
    *rest = after;
    Ok(*bytes)
}

pub(crate) fn take_varint(rest: &mut &[u8]) -> Result<u64, Stop> {
    let mut value = 0u64;
    for shift in (0..64).step_by(7) {
        let [byte] = take(rest)?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(value);
        }
    }
    Err(Stop::Malformed)
}

/// Takes bytes that follow their length.
pub fn take_bytes<'a>(rest: &mut &'a [u8]) -> Result<&'a [u8], Stop> {
    let len = usize::try_from(take_varint(rest)?).map_err(|_| Stop::Malformed)?;
    let (bytes, after) = rest.split_at_checked(len).ok_or(Stop::Incomplete)?;
    *rest = after;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use bailiwick_keyspace::Member;

    fn hash(seed: u64, fields: u32, last: &[u8]) -> NewValue<'static> {
        let mut hash = Hash::default();
        for number in 0..fields {
            hash.set(&number.to_le_bytes(), b"value", &Layout::new(seed));
        }
        hash.set(b"last", last, &Layout::new(seed));
        NewValue::Object(hash.into_object())
    }

    fn set(seed: u64, members: u32, last: &[u8]) -> NewValue<'static> {
        let mut set = Set::default();
        for number in 0..members {
            set.add(Member::Bytes(&number.to_le_bytes()), &Layout::new(seed));
        }
        set.add(Member::Bytes(last), &Layout::new(seed));
        NewValue::Object(set.into_object())
    }

    fn entry(value: NewValue<'_>) -> Entry {
        Entry::new(b"key", value, Some(5), Stamp::default())
    }

    fn record(entry: &Entry) -> (Vec<u8>, u64) {
        let mut record = Vec::new();
        put_record(entry, 1, Stamp::default(), &mut record);
        let hash = record_hash(entry, 1, &record);
        (record, hash)
    }

    #[test]
    fn two_keyspaces_that_hold_the_same_have_the_same_hash() {
        type Make = fn(u64, u32, &[u8]) -> NewValue<'static>;
        let kinds: [Make; 2] = [hash, set];
        for value in kinds {
            for count in [3, 1000] {
                let ours = record(&entry(value(1, count, b"x")));
                let theirs = record(&entry(value(2, count, b"x")));
                assert_eq!(ours.1, theirs.1);
                assert_eq!(
                    ours.0 == theirs.0,
                    count == 3,
                    "large ones have another order"
                );
                assert_ne!(record(&entry(value(1, count, b"y"))).1, ours.1);
                assert_ne!(record(&entry(value(1, count + 1, b"x"))).1, ours.1);
            }
        }
    }

    #[test]
    fn a_limit_is_exact_and_nothing_far_beyond_it_is_copied() {
        let huge = vec![b'x'; 100_000];
        for value in [hash(7, 100, b""), hash(7, 3, &huge), set(7, 900, &huge)] {
            let entry = entry(value);
            let (whole, _) = record(&entry);
            for max_bytes in [100, whole.len() - 1, whole.len()] {
                let mut out = Vec::new();
                let done = put_record_within(&entry, (1, Stamp::default()), max_bytes, &mut out);
                assert_eq!(done.is_some(), max_bytes == whole.len());
                assert!(done.is_none() || out == whole);
                assert!(out.len() < max_bytes + 16);
            }
        }
    }

    #[test]
    fn a_value_that_was_read_writes_the_same_bytes_again() {
        for value in [
            hash(7, 3, b""),
            hash(7, 900, b"x"),
            set(7, 100, b"x"),
            set(7, 5000, b"y"),
        ] {
            let (bytes, _) = record(&entry(value));
            let mut rest = &bytes[..];
            let Ok(read) = take_record(&mut rest, &Layout::new(7)) else {
                panic!("a record")
            };
            assert!(rest.is_empty());
            assert_eq!(record(&entry(read.value)).0, bytes);
        }
    }
}
