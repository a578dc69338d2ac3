//! Where this thread has recently found consumers. Commands look one up for each pending entry.
//!
//! A spot is only a guess, which may even be of another tree. It is verified before each use.

use std::cell::Cell;
use std::sync::Arc;

use bailiwick_tree::Spot;

const SPOT_COUNT: usize = 512;

thread_local! {
    static SPOTS: [Cell<Option<Spot>>; SPOT_COUNT] = const { [const { Cell::new(None) }; SPOT_COUNT] };
}

/// A key whose spot may be cached. Those of names are not, since hashing costs as much as a search.
pub(super) trait SearchKey: Ord {
    fn recent_spot(&self) -> Option<Spot> {
        None
    }

    fn remember(&self, _: Spot) {}
}

impl SearchKey for [u8] {}

impl SearchKey for Arc<[u8]> {}

impl SearchKey for u64 {
    #[inline]
    fn recent_spot(&self) -> Option<Spot> {
        SPOTS.with(|it| it[*self as usize % SPOT_COUNT].get())
    }

    #[inline]
    fn remember(&self, spot: Spot) {
        SPOTS.with(|it| it[*self as usize % SPOT_COUNT].set(Some(spot)));
    }
}
