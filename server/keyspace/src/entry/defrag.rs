//! An entry's part in [defragmentation](crate::defrag).

use std::sync::Arc;

use super::Entry;
use super::block::{Block, Stored};
use crate::Object;
use crate::defrag::{Mover, arc_bytes};

impl Entry {
    /// Moves one piece of the entry: the first is its own block and that of its object, the others
    /// are the value's. Returns whether there are more.
    pub(crate) fn defragment(&mut self, piece: usize, mover: &mut Mover<'_>) -> bool {
        match piece.checked_sub(1) {
            None => {
                self.defragment_block(mover);
                self.defragment_object(mover);
                self.0.object().is_some()
            }
            Some(piece) => self
                .0
                .unshared_object()
                .is_some_and(|object| object.defragment(piece, mover)),
        }
    }

    /// Returns the address and the size of the entry's own block.
    pub(crate) fn block_extent(&self) -> (usize, usize) {
        let address = self.0.address().pointer().addr();
        (address, self.0.shape().size_bytes())
    }

    fn defragment_block(&mut self, mover: &mut Mover<'_>) {
        let (from, bytes) = self.block_extent();
        if mover.is_misplaced(from, bytes) && self.0.is_unshared() {
            let (expires_at_ms, stamp) = (self.expires_at_ms(), self.stamp());
            self.0 = Block::new(self.key(), self.0.stored(), expires_at_ms, stamp);
            mover.moved(from, self.block_extent().0, bytes);
        }
    }

    fn defragment_object(&mut self, mover: &mut Mover<'_>) {
        let bytes = arc_bytes::<Object>();
        let Some(object) = self.0.unshared_object() else {
            return;
        };
        let from = std::ptr::from_ref(object).addr();
        if mover.is_misplaced(from, bytes) {
            let object = Arc::new(std::mem::replace(object, Object::String(Vec::new())));
            mover.moved(from, Arc::as_ptr(&object).addr(), bytes);
            let (expires_at_ms, stamp) = (self.expires_at_ms(), self.stamp());
            self.0.replace(Stored::Object(object), expires_at_ms, stamp);
        }
    }
}
