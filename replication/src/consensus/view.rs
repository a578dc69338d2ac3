//! Read-only view of a replica.

use bailiwick_ids::{Configuration, Member};

use super::Replica;
use super::engine::Engine;
use super::message::Status;
use crate::{ConfigurationId, LogIndex, NodeId};

impl Replica {
    /// The configuration.
    pub fn configuration(&self) -> Configuration {
        self.log.lock().meta.configuration.clone()
    }

    /// The number of the configuration.
    pub fn configuration_id(&self) -> ConfigurationId {
        self.log.lock().meta.configuration.id
    }

    /// This node's identity as a member.
    pub fn member(&self) -> Member {
        self.options.member
    }

    /// This node's preference for leading; 0 if it has none.
    pub fn priority(&self) -> u32 {
        self.options.priority
    }

    /// Whether this node, with this data directory, is a member.
    pub fn is_member(&self) -> bool {
        let log = self.log.lock();
        let members = &log.meta.configuration.members;
        members.contains(&self.options.member) && !log.meta.is_shut_out()
    }

    /// The last decided index.
    pub fn decided(&self) -> LogIndex {
        LogIndex(self.log.lock().decided())
    }

    /// The last index that was returned by [`Replica::take_decided`].
    pub fn applied(&self) -> LogIndex {
        LogIndex(self.applied)
    }

    /// The last index that is known to be on disk.
    pub fn durable(&self) -> LogIndex {
        LogIndex(self.log.lock().durable())
    }

    /// The last index of the log, decided or not.
    pub fn end(&self) -> LogIndex {
        LogIndex(self.log.lock().end())
    }

    /// The last index whose entries can no longer be read from the log.
    pub fn trimmed(&self) -> LogIndex {
        LogIndex(self.log.lock().trimmed())
    }

    /// Whether a node with this data directory is a member.
    pub fn has_member(&self, member: Member) -> bool {
        self.log.lock().meta.configuration.members.contains(&member)
    }

    /// Whether it leads and may propose.
    pub fn is_leader(&self) -> bool {
        match self.engine {
            Engine::Idle => false,
            Engine::Solo => true,
            Engine::Paxos(_) => self.epoch.is_some(),
        }
    }

    /// Whether this node, as leader, has proposed the end of the configuration.
    pub fn is_sealing(&self) -> bool {
        self.sealing.is_some()
    }

    /// Whether it is the only member.
    pub fn is_solo(&self) -> bool {
        matches!(self.engine, Engine::Solo)
    }

    /// Whether it takes no part in consensus at present.
    pub fn is_idle(&self) -> bool {
        matches!(self.engine, Engine::Idle)
    }

    /// Whether it leads, or accepts a leader's proposals. Entries that are decided here before that
    /// may come from a disk that contradicts most others.
    pub fn takes_part(&self) -> bool {
        match &self.engine {
            Engine::Idle => false,
            Engine::Solo => true,
            Engine::Paxos(instance) => {
                let leader = instance.get_current_leader();
                leader.is_some_and(|(_, is_settled)| is_settled)
            }
        }
    }

    /// The leader, as far as this node knows.
    pub fn leader(&self) -> Option<NodeId> {
        match &self.engine {
            Engine::Idle => self.catch_up.as_ref().map(|catch_up| catch_up.source),
            Engine::Solo => Some(self.options.member.node),
            Engine::Paxos(instance) => {
                let (member, _) = instance.get_current_leader()?;
                self.node_of(member)
            }
        }
    }

    /// Number of the highest ballot that was promised here, for display.
    pub fn ballot(&self) -> u32 {
        let promise = self.log.lock().meta.promise;
        promise.map_or(0, |ballot| ballot.n)
    }

    /// The highest leadership that was promised here, numbered as in [`Replica::leadership`].
    pub fn promised(&self) -> u64 {
        let log = self.log.lock();
        let ballot = log.meta.promise.map_or(0, |ballot| ballot.n);
        u64::from(log.meta.configuration.id.0) << 32 | u64::from(ballot)
    }

    /// Number of the present leadership, if this node leads. It rises from one leadership of the
    /// group to the next, whichever node leads.
    pub fn leadership(&self) -> Option<u64> {
        if !self.is_leader() {
            return None;
        }
        Some(self.promised())
    }

    /// The last index that each member has on disk, as far as this node knows.
    pub fn durable_copies(&self) -> Vec<LogIndex> {
        let log = self.log.lock();
        let members = log.meta.configuration.members.iter();
        let durable = members.map(|member| match self.peers.get(&member.node) {
            _ if member.node == self.options.member.node => LogIndex(log.durable()),
            Some(peer) => peer.status.durable,
            None => LogIndex::ZERO,
        });
        durable.collect()
    }

    /// Whether any other member has reported a full disk.
    pub fn has_full_peer(&self) -> bool {
        self.peers.values().any(|peer| peer.status.is_full)
    }

    /// The last status report of a member, and its time.
    pub fn status_of(&self, node: NodeId) -> Option<(Status, u64)> {
        let peer = self.peers.get(&node)?;
        (peer.heard_at > 0).then_some((peer.status, peer.heard_at))
    }
}
