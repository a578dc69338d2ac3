//! The members of a group.

use crate::{ConfigurationId, LogIndex, NodeId};

/// A member of a group: a node with one particular data directory. A node whose directory was
/// emptied has forgotten what it promised and accepted, so it is a different member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Member {
    pub node: NodeId,
    /// The random number that identifies its data directory.
    pub disk: u64,
}

/// One membership of a group. Configurations follow each other; a decided Seal ends one and begins
/// the next.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Configuration {
    /// Its number; 0 for a node that is no member of any yet.
    pub id: ConfigurationId,
    /// Its members, sorted by node.
    pub members: Vec<Member>,
    /// The last entry of the previous configuration, which this one's entries follow.
    pub begins_after: LogIndex,
}

impl Configuration {
    /// The member on this node, whatever its data directory.
    #[must_use]
    pub fn member(&self, node: NodeId) -> Option<Member> {
        let found = self.members.iter().find(|member| member.node == node);
        found.copied()
    }

    /// Number of members that form a majority.
    #[must_use]
    pub fn majority(&self) -> usize {
        self.members.len() / 2 + 1
    }
}
