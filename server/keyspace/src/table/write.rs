//! Writes to single keys of a table.

use super::{Edit, Expiry, Table};
use crate::{AccessClock, Entry, NewValue, Object, ObjectRef, Stamp, ValueRef};

impl Table {
    /// Sets `key`, replacing an existing value; true if the key is new.
    pub fn set(&mut self, key: &[u8], value: NewValue<'_>, expiry: Expiry, stamp: Stamp) -> bool {
        let hash = self.hash(key);
        let index = self.prepare_change(hash, key);
        let segment = Self::unshare(&mut self.segments[index]);
        if let Some(entry) = segment.get_mut(hash, key) {
            let old_expiry_ms = entry.expires_at_ms();
            let expires_at_ms = expiry.resolve(old_expiry_ms);
            // Then neither the memory nor an index changes.
            if let NewValue::String(bytes) = value
                && expires_at_ms == old_expiry_ms
                && entry.overwrite(bytes, stamp)
            {
                return false;
            }
            let before = (entry.memory_bytes(), old_expiry_ms);
            if entry.is_heavy() {
                self.discarded.push(entry.clone());
            }
            let from_ms = entry.next_field_expiry_ms();
            entry.replace(value, expires_at_ms, stamp);
            let to_ms = entry.next_field_expiry_ms();
            self.heap_bytes = self.heap_bytes - before.0 + entry.memory_bytes();
            self.move_field_expiry(hash, from_ms, to_ms);
            self.move_expiry(hash, before.1, expires_at_ms);
            return false;
        }
        self.insert_new(hash, Entry::new(key, value, expiry.resolve(None), stamp));
        true
    }

    /// Adds an entry, which may be shared. Its key must not exist yet.
    pub fn insert(&mut self, entry: Entry) {
        self.insert_new(self.hash(entry.key()), entry);
    }

    /// Changes the expiry of `key`; false if the key does not exist.
    pub fn set_expiry(&mut self, key: &[u8], expires_at_ms: Option<i64>, stamp: Stamp) -> bool {
        let hash = self.hash(key);
        let index = self.prepare_change(hash, key);
        let segment = Self::unshare(&mut self.segments[index]);
        let Some(entry) = segment.get_mut(hash, key) else {
            return false;
        };
        let before = (entry.memory_bytes(), entry.expires_at_ms());
        entry.set_expiry(expires_at_ms, stamp);
        self.heap_bytes = self.heap_bytes - before.0 + entry.memory_bytes();
        if let Some(value) = entry.cold_value().cloned() {
            let stub = entry.clone();
            self.make_cold(&stub, &value);
            if value.is_loaded() {
                self.make_resident(&stub, true);
            }
        }
        self.move_expiry(hash, before.1, expires_at_ms);
        true
    }

    /// Edits the object of `key` in place if `accepts` holds for it. `change` returns whether
    /// it has changed anything; only then does the entry get the new version. The access is
    /// recorded either way.
    #[inline]
    pub fn edit(
        &mut self,
        key: &[u8],
        version: u32,
        clock: &AccessClock,
        accepts: fn(ObjectRef<'_>) -> bool,
        change: &mut dyn FnMut(&mut Object) -> bool,
    ) -> Edit<()> {
        let hash = self.hash(key);
        let index = self.prepare_edit(hash, key);
        let Some(entry) = Self::unshare(&mut self.segments[index]).get_mut(hash, key) else {
            return Edit::Absent;
        };
        if !matches!(entry.value(), ValueRef::Object(object) if accepts(object)) {
            return Edit::Refused;
        }
        clock.touch(entry);
        let (before, from_ms) = (entry.memory_bytes(), entry.next_field_expiry_ms());
        entry.edit(version, change);
        self.heap_bytes = self.heap_bytes - before + entry.memory_bytes();
        let to_ms = entry.next_field_expiry_ms();
        self.move_field_expiry(hash, from_ms, to_ms);
        Edit::Done(())
    }

    /// Replaces the number that `key` holds by what `change` makes of it, and returns the entry.
    /// Does nothing if the key holds no number, or `change` returns none.
    #[inline]
    pub(crate) fn change_number(
        &mut self,
        key: &[u8],
        stamp: Stamp,
        change: impl FnOnce(i64) -> Option<i64>,
    ) -> Option<&Entry> {
        let hash = self.hash(key);
        let index = self.prepare_edit(hash, key);
        let entry = Self::unshare(&mut self.segments[index]).get_mut(hash, key)?;
        let ValueRef::Int(number) = entry.value() else {
            return None;
        };
        entry.set_number(change(number)?, stamp);
        Some(entry)
    }
}
