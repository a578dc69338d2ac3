//! [`Change`]: an order to change the members or the leader of a group, and its encoding.
//!
//! ```text
//! change = kind | node | [old node, for a swap] | [configuration | overrides choice, of a guard]
//! ```
//!
//! The parts in brackets need level 7. A change is the last thing in its message.

use std::fmt;

use bailiwick_keyspace::codec::{DecodeError, Reader, put_varint};
use bailiwick_replication::NodeId;

use super::guard::ChangeGuard;

/// A change of a group, ordered by an operator or by the planner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Makes this node a member.
    Add(NodeId),
    /// Removes this node from the members.
    Remove(NodeId),
    /// Makes this node a member with its present data directory.
    Replace(NodeId),
    /// Makes this member the leader.
    Transfer(NodeId),
    /// Makes a node a member in the place of another, at one moment.
    Swap { old: NodeId, new: NodeId },
}

impl fmt::Display for Change {
    /// As the order is written.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Add(node) => write!(f, "ADD {node}"),
            Self::Remove(node) => write!(f, "REMOVE {node}"),
            Self::Replace(node) => write!(f, "REPLACE {node}"),
            Self::Transfer(node) => write!(f, "TRANSFER {node}"),
            Self::Swap { old, new } => write!(f, "REPLACE {old} WITH {new}"),
        }
    }
}

impl Change {
    /// The node that it concerns; of a swap, the one that joins.
    #[must_use]
    pub fn node(self) -> NodeId {
        match self {
            Self::Add(node) | Self::Remove(node) | Self::Replace(node) | Self::Transfer(node) => {
                node
            }
            Self::Swap { new, .. } => new,
        }
    }

    /// The node that has to fetch the group's data.
    #[must_use]
    pub fn joiner(self) -> Option<NodeId> {
        match self {
            Self::Remove(_) | Self::Transfer(_) => None,
            _ => Some(self.node()),
        }
    }

    /// The node that is no member afterwards.
    #[must_use]
    pub fn leaver(self) -> Option<NodeId> {
        match self {
            Self::Remove(old) | Self::Swap { old, .. } => Some(old),
            _ => None,
        }
    }

    /// Appends the change and its guard to a message.
    pub fn put(self, guard: Option<ChangeGuard>, out: &mut Vec<u8>) {
        let (kind, old) = match self {
            Self::Add(_) => (1, None),
            Self::Remove(_) => (2, None),
            Self::Replace(_) => (3, None),
            Self::Transfer(_) => (4, None),
            Self::Swap { old, .. } => (5, Some(old.0)),
        };
        let guard = guard.map(|it| [it.configuration.into(), it.overrides_choice.into()]);
        for number in [kind, self.node().0]
            .into_iter()
            .chain(old)
            .chain(guard.into_iter().flatten())
        {
            put_varint(out, number);
        }
    }

    /// Reads the output of [`Self::put`].
    pub fn take(reader: &mut Reader<'_>) -> Result<(Self, Option<ChangeGuard>), DecodeError> {
        let malformed = DecodeError::Malformed(reader.at());
        let change = match (reader.varint()?, NodeId(reader.varint()?)) {
            (1, node) => Self::Add(node),
            (2, node) => Self::Remove(node),
            (3, node) => Self::Replace(node),
            (4, node) => Self::Transfer(node),
            (5, new) => Self::Swap {
                old: NodeId(reader.varint()?),
                new,
            },
            _ => return Err(malformed),
        };
        if reader.is_done() {
            return Ok((change, None));
        }
        let guard = ChangeGuard {
            configuration: u32::try_from(reader.varint()?).map_err(|_| malformed)?,
            overrides_choice: reader.varint()? != 0,
        };
        Ok((change, Some(guard)))
    }
}
