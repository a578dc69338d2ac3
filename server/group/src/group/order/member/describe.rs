//! Describes a group for people.

use std::time::Duration;

use bailiwick_replication::consensus::Member as MemberId;
use bailiwick_replication::{ConfigurationId, LogIndex, NodeId};

use super::{DownloadProgress, Member};

/// A group as one of its members sees it.
#[derive(Clone, Debug)]
pub struct Description {
    /// This node.
    pub node: NodeId,
    /// The configuration; 0 if this node knows of none yet.
    pub configuration: ConfigurationId,
    /// The members of the configuration.
    pub members: Vec<MemberDescription>,
    /// The leader, as far as this node knows.
    pub leader: Option<NodeId>,
    /// The number of the highest ballot promised here.
    pub ballot: u32,
    /// The election period, as adjusted to the round trips to the other members.
    pub election_period: Duration,
    /// Remaining time during which this node may read without asking, in milliseconds; 0 if it may
    /// not, `None` if it always may, being the only member.
    pub lease_left_ms: Option<u64>,
    /// The last entry of the log, decided or not.
    pub end: LogIndex,
    /// The last entry that is in checkpoints only.
    pub trimmed: LogIndex,
    /// The checkpoint being fetched.
    pub download: Option<DownloadProgress>,
    /// True if this node has another data directory than the group knows, or one from before the
    /// group went on without it.
    pub is_stranger: bool,
    /// True if the group has nothing to do, and shares the heartbeats of its nodes.
    pub is_quiet: bool,
    /// Number of times that this node, as leader, held an entry for a spare member.
    pub held_entries: u64,
    /// Number of entries that this node, as leader, proposed while others were in flight.
    pub overlapping_entries: u64,
}

/// A member as another one sees it.
#[derive(Clone, Debug)]
pub struct MemberDescription {
    pub node: NodeId,
    /// True if it is linked with the data directory that the group knows, or if it is this node.
    pub is_connected: bool,
    pub leads: bool,
    /// True if it is catching up, and takes no part in decisions.
    pub is_catching_up: bool,
    /// True if its disk is full.
    pub is_full: bool,
    /// True if this node would not hand it the lead, because it keeps losing that or falling silent.
    pub is_unreliable: bool,
    /// Index up to which its log is decided.
    pub decided: LogIndex,
    /// Index up to which its state is applied.
    pub applied: LogIndex,
    /// Index up to which its log is on disk.
    pub durable: LogIndex,
    /// Its newest checkpoint.
    pub checkpoint: LogIndex,
    /// Time since it was last heard of, in milliseconds; `None` if never.
    pub last_contact_ms: Option<u64>,
}

impl Member {
    /// Describes the group as this node sees it.
    #[must_use]
    pub fn describe(&self, now: u64) -> Description {
        let replica = &self.replica;
        let configuration = replica.configuration();
        let members = configuration.members.iter();
        Description {
            node: replica.member().node,
            configuration: configuration.id,
            members: members
                .map(|member| self.describe_member(member.node, now))
                .collect(),
            leader: replica.leader().filter(|_| !replica.is_idle()),
            ballot: replica.ballot(),
            election_period: Duration::from_nanos(replica.election_ns()),
            lease_left_ms: lease_left_ms(replica.lease_until(), now),
            end: replica.end(),
            trimmed: replica.trimmed(),
            download: self.shipping.progress(),
            is_stranger: self.shared.standing.is_stranger() || replica.is_shut_out(),
            is_quiet: replica.is_quiet(),
            held_entries: replica.held_entries(),
            overlapping_entries: self.overlapping_entries(),
        }
    }

    fn describe_member(&self, node: NodeId, now: u64) -> MemberDescription {
        let replica = &self.replica;
        let leads = replica.leader() == Some(node) && !replica.is_idle();
        if node == replica.member().node {
            return MemberDescription {
                node,
                is_connected: true,
                leads,
                is_catching_up: replica.is_idle(),
                is_full: self.is_full,
                is_unreliable: false,
                decided: replica.decided(),
                applied: replica.applied(),
                durable: replica.durable(),
                checkpoint: self.shipping.newest().unwrap_or(LogIndex::ZERO),
                last_contact_ms: Some(0),
            };
        }
        let (status, heard_at) = replica.status_of(node).unwrap_or_default();
        let disk = self.peers.get(&node).map(|peer| peer.disk);
        let is_connected = disk.is_some_and(|disk| replica.has_member(MemberId { node, disk }));
        // A quiet group would wake if a member fell silent.
        let heard_at = if is_connected && replica.is_quiet() {
            now
        } else {
            heard_at
        };
        MemberDescription {
            node,
            is_connected,
            leads,
            is_catching_up: status.is_idle,
            is_full: status.is_full,
            is_unreliable: self.is_unreliable(node, now),
            decided: status.decided,
            applied: status.applied,
            durable: status.durable,
            checkpoint: status.checkpoint,
            last_contact_ms: (heard_at > 0).then(|| now.saturating_sub(heard_at) / 1_000_000),
        }
    }
}

/// `u64::MAX` is a lease without end.
fn lease_left_ms(until: u64, now: u64) -> Option<u64> {
    (until < u64::MAX).then(|| until.saturating_sub(now) / 1_000_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_without_end_has_no_time_left() {
        assert_eq!(lease_left_ms(u64::MAX, 5), None);
        assert_eq!(lease_left_ms(0, 5), Some(0));
        assert_eq!(lease_left_ms(7_000_005, 5), Some(7));
    }
}
