//! A table's part in [defragmentation](crate::defrag).

use super::Table;
use crate::defrag::{DefragCursor, DefragStep, Mover};
use crate::{Entry, SharedSegment};

impl Table {
    /// Walks on from the cursor's segment; `Done` at the end of this table. `resized` gets the
    /// entries whose size has changed, with what was booked for them.
    pub(crate) fn defragment(
        &mut self,
        cursor: &mut DefragCursor,
        mover: &mut Mover<'_>,
        mut resized: impl FnMut(&Entry, u64),
    ) -> DefragStep {
        while let Some(segment) = self.segments.get_mut(cursor.segment) {
            let Some(segment) = SharedSegment::get_mut(segment) else {
                return DefragStep::Shared;
            };
            segment.prefetch_all();
            for entry in segment.iter_mut().skip(cursor.entry) {
                let mut has_more = true;
                while has_more {
                    if mover.is_spent() {
                        return DefragStep::More;
                    }
                    let (before, booked) = (entry.memory_bytes(), entry.booked_bytes());
                    has_more = entry.defragment(cursor.piece, mover);
                    self.heap_bytes = self.heap_bytes - before + entry.memory_bytes();
                    if entry.memory_bytes() != before {
                        resized(entry, booked);
                    }
                    if has_more {
                        mover.count_piece();
                    }
                    cursor.piece += 1;
                }
                (cursor.entry, cursor.piece) = (cursor.entry + 1, 0);
            }
            segment.defragment(mover);
            (cursor.segment, cursor.entry, cursor.piece) = (cursor.segment + 1, 0, 0);
        }
        DefragStep::Done
    }
}
