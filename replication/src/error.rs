//! The errors of this crate, sorted by how the node must react to them.
//!
//! [`Error`] refuses a start: it names the file and says what to do. [`WalError`] is returned to a
//! running node: `Full` and `Refused` leave everything as it was, `Fatal` stops the node.

use std::io;
use std::path::{Path, PathBuf};

use crate::Membership;

/// The reason why a data directory, its log or a checkpoint cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The operating system refused something.
    #[error("{doing} {path}: {source}")]
    Io {
        /// The failed action, such as "cannot open".
        doing: &'static str,
        /// The file or directory.
        path: PathBuf,
        source: io::Error,
    },
    /// Another process or another handle of this one holds the data directory.
    #[error(
        "the data directory {path} is in use by process {}; stop it first, or choose another directory",
        pid.map_or_else(|| "(unknown)".to_owned(), |pid| pid.to_string())
    )]
    InUse {
        /// The data directory.
        path: PathBuf,
        /// The process that holds it, if its lock file says so.
        pid: Option<u32>,
    },
    /// A file was written by an incompatible version.
    #[error(
        "{path} has format version {found}, this version reads {supported}; start the version that wrote it"
    )]
    Version {
        path: PathBuf,
        /// The version the file states.
        found: u32,
        /// The version that this build reads.
        supported: u32,
    },
    /// A file's content is not what was written. Nothing has been changed on disk.
    #[error("{path} is damaged at byte {offset}: {reason}; {advice}")]
    Damaged {
        path: PathBuf,
        /// Offset of the first bad byte range.
        offset: u64,
        reason: String,
        advice: &'static str,
    },
    /// The identity is missing although the directory holds data of this node.
    #[error(
        "{path} is missing, but the directory holds a log; restore that file, or remove the whole data directory to start a new node"
    )]
    IdentityLost {
        /// Expected path of the identity file.
        path: PathBuf,
    },
    /// The node has had a log, and none of its files is there. Nothing has been changed on disk.
    #[error(
        "{path} has no log files, but this node has had a log; nothing was changed. If the log has \
         its own volume, mount it. If the log is permanently lost, restore a backup, or replace a \
         member of a cluster; without either, bailiwick restore --from-data with --partial recovers \
         the last checkpoints"
    )]
    LogLost {
        /// The log directory.
        path: PathBuf,
    },
    /// The directory belongs to another node, of this cluster or another, or to a node that runs
    /// alone.
    #[error("{}", wrong_member(path, found.as_ref(), asked.as_ref()))]
    WrongMember {
        /// The data directory.
        path: PathBuf,
        /// The owner; `None` for a node that runs alone.
        found: Option<Membership>,
        /// The node that tried to open it; `None` for a node that runs alone.
        asked: Option<Membership>,
    },
    /// An option that cannot work.
    #[error("{0}")]
    Option(String),
    /// The log engine refused, in its own words.
    #[error("the write-ahead log in {path} cannot be opened: {reason}")]
    Engine {
        /// The log directory.
        path: PathBuf,
        /// The engine's message.
        reason: String,
    },
}

impl Error {
    /// An I/O error at `path`, ready for `map_err`.
    pub(crate) fn io(doing: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
        let path = path.to_owned();
        move |source| Error::Io {
            doing,
            path,
            source,
        }
    }
}

/// The reason why the write-ahead log refused a request of a running node.
#[derive(Debug, Clone, thiserror::Error)]
pub enum WalError {
    /// There is no room: nothing of this append is in the log, and it may be tried again later.
    #[error("the disk of the write-ahead log is full: {reason}")]
    Full {
        /// The resource that ran out, with numbers where known.
        reason: String,
    },
    /// The system refuses a file that the log needs, for another reason than room: there are no
    /// descriptors left, or the file system is read-only. As with `Full`, nothing of this append is
    /// in the log, and it may be tried again later.
    #[error("the write-ahead log cannot go on: {reason}")]
    Refused {
        /// The system's reason, and the place.
        reason: String,
    },
    /// A write or sync failed, and the content of the disk is unknown. Every later call fails as
    /// well: the node must stop, and recover from what the disk then holds.
    #[error("the write-ahead log has failed, the node must stop: {reason}")]
    Fatal {
        /// The first failure.
        reason: String,
    },
    /// The requested entries are not in the log: they were compacted, or never written.
    #[error("entry {index} of the log is not there (it has {first} to {last})")]
    Missing {
        /// The first requested index that is missing.
        index: crate::LogIndex,
        /// The first index of the log, 0 if it is empty.
        first: crate::LogIndex,
        /// The last index of the log, 0 if it is empty.
        last: crate::LogIndex,
    },
}

impl WalError {
    /// Whether nothing was done, so that the same request may be tried again later.
    #[must_use]
    pub fn is_refusal(&self) -> bool {
        matches!(self, WalError::Full { .. } | WalError::Refused { .. })
    }
}

/// Describes the owner of the directory, the node that tried to open it, and possible remedies.
fn wrong_member(path: &Path, found: Option<&Membership>, asked: Option<&Membership>) -> String {
    let path = path.display();
    match (found, asked) {
        (Some(found), Some(asked)) if found.cluster_id == asked.cluster_id => format!(
            "{path} holds the data of node {}, not of node {}, in cluster {}; start it as node {}, \
             or choose another data directory",
            found.node_id, asked.node_id, found.cluster_id, found.node_id
        ),
        (Some(found), Some(asked)) => format!(
            "{path} holds the data of {found}, not of {asked}; the id follows from the cluster's \
             name: if that was changed, change it back, or choose another data directory"
        ),
        (Some(found), None) => format!(
            "{path} holds the data of {found}; start it with that cluster's file and as that node, \
             or choose another data directory. If the node has joined without a cluster file, create \
             the empty file JOINED there and give its flags again"
        ),
        (None, asked) => {
            let asked = asked.map_or_else(|| "another node".to_owned(), ToString::to_string);
            format!(
                "{path} holds the data of a node that runs alone, not of {asked}. To take its data \
                 along, start the node with another data directory, and when the cluster serves: \
                 bailiwick export data.rdb --from-data {path}, then bailiwick import data.rdb --to \
                 PORT"
            )
        }
    }
}
