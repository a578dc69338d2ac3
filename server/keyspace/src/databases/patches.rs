//! Large values that arrive in patches.

use super::Keyspace;
use crate::Patch;

impl Keyspace {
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
