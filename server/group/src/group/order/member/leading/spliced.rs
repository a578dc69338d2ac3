//! Lets a leader store its clients' large values without copying them out of the log again.
//!
//! Invariant: an entry is applied from its pieces only if the log has the very buffer that was joined
//! from them. Any other entry, such as one of a later leader at the same index, is applied as it is.

use std::collections::VecDeque;

use bailiwick_replication::LogIndex;
use bailiwick_state_machine::state::EntryBytes;
use bytes::Bytes;

use crate::group::write::build::BuiltEntry;

/// The entries with large arguments that this node has proposed, and not yet applied.
#[derive(Default)]
pub(in crate::group::order::member) struct SplicedEntries(VecDeque<SplicedEntry>);

struct SplicedEntry {
    index: LogIndex,
    /// Held so that no other entry can get its address.
    joined: Bytes,
    pieces: BuiltEntry,
}

impl SplicedEntries {
    /// Keeps the pieces of a proposed entry, if it has several.
    pub(super) fn keep(&mut self, index: LogIndex, joined: Bytes, pieces: BuiltEntry) {
        if !pieces.splices.is_empty() {
            self.0.push_back(SplicedEntry {
                index,
                joined,
                pieces,
            });
        }
    }

    /// The form in which to apply a decided entry.
    pub(in crate::group::order::member) fn form_of<'a>(
        &'a self,
        entry: &'a [u8],
    ) -> EntryBytes<'a> {
        let own = self.0.iter().find(|it| std::ptr::eq(&*it.joined, entry));
        own.map_or_else(|| entry.into(), |it| it.pieces.as_entry())
    }

    pub(in crate::group::order::member) fn forget_up_to(&mut self, applied: LogIndex) {
        self.0.retain(|it| it.index > applied);
    }
}

#[cfg(test)]
mod tests {
    use bailiwick_frame::Splices;

    use super::*;

    #[test]
    fn only_the_proposed_buffer_is_applied_from_its_pieces() {
        let (value, mut splices) = (Bytes::from(b"large".to_vec()), Splices::new());
        splices.push(2, value.clone());
        let built = BuiltEntry {
            bytes: Bytes::from_static(b"k=;"),
            splices,
            has_housekeeping: false,
            has_work: false,
        };
        let (joined, mut entries) = (built.joined(), SplicedEntries::default());
        assert_eq!(joined, "k=large;");
        entries.keep(LogIndex(7), joined.clone(), built);

        entries.forget_up_to(LogIndex(6));
        let shared = &entries.form_of(&joined).splices.values()[0];
        assert_eq!(shared.as_ptr(), value.as_ptr());
        assert!(entries.form_of(b"k=other;").splices.is_empty());
        entries.forget_up_to(LogIndex(7));
        assert!(value.is_unique());
    }
}
