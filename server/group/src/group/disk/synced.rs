//! Tells clients whether their writes are on this node's disk.

use std::sync::atomic::Ordering;

use crate::group::{Fsync, Group, stop_process};

impl Group {
    /// Number of bytes written to the log so far, as a mark for [`Group::is_synced`].
    #[must_use]
    pub fn written_bytes(&self) -> u64 {
        self.shared.totals.log_bytes.load(Ordering::Acquire)
    }

    /// Has the node's log synced now instead of at the end of the interval. Requests that arrive
    /// during a sync share the next one.
    pub fn request_sync(&self) {
        self.disk_space().sync_requests.notify();
    }

    /// Under `fsync always`, makes the entries durable whose sync was deferred. Blocks, so the caller
    /// must not hold a group's state.
    pub fn sync_deferred(&self) {
        if let Some(replica) = self.group_replica()
            && replica.host.has_deferred.load(Ordering::Acquire)
            && self.tuning().fsync == Fsync::Always
            && let Err(error) = self.wal().sync_shared()
        {
            stop_process(&error.to_string());
        }
    }

    /// Whether the log up to a mark is on disk, and not only in the system's cache; `None` if that
    /// is never known.
    #[must_use]
    pub fn is_synced(&self, written_bytes: u64) -> Option<bool> {
        let synced = &self.shared.totals.synced_log_bytes;
        match self.tuning().fsync {
            Fsync::Always => Some(true),
            Fsync::Interval => Some(synced.load(Ordering::Acquire) >= written_bytes),
            Fsync::Never => None,
        }
    }
}
