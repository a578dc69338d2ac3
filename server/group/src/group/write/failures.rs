//! Logs the writes that have failed at damage, in a group of one.
//!
//! *Invariant: an entry is replaced only before its first execution ends,* under the lock of the
//! state. So no client, checkpoint, backup or other node has seen it without its failures. A start
//! replaces nothing, because it cannot know what was acknowledged.

use std::sync::{Arc, Weak};

use bailiwick_replication::{GroupId, LogIndex, Wal};
use bailiwick_state_machine::commands::Counters;
use bailiwick_state_machine::state::with_failures;
use bytes::Bytes;

use crate::group::{Shared, stop_process};

/// The place of a group's entries.
pub(in crate::group) struct FailureLog {
    group: GroupId,
    wal: Weak<Wal>,
}

impl Shared {
    /// Lets the writes of a group with files fail at damage.
    pub(in crate::group) fn logging_failures(
        mut self,
        group: GroupId,
        wal: Option<&Arc<Wal>>,
    ) -> Self {
        self.failure_log = wal.map(Arc::downgrade).map(|wal| FailureLog { group, wal });
        self
    }

    /// Whether [`Shared::log_failures`] can be needed, and works.
    #[inline]
    pub(in crate::group) fn may_log_failures(&self) -> bool {
        self.has_cold_values() && self.failure_log.is_some()
    }

    /// Adds the new failures of an execution to its entry, and returns the entry if there are any.
    #[inline]
    pub(in crate::group) fn log_failures(
        &self,
        index: LogIndex,
        counters: &Counters,
        entry: impl FnOnce() -> Bytes,
    ) -> Option<Bytes> {
        let failures = counters.damage.take_new();
        let log = self.failure_log.as_ref().filter(|_| !failures.is_empty())?;
        let entry = with_failures(&entry(), &failures).expect("the entry was executed");
        let (entry, wal) = (
            Bytes::from(entry),
            log.wal.upgrade().expect("it has the entry"),
        );
        if let Err(error) = wal.replace_entry(log.group, index, entry.clone()) {
            stop_process(&error.to_string());
        }
        Some(entry)
    }
}
