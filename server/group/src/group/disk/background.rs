//! Notices a background sync of the log, or a write to the journal of an open prefix, that does not
//! end.
//!
//! Unlike a write that holds up a group (`stall`), it is only reported: the node still serves
//! clients, so it stays ready and keeps its part in consensus.

use std::thread::{self, ThreadId};
use std::time::Duration;

use bailiwick_runtime::ticks;
use parking_lot::Mutex;

use crate::group::Group;

const LOOK_EVERY: Duration = Duration::from_secs(1);
/// A write that more looks have seen is stalled. Looks are counted, not time: a process that was
/// paused has no stalled disk.
const TOLERATED_LOOKS: u64 = 3;

/// The threads of a node that are in such a write, each with the number of looks that have seen it.
#[derive(Default)]
pub struct BackgroundWrites(Mutex<Vec<(ThreadId, u64)>>);

/// Keeps a write under watch until it is dropped.
#[must_use]
pub struct WatchedWrite<'a>(&'a BackgroundWrites, ThreadId);

impl BackgroundWrites {
    /// Begins a write of this thread, which must have no other under watch.
    pub fn watch(&self) -> WatchedWrite<'_> {
        let writer = thread::current().id();
        self.0.lock().push((writer, 0));
        WatchedWrite(self, writer)
    }

    /// Whether any of them has not ended for long.
    #[must_use]
    pub fn is_stalled(&self) -> bool {
        self.0.lock().iter().any(|it| it.1 > TOLERATED_LOOKS)
    }

    /// The thread that looks, until `first` is closed. It must not use the disk itself.
    pub(crate) fn run(&self, first: &Group) {
        let mut was_stalled = false;
        while !first.checkpoints.wait_closed(ticks::until_next(LOOK_EVERY)) {
            for (_, looks) in &mut *self.0.lock() {
                *looks += 1;
            }
            let is_stalled = self.is_stalled();
            match (was_stalled, is_stalled) {
                (false, true) => tracing::warn!(
                    "the disk is stalled: a background sync or the journal of an open prefix makes \
                     no progress, so recent writes are not on this disk"
                ),
                (true, false) => tracing::info!("the disk responds again"),
                _ => {}
            }
            was_stalled = is_stalled;
        }
    }
}

impl Drop for WatchedWrite<'_> {
    fn drop(&mut self) {
        let Self(writes, writer) = self;
        writes.0.lock().retain(|it| it.0 != *writer);
    }
}
