//! Tells exports which large values have got another name, so that they need not send them again.

use super::Keyspace;
use crate::{Entry, KeyRename, PatchSender};

impl Keyspace {
    /// Records that the value of an entry of `database` now has this database and key.
    pub fn note_rename(&mut self, database: usize, entry: &Entry, to: (usize, &[u8])) {
        if !PatchSender::is_possible(entry) || !self.may_be_exported(to.1) {
            return;
        }
        let rename = KeyRename {
            from: (database, entry.key().into()),
            to: (to.0, to.1.into()),
        };
        match &mut self.undo {
            Some(undo) => undo.note_rename(rename),
            None => self.publish_rename(&rename),
        }
    }

    /// Removes and returns the renames within a tracked partition, the oldest first. Their keys
    /// count as changed from now on.
    #[must_use]
    pub fn take_renames(&self, prefix: &[u8]) -> Vec<KeyRename> {
        let slot = self.find_partition(prefix);
        let renames = slot.and_then(|slot| self.partitions[slot].take_renames());
        renames.unwrap_or_default()
    }

    #[cold]
    pub(super) fn publish_rename(&mut self, rename: &KeyRename) {
        self.taps.note_rename(rename);
        if let Some(slot) = self.slot(&rename.from.1)
            && self.slot(&rename.to.1) == Some(slot)
            && let Some(tracked) = self.partitions[slot].tracked()
        {
            tracked.note_rename(rename);
        }
    }

    fn may_be_exported(&mut self, key: &[u8]) -> bool {
        let slot = self.slot(key);
        self.taps.has_any() || slot.is_some_and(|slot| self.partitions[slot].tracked().is_some())
    }
}
