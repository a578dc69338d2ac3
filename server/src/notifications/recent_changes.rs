//! Whether a key may have changed since a moment, for keys that were not registered before they
//! were read.
//!
//! Keys share slots by their hashes, so the answer can be a wrong yes, but never a wrong no.

use xxhash_rust::xxh3::xxh3_64;

const SLOTS: usize = 1 << 16;

/// A position in the sequence of changes that this node has seen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ChangeNumber(u64);

#[derive(Default)]
pub(super) struct RecentChanges {
    last: ChangeNumber,
    /// The last change of unknown keys.
    last_gap: ChangeNumber,
    /// The last change in each slot; empty until the first.
    slots: Vec<ChangeNumber>,
}

impl RecentChanges {
    pub(super) fn last(&self) -> ChangeNumber {
        self.last
    }

    pub(super) fn note_key(&mut self, key: &[u8]) {
        self.last.0 += 1;
        self.slots.resize(SLOTS, ChangeNumber::default());
        self.slots[slot_of(key)] = self.last;
    }

    pub(super) fn note_gap(&mut self) {
        self.last.0 += 1;
        self.last_gap = self.last;
    }

    pub(super) fn may_have_changed(&self, key: &[u8], since: ChangeNumber) -> bool {
        self.last_gap > since || self.slots.get(slot_of(key)) > Some(&since)
    }
}

fn slot_of(key: &[u8]) -> usize {
    xxh3_64(key) as usize % SLOTS
}
