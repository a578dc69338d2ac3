//! The faults that stop a node in the middle of an entry.

use bailiwick_ids::LogIndex;
use bailiwick_keyspace::codec::DecodeError;

/// Reason why an entry could not be applied.
#[derive(Debug, thiserror::Error)]
pub enum ExecuteError {
    /// The entry cannot be decoded.
    #[error("log entry {index}: {source}")]
    Decode {
        /// Index of the entry in the log.
        index: u64,
        source: DecodeError,
    },
    /// The log contains a command that this version does not know.
    #[error(
        "log entry {index} holds the command '{name}', which this version does not know; \
         start the version that wrote this log, or a newer one"
    )]
    UnknownCommand {
        /// Index of the entry in the log.
        index: u64,
        /// Name of the command.
        name: String,
    },
    /// The entry is well-formed, but does not fit the log before it.
    #[error("log entry {index} does not fit the log before it: {what}")]
    Unfit {
        /// Index of the entry in the log.
        index: u64,
        /// The mismatch.
        what: &'static str,
    },
    /// The data of this replica differs from that of the leader that logged the digest.
    #[error(
        "the data of this node differs from the leader's after log entry {index} (digest \
         {ours:016x} here, {theirs:016x} there; found at entry {found_at}); one of the two has \
         suffered damage in memory or on disk, runs another version, or has other skip-entries: \
         compare them with DEBUG DIGEST, then replace the wrong one"
    )]
    Diverged {
        /// The entry after which the digests were taken.
        index: u64,
        /// The entry that contained the leader's digest.
        found_at: u64,
        /// Digest of this replica.
        ours: u64,
        /// Digest of the leader.
        theirs: u64,
    },
}

/// An [`ExecuteError`] without the index of its entry.
pub(super) enum EntryFault {
    Decode(DecodeError),
    UnknownCommand(String),
    Unfit(&'static str),
    Diverged {
        index: LogIndex,
        ours: u64,
        theirs: u64,
    },
}

impl From<DecodeError> for EntryFault {
    fn from(error: DecodeError) -> Self {
        Self::Decode(error)
    }
}

impl EntryFault {
    pub(super) fn at(self, LogIndex(index): LogIndex) -> ExecuteError {
        match self {
            Self::Decode(source) => ExecuteError::Decode { index, source },
            Self::UnknownCommand(name) => ExecuteError::UnknownCommand { index, name },
            Self::Unfit(what) => ExecuteError::Unfit { index, what },
            Self::Diverged {
                index: taken,
                ours,
                theirs,
            } => ExecuteError::Diverged {
                index: taken.0,
                found_at: index,
                ours,
                theirs,
            },
        }
    }
}
