//! [`StringRef`]: a string value as seen by commands, and the maximum length of strings.

use bailiwick_keyspace::{Entry, ValueRef};

use super::{CommandError, Outcome};

/// Maximum length of a string that a command may create, in bytes: Redis's `proto-max-bulk-len`.
const STRING_MAX_BYTES: usize = 512 * 1024 * 1024;

/// A string value in one of its representations.
#[derive(Clone, Copy, Debug)]
pub enum StringRef<'a> {
    /// A string that is the decimal form of this number.
    Int(i64),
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
            ValueRef::Object(object) => object
                .as_string()
                .map(Self::Bytes)
                .ok_or(CommandError::WrongType),
        }
    }

    /// Returns the length in bytes.
    #[must_use]
    pub fn len(self) -> usize {
        self.with_bytes(<[u8]>::len)
    }

    /// Whether the string is empty.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// Calls `f` with the bytes; a number is formatted on the stack.
    pub fn with_bytes<R>(self, f: impl FnOnce(&[u8]) -> R) -> R {
        match self {
            Self::Int(number) => f(itoa::Buffer::new().format(number).as_bytes()),
            Self::Bytes(bytes) => f(bytes),
        }
    }

    /// Returns a copy of the bytes.
    #[must_use]
    pub fn to_vec(self) -> Vec<u8> {
        self.with_bytes(<[u8]>::to_vec)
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
