//! The keys that were removed after a given write. A transaction that has pinned its time must not see
//! what has happened since, and an absent key has no stamp that would tell.
//!
//! Removals are recorded only from a pin on, and until there are too many, so a group without pins
//! pays nothing. Unlike the slots of WATCH, the record tells keys apart: a script whose keys have new
//! names in each run would otherwise be refused as long as others remove enough keys.
//!
//! *Invariant: a record that is neither empty nor full has every removal since its first stamp.* It is
//! part of the replicated state.

use super::Keyspace;

/// The length at which recording stops, and all is forgotten. A full record takes 256 KiB.
const MAX_REMOVALS: usize = 1 << 15;
/// In place of the hash of a key: any key may have been removed, up to this stamp.
const ANY_KEY: u32 = 0;

/// The removal of a key from any database.
#[derive(Clone, Copy, Debug)]
pub(super) struct RemovedKey {
    version: u32,
    hash: u32,
}

impl Keyspace {
    /// Makes sure that at least the next 16,383 removals are recorded. No undo may be open.
    pub fn record_removals(&mut self) {
        if !self.records_removals() {
            self.removals.clear();
            self.removals.push_back(RemovedKey {
                version: self.version,
                hash: ANY_KEY,
            });
        }
        let excess = self.removals.len().saturating_sub(MAX_REMOVALS / 2);
        self.removals.drain(..excess);
        self.removals[0].hash = ANY_KEY;
    }

    /// Returns a test of whether a key was removed, or has arrived from another group, after
    /// [`Keyspace::last_write`] had this value. It yields `None` if that is not known.
    pub fn removed_after(&self, last_write: u32) -> impl Fn(&[u8]) -> Option<bool> {
        let is_later = move |version| self.is_stamp_after(version, last_write);
        let later = (self.removals.iter().rev()).take_while(|it| is_later(it.version));
        let mut hashes = Vec::from_iter(later.map(|it| it.hash));
        hashes.sort_unstable();
        let is_complete = self.records_removals() && hashes.first() != Some(&ANY_KEY);
        move |key| {
            let has_arrived =
                (self.slot(key)).is_some_and(|it| is_later(self.partitions[it].arrival));
            let is_removed = has_arrived || hashes.binary_search(&self.removal_hash(key)).is_ok();
            (is_removed || is_complete).then_some(is_removed)
        }
    }

    /// Encodes the recorded removals; nothing while none are being recorded.
    #[must_use]
    pub fn encode_removals(&self) -> Vec<u8> {
        let recorded = self.removals.iter().filter(|_| self.records_removals());
        let numbers = recorded.flat_map(|it| [it.version, it.hash]);
        numbers.flat_map(u32::to_le_bytes).collect()
    }

    /// Restores the output of [`Keyspace::encode_removals`]; false if it is malformed.
    #[must_use]
    pub fn restore_removals(&mut self, bytes: &[u8]) -> bool {
        let (pairs, rest) = bytes.as_chunks();
        let removal = |pair: &[u8; 8]| {
            let both = u64::from_le_bytes(*pair);
            RemovedKey {
                version: both as u32,
                hash: (both >> 32) as u32,
            }
        };
        self.removals = pairs.iter().map(removal).collect();
        rest.is_empty() && self.records_removals()
    }

    /// Records that a key is gone. `None` stands for any number of keys.
    #[inline]
    pub(super) fn note_removal(&mut self, key: Option<&[u8]>) {
        if self.records_removals() {
            let hash = key.map_or(ANY_KEY, |key| self.removal_hash(key));
            let version = self.stamp(0).version;
            self.removals.push_back(RemovedKey { version, hash });
        }
    }

    #[inline]
    fn records_removals(&self) -> bool {
        (1..MAX_REMOVALS).contains(&self.removals.len())
    }

    fn removal_hash(&self, key: &[u8]) -> u32 {
        (self.hash(key).0 as u32).max(ANY_KEY + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Expiry, NewValue};

    fn with_keys() -> Keyspace {
        let mut keyspace = Keyspace::new(2, 7);
        for (key, at_ms) in [("earlier", 9), ("kept", 9), ("removed", 9), ("expired", 1)] {
            keyspace.set(0, key.as_bytes(), NewValue::Int(1), Expiry::At(at_ms), 0);
        }
        keyspace
    }

    fn pin(keyspace: &mut Keyspace) -> u32 {
        keyspace.record_removals();
        keyspace.last_write()
    }

    #[test]
    fn only_keys_that_were_removed_since_a_pin_count_and_a_copy_agrees() {
        let mut keyspace = with_keys();
        pin(&mut keyspace);
        keyspace.remove(0, b"earlier");
        let pinned = pin(&mut keyspace);
        keyspace.remove(0, b"removed");
        keyspace.remove(0, b"absent");
        keyspace.remove_expired(5, 9, &|_| false, |_, _| {});
        keyspace.note_transient(1, b"transient");
        keyspace.begin_undo();
        keyspace.remove(0, b"kept");
        keyspace.clear(0);
        keyspace.roll_back();

        let (mut copy, (version, creations)) = (Keyspace::new(2, 7), keyspace.watch_counters());
        assert!(copy.restore_watch_counters(version, creations));
        assert!(copy.restore_removals(&keyspace.encode_removals()));
        for keyspace in [keyspace, copy] {
            let is_removed = keyspace.removed_after(pinned);
            for key in ["removed", "expired", "transient"] {
                assert_eq!(is_removed(key.as_bytes()), Some(true), "{key}");
            }
            for key in ["earlier", "absent", "kept"] {
                assert_eq!(is_removed(key.as_bytes()), Some(false), "{key}");
            }
        }
    }

    #[test]
    fn a_key_that_arrives_may_have_been_removed_elsewhere() {
        let mut keyspace = with_keys();
        let pinned = pin(&mut keyspace);
        keyspace.note_arrival(b"");
        assert_eq!(keyspace.removed_after(pinned)(b"absent"), Some(true));
    }

    #[test]
    fn a_pin_is_forgotten_only_after_many_removals() {
        let mut keyspace = with_keys();
        assert_eq!(keyspace.removed_after(0)(b"absent"), None);
        let pass = |keyspace: &mut Keyspace, removals| {
            (0..removals).for_each(|_| keyspace.note_transient(0, b"other"));
        };
        let first = pin(&mut keyspace);
        pass(&mut keyspace, MAX_REMOVALS / 2 - 1);
        let second = pin(&mut keyspace);
        assert_eq!(keyspace.removed_after(first)(b"absent"), Some(false));
        pass(&mut keyspace, 1);
        let third = pin(&mut keyspace);
        assert_eq!(keyspace.removed_after(first)(b"absent"), None);
        assert_eq!(keyspace.removed_after(second)(b"absent"), Some(false));

        pass(&mut keyspace, MAX_REMOVALS);
        assert_eq!(keyspace.removals.len(), MAX_REMOVALS);
        assert!(keyspace.encode_removals().is_empty());
        let last = pin(&mut keyspace);
        assert_eq!(keyspace.removed_after(third)(b"absent"), None);
        assert_eq!(keyspace.removed_after(last)(b"absent"), Some(false));
    }
}
