//! [`NearRead`]: the terms on which a copy in this region may answer a proposal of reads.

use bailiwick_replication::NodeId;

/// A position that stands for any: only the latest state is known to be as far.
pub const UNKNOWN_POSITION: u64 = u64::MAX;

/// How old the state of a reply may be.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Freshness {
    /// It is the latest, so the read is linearizable.
    #[default]
    Latest,
    /// It has every write that was acknowledged so many milliseconds before the read.
    MaxAge(u32),
    /// It has any age.
    Any,
}

/// What a connection asks of a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadBound {
    pub freshness: Freshness,
    /// The last entry of the group that the connection may have seen or written.
    pub position: u64,
    /// Time since the connection was given a token, in nanoseconds; `u64::MAX` if it never was.
    pub since_token_ns: u64,
}

/// A copy in this node's region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NearCopy {
    pub node: NodeId,
    /// True for the state of a member, false for the copy of a reader.
    pub is_member: bool,
}

/// Who is asked before the group, and for what.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NearRead {
    pub copy: NearCopy,
    pub bound: ReadBound,
}
