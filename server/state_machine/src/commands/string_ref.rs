//! [`StringRef`]: a string value as seen by commands, and the maximum length of strings.

use bailiwick_keyspace::{ChunkedString, Entry, RawString, ValueRef};

use super::{CommandError, Outcome};

/// Maximum length of a string that a command may create, in bytes: Redis's `proto-max-bulk-len`.
const STRING_MAX_BYTES: usize = 512 * 1024 * 1024;

/// A string value in one of its representations.
#[derive(Clone, Copy, Debug)]
pub enum StringRef<'a> {
    /// A string that is the decimal form of this number.
    Int(i64),
    /// A long string that has been edited. It is too long for a number.
    Chunked(&'a ChunkedString),
    /// Any other string.
    Bytes(&'a [u8]),
}

impl<'a> StringRef<'a> {
    /// Returns the string in `entry`; `WRONGTYPE` if it has another type.
    #[inline]
    pub fn of(entry: &'a Entry) -> Result<Self, CommandError> {
        match entry.inline_string() {
            Some(bytes) => Ok(Self::Bytes(bytes)),
            None => Self::of_other(entry),
        }
    }

    #[inline(never)]
    fn of_other(entry: &'a Entry) -> Result<Self, CommandError> {
        match entry.value() {
            ValueRef::Int(number) => Ok(Self::Int(number)),
            ValueRef::String(bytes) => Ok(Self::Bytes(bytes)),
            ValueRef::Object(object) => match object.as_string() {
                Some(RawString::Flat(bytes)) => Ok(Self::Bytes(bytes)),
                Some(RawString::Chunked(string)) => Ok(Self::Chunked(string)),
                None => Err(CommandError::WrongType),
            },
        }
    }

    /// Returns the length in bytes.
    #[must_use]
    pub fn len(self) -> usize {
        self.with_raw(|it| it.len())
    }

    /// Whether the string is empty.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// Calls `f` with the bytes; a number is formatted on the stack.
    #[inline]
    pub fn with_raw<R>(self, f: impl FnOnce(RawString<'_>) -> R) -> R {
        let mut digits = itoa::Buffer::new();
        f(match self {
            Self::Int(number) => RawString::Flat(digits.format(number).as_bytes()),
            Self::Chunked(string) => RawString::Chunked(string),
            Self::Bytes(bytes) => RawString::Flat(bytes),
        })
    }

    /// Calls `f` with the bytes in one slice, which may take a copy of a long string.
    pub fn with_bytes<R>(self, f: impl FnOnce(&[u8]) -> R) -> R {
        self.with_raw(|it| f(&it.window(0..it.len())))
    }

    /// Parses the string as a number, without a copy of one that is too long for that.
    pub(super) fn number<N>(self, parse: impl FnOnce(&[u8]) -> Option<N>) -> Option<N> {
        self.with_raw(|it| match it {
            RawString::Flat(bytes) => parse(bytes),
            RawString::Chunked(_) => None,
        })
    }

    /// Whether the string consists of these bytes.
    pub(super) fn equals(self, bytes: &[u8]) -> bool {
        self.with_raw(|it| match it {
            RawString::Flat(held) => held == bytes,
            RawString::Chunked(_) => it == RawString::Flat(bytes),
        })
    }

    /// Returns a copy of the bytes.
    #[must_use]
    pub fn to_vec(self) -> Vec<u8> {
        self.with_raw(|it| it.to_vec())
    }
}

/// Refuses a string of `len` bytes if it is too long.
pub fn check_string_len(len: usize) -> Outcome {
    if len > STRING_MAX_BYTES {
        Err(CommandError::StringTooLong)
    } else {
        Ok(())
    }
}
