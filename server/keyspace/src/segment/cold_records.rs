//! [`ColdRecords`]: the cold keys of a segment in one block, the same in memory and in checkpoints.
//!
//! ```text
//! records = what all keys begin with | record*
//! record  = rest of the key | flags u8 | fingerprint u8 | version u32 | id u32 | size u16 or u32
//!         | [expiry i64] | [access offset i8, i16 or i32] | [expiring fields]
//! ```
//!
//! Strings follow their length in LEB128. A search reads the block from its start, which takes far
//! less time than the disk does, and needs no index.

use std::ops::Range;

use crate::codec::{Reader, put_bytes};
use crate::cold::{HASH_TYPE, Locator, TYPE_NAMES};
use crate::cold_fields::ColdFields;

const TYPE_MASK: u8 = 0x0f;
/// From level 9, the type of a hash whose record ends with [`ColdFields`].
const EXPIRING_HASH: u8 = TYPE_MASK;
const _: () = assert!(TYPE_NAMES.len() <= EXPIRING_HASH as usize);
/// The two bits of the flags from here on select one of [`OFFSET_WIDTHS`].
const OFFSET_SHIFT: u8 = 4;
/// The sizes of an access offset in bytes.
const OFFSET_WIDTHS: [usize; 4] = [0, 1, 2, 4];
const LARGE: u8 = 0x40;
const EXPIRES: u8 = 0x80;

#[derive(Clone, Default)]
pub(super) struct ColdRecords {
    bytes: Box<[u8]>,
    len: usize,
}

/// A cold key.
#[derive(Clone, Copy)]
pub(super) struct ColdRecord<'a> {
    /// In two parts.
    pub(super) key: [&'a [u8]; 2],
    pub(super) version: u32,
    pub(super) expires_at_ms: Option<i64>,
    /// Its access clock minus that of the block. Keys go to disk at similar ages, so this is small.
    pub(super) access_offset: i32,
    pub(super) locator: Locator,
}

impl ColdRecords {
    /// Also collects their locators. `None` if the bytes are malformed.
    pub(super) fn decode(bytes: &[u8], locators: &mut Vec<Locator>) -> Option<Self> {
        let mut reader = Reader::new(bytes);
        let shared = reader.string().ok()?;
        while !reader.is_done() {
            locators.push(ColdRecord::take(shared, &mut reader)?.locator);
        }
        (!locators.is_empty()).then(|| Self {
            bytes: bytes.into(),
            len: locators.len(),
        })
    }

    /// Packs records whose keys all begin with `shared`.
    pub(super) fn of<'a>(shared: &[u8], records: impl Iterator<Item = ColdRecord<'a>>) -> Self {
        let (mut bytes, mut len) = (Vec::new(), 0);
        put_bytes(&mut bytes, shared);
        for record in records {
            record.put(shared.len(), &mut bytes);
            len += 1;
        }
        // Shrinking in place would leave the allocation as large as it was.
        Self {
            bytes: bytes[..].into(),
            len,
        }
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// What all keys begin with.
    pub(super) fn shared(&self) -> &[u8] {
        Reader::new(&self.bytes).string().unwrap_or_default()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = ColdRecord<'_>> {
        let mut reader = Reader::new(&self.bytes);
        let shared = reader.string().ok();
        std::iter::from_fn(move || ColdRecord::take(shared?, &mut reader))
    }

    /// Adds a key that is not there.
    pub(super) fn insert(&mut self, record: ColdRecord<'_>) {
        let (key, shared) = (record.whole_key(), self.shared());
        let common = key.iter().zip(shared).take_while(|(a, b)| a == b).count();
        if self.len == 0 || common < shared.len() {
            let shared = if self.len == 0 { &key } else { &key[..common] };
            *self = Self::of(shared, self.iter().chain([record]));
            return;
        }
        let (mut bytes, mut added) = (
            std::mem::take(&mut self.bytes).into_vec(),
            Vec::with_capacity(64),
        );
        record.put(common, &mut added);
        bytes.reserve_exact(added.len());
        bytes.extend_from_slice(&added);
        (self.bytes, self.len) = (bytes.into(), self.len + 1);
    }

    /// Removes the record at a place that [`ColdRecords::find`] has returned.
    pub(super) fn remove(&mut self, place: Range<usize>) {
        self.bytes = [&self.bytes[..place.start], &self.bytes[place.end..]]
            .concat()
            .into();
        self.len -= 1;
    }

    pub(super) fn find(&self, key: &[u8]) -> Option<(Range<usize>, ColdRecord<'_>)> {
        let mut reader = Reader::new(&self.bytes);
        let shared = reader.string().ok()?;
        let (wanted, mut start) = (key.strip_prefix(shared)?, reader.at());
        loop {
            let bytes = self.bytes.get(start..)?;
            let (rest, tail) = split_key(bytes)?;
            if rest.last() == wanted.last() && rest == wanted {
                let mut reader = Reader::new(bytes);
                let record = ColdRecord::take(shared, &mut reader)?;
                return Some((start..start + reader.at(), record));
            }
            let flags = tail.first()?;
            let has = |flag: u8| usize::from(flags & flag != 0);
            start += bytes.len() - tail.len() + 12 + 2 * has(LARGE) + 8 * has(EXPIRES);
            start += offset_width(*flags);
            start += ColdFields::BYTES * usize::from(flags & TYPE_MASK == EXPIRING_HASH);
        }
    }
}

#[inline(always)]
fn offset_width(flags: u8) -> usize {
    OFFSET_WIDTHS[usize::from(flags >> OFFSET_SHIFT) % OFFSET_WIDTHS.len()]
}

/// Splits off the string with which a record begins.
#[inline(always)]
fn split_key(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    match bytes.split_first()? {
        (&len @ ..0x80, rest) => rest.split_at_checked(len.into()),
        _ => {
            let mut reader = Reader::new(bytes);
            Some((reader.string().ok()?, &bytes[reader.at()..]))
        }
    }
}

impl<'a> ColdRecord<'a> {
    pub(super) fn whole_key(&self) -> smallvec::SmallVec<u8, 64> {
        let mut key = smallvec::SmallVec::from(self.key[0]);
        key.extend(self.key[1]);
        key
    }

    fn put(&self, shared_len: usize, out: &mut Vec<u8>) {
        let Locator {
            id,
            bytes,
            fingerprint,
            type_number,
            fields,
        } = self.locator;
        let type_number = fields.map_or(type_number, |_| EXPIRING_HASH);
        let (large, width) = if bytes > u16::MAX.into() {
            (LARGE, 4)
        } else {
            (0, 2)
        };
        let offset_size: u8 = match self.access_offset {
            0 => 0,
            offset if i8::try_from(offset).is_ok() => 1,
            offset if i16::try_from(offset).is_ok() => 2,
            _ => 3,
        };
        let expires = self.expires_at_ms.map_or(0, |_| EXPIRES);
        let flags = type_number | (offset_size << OFFSET_SHIFT) | large | expires;
        put_bytes(out, &self.whole_key()[shared_len..]);
        out.extend([flags, fingerprint]);
        out.extend_from_slice(&self.version.to_le_bytes());
        out.extend_from_slice(&id.to_le_bytes());
        out.extend_from_slice(&bytes.to_le_bytes()[..width]);
        if let Some(at_ms) = self.expires_at_ms {
            out.extend_from_slice(&at_ms.to_le_bytes());
        }
        out.extend_from_slice(&self.access_offset.to_le_bytes()[..offset_width(flags)]);
        out.extend(fields.iter().flat_map(|it| it.0));
    }

    #[inline(always)]
    fn take(shared: &'a [u8], reader: &mut Reader<'a>) -> Option<Self> {
        let key = [shared, reader.string().ok()?];
        let [flags, fingerprint] = reader.array().ok()?;
        let version = u32::from_le_bytes(reader.array().ok()?);
        let id = u32::from_le_bytes(reader.array().ok()?);
        let bytes = match flags & LARGE {
            0 => u16::from_le_bytes(reader.array().ok()?).into(),
            _ => u32::from_le_bytes(reader.array().ok()?),
        };
        let expires_at_ms = match flags & EXPIRES {
            0 => None,
            _ => Some(i64::from_le_bytes(reader.array().ok()?)),
        };
        let access_offset = match offset_width(flags) {
            0 => 0,
            1 => i8::from_le_bytes(reader.array().ok()?).into(),
            2 => i16::from_le_bytes(reader.array().ok()?).into(),
            _ => i32::from_le_bytes(reader.array().ok()?),
        };
        let (type_number, fields) = match flags & TYPE_MASK {
            EXPIRING_HASH => (HASH_TYPE, Some(ColdFields(reader.array().ok()?))),
            number if usize::from(number) < TYPE_NAMES.len() => (number, None),
            _ => return None,
        };
        let locator = Locator {
            id,
            bytes,
            fingerprint,
            type_number,
            fields,
        };
        Some(Self {
            key,
            version,
            expires_at_ms,
            access_offset,
            locator,
        })
    }
}
