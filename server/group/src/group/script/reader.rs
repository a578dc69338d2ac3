//! Long read-only scripts: a thread of the group runs them, one after the other, under the read
//! lock of the state.
//!
//! So they block neither a connection's thread nor the replica's, and they can be ended
//! (`monitor`). The caller makes sure that this node's state is new enough. The thread comes from a
//! pool, and returns there when no script waits.
//!
//! **Failures.** Writes wait for the lock as long as such a script runs. If the system has no room
//! for a thread, the groups of the node take turns on a spare one.

use std::collections::VecDeque;
use std::sync::Arc;

use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::CommandError;
use parking_lot::Mutex;

use crate::group::shared::Shared;
use crate::group::write::refusal::Refusals;
use crate::group::write::replies::answer_without_log;
use crate::proposal::{Proposal, deliver, turn_away};

/// The proposals that wait for the thread.
#[derive(Default)]
pub(crate) struct ReadScriptWorker {
    inner: Mutex<ReadScriptQueue>,
}

#[derive(Default)]
struct ReadScriptQueue {
    /// Each with the group's time at which it reads.
    waiting: VecDeque<(i64, Box<Proposal>)>,
    has_thread: bool,
}

impl ReadScriptWorker {
    /// Answers the waiting proposals with an error.
    pub fn turn_away(&self, error: &CommandError) {
        let waiting = std::mem::take(&mut self.inner.lock().waiting);
        turn_away(waiting.into_iter().map(|(_, it)| it).collect(), error);
    }

    /// The next proposal; `None` if the thread is to leave.
    fn take(&self) -> Option<(i64, Box<Proposal>)> {
        let mut inner = self.inner.lock();
        let next = inner.waiting.pop_front();
        inner.has_thread = next.is_some();
        next
    }
}

impl Shared {
    /// Runs proposals on the separate thread; they must be [plain reads](Proposal::only_reads).
    pub(crate) fn run_read_scripts(
        self: &Arc<Self>,
        group: GroupId,
        now_ms: i64,
        proposals: Vec<Box<Proposal>>,
    ) {
        if proposals.is_empty() {
            return;
        }
        let mut inner = self.read_scripts.inner.lock();
        inner
            .waiting
            .extend(proposals.into_iter().map(|it| (now_ms, it)));
        if !std::mem::replace(&mut inner.has_thread, true) {
            drop(inner);
            self.clone().call_script_thread(group);
        }
    }

    fn call_script_thread(self: Arc<Self>, group: GroupId) {
        let pool = self.hooks.threads.scripts.clone();
        pool.run(move || self.serve_read_scripts(group));
    }

    fn serve_read_scripts(self: Arc<Self>, group: GroupId) {
        while let Some((now_ms, proposal)) = self.read_scripts.take() {
            let occupant = self.script_monitor.occupy();
            self.script_monitor.pass_gate();
            let mut answered = vec![proposal];
            answer_without_log(&self, group, now_ms, &mut answered, &Refusals::default());
            drop(occupant);
            deliver(&mut answered);
            if self.hooks.threads.scripts.has_backlog() {
                return self.call_script_thread(group);
            }
        }
    }
}
