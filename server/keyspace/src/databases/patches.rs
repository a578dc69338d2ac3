//! Values that arrive without a record: in patches, or from another keyspace of this process.

use super::Keyspace;
use crate::{Entry, Expiry, NewValue, Patch};

impl Keyspace {
    /// Stores an entry of a keyspace with the same seed. Both share its memory until one changes it.
    pub fn stage_shared(&mut self, prefix: &[u8], database: usize, entry: &Entry) {
        self.change_in(self.slot_of(prefix), database, entry.key(), |table| {
            table.remove(entry.key());
            table.insert(entry.clone());
        });
    }

    /// Renames a key of a staged partition; false if the new name is taken. The key may be absent,
    /// as it is until a patch has brought an element.
    #[must_use]
    pub fn stage_rename(
        &mut self,
        prefix: &[u8],
        (database, key): (usize, &[u8]),
        to: (usize, &[u8]),
    ) -> bool {
        if self.partition_entry(prefix, to.0, to.1).is_some() {
            return false;
        }
        let slot = self.slot_of(prefix);
        let entry = self.change_present(slot, database, key, |table| table.remove(key));
        if let Some(entry) = entry.flatten() {
            let expiry = entry.expires_at_ms().map_or(Expiry::None, Expiry::At);
            self.stage(prefix, to, NewValue::Same(&entry), expiry, entry.access());
        }
        true
    }

    /// Applies a patch to a key of a staged partition. Returns whether the key now holds everything
    /// that the patch says; whatever does not fit it is left out.
    #[must_use]
    pub fn stage_patch(
        &mut self,
        prefix: &[u8],
        (database, key): (usize, &[u8]),
        patch: &Patch<'_>,
        access: u32,
    ) -> bool {
        let Some(slot) = self.find_partition(prefix) else {
            return false;
        };
        let (seed, stamp) = (self.seed, self.stamp(access));
        self.change_in(slot, database, key, |table| {
            patch.apply(table, key, seed, stamp)
        })
    }
}
