//! Logs the writes that have failed at damage, in a group of one.
//!
//! *Invariant: an entry is replaced only before its first complete execution ends,* under the lock of
//! the state. So no client, checkpoint, backup or other node has seen it without its failures.

use std::sync::{Arc, Weak};

use bailiwick_replication::{DataDir, GroupId, LogIndex, Wal};
use bailiwick_state_machine::commands::{Counters, FailedCall};
use bailiwick_state_machine::state::with_failures;
use bytes::Bytes;

use super::finished_mark::FinishedMark;
use crate::group::{Shared, stop_process};

/// The place of a group's entries.
pub(in crate::group) struct FailureLog {
    group: GroupId,
    wal: Weak<Wal>,
    /// The entries behind it may be replaced.
    pub(in crate::group) finished: FinishedMark,
}

impl FailureLog {
    pub(in crate::group) fn open(group: GroupId, data: &DataDir, wal: &Arc<Wal>) -> Self {
        Self {
            group,
            wal: Arc::downgrade(wal),
            finished: FinishedMark::open(&data.group_checkpoint_path(group)),
        }
    }

    /// Ends the first execution of an entry. Returns the entry with its failures, if there are any.
    pub(in crate::group) fn finish(
        &self,
        index: LogIndex,
        failures: &[FailedCall],
        entry: impl FnOnce() -> Bytes,
    ) -> Option<Bytes> {
        let replaced = (!failures.is_empty()).then(|| {
            let entry = with_failures(&entry(), failures).expect("the entry was executed");
            let (entry, wal) = (
                Bytes::from(entry),
                self.wal.upgrade().expect("it has the entry"),
            );
            if let Err(error) = wal.replace_entry(self.group, index, entry.clone()) {
                stop_process(&error.to_string());
            }
            entry
        });
        self.finished.set(index);
        replaced
    }
}

impl Shared {
    /// Lets the writes of a group with files fail at damage.
    pub(in crate::group) fn logging_failures(mut self, log: Option<FailureLog>) -> Self {
        self.failure_log = log;
        self
    }

    /// Notes that all entries behind this one are the node's own, and that no other node will see
    /// them before they are executed here.
    #[inline]
    pub(in crate::group) fn allow_failures_after(&self, applied: LogIndex) {
        if let Some(log) = self.failure_log.as_ref().filter(|_| self.has_cold_values()) {
            log.finished.set(applied);
        }
    }

    /// Notes that other members may execute the next entries first.
    #[inline]
    pub(in crate::group) fn forbid_failures(&self) {
        if let Some(log) = &self.failure_log {
            log.finished.remove();
        }
    }

    /// Whether the writes of an entry may fail at damage.
    #[inline]
    pub(in crate::group) fn may_log_failures(&self, index: LogIndex) -> bool {
        (self.failure_log.as_ref()).is_some_and(|it| it.finished.precedes(index))
    }

    /// Follows each execution, as [`FailureLog::finish`] follows the first.
    #[inline]
    pub(in crate::group) fn log_failures(
        &self,
        index: LogIndex,
        counters: &Counters,
        entry: impl FnOnce() -> Bytes,
    ) -> Option<Bytes> {
        let log = (self.failure_log.as_ref()).filter(|it| it.finished.precedes(index))?;
        log.finish(index, &counters.damage.take_new(), entry)
    }
}
