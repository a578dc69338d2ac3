//! Where this thread has recently found records, so that it need not search twice: after a prefetch,
//! or when a field is read and then written.
//!
//! A place is only a guess, which may even be of another tree. It is verified before each use.

use std::cell::Cell;

use bailiwick_tree::Spot;

use crate::cache::LOOK_AHEAD;

/// Few records of one prefetch then share a slot.
const SLOTS: usize = 8 * LOOK_AHEAD;

thread_local! {
    static PLACES: [Cell<Option<RecentPlace>>; SLOTS] = const { [const { Cell::new(None) }; SLOTS] };
}

/// The leaf of a hash, and its position there.
#[derive(Clone, Copy)]
pub(super) struct RecentPlace {
    pub(super) hash: u64,
    pub(super) spot: Spot,
    pub(super) at: usize,
}

impl RecentPlace {
    #[inline]
    pub(super) fn of(hash: u64) -> Option<Self> {
        PLACES
            .with(|it| it[hash as usize % SLOTS].get())
            .filter(|it| it.hash == hash)
    }

    #[inline]
    pub(super) fn remember(self) {
        PLACES.with(|it| it[self.hash as usize % SLOTS].set(Some(self)));
    }
}
