//! [`HashField`]: one field of a hash, whatever the representation.

use crate::hash_tree::Record;

/// A field with its value and its expiry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HashField<'a> {
    pub name: &'a [u8],
    pub value: &'a [u8],
    /// In log time, from 1 to [`FIELD_EXPIRY_MAX_MS`](crate::FIELD_EXPIRY_MAX_MS).
    pub expires_at_ms: Option<i64>,
}

impl<'a> HashField<'a> {
    /// Creates a field from its parts.
    #[must_use]
    pub fn new(name: &'a [u8], value: &'a [u8], expires_at_ms: Option<i64>) -> Self {
        Self {
            name,
            value,
            expires_at_ms,
        }
    }

    /// Whether the field has expired at `now_ms`. Like a key, it lives through its last
    /// millisecond.
    #[must_use]
    pub fn is_expired(&self, now_ms: i64) -> bool {
        self.record().head().is_expired(now_ms)
    }

    pub(super) fn of(record: Record<'a>) -> Self {
        Self::new(record.key, record.value, record.expires_at_ms)
    }

    pub(super) fn record(self) -> Record<'a> {
        Record {
            key: self.name,
            value: self.value,
            expires_at_ms: self.expires_at_ms,
        }
    }
}
