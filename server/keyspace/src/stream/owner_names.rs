//! [`OwnerNames`]: saves a walk through the tree of consumers for each pending entry that is listed.

use std::sync::{Arc, OnceLock};

use super::group::Slot;

/// The cache is not counted as memory, so it stays small, and holds on to no long name.
const MAX_CELLS: usize = 256;
const MAX_NAME_BYTES: usize = 128;

#[derive(Debug)]
struct OwnerName {
    slot: Slot,
    name: Arc<[u8]>,
}

/// Names of a group's consumers by slot. Clones share it, so a group replaces it when it gains or loses
/// a consumer. Its length is a power of two.
#[derive(Clone, Debug, Default)]
pub(super) struct OwnerNames(OnceLock<Arc<[OnceLock<OwnerName>]>>);

impl OwnerNames {
    #[inline]
    pub(super) fn get(&self, slot: Slot) -> Option<&[u8]> {
        let cells = self.0.get()?;
        let known = cells[slot as usize & (cells.len() - 1)].get()?;
        (known.slot == slot).then_some(&known.name)
    }

    /// The first name keeps its cell.
    pub(super) fn remember(&self, slot: Slot, name: &Arc<[u8]>, consumers: usize) {
        // A tree has its first and its last item at hand.
        if consumers <= 2 || name.len() > MAX_NAME_BYTES {
            return;
        }
        let count = (2 * consumers).next_power_of_two().min(MAX_CELLS);
        let cells = self
            .0
            .get_or_init(|| (0..count).map(|_| OnceLock::new()).collect());
        cells[slot as usize & (cells.len() - 1)].get_or_init(|| OwnerName {
            slot,
            name: Arc::clone(name),
        });
    }
}
