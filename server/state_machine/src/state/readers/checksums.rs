//! [`KeyChecksums`]: how a reader finds the keys of its previous copy that it can reuse.
//!
//! ```text
//! checksums = (scope u8 | database | key | checksum u64)*
//! ```
//!
//! Checksums cover content, so they do not rely on two leaders having the same log. A large value
//! has one for each slice, which bounds the work for a message on both sides.

use bailiwick_authority::record::{put_head, put_transferred};
use bailiwick_keyspace::codec::{DecodeError, Reader, put_bytes, put_varint};
use bailiwick_keyspace::{
    Entry, Object, ObjectRef, PageNeeds, PatchSender, Stamp, Unreadable, ValueRef,
};
use bytes::Bytes;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// Approximate size of a slice. It is part of the protocol.
const SLICE_BYTES: usize = 64 << 10;
/// Size of the pages that are read ahead for the slices of one message.
const AHEAD_BYTES: usize = 8 * SLICE_BYTES;

/// The encoded checksums of some keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyChecksums(pub Bytes);

/// What a checksum covers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ChecksumScope {
    Record = 0,
    /// A large value up to the end of its next slice.
    Slice = 1,
    LastSlice = 2,
}

pub(super) struct KeyChecksum<'a> {
    pub(super) scope: ChecksumScope,
    pub(super) database: usize,
    pub(super) key: &'a [u8],
    pub(super) checksum: u64,
}

/// Hashes one version of a large value, slice by slice.
pub(super) struct SliceHasher {
    pub(super) database: usize,
    pub(super) entry: Entry,
    /// The next piece of a collection, or byte of a string.
    position: usize,
    checksum: u64,
    /// Keeps the next pages in memory.
    _ahead: Option<PageNeeds>,
}

impl<'a> KeyChecksum<'a> {
    /// Hashes a whole entry, as the digest of a copy does. Overwrites `scratch` with its record.
    pub(super) fn of_record(database: usize, entry: &'a Entry, scratch: &mut Vec<u8>) -> Self {
        scratch.clear();
        Self {
            scope: ChecksumScope::Record,
            database,
            key: entry.key(),
            checksum: put_transferred(entry, database, scratch),
        }
    }

    /// Whether an entry of the reader has this checksum. `hasher` keeps the progress in a large value.
    pub(super) fn matches(
        &self,
        entry: &Entry,
        hasher: &mut Option<SliceHasher>,
        scratch: &mut Vec<u8>,
    ) -> bool {
        let has_slices = PatchSender::is_possible(entry);
        let own = match self.scope {
            // The leader's value is much smaller, and hashing this one could take long.
            ChecksumScope::Record if has_slices && entry.memory_bytes() > SLICE_BYTES => {
                return false;
            }
            ChecksumScope::Record => Ok(KeyChecksum::of_record(self.database, entry, scratch)),
            _ if !has_slices => return false,
            _ => hasher
                .get_or_insert_with(|| SliceHasher::new(self.database, entry))
                .next_slice(&mut 0),
        };
        own.is_ok_and(|own| own.scope == self.scope && own.checksum == self.checksum)
    }

    pub(super) fn put(&self, out: &mut Vec<u8>) {
        out.push(self.scope as u8);
        put_varint(out, self.database as u64);
        put_bytes(out, self.key);
        out.extend_from_slice(&self.checksum.to_le_bytes());
    }

    pub(super) fn take(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        let malformed = DecodeError::Malformed(reader.at());
        Ok(Self {
            scope: match reader.array()? {
                [0] => ChecksumScope::Record,
                [1] => ChecksumScope::Slice,
                [2] => ChecksumScope::LastSlice,
                _ => return Err(malformed),
            },
            database: usize::try_from(reader.varint()?).map_err(|_| malformed)?,
            key: reader.string()?,
            checksum: u64::from_le_bytes(reader.array()?),
        })
    }
}

impl SliceHasher {
    pub(super) fn new(database: usize, entry: &Entry) -> Self {
        let mut head = Vec::new();
        if entry.value().elements().is_some() {
            put_head(entry, database, Stamp::default(), &mut head);
        } else {
            // The head of a string's record would contain the whole string.
            head.push(entry.expires_at_ms().is_some().into());
            head.extend(entry.expires_at_ms().unwrap_or(0).to_le_bytes());
            if let ValueRef::Object(ObjectRef::Fenced(fenced)) = entry.value() {
                head.extend(fenced.token.to_le_bytes());
            }
        }
        Self {
            database,
            entry: entry.detached().into_owned(),
            _ahead: None,
            position: 0,
            checksum: xxh3_64(&head),
        }
    }

    /// Reads the pages of the next slices. Blocks.
    pub(super) fn read_ahead(&mut self) {
        let entry = self.entry.detached();
        if let Some(value) = entry.resident_object().and_then(Object::paged)
            && let Some(elements) = entry.value().elements()
        {
            let pieces = elements.pieces();
            let end = self.position + AHEAD_BYTES * pieces / entry.loaded_bytes() + 1;
            let held = entry.hold_pages(AHEAD_BYTES, &mut |needs| {
                value.need_pieces(self.position..end, needs)
            });
            // The slice that gets to a damaged page reports it.
            self._ahead = held.ok();
        }
    }

    /// Hashes the next slice, and adds its size to `hashed_bytes`.
    pub(super) fn next_slice(
        &mut self,
        hashed_bytes: &mut usize,
    ) -> Result<KeyChecksum<'_>, Unreadable> {
        let (value, end_bytes) = (self.entry.value(), *hashed_bytes + SLICE_BYTES);
        let is_last = if let Some(elements) = value.elements() {
            while self.position < elements.pieces() && *hashed_bytes < end_bytes {
                let pieces = self.position..self.position + elements.pieces_at_once();
                let _held = self.entry.detached().hold_pieces(pieces)?;
                elements.visit_pieces(self.position, elements.pieces_at_once(), &mut |part| {
                    self.checksum = chain(self.checksum, part);
                    *hashed_bytes += part.len() + 1;
                });
                self.position += elements.pieces_at_once();
            }
            self.position >= elements.pieces()
        } else {
            let string = match value {
                ValueRef::Object(object) => object.as_string(),
                _ => None,
            };
            let string = string.expect("other large values have elements");
            let slice = string.window(self.position..self.position + SLICE_BYTES);
            self.checksum = chain(self.checksum, &slice);
            self.position += slice.len();
            *hashed_bytes += slice.len();
            self.position == string.len()
        };
        Ok(KeyChecksum {
            scope: match is_last {
                true => ChecksumScope::LastSlice,
                false => ChecksumScope::Slice,
            },
            database: self.database,
            key: self.entry.key(),
            checksum: self.checksum,
        })
    }
}

fn chain(checksum: u64, part: &[u8]) -> u64 {
    xxh3_64_with_seed(&xxh3_64(part).to_le_bytes(), checksum)
}
