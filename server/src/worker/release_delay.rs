//! Lets the releases of a batch share their log entries with what the thread proposes next.
//!
//! Invariant: no other proposal of this thread waits for the delay, or overtakes a release.

use std::rc::Rc;

use bailiwick_group::proposal::Item;

use super::Worker;

/// The pending proposals stay with their thread until this is dropped, or another one joins them.
pub(crate) struct ReleaseDelay(Rc<Worker>);

impl ReleaseDelay {
    /// `None` if a pending proposal does more than to end a transaction.
    pub(crate) fn begin(worker: &Rc<Worker>) -> Option<Self> {
        let may_wait = worker.pending.borrow().iter().all(|it| {
            matches!(&it.request.items[..], [Item::Command { command, .. }]
                if matches!(command.name, "_release" | "_forget"))
        });
        worker.delays_pending.set(may_wait);
        may_wait.then(|| Self(worker.clone()))
    }
}

impl Drop for ReleaseDelay {
    fn drop(&mut self) {
        self.0.wake_committer();
    }
}
