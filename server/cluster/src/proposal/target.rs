//! [`Target`]: who runs a proposal.

use bailiwick_replication::GroupId;

/// The number of an open prefix. It is only valid on this node, and is never stored or sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct OpenPrefixId(pub(crate) u32);

/// Who serves a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Target {
    Group(GroupId),
    Open(OpenPrefixId),
}

impl Target {
    /// The group, unless it is an open prefix.
    #[must_use]
    #[inline]
    pub fn group(self) -> Option<GroupId> {
        match self {
            Self::Group(id) => Some(id),
            Self::Open(_) => None,
        }
    }
}

impl From<GroupId> for Target {
    #[inline]
    fn from(id: GroupId) -> Self {
        Self::Group(id)
    }
}
