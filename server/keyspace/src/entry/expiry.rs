//! Whether an entry has expired, by its own time or by those of its fields.

use super::Entry;
use crate::{HashRef, Object, ObjectRef, ValueRef};

impl Entry {
    /// Whether the key is gone at `now_ms`: its own time has passed, or that of all its fields.
    #[must_use]
    #[inline]
    pub fn is_expired(&self, now_ms: i64) -> bool {
        self.is_key_expired(now_ms)
            || self
                .separate_hash()
                .is_some_and(|hash| hash.is_expired(now_ms))
    }

    /// Whether the key's own time has passed. Redis expires a key *after* its last millisecond.
    #[must_use]
    #[inline]
    pub fn is_key_expired(&self, now_ms: i64) -> bool {
        self.expires_at_ms().is_some_and(|at_ms| at_ms < now_ms)
    }

    /// Returns the earliest expiry of a field, if the value is a hash.
    #[must_use]
    #[inline]
    pub fn next_field_expiry_ms(&self) -> Option<i64> {
        self.separate_hash()?.next_expiry_ms()
    }

    /// Counts the fields that have expired at `now_ms` and are still to be removed.
    #[must_use]
    pub fn expired_fields(&self, now_ms: i64) -> usize {
        self.separate_hash()
            .map_or(0, |hash| hash.expired_len(now_ms))
    }

    /// Returns the value if it is a hash.
    #[must_use]
    pub fn as_hash(&self) -> Option<HashRef<'_>> {
        match self.value() {
            ValueRef::Object(ObjectRef::Hash(hash)) => Some(hash),
            _ => None,
        }
    }

    /// Returns the value if it is a hash that is not embedded. Only these have expiring fields, so
    /// GET and SET pay for one comparison.
    #[inline]
    fn separate_hash(&self) -> Option<HashRef<'_>> {
        match self.0.object()? {
            Object::Hash(hash) => Some(hash.view()),
            _ => None,
        }
    }
}
