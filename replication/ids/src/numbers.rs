//! Identifiers of places in the logs: a group, one of its configurations, an index.

use std::fmt;

/// A position in a group's log. The first entry has index 1; 0 is the position before it.
///
/// Indexes continue across the configurations of a group: a new configuration starts where the old
/// one was sealed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogIndex(pub u64);

impl LogIndex {
    /// The position before the first entry.
    pub const ZERO: LogIndex = LogIndex(0);
    /// The index of the first entry of a log.
    pub const FIRST: LogIndex = LogIndex(1);

    /// The index after this one.
    pub fn next(self) -> LogIndex {
        LogIndex(self.0 + 1)
    }

    /// The index before this one, and 0 before 0.
    pub fn previous(self) -> LogIndex {
        LogIndex(self.0.saturating_sub(1))
    }
}

impl fmt::Display for LogIndex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A node, for the life of its data directory: its number in the cluster's file, or, for a node
/// that runs alone, a random number chosen when the directory is created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub u64);

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A group of nodes that share one log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GroupId(pub u32);

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// One membership of a group; a group's configurations follow each other by rising number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConfigurationId(pub u32);

impl ConfigurationId {
    /// The end of a group that was dropped. No configuration follows it.
    pub const DROPPED: Self = Self(u32::MAX);

    /// Number of low bits that count the configurations of an era.
    const ERA_BITS: u32 = 16;

    /// The era of the group that this configuration belongs to. An era ends when a majority is lost
    /// for good and one member goes on alone; no majority has agreed on the state with which the
    /// next one begins.
    #[must_use]
    pub fn era(self) -> u32 {
        self.0 >> Self::ERA_BITS
    }

    /// The first configuration of the next era.
    #[must_use]
    pub fn next_era(self) -> Self {
        Self((self.era() + 1) << Self::ERA_BITS)
    }
}

impl fmt::Display for ConfigurationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
