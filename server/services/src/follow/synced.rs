//! [`SyncedOffset`]: how much of a master's stream is on disk, for `WAITAOF` on that master.
//!
//! Every command passes through the root group's log, so that log decides.

use bailiwick_group::group::ROOT_GROUP;
use bailiwick_settings::config::Fsync;

use super::FollowHost;

/// Invariant: `offset <= waiting.0 <= ` the offset up to which the stream has been applied.
#[derive(Default)]
pub(super) struct SyncedOffset {
    /// `None` until anything is known to be on disk.
    pub(super) offset: Option<u64>,
    /// A later offset, and the number of bytes of the log that have to be synced for it.
    waiting: Option<(u64, u64)>,
}

impl SyncedOffset {
    /// Looks at the log, given the offset that has been applied. True if more is on disk now.
    pub(super) fn advance(&mut self, host: &dyn FollowHost, applied: u64) -> bool {
        let before = self.offset;
        let root = host.core().group_replicas.get(ROOT_GROUP);
        match root.filter(|root| root.standing().serves()) {
            Some(root) => {
                let is_synced = |bytes| root.is_synced(bytes) == Some(true);
                self.note(applied, root.written_bytes(), is_synced);
            }
            // The log is on other nodes, which are taken to have the same setting.
            None if host.settings().fsync == Fsync::Always => self.note(applied, 0, |_| true),
            None => {}
        }
        self.offset != before
    }

    fn note(&mut self, applied: u64, written_bytes: u64, is_synced: impl Fn(u64) -> bool) {
        if is_synced(written_bytes) {
            (self.offset, self.waiting) = (Some(applied), None);
            return;
        }
        // Under steady writes the log is never synced to its end, so an older mark is kept.
        if let Some((offset, _)) = self.waiting.take_if(|(_, bytes)| is_synced(*bytes)) {
            self.offset = Some(offset);
        }
        self.waiting.get_or_insert((applied, written_bytes));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_counts_only_when_the_log_is_synced_that_far() {
        let mut synced = SyncedOffset::default();
        for (applied, written_bytes, synced_bytes, expected) in [
            (10, 100, 0, None),
            (20, 200, 99, None),
            (30, 300, 200, Some(10)),
            (40, 400, 300, Some(30)),
            (50, 500, 500, Some(50)),
        ] {
            synced.note(applied, written_bytes, |bytes| bytes <= synced_bytes);
            assert_eq!(synced.offset, expected, "{applied}");
        }
    }
}
