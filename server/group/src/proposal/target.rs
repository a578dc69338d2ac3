//! [`Target`]: who runs a proposal.

use bailiwick_directory::directory::OpenPrefixId;
use bailiwick_replication::GroupId;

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
