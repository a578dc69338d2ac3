//! How work whose result can be discarded gets past a page that cannot be read.
//!
//! Lookups return no errors, since values in memory would pay for that, and release builds cannot
//! unwind. So the error is kept for the thread, while the work runs to its end without the pages.

use std::cell::RefCell;

use super::{Page, Unreadable};

thread_local! {
    /// `None` outside of [`catch_damage`].
    static CAUGHT: RefCell<Option<Result<(), Unreadable>>> = const { RefCell::new(None) };
}

/// Runs work that changes nothing. From the first page that can be neither read nor repaired,
/// [`visit`](crate::CountedTree::visit) ends at any page, and
/// [`can_read`](crate::CountedTree::can_read) is false. Other lookups still end the process there.
///
/// # Errors
/// It has met such a page. All its output must be discarded.
pub fn catch_damage<R>(work: impl FnOnce() -> R) -> Result<R, Unreadable> {
    let outer = CAUGHT.replace(Some(Ok(())));
    let result = work();
    CAUGHT.replace(outer).unwrap_or(Ok(())).map(|()| result)
}

impl Page {
    /// Reads it for a caller that can go on without it. `None` only within [`catch_damage`].
    pub(crate) fn unless_damaged<R>(
        &self,
        read: impl FnOnce() -> Result<R, Unreadable>,
    ) -> Option<R> {
        match CAUGHT.with_borrow(|it| it.as_ref().map(Result::is_ok)) {
            None => Some(self.or_give_up(read())),
            Some(true) => read().map_err(|error| CAUGHT.set(Some(Err(error)))).ok(),
            Some(false) => None,
        }
    }

    /// Ends the process if a read of it has failed.
    pub(crate) fn or_give_up<R>(&self, read: Result<R, Unreadable>) -> R {
        read.unwrap_or_else(|error| self.0.store.give_up(&error))
    }
}
