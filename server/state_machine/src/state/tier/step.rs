//! [`SpillStep`]: the moves that the walk has chosen.
//!
//! A step has three parts, so that no lock of the state is held while the disk works.

use std::io;
use std::sync::Arc;

use bailiwick_keyspace::{Entry, Keyspace, SegmentCursor, TierMove};

use super::Tier;
use super::page_moves::PageMove;

/// The moves of one step.
#[derive(Default)]
pub struct SpillStep {
    /// A value without a move is yet to be written.
    pub(super) moves: Vec<(SegmentCursor, Entry, Option<TierMove>)>,
    page_moves: Vec<(SegmentCursor, Entry, PageMove)>,
    /// The tables whose pages have a new total size.
    pub(super) table_sizes: Vec<(SegmentCursor, u64)>,
    /// The memory that it frees, about.
    pub freed_bytes: u64,
    /// True if it was the last of a round.
    pub ends_round: bool,
}

impl SpillStep {
    /// Whether it changes nothing.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.moves.is_empty() && self.page_moves.is_empty() && self.table_sizes.is_empty()
    }

    /// Writes and reads the values. The caller still holds the walk.
    ///
    /// # Errors
    /// A value cannot be written, or its pages cannot be read. The other moves can still be made.
    pub fn use_disk(&mut self, tier: &Arc<Tier>) -> io::Result<()> {
        let (mut buffer, mut outcome) = (Vec::new(), Ok(()));
        for (_, entry, to) in &mut self.moves {
            // If a read fails, the key stays as it is, and the files have been told.
            match to {
                None => match entry.without_pages() {
                    Ok(whole) => *to = Some(TierMove::Spill(tier.write(&whole, &mut buffer)?)),
                    // Otherwise writers would wait forever for its memory.
                    Err(error) => outcome = Err(io::Error::other(error)),
                },
                Some(TierMove::Recall) => drop(entry.load()),
                Some(_) => {}
            }
        }
        let store = tier.page_store();
        self.page_moves
            .iter_mut()
            .try_for_each(|(_, entry, to)| to.use_disk(entry, &store))
            .and(outcome)
    }

    /// Whether it copies a value that may have changed meanwhile. [`SpillStep::refresh`] and another
    /// [`SpillStep::use_disk`] then leave less to do under the lock.
    #[must_use]
    pub fn may_lag(&self) -> bool {
        self.page_moves
            .iter()
            .any(|it| matches!(it.2, PageMove::ConvertSortedSet { .. }))
    }

    /// Takes the present versions of such values.
    pub fn refresh(&mut self, keyspace: &Keyspace) {
        for (at, entry, to) in &mut self.page_moves {
            to.refresh(keyspace.resident_at(*at, entry.key()));
        }
    }

    /// Makes the moves. The values are freed when the step is dropped.
    pub fn apply(&mut self, keyspace: &mut Keyspace) {
        for (at, entry, to) in &self.moves {
            to.iter().for_each(|to| keyspace.move_value(*at, entry, to));
        }
        for (at, entry, to) in &mut self.page_moves {
            keyspace.move_pages(*at, entry.key(), &mut |value| to.apply(value));
        }
        for (at, bytes) in &self.table_sizes {
            keyspace.set_page_bytes(*at, *bytes);
        }
    }

    pub(super) fn add_if(
        &mut self,
        is_wanted: bool,
        at: SegmentCursor,
        entry: &Entry,
        to: TierMove,
    ) {
        self.moves
            .extend(is_wanted.then(|| (at, entry.clone(), Some(to))));
    }

    pub(super) fn add_pages(&mut self, at: SegmentCursor, entry: &Entry, to: PageMove) {
        self.page_moves.push((at, entry.clone(), to));
    }

    /// Moves about this much of a value to pages. Returns whether anything can go.
    pub(super) fn spill_pages(
        &mut self,
        tier: &Arc<Tier>,
        at: SegmentCursor,
        entry: &Entry,
        bytes: u64,
    ) -> bool {
        // A watched value may be a victim, too, and both plans would have the same items.
        let mut planned = self.page_moves.iter();
        if planned.any(|it| matches!(it.2, PageMove::Spill(_)) && it.1.key() == entry.key()) {
            return false;
        }
        let Some((to, freed)) = PageMove::spill(entry, bytes as usize, &tier.page_store()) else {
            return false;
        };
        self.add_pages(at, entry, to);
        self.freed_bytes += freed as u64;
        true
    }
}
