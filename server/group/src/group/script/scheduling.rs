//! Handling of long scripts: where they run, which requests need not wait for them, and how they
//! are ended.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use bailiwick_replication::{GroupId, NodeId};
use bailiwick_state_machine::commands::CommandError;
use bailiwick_state_machine::state::decode_proposal_head;
use bytes::Bytes;

use super::monitor::BUSY_SCRIPT;
use crate::group::order::local::alone::Alone;
use crate::group::order::local::commit::is_suspendable;
use crate::group::proxy_message::{ProxyMessage, RequestBatch};
use crate::group::{Engine, Group, GroupReplica, Kill, RunningScript, StateGuard};
use crate::proposal::{Proposal, turn_away};

impl Group {
    /// The error for requests that need the group's state while a script holds it; `None` if they
    /// are served.
    #[must_use]
    pub fn busy(&self) -> Option<CommandError> {
        self.shared.script_monitor.busy()
    }

    /// The script that has been running for a while.
    #[must_use]
    pub fn running_script(&self) -> Option<RunningScript> {
        self.shared.script_monitor.running()
    }

    /// Ends the running script, for SCRIPT KILL or, if `functions` is set, FUNCTION KILL.
    #[must_use]
    pub fn kill_script(&self, functions: bool) -> Kill {
        self.shared.script_monitor.kill(functions)
    }

    /// Ends the running script if it may be ended, because the node is stopping.
    pub fn end_reading(&self) {
        self.shared.script_monitor.kill_any();
    }

    /// Like [`Group::busy`], for a request that has just found that it is not served.
    #[must_use]
    pub fn busy_error(&self) -> CommandError {
        self.busy().unwrap_or(BUSY_SCRIPT)
    }

    /// Number of databases; 0 before the log has begun, and `None` if the state cannot be read
    /// before the group is busy. It is cached, and may have been raised since.
    #[must_use]
    pub fn databases(&self) -> Option<usize> {
        let known = &self.shared.databases;
        if let databases @ 1.. = known.load(Ordering::Relaxed) {
            return Some(databases);
        }
        let state = self.glance()?;
        let databases = state.keyspace.databases();
        known.store(databases, Ordering::Relaxed);
        Some(databases)
    }

    /// Updates the cache of [`Group::databases`].
    pub fn refresh_databases(&self) {
        let databases = self.state().keyspace.databases();
        self.shared.databases.store(databases, Ordering::Relaxed);
    }

    /// The state for a brief read, if it is available before the group is busy.
    #[must_use]
    pub fn glance(&self) -> Option<StateGuard<'_>> {
        self.shared.state_unless_busy()
    }

    /// The state, unless a script holds it.
    #[must_use]
    pub fn state_unless_held(&self) -> Option<StateGuard<'_>> {
        self.shared.state_unless_held()
    }

    /// The state, if nothing is changing it at this moment.
    #[must_use]
    pub fn try_state(&self) -> Option<StateGuard<'_>> {
        self.shared.state.try_read()
    }

    /// Moves proposals whose scripts are likely to take long, or cannot be suspended, to the
    /// group's threads; the others stay.
    pub(crate) fn submit_scripts(&self, alone: &Alone, proposals: &mut Vec<Box<Proposal>>) {
        let are_diverted = alone.queue.takes_scripts();
        let scripts = proposals.extract_if(.., |proposal| {
            proposal.request.runs_script
                && (are_diverted || proposal.request.only_reads() || !is_suspendable(proposal))
        });
        let now_ms = self.now_ms();
        // The commit thread runs a read behind the entry in flight.
        let is_aside = |it: &Proposal| {
            it.request.only_reads()
                && self
                    .state_unless_held()
                    .is_none_or(|state| !it.request.meets(state.fresh_expiry(now_ms)))
        };
        let (aside, mut logged): (Vec<_>, Vec<_>) = scripts.partition(|it| is_aside(it));
        self.shared.run_read_scripts(self.id, now_ms, aside);
        if !logged.is_empty() {
            alone.queue.submit(&mut logged);
        }
    }

    /// Connects the detection of running scripts with the requests that wait for the group.
    pub(crate) fn look_after_scripts(self: &Arc<Self>) {
        let (weak, of_gate) = (Arc::downgrade(self), Arc::downgrade(self));
        let turn_away = move |error: &CommandError| {
            if let Some(group) = Weak::upgrade(&weak) {
                group.turn_away(error);
            }
        };
        let gate = move || {
            if let Some(group) = Weak::upgrade(&of_gate)
                && let Engine::Alone(alone) = group.engine()
            {
                drop(alone.committer.lock());
            }
        };
        self.shared.script_monitor.set_calls(turn_away, gate);
    }

    /// Answers all requests that wait for the group and are not logged yet.
    fn turn_away(&self, error: &CommandError) {
        self.shared.read_scripts.turn_away(error);
        match self.engine() {
            Engine::Alone(alone) => turn_away(alone.queue.take_turned_away(), error),
            Engine::Member(group_replica) => {
                let (own, proxied) = group_replica.inbox.take_turned_away();
                turn_away(own, error);
                let parked = self.shared.script_monitor.parked.lock().take_turned_away();
                turn_away(parked, error);
                for (from, proposal) in proxied {
                    refuse_proxied(group_replica, self.id, (from, &proposal), error);
                }
            }
        }
    }
}

/// Tells a node that a proposal of its clients was not taken.
fn refuse_proxied(
    group_replica: &GroupReplica,
    group: GroupId,
    (from, proposal): (NodeId, &Bytes),
    error: &CommandError,
) {
    // A malformed proposal was not taken either, and its sender is told at another time.
    let Ok(head) = decode_proposal_head(proposal) else {
        return;
    };
    let message = ProxyMessage::Refused {
        request_batch: RequestBatch {
            group,
            reads: false,
            id: head.sequence,
        },
        reason: error.to_string(),
    };
    // A message that is lost with the link is asked for again.
    group_replica.host.links.send(from, message.frame());
}
