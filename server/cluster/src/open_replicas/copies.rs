//! [`OpenCopies`]: what a backup reads of this node's copies of an open prefix.
//!
//! Its log is the journal: each entry has the records of one turn of the engine.

use std::sync::Arc;

use bailiwick_replication::log_tap::LogTap;

use super::OpenReplica;

/// This node's copies of one instance of an open prefix.
#[derive(Clone)]
pub struct OpenCopies {
    pub prefix: Vec<u8>,
    pub instance: u64,
    replica: Arc<OpenReplica>,
}

impl OpenCopies {
    /// `None` if this node keeps no copies.
    pub(super) fn of(replica: Arc<OpenReplica>) -> Option<Self> {
        let (state, own) = (replica.state.lock(), replica.host.me().node.0);
        let is_member = state.engine.config().members.iter().any(|it| it.id == own);
        let (prefix, instance) = (state.record.prefix.clone(), state.record.instance);
        drop(state);
        is_member.then_some(Self {
            prefix,
            instance,
            replica,
        })
    }

    /// Opens a tap that gets the changes from now on.
    #[must_use]
    pub fn tap(&self) -> Arc<LogTap> {
        let state = self.replica.state.lock();
        state.taps.open(state.tapped + 1)
    }

    /// The index of the last entry, and the time; `None` if the copies have ended.
    #[must_use]
    pub fn position(&self) -> Option<(u64, i64)> {
        let mut state = self.replica.state.lock();
        state.engine.set_time(super::replica::now());
        (!state.is_closed).then(|| (state.tapped, state.moment_ms()))
    }

    /// The steady time of the prefix.
    #[must_use]
    pub fn steady_ms(&self) -> i64 {
        let mut state = self.replica.state.lock();
        state.engine.set_time(super::replica::now());
        state.engine.unix_ms().cast_signed()
    }

    /// See [`Engine::clock_offset_ms`](bailiwick_open::Engine::clock_offset_ms).
    #[must_use]
    pub fn clock_offset_ms(&self) -> i64 {
        self.replica.state.lock().engine.clock_offset_ms()
    }

    /// Whether the node is fetching keys that it has lost.
    #[must_use]
    pub fn lacks_keys(&self) -> bool {
        self.replica.state.lock().engine.may_have_lost()
    }

    /// See [`Engine::snapshot`](bailiwick_open::Engine::snapshot).
    pub fn snapshot(&self, cursor: usize, into: &mut Vec<u8>) -> Option<usize> {
        self.replica.state.lock().engine.snapshot(cursor, into)
    }
}
