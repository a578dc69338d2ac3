//! What operators see of near reads.

use std::sync::atomic::AtomicU64;

use bailiwick_replication::{GroupId, NodeId};

/// A region that is to have a reader, according to the group's leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FeedReport {
    pub group: GroupId,
    pub region: String,
    pub prefixes: Vec<Vec<u8>>,
    /// `None` if no node of the region can be its reader.
    pub node: Option<NodeId>,
    /// `None` until the reader has all keys.
    pub age_ms: Option<u64>,
}

/// A copy, according to its reader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyReport {
    pub group: GroupId,
    pub prefixes: Vec<Vec<u8>>,
    pub keys: u64,
    pub memory_bytes: u64,
    /// `None` until it has all keys.
    pub age_ms: Option<u64>,
}

/// Requests of this node's clients for which a copy in its region was asked.
#[derive(Debug, Default)]
pub struct NearCounts {
    pub answered: AtomicU64,
    /// Those that then went to their group.
    pub sent_home: AtomicU64,
}

/// The values of [`NearCounts`] at one moment.
#[derive(Clone, Copy, Debug, Default)]
pub struct NearReadCounts {
    pub answered: u64,
    pub sent_home: u64,
}
