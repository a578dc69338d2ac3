//! Marks that members exchange to compare their logs.

use bailiwick_ids::Mark;
use bytes::Bytes;
use omnipaxos::ballot_leader_election::Ballot;

use crate::LogIndex;

/// Marks that accompany a promise.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Marks {
    /// Mark of the sender's last decided entry.
    pub(crate) own: Mark,
    /// Index of the receiver's last decided entry, as sent with its Prepare, and the sender's mark
    /// there.
    pub(crate) index: u64,
    pub(crate) theirs: Mark,
    /// The latest round in which any decided entry of the sender can have been accepted.
    pub(crate) lineage: Ballot,
}

/// Origin of fetched entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Origin {
    /// The latest round in which any decided entry of the source can have been accepted.
    pub(crate) round: Ballot,
    /// The source's mark at the requested index, or at that of its checkpoint.
    pub(crate) mark: Mark,
}

/// A member's log behind one index, decided or not.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Tail {
    /// The latest round in which it was accepted.
    pub(crate) round: Ballot,
    /// The requested index, and the mark of the entry there.
    pub(crate) behind: LogIndex,
    pub(crate) mark: Mark,
    /// Decided index and end of the log, and the mark of its last entry.
    pub(crate) decided: LogIndex,
    pub(crate) end: LogIndex,
    pub(crate) end_mark: Mark,
    /// All entries behind the index; empty if many of them are decided.
    pub(crate) entries: Vec<Bytes>,
}

impl Tail {
    /// Whether `entries` holds everything behind the index.
    pub(crate) fn is_whole(&self) -> bool {
        self.behind.0 + self.entries.len() as u64 == self.end.0.max(self.behind.0)
    }

    pub(super) fn rank(&self) -> (Ballot, LogIndex) {
        (self.round, self.end)
    }
}
