//! Values that arrive without a record: in patches, or from another keyspace of this process.

use super::Keyspace;
use crate::{Entry, Patch};

impl Keyspace {
    /// Stores an entry of a keyspace with the same seed. Both share its memory until one changes it.
    pub fn stage_shared(&mut self, prefix: &[u8], database: usize, entry: &Entry) {
        self.change_in(self.slot_of(prefix), database, entry.key(), |table| {
            table.remove(entry.key());
            table.insert(entry.clone());
        });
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
