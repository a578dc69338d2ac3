//! [`ChangeGuard`]: the conditions under which the leader carries out a change of the planner.
//!
//! The planner goes by gossip; the leader knows its members. *Invariant: a guarded change is made
//! only in the configuration for which it was planned, and removes a member that is up only while
//! all others are up and have caught up.*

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

/// A reason why a change was not made that says nothing against the change itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeRefusal {
    #[error("the leader was chosen by GROUP TRANSFER or by priority")]
    Chosen,
    #[error("the members have changed meanwhile")]
    Outdated,
    #[error("a member is missing, behind or full, or has only just started")]
    TooEarly,
    #[error("another change of this group is under way; see GROUP INFO")]
    Busy,
    #[error(
        "the group has no leader with a majority that this node can reach, or makes no progress; \
         nothing was changed; see GROUP INFO, and GROUP RECOVER if most members are lost for good"
    )]
    Unled,
    #[error("no member of the group can be asked; see CLUSTER MEMBERS")]
    Unreached,
}

impl ChangeRefusal {
    /// Recognises the error of a change. Between members, errors are texts.
    #[must_use]
    pub fn of(error: &str) -> Option<Self> {
        use ChangeRefusal::{Busy, Chosen, Outdated, TooEarly, Unled, Unreached};
        let all = [Chosen, Outdated, TooEarly, Busy, Unled, Unreached];
        all.into_iter().find(|known| known.to_string() == error)
    }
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
            Change::Transfer(node) => is_up(node) && self.would_keep_lead(node, now),
            Change::Remove(old) if is_up(old) => nodes.all(|node| {
                node == old || node == own || is_up(node) && self.has_caught_up(node, now)
            }),
            _ => true,
        };
        is_ready.then_some(()).ok_or(ChangeRefusal::TooEarly)
    }
}
