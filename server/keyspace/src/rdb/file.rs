//! Incremental parsing of a whole RDB file.
//!
//! [`take_item`] parses one item at the start of the bytes read so far, or reports that more are
//! needed. It copies nothing; a value is returned as the first bytes of its dump, which
//! [`super::put_footer`] completes. The items of a file pass through [`Templates::resolve`] first.

use std::borrow::Cow;

use super::input::{Input, Length, Stop};
use super::skip::skip_value;
use super::template::TEMPLATES_MAX_BYTES;
pub use super::template::Templates;
use super::{VALKEY_VERSION, kind, module};

/// Start of a file, followed by four digits of the version.
pub const MAGIC: &[u8] = b"REDIS";

/// Start of a file of Valkey 9, followed by three digits of the version.
pub const VALKEY_MAGIC: &[u8] = b"VALKEY";

/// Length of magic and version in bytes.
pub const HEAD_BYTES: usize = 9;

/// Length of the checksum after the end in bytes.
pub const CHECKSUM_BYTES: usize = 8;

/// The first version whose files end with a checksum.
pub const CHECKSUM_VERSION: u16 = 5;

pub(super) const HASH_TEMPLATE: u8 = 242;
const KEY_META: u8 = 243;
const SLOT_INFO: u8 = 244;
const FUNCTION_2: u8 = 245;
const FUNCTION_OF_PREVIEW: u8 = 246;
const MODULE_AUX: u8 = 247;
const IDLE: u8 = 248;
const FREQUENCY: u8 = 249;
const AUX: u8 = 250;
const RESIZE_DB: u8 = 251;
const EXPIRE_TIME_MS: u8 = 252;
const EXPIRE_TIME: u8 = 253;
const SELECT_DB: u8 = 254;
const END: u8 = 255;

/// Highest code that is taken for a type. New types are numbered upwards, other new codes
/// downwards.
const TYPE_MAX: u8 = 127;

/// An item of a file.
#[derive(Debug, PartialEq, Eq)]
pub enum Item<'a> {
    /// Information about the server that wrote the file.
    Aux(Cow<'a, [u8]>, Cow<'a, [u8]>),
    /// Database of the following keys.
    Select(u64),
    /// Number of keys in the database, and number of those that expire.
    Resize(u64, u64),
    /// Expiry time of the next key, in milliseconds of Unix time.
    ExpireAt(i64),
    /// Seconds since the last access to the next key.
    Idle(u64),
    /// Access frequency of the next key.
    Frequency(u8),
    /// Code of a function library.
    Function(Cow<'a, [u8]>),
    /// Data of a module that belong to no key, or belong to the next key in addition to its value;
    /// contains the name of their type, or is empty if that is unknown.
    ModuleData(String),
    /// A hint that only helps Redis to load the file, or a hash template.
    Hint,
    /// A key, with type and value as in a dump without its footer.
    Entry {
        key: Cow<'a, [u8]>,
        kind: u8,
        value: &'a [u8],
    },
    /// End of the file, followed by a checksum in most versions.
    End,
}

/// Reason why the start of a file, or an item, cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FileError {
    /// The data are not an RDB file.
    #[error("this is not an RDB file: it does not begin with REDIS and a version")]
    NoRdb,
    /// The file has data of a module in a format that only the module can read.
    #[error("a value of a module in the form of a preview of Redis 4.0")]
    ModuleOfPreview,
    /// The file has functions in a format that no released version of Redis wrote.
    #[error("functions in the form of a preview of Redis 7.0")]
    FunctionOfPreview,
    /// The file has a value of a later version of Redis, whose end cannot be found.
    #[error(
        "the key \"{key}\" has a value of type {kind}, which is newer than this program; the rest \
         of the file cannot be read"
    )]
    UnknownType {
        kind: u8,
        /// The key in printable form.
        key: String,
    },
    /// The file has another item of a later version of Redis.
    #[error(
        "something of kind {0}, which is newer than this program; the rest of the file cannot be \
         read"
    )]
    Unknown(u8),
    /// Valkey wrote the file while it had only a part of the keys of some slots.
    #[error("Valkey was importing slots: finish or cancel that migration, and save again")]
    SlotImport,
    /// The field names that hashes share do not fit into memory.
    #[error("the hash templates take more than {} MiB", TEMPLATES_MAX_BYTES >> 20)]
    TooManyTemplates,
    /// The bytes are invalid.
    #[error("malformed bytes")]
    Malformed,
}

/// Returns the version from the first [`HEAD_BYTES`] of a file. A file of an unknown version is
/// read until something new is found, as the meaning of existing codes never changes.
///
/// # Errors
/// Fails if the bytes are not the start of an RDB file.
pub fn version(head: &[u8]) -> Result<u16, FileError> {
    let head = head.get(..HEAD_BYTES).ok_or(FileError::NoRdb)?;
    let digits = head.strip_prefix(MAGIC).or(head.strip_prefix(VALKEY_MAGIC));
    let digits = digits.and_then(|digits| std::str::from_utf8(digits).ok());
    let version = digits.and_then(|digits| digits.parse().ok());
    version
        .filter(|version| *version > 0)
        .ok_or(FileError::NoRdb)
}

/// Parses the item at the start of `bytes`, and returns it with its length; `None` if it is
/// incomplete. `version` is that of the file.
///
/// # Errors
/// Fails if the item cannot be read.
pub fn take_item(bytes: &[u8], version: u16) -> Result<Option<(Item<'_>, usize)>, FileError> {
    take_item_with(bytes, version, &Templates::default())
}

/// Like [`take_item`], for a file that may have hash templates.
///
/// # Errors
/// Fails if the item cannot be read.
pub fn take_item_with<'a>(
    bytes: &'a [u8],
    version: u16,
    templates: &Templates,
) -> Result<Option<(Item<'a>, usize)>, FileError> {
    let Some(&opcode) = bytes.first() else {
        return Ok(None);
    };
    let mut input = Input::new(&bytes[1..]);
    let taken = match opcode {
        kind::MODULE => return Err(FileError::ModuleOfPreview),
        FUNCTION_OF_PREVIEW => return Err(FileError::FunctionOfPreview),
        KEY_META if version >= VALKEY_VERSION => return Err(FileError::SlotImport),
        HASH_TEMPLATE if version >= VALKEY_VERSION => return Err(FileError::Unknown(opcode)),
        HASH_TEMPLATE.. => take(opcode, bytes, &mut input, templates),
        ..=TYPE_MAX => match kind::of(opcode, version) {
            Some(kind) => take(kind, bytes, &mut input, templates),
            None => match input.string() {
                Ok(key) => {
                    let key = key.escape_ascii().to_string();
                    return Err(FileError::UnknownType { kind: opcode, key });
                }
                Err(stop) => Err(stop),
            },
        },
        _ => return Err(FileError::Unknown(opcode)),
    };
    match taken {
        Ok(item) => Ok(Some((item, bytes.len() - input.len()))),
        Err(Stop::Incomplete) => Ok(None),
        Err(Stop::Malformed) => Err(FileError::Malformed),
    }
}

/// Returns the key of the entry that `bytes` begin with, even if its value is incomplete.
#[must_use]
pub fn key_of(bytes: &[u8]) -> Option<Vec<u8>> {
    let (_, rest) = bytes.split_first().filter(|(kind, _)| **kind <= TYPE_MAX)?;
    Some(Input::new(rest).string().ok()?.into_owned())
}

fn take<'a>(
    opcode: u8,
    bytes: &'a [u8],
    input: &mut Input<'a>,
    templates: &Templates,
) -> Result<Item<'a>, Stop> {
    Ok(match opcode {
        HASH_TEMPLATE => {
            let (_id, count) = (input.length()?, input.length()?);
            input.skip_strings(count)?;
            Item::Hint
        }
        KEY_META => take_key_data(input)?,
        SLOT_INFO => {
            for _ in 0..3 {
                input.length()?;
            }
            Item::Hint
        }
        FUNCTION_2 => Item::Function(input.string()?),
        MODULE_AUX => {
            let id = input.length()?;
            // The first part says at which point of the file the data belong. A module that
            // has nothing to save, such as search without indexes, writes only counts of 0.
            match module::skip_parts(input)? {
                0 | 1 => Item::Hint,
                _ => Item::ModuleData(module::name_of(id)),
            }
        }
        IDLE => Item::Idle(input.length()?),
        FREQUENCY => Item::Frequency(input.byte()?),
        AUX => Item::Aux(input.string()?, input.string()?),
        RESIZE_DB => Item::Resize(input.length()?, input.length()?),
        EXPIRE_TIME_MS => Item::ExpireAt(i64::from_le_bytes(input.take()?)),
        EXPIRE_TIME => Item::ExpireAt(1000 * i64::from(i32::from_le_bytes(input.take()?))),
        SELECT_DB => match input.any_length()? {
            Length::Number(database) => Item::Select(database),
            Length::Special(_) => return Err(Stop::Malformed),
        },
        END => Item::End,
        kind => {
            let key = input.string()?;
            let start = bytes.len() - input.len();
            match kind {
                kind::TEMPLATE_LISTPACK_REFERENCE => input.skip_string()?,
                kind::TEMPLATE_ARRAY_REFERENCE => templates.skip_array_reference(input)?,
                _ => skip_value(kind, input)?,
            }
            let value = &bytes[start..bytes.len() - input.len()];
            Item::Entry { key, kind, value }
        }
    })
}

/// Reads the data that modules store for the next key: for each module some letters of its name,
/// and its output.
fn take_key_data<'a>(input: &mut Input<'_>) -> Result<Item<'a>, Stop> {
    for _ in 0..input.length()? {
        input.bytes(4)?;
        module::skip_parts(input)?;
    }
    Ok(Item::ModuleData(String::new()))
}

/// Functions that write the items of a file.
pub mod put {
    use super::super::output::{put_bytes, put_length, put_string};
    use super::super::portable::Recipient;
    use super::super::sink::FlushingSink;
    use super::super::{Crc, VALKEY_VERSION, WRITE_VERSION};
    use super::{AUX, END, EXPIRE_TIME_MS, SELECT_DB};
    use crate::Entry;

    /// Writes the start of a file without expiring hash fields.
    pub fn head(out: &mut Vec<u8>) {
        head_of(WRITE_VERSION, out);
    }

    /// Writes the start of a file of this version.
    pub fn head_of(version: u16, out: &mut Vec<u8>) {
        let head = match version {
            VALKEY_VERSION.. => format!("VALKEY{version:03}"),
            _ => format!("REDIS{version:04}"),
        };
        out.extend_from_slice(head.as_bytes());
    }

    /// Writes information about the writer, which readers may ignore.
    pub fn aux(name: &str, value: &str, out: &mut Vec<u8>) {
        out.push(AUX);
        put_string(name.as_bytes(), out);
        put_string(value.as_bytes(), out);
    }

    /// Writes the database of the following keys.
    pub fn select(database: u64, out: &mut Vec<u8>) {
        out.push(SELECT_DB);
        put_length(database, out);
    }

    /// Writes a key with its value and its expiry, in milliseconds of Unix time. `value` consists
    /// of a type and the serialized value, as in a dump, and must not be empty.
    pub fn entry(key: &[u8], value: &[u8], expires_at_ms: Option<i64>, out: &mut Vec<u8>) {
        expiry(expires_at_ms, out);
        out.push(value[0]);
        put_bytes(key, out);
        out.extend_from_slice(&value[1..]);
    }

    /// Writes a key of the keyspace into a file, with its expired fields. Whenever
    /// `out` has a few hundred kilobytes, `flush` must empty it; so no value is held as a whole.
    pub fn entry_in_pieces(
        recipient: Recipient,
        entry: &Entry,
        out: &mut Vec<u8>,
        flush: &mut dyn FnMut(&mut Vec<u8>),
    ) {
        live_entry_in_pieces(recipient, entry, 0, out, flush);
    }

    /// The same without the fields that have expired at `now_ms`.
    pub fn live_entry_in_pieces(
        recipient: Recipient,
        entry: &Entry,
        now_ms: i64,
        out: &mut Vec<u8>,
        flush: &mut dyn FnMut(&mut Vec<u8>),
    ) {
        expiry(entry.expires_at_ms(), out);
        let key = Some(entry.key());
        recipient.put(entry, now_ms, &mut FlushingSink { key, out, flush });
    }

    fn expiry(expires_at_ms: Option<i64>, out: &mut Vec<u8>) {
        if let Some(at_ms) = expires_at_ms {
            out.push(EXPIRE_TIME_MS);
            out.extend_from_slice(&at_ms.to_le_bytes());
        }
    }

    /// Writes the end of a file, for which the checksum of everything before it is needed.
    pub fn end(mut crc: Crc, out: &mut Vec<u8>) {
        crc.update(&[END]);
        out.push(END);
        out.extend_from_slice(&crc.value().to_le_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_item_is_cut_off_where_it_ends() {
        let mut bytes = Vec::new();
        put::aux("redis-ver", "7.0.15", &mut bytes);
        put::select(3, &mut bytes);
        put::entry(b"key", b"\0\x05value", Some(-7), &mut bytes);
        put::end(super::super::Crc::default(), &mut bytes);
        let mut rest = &bytes[..];
        let mut items = Vec::new();
        loop {
            // An item without its last byte is always incomplete.
            let (item, used) = take_item(rest, 12).unwrap().expect("an item");
            for len in 0..used {
                assert_eq!(take_item(&rest[..len], 12), Ok(None));
            }
            let is_end = item == Item::End;
            items.push(item);
            rest = &rest[used..];
            if is_end {
                break;
            }
        }
        let entry = Item::Entry {
            key: Cow::Borrowed(b"key"),
            kind: 0,
            value: b"\x05value",
        };
        let aux = Item::Aux(Cow::Borrowed(b"redis-ver"), Cow::Borrowed(b"7.0.15"));
        assert_eq!(
            items,
            [aux, Item::Select(3), Item::ExpireAt(-7), entry, Item::End]
        );
        assert_eq!(rest.len(), CHECKSUM_BYTES);
    }

    #[test]
    fn what_cannot_be_read_says_what_it_is() {
        assert_eq!(take_item(&[6, 1], 12), Err(FileError::ModuleOfPreview));
        let key = "a".to_owned();
        assert_eq!(
            take_item(b"\x3c\x01a", 12),
            Err(FileError::UnknownType { kind: 60, key })
        );
        assert_eq!(take_item(&[60, 1], 12), Ok(None));
        assert_eq!(take_item(&[200], 12), Err(FileError::Unknown(200)));
        assert_eq!(take_item(&[0, 0x82], 12), Err(FileError::Malformed));
        assert_eq!(version(b"REDIS0011"), Ok(11));
        assert_eq!(version(b"REDIS0099"), Ok(99));
        assert_eq!(version(b"REDIS0000"), Err(FileError::NoRdb));
        assert_eq!(version(b"REDIS00x1"), Err(FileError::NoRdb));
        assert_eq!(version(b"PK"), Err(FileError::NoRdb));
    }
}
