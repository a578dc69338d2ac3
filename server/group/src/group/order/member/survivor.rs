//! A group that has lost most of its members for good: one member goes on alone, and those that
//! come back after all are shut out.
//!
//! The rules are those of consensus (`replication::consensus`, `survivor`). This module handles the
//! effects on clients: a member that is shut out takes part in nothing, its clients are served by
//! the present members, and the outcome of the requests that it had sent is unknown.

use bailiwick_replication::{ConfigurationId, LogIndex, NodeId};
use bailiwick_state_machine::commands::CommandError;

use super::Member;

/// The condition of a group whose members might have to be replaced by a single one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Survey {
    /// This node.
    pub node: NodeId,
    pub members: Vec<NodeId>,
    /// The members that this one can reach and that can take part, itself included, with their
    /// known data directories.
    pub present: Vec<NodeId>,
    /// Number of those that do not have to catch up first.
    pub voters: usize,
    /// The last entry of the log on this node.
    pub end: LogIndex,
    /// Time of the last entry that is applied here, in milliseconds since 1970.
    pub time_ms: i64,
    /// Another reachable member that has more of the log.
    pub ahead: Option<(NodeId, LogIndex)>,
}

impl Survey {
    /// Whether the reachable members can decide by themselves.
    #[must_use]
    pub fn has_majority(&self) -> bool {
        2 * self.present.len() > self.members.len()
    }

    /// Whether they can without those that catch up. A member with a copied directory may wait
    /// forever, even while a leader from before is still known.
    #[must_use]
    pub fn has_voting_majority(&self) -> bool {
        2 * self.voters > self.members.len()
    }
}

impl Member {
    /// The condition of the group, as far as this member can see.
    #[must_use]
    pub fn survey(&self) -> Survey {
        let (replica, own) = (&self.replica, self.replica.member());
        let members = replica.configuration().members;
        let is_linked = |member: &&bailiwick_replication::consensus::Member| {
            let peer = self.peers.get(&member.node);
            **member == own || peer.is_some_and(|peer| peer.disk == member.disk)
        };
        let linked = members.iter().filter(is_linked).map(|member| member.node);
        let votes = |node: &NodeId| match *node == own.node {
            true => !replica.is_healing(),
            false => replica
                .status_of(*node)
                .is_none_or(|(status, _)| !status.is_idle),
        };
        // Without a leader, members that catch up wait for others, and decide nothing.
        let has_leader = replica.leader().is_some() && !replica.is_idle();
        let is_present = |node: &NodeId| has_leader || *node == own.node || votes(node);
        let others = linked.clone().filter(|node| *node != own.node);
        let ahead = others.filter_map(|node| Some((replica.status_of(node)?.0.durable, node)));
        let ahead = ahead.max().filter(|(durable, _)| *durable > replica.end());
        Survey {
            node: own.node,
            members: members.iter().map(|member| member.node).collect(),
            present: linked.clone().filter(is_present).collect(),
            voters: linked.filter(votes).count(),
            end: replica.end(),
            time_ms: self.shared.state.read().time_ms,
            ahead: ahead.map(|(durable, node)| (node, durable)),
        }
    }

    /// Makes this member the only one, with the data that it has; false if its disk is behind.
    pub fn go_on_alone(&mut self) -> bool {
        let has_begun = self.replica.go_on_alone();
        if has_begun {
            self.change = None;
            tracing::warn!(
                group = self.shared.name(),
                end = self.replica.end().0,
                "this node continues as the group's only member, as an operator requested"
            );
        }
        has_begun
    }

    /// Notes that the directory knows members of this configuration.
    pub fn note_era(&mut self, configuration: ConfigurationId) {
        self.replica.shut_out(configuration);
    }

    /// Answers waiting requests when the group has gone on without this node.
    pub(super) fn leave_if_shut_out(&mut self) {
        if self.is_shut_out || !self.replica.is_shut_out() {
            return;
        }
        self.is_shut_out = true;
        let group = self.shared.name();
        tracing::error!(
            group,
            "most members of the group were declared lost, and another member has continued \
             without this node, which is no longer a member. Save what you need of its data \
             (bailiwick export --from-data), empty its data directory, and add it again: GROUP ADD"
        );
        let sent = self
            .proposal_batches
            .take_if(|_, proposal_batch| proposal_batch.sent_in().is_some());
        for proposal_batch in sent {
            self.fail_all(proposal_batch.proposals, &CommandError::UNCERTAIN);
        }
    }
}
