//! [`KeyTap`]: which keys under some prefixes have changed, in whichever partition they are.
//!
//! Invariant: a tap names every such key that was written or removed since it was last emptied, or
//! says that any may have been. It may name keys that have not changed. Taps are no part of the
//! state, and end when their owners drop them.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::Keyspace;
use crate::partition::{Changes, KeyRename, Tracked};
use crate::slot_range::prefix_of;

/// Collects changed keys for one consumer.
pub struct KeyTap {
    /// In byte order; none begins with another.
    prefixes: Vec<Box<[u8]>>,
    tracked: Mutex<Tracked>,
}

impl KeyTap {
    /// Like [`Keyspace::take_renames`], for the renames among its keys.
    #[must_use]
    pub fn take_renames(&self) -> Vec<KeyRename> {
        self.tracked.lock().take_renames()
    }

    fn covers(&self, key: &[u8]) -> bool {
        let before = &self.prefixes[..self.prefixes.partition_point(|it| **it <= *key)];
        before.last().is_some_and(|it| key.starts_with(it))
    }
}

/// The taps of a keyspace.
#[derive(Default)]
pub(super) struct Taps(Mutex<Vec<Weak<KeyTap>>>);

impl Taps {
    #[inline]
    pub(super) fn note(&mut self, database: usize, key: &[u8]) {
        if self.has_any() {
            self.note_key(database, key);
        }
    }

    #[inline]
    pub(super) fn has_any(&mut self) -> bool {
        !self.0.get_mut().is_empty()
    }

    pub(super) fn note_rename(&mut self, rename: &KeyRename) {
        self.each(|tap| {
            if tap.covers(&rename.from.1) && tap.covers(&rename.to.1) {
                tap.tracked.lock().note_rename(rename);
            }
        });
    }

    /// Records that any key of a partition may have changed.
    pub(super) fn note_partition(&mut self, name: &[u8]) {
        let prefix = prefix_of(name);
        self.each(|tap| {
            let mut tapped = tap.prefixes.iter();
            if tapped.any(|it| it.starts_with(prefix) || prefix.starts_with(it)) {
                tap.tracked.lock().note_all();
            }
        });
    }

    /// Records that any key may have changed.
    pub(super) fn note_all(&mut self) {
        self.note_partition(b"");
    }

    #[inline(never)]
    fn note_key(&mut self, database: usize, key: &[u8]) {
        self.each(|tap| {
            if tap.covers(key) {
                tap.tracked.lock().note(database, key);
            }
        });
    }

    fn each(&mut self, visit: impl Fn(&KeyTap)) {
        let taps = self.0.get_mut();
        taps.retain(|tap| tap.upgrade().map(|tap| visit(&tap)).is_some());
    }
}

impl Keyspace {
    /// Collects the keys under these prefixes that change from now on.
    #[must_use]
    pub fn tap(&self, mut prefixes: Vec<Box<[u8]>>) -> Arc<KeyTap> {
        prefixes.sort_unstable();
        prefixes.dedup_by(|longer, shorter| longer.starts_with(shorter));
        let tap = Arc::new(KeyTap {
            prefixes,
            tracked: Mutex::default(),
        });
        let mut taps = self.taps.0.lock();
        taps.retain(|it| it.strong_count() > 0);
        taps.push(Arc::downgrade(&tap));
        tap
    }

    /// Removes and returns up to `max` of the changed keys. `None` if the tap is that of another
    /// keyspace, as after a checkpoint has replaced the state.
    #[must_use]
    pub fn take_tapped(&self, tap: &Arc<KeyTap>, max: usize) -> Option<Changes> {
        let taps = self.taps.0.lock();
        let is_own = taps.iter().any(|it| it.as_ptr() == Arc::as_ptr(tap));
        is_own.then(|| tap.tracked.lock().take(max))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tap_matches_keys_under_nested_and_unsorted_prefixes() {
        let mut keyspace = Keyspace::new(1, 1);
        let tap = keyspace.tap(["d:", "b:x:", "b:"].map(|it| it.as_bytes().into()).into());
        let nothing = keyspace.take_tapped(&tap, 1);
        for (key, matches) in [
            ("a", false),
            ("b:", true),
            ("b:y", true),
            ("c", false),
            ("d:1", true),
            ("e", false),
        ] {
            keyspace.taps.note(0, key.as_bytes());
            assert_eq!(keyspace.take_tapped(&tap, 1) != nothing, matches, "{key}");
        }
    }
}
