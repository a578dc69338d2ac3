//! Keys with waiting clients, and which of them have been touched.
//!
//! Owned by the [`Keyspace`](super::Keyspace), because every change of a key passes through it,
//! whatever the command: a push, a rename, a copy, a restored value, a script. The waiters
//! themselves, and whether a touched key can serve them, are handled elsewhere. This is derived
//! from the state's waiters, so it is not part of a checkpoint. No operation fails.

use std::collections::BTreeMap;

use crate::ChangeLog;

/// A database and a key in it.
pub type DatabaseKey = (usize, Box<[u8]>);

/// The awaited keys.
///
/// Invariants: no inner map is empty; `touched` contains each marked key once, and no others.
#[derive(Debug, Default)]
pub struct Awaited {
    /// Awaited keys, by database.
    keys: BTreeMap<usize, BTreeMap<Box<[u8]>, WaiterCounts>>,
    /// Marked keys, in the order in which they were touched.
    touched: Vec<DatabaseKey>,
    /// Present while clients wait on this node without being waiters of the state.
    pub changes: Option<ChangeLog>,
}

/// The waiters of a key.
///
/// Invariant: `following <= waiting`, and `waiting > 0`.
#[derive(Debug, Default)]
struct WaiterCounts {
    waiting: usize,
    /// Number of waiters that also need to know when the key's value changes or the key is removed.
    watching: usize,
    is_touched: bool,
}

impl Awaited {
    /// Returns the number of awaited keys.
    #[must_use]
    pub fn len(&self) -> usize {
        self.keys.values().map(BTreeMap::len).sum()
    }

    /// Whether no keys are awaited.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Whether this key is awaited.
    #[must_use]
    #[inline]
    pub fn contains(&self, database: usize, key: &[u8]) -> bool {
        let keys = self.keys.get(&database);
        keys.is_some_and(|keys| keys.contains_key(key))
    }

    /// Adds a waiter for this key: for it to be set or, if `watches`, for any change of it.
    pub fn add(&mut self, database: usize, key: &[u8], watches: bool) {
        let keys = self.keys.entry(database).or_default();
        let mark = match keys.get_mut(key) {
            Some(mark) => mark,
            None => keys.entry(key.into()).or_default(),
        };
        mark.waiting += 1;
        mark.watching += usize::from(watches);
    }

    /// Removes a waiter that was added with these arguments.
    pub fn remove(&mut self, database: usize, key: &[u8], watches: bool) {
        let Some(keys) = self.keys.get_mut(&database) else {
            return;
        };
        let Some(mark) = keys.get_mut(key) else {
            return;
        };
        mark.waiting -= 1;
        mark.watching -= usize::from(watches);
        if mark.waiting > 0 {
            return;
        }
        let is_touched = mark.is_touched;
        keys.remove(key);
        if keys.is_empty() {
            self.keys.remove(&database);
        }
        if is_touched {
            let is_other = |(at, touched): &DatabaseKey| *at != database || **touched != *key;
            self.touched.retain(is_other);
        }
    }

    /// Records that the key was set.
    #[inline]
    pub fn note_set(&mut self, database: usize, key: &[u8]) {
        if !self.keys.is_empty() {
            self.mark(database, key, true);
        }
        if let Some(changes) = &mut self.changes {
            changes.note(database, key);
        }
    }

    /// Records that the key's value was changed, or the key removed.
    #[inline]
    pub fn note_change(&mut self, database: usize, key: &[u8]) {
        if !self.keys.is_empty() {
            self.mark(database, key, false);
        }
        if let Some(changes) = &mut self.changes {
            changes.note(database, key);
        }
    }

    /// Records that any key may have changed.
    pub fn note_all(&mut self) {
        self.mark_if(|_| true);
    }

    /// Records that all keys of a database were removed.
    pub(super) fn note_cleared(&mut self) {
        self.mark_if(|mark| mark.watching > 0);
    }

    /// Whether any key has been touched.
    #[must_use]
    pub fn has_touched(&self) -> bool {
        !self.touched.is_empty()
    }

    /// Returns the number of touched keys, for [`Awaited::forget_touched`].
    pub(super) fn touched_len(&self) -> usize {
        self.touched.len()
    }

    /// Forgets all touched keys but the first `len`.
    pub(super) fn forget_touched(&mut self, len: usize) {
        let kept = len.min(self.touched.len());
        for (database, key) in self.touched.split_off(kept) {
            let keys = self.keys.get_mut(&database);
            if let Some(mark) = keys.and_then(|keys| keys.get_mut(&key)) {
                mark.is_touched = false;
            }
        }
    }

    /// Returns the keys touched since the last call, in order.
    pub fn take_touched(&mut self) -> Vec<DatabaseKey> {
        let touched = std::mem::take(&mut self.touched);
        for (database, key) in &touched {
            let keys = self.keys.get_mut(database);
            if let Some(mark) = keys.and_then(|keys| keys.get_mut(key)) {
                mark.is_touched = false;
            }
        }
        touched
    }

    fn mark(&mut self, database: usize, key: &[u8], is_set: bool) {
        let keys = self.keys.get_mut(&database);
        if let Some(mark) = keys.and_then(|keys| keys.get_mut(key))
            && (is_set || mark.watching > 0)
            && !std::mem::replace(&mut mark.is_touched, true)
        {
            self.touched.push((database, key.into()));
        }
    }

    fn mark_if(&mut self, is_concerned: impl Fn(&WaiterCounts) -> bool) {
        if let Some(changes) = &mut self.changes {
            changes.note_all();
        }
        for (&database, keys) in &mut self.keys {
            for (key, mark) in keys {
                if is_concerned(mark) && !std::mem::replace(&mut mark.is_touched, true) {
                    self.touched.push((database, key.clone()));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn touched_keys_come_once_and_in_order() {
        let mut awaited = Awaited::default();
        awaited.note_set(0, b"early");
        for key in [&b"early"[..], b"a", b"b"] {
            awaited.add(0, key, false);
        }
        awaited.add(3, b"a", false);
        for (database, key) in [(0, b"b"), (0, b"c"), (3, b"a"), (0, b"b"), (1, b"a")] {
            awaited.note_set(database, key);
        }
        assert!(awaited.has_touched());
        let places = vec![(0, b"b"[..].into()), (3, b"a"[..].into())];
        assert_eq!(awaited.take_touched(), places);
        assert!(!awaited.has_touched());
        awaited.note_set(0, b"b");
        awaited.remove(0, b"b", false);
        awaited.note_set(0, b"b");
        assert_eq!(awaited.take_touched(), Vec::new());
    }

    #[test]
    fn changes_touch_a_key_as_long_as_somebody_follows_them() {
        let mut awaited = Awaited::default();
        awaited.add(0, b"a", false);
        awaited.note_change(0, b"a");
        awaited.note_cleared();
        assert!(!awaited.has_touched());
        awaited.add(0, b"a", true);
        awaited.note_change(0, b"a");
        assert_eq!(awaited.take_touched().len(), 1);
        awaited.note_cleared();
        assert_eq!(awaited.take_touched().len(), 1);
        awaited.remove(0, b"a", true);
        awaited.note_change(0, b"a");
        assert!(!awaited.has_touched());
        awaited.note_set(0, b"a");
        assert!(awaited.has_touched());
    }

    #[test]
    fn all_keys_are_touched_in_the_order_of_their_places() {
        let mut awaited = Awaited::default();
        for (database, key) in [(1, b"a"), (0, b"b"), (0, b"a")] {
            awaited.add(database, key, false);
        }
        awaited.note_set(0, b"b");
        awaited.note_all();
        let touched = awaited.take_touched();
        let places = [(0, &b"b"[..]), (0, b"a"), (1, b"a")];
        assert!(touched.iter().map(|(at, key)| (*at, &**key)).eq(places));
    }
}
