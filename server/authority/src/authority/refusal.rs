//! Reasons for refusing a change of authority. A refused change has no effect.

use bailiwick_ids::GroupId;
use bailiwick_keyspace::slot_range::quoted;

use super::NotServed;
use crate::policy::{Policies, PolicyError, Within};

/// A refusal; its display form is an error reply without the leading `-`. The error code tells a
/// driver how to go on.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The prefix exists already.
    #[error("EXISTS Prefix {} belongs to group {}", quoted(.0), .1)]
    Exists(Vec<u8>, GroupId),
    /// The parent prefix, or the prefix itself, is not served here, or is frozen.
    #[error("{0}")]
    NotServed(NotServed),
    /// This group did not create the prefix.
    #[error("NOPREFIX Prefix {} was not created by this group", quoted(.0))]
    NoPrefix(Vec<u8>),
    /// Another move is under way.
    #[error("MOVING Prefix {} is being moved to group {}", quoted(.0), .1)]
    Moving(Vec<u8>, GroupId),
    /// The command belongs to another move.
    #[error("EPOCH Prefix {} is at epoch {} here", quoted(.0), .1)]
    Epoch(Vec<u8>, u64),
    /// The step does not follow from the current phase.
    #[error("PHASE Prefix {} {}", quoted(.0), .1)]
    Phase(Vec<u8>, &'static str),
    /// A later attempt has begun, or this one was aborted or never begun.
    #[error("ATTEMPT Prefix {} is at attempt {} here", quoted(.0), .1)]
    Attempt(Vec<u8>, u64),
    /// Chunks are missing before this one.
    #[error("CHUNK Prefix {} waits for chunk {}", quoted(.0), .1)]
    Chunk(Vec<u8>, u64),
    /// The received data differs from what was sent.
    #[error("DIGEST Prefix {} has {count} keys of digest {digest} here", quoted(.prefix))]
    Digest {
        prefix: Vec<u8>,
        /// Number of keys received.
        count: u64,
        /// Digest of the keys received.
        digest: u64,
    },
    /// The prefix was committed, so it can neither be aborted nor arrive again.
    #[error("COMMITTED Prefix {} has arrived here at epoch {}", quoted(.0), .1)]
    Committed(Vec<u8>, u64),
    /// The step does not follow the present record of an open prefix.
    #[error("TRYAGAIN Prefix {} was changed meanwhile; see PREFIX INFO, and try again", quoted(.0))]
    Changed(Vec<u8>),
    /// The name of a group is taken.
    #[error("EXISTS Group '{}' is group {} and has other members", .0.escape_ascii(), .1)]
    GroupExists(Vec<u8>, GroupId),
    /// The group is being dropped, or was.
    #[error(
        "TRYAGAIN GROUP DROP was ordered for group {0}, so it takes no prefix; repeat that order if it was interrupted"
    )]
    Cordoned(GroupId),
    /// Another order to create or drop a group has come between the steps of this one.
    #[error("TRYAGAIN Groups were created or dropped meanwhile; try again")]
    GroupsChanged,
    /// Transactions across groups have locked keys of the prefix.
    #[error("LOCKED Prefix {} has keys that transactions have locked", quoted(.0))]
    Locked(Vec<u8>),
    /// The source and the destination of a move have different feeds for its keys.
    #[error("TRYAGAIN The feeds of prefix {} have changed during its move", quoted(.0))]
    FeedsChanging(Vec<u8>),
    /// The prefix has this rule, and so has to stay a prefix.
    #[error("ERR the rule {0} needs its prefix; remove it first with PREFIX SET and WITHIN NO")]
    Confined(String),
    /// A rule could not be kept, such as a feed whose keys would be parted from its stream.
    #[error("ERR {0}")]
    Rule(#[from] PolicyError),
    /// The arguments are invalid.
    #[error("ERR {0}")]
    Invalid(&'static str),
}

impl Refusal {
    /// Refuses to drop a prefix that has a rule `WITHIN`. As a part of its parent, its keys would
    /// travel under a name that does not show the rule.
    pub fn check_drop(policies: &Policies, prefix: &[u8]) -> Result<(), Self> {
        let own = Within::of(policies, prefix).filter(|rule| rule.prefix == prefix);
        own.map_or(Ok(()), |rule| Err(Self::Confined(rule.to_string())))
    }
}
