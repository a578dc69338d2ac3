//! Whether an entry has expired, by its own time or by those of its fields.

use super::Entry;
use crate::{HashRef, Object, ObjectRef, ValueRef};

impl Entry {
    /// Whether the key is gone at `now_ms`: its own time has passed, or that of all its fields.
    #[must_use]
    #[inline]
    pub fn is_expired(&self, now_ms: i64) -> bool {
        // Embedded hashes have no expiring fields, so GET and SET pay for one comparison.
        self.is_key_expired(now_ms)
            || match self.0.object() {
                Some(Object::Hash(hash)) => hash.view().is_expired(now_ms),
                Some(Object::Cold(cold)) => {
                    (cold.locator().fields).is_some_and(|it| it.is_expired(now_ms))
                }
                _ => false,
            }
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
        match self.0.object()? {
            Object::Hash(hash) => hash.view().next_expiry_ms(),
            Object::Cold(cold) => cold.locator().fields?.next_expiry_ms(),
            _ => None,
        }
    }

    /// Counts the fields that have expired at `now_ms` and are still to be removed. A cold hash is read
    /// if it [has partly expired](Entry::is_partly_expired); if that fails, only its first field counts.
    #[must_use]
    pub fn expired_fields(&self, now_ms: i64) -> usize {
        match self.0.object() {
            Some(Object::Hash(hash)) => hash.view().expired_len(now_ms),
            Some(Object::Cold(cold)) => cold.locator().fields.map_or(0, |fields| {
                let read = || cold.load(self).map_or(1, |it| it.expired_fields(now_ms));
                fields.expired_len(now_ms).unwrap_or_else(read)
            }),
            _ => 0,
        }
    }

    /// Whether the key exists at `now_ms`, and has fields that have expired. Reads nothing.
    #[must_use]
    pub fn is_partly_expired(&self, now_ms: i64) -> bool {
        self.next_field_expiry_ms()
            .is_some_and(|at_ms| at_ms < now_ms)
            && !self.is_expired(now_ms)
    }

    /// Returns the value if it is a hash.
    #[must_use]
    pub fn as_hash(&self) -> Option<HashRef<'_>> {
        match self.value() {
            ValueRef::Object(ObjectRef::Hash(hash)) => Some(hash),
            _ => None,
        }
    }
}
