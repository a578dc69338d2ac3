//! What a node does between log entries for the prefixes with `MAXMEMORY` in a group.

use std::time::Duration;

use bailiwick_runtime::wait;
use bailiwick_state_machine::state::State;

use super::Group;
use super::write::limits::LimitKeeper;

/// How often the write lock is tried, and the pause in between. To wait for it behind a long script
/// would hold up all readers.
const LOCK_ATTEMPTS: usize = 20;
const LOCK_PAUSE: Duration = Duration::from_micros(200);

impl Group {
    /// Whether this node leads the group, and its next entry would trim a feed, evict from a prefix or
    /// mark one.
    #[must_use]
    pub fn has_limits_to_keep(&self) -> bool {
        let Some(state) = self.try_state().filter(|_| self.standing().leads()) else {
            return false;
        };
        let now_ms = self.time_ms(&state);
        let plan =
            || LimitKeeper::default().plan(&state, &self.shared, (now_ms, fastrand::u64(..)), 0, 0);
        state.keyspace.ledger.has_due() && !plan().is_empty()
            || !self.shared.feeds_to_trim(&state, now_ms).is_empty()
    }

    /// Changes the accounts, which are not replicated; nothing happens if the state stays in use.
    pub fn edit_accounts(&self, edit: impl FnOnce(&mut State)) {
        for _ in 0..LOCK_ATTEMPTS {
            if let Some(mut state) = self.shared.state.try_write() {
                edit(&mut state);
                return self.shared.memory.note(state.memory_bytes());
            }
            wait::throttle(LOCK_PAUSE);
        }
    }
}
