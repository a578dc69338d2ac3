//! Tells connections of the locks that transactions across groups take and release.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bailiwick_state_machine::state::State;
use tokio::sync::Notify;

use super::Group;
use super::clock::boot_ns;

/// Time after a group's last lock during which further ones are expected.
const LATELY_NS: u64 = 1_000_000_000;

/// The changes of a group's locks, as far as this node has applied them.
#[derive(Default)]
pub(super) struct LockWatch {
    changes: AtomicU64,
    /// 0 before the first lock.
    expected_until_ns: AtomicU64,
    changed: Notify,
}

impl LockWatch {
    /// Call it while holding the lock of the state.
    pub(super) fn note_applied(&self, state: &State) {
        let transactions = &state.authority.transactions;
        if self.changes.load(Relaxed) == transactions.lock_changes() {
            return;
        }
        self.changes.store(transactions.lock_changes(), Relaxed);
        let until_ns = match transactions.has_locks() {
            true => u64::MAX,
            false => boot_ns() + LATELY_NS,
        };
        self.expected_until_ns.store(until_ns, Relaxed);
        self.changed.notify_waiters();
    }
}

impl Group {
    /// Whether a key is locked, or was within the last second.
    #[must_use]
    pub fn had_locks_lately(&self) -> bool {
        let until_ns = self.shared.locks.expected_until_ns.load(Relaxed);
        until_ns > 0 && boot_ns() < until_ns
    }

    /// Waits until this node has applied another change of the locks.
    pub async fn locks_changed(&self) {
        self.shared.locks.changed.notified().await;
    }

    /// Waits until a key that was found locked is worth another try. It can miss that moment, so the
    /// caller needs a time-out. The empty key also stands for the functions.
    pub async fn unlocked(&self, key: &[u8]) {
        let changed = &self.shared.locks.changed;
        if !self.standing().leads() {
            // It may not have applied the lock yet.
            changed.notified().await;
        }
        let is_available = || {
            let state = self.state_unless_held();
            state.is_some_and(|it| {
                let transactions = &it.authority.transactions;
                !(transactions.is_locked(key)
                    || key.is_empty() && transactions.are_functions_held())
            })
        };
        loop {
            let next_change = changed.notified();
            if is_available() {
                return;
            }
            next_change.await;
        }
    }
}
