//! [`ChangeGuard`]: the conditions under which the leader carries out a change of the planner.
//!
//! The planner goes by gossip; the leader knows its members. *Invariant: a guarded change is made
//! only in the configuration for which it was planned, and removes a member that is up only while
//! all others are up and have caught up.*

use bailiwick_frame::ChangeRefusal;
use bailiwick_keyspace::injected_bug::{self, InjectedBug};
use bailiwick_replication::NodeId;

use super::{Change, Member};

/// The conditions of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChangeGuard {
    /// The number of the configuration that is to be changed.
    pub configuration: u32,
    /// True if even a leader that an operator has chosen is to hand over.
    pub overrides_choice: bool,
}

impl Member {
    /// Checks a change as leader, before each of its steps.
    pub(super) fn check_guard(
        &self,
        change: Change,
        guard: ChangeGuard,
        now: u64,
    ) -> Result<(), ChangeRefusal> {
        if injected_bug::is_on(InjectedBug::GuardNotChecked) {
            return Ok(());
        }
        let configuration = self.replica.configuration();
        if configuration.id.0 != guard.configuration {
            return Err(ChangeRefusal::Outdated);
        }
        let own = self.replica.member().node;
        let is_up = |node: NodeId| {
            let disk = self.peers.get(&node).map(|peer| peer.disk);
            node == own
                || configuration
                    .member(node)
                    .is_some_and(|it| Some(it.disk) == disk)
        };
        let mut nodes = configuration.members.iter().map(|member| member.node);
        let is_ready = match change {
            Change::Transfer(_) if self.is_leader_chosen(guard.overrides_choice, now) => {
                return Err(ChangeRefusal::Chosen);
            }
            Change::Transfer(node) if self.is_unreliable(node, now) => {
                return Err(ChangeRefusal::Unreliable);
            }
            Change::Transfer(node) => is_up(node) && self.would_keep_lead(node, now),
            Change::Remove(old) if is_up(old) => nodes.all(|node| {
                node == old || node == own || is_up(node) && self.has_caught_up(node, now)
            }),
            _ => true,
        };
        is_ready.then_some(()).ok_or(ChangeRefusal::TooEarly)
    }
}
