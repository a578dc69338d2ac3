//! Import and export of data as files: `bailiwick import` and `bailiwick export`.
//!
//! Both are clients of a running node, or of any other server that speaks Redis's protocol, over an
//! ordinary connection. An import splits an RDB file into its keys and sends each as a RESTORE; an
//! export lists the keys with SCAN and writes the output of DUMP. Libraries of functions are
//! transferred by FUNCTION LOAD and FUNCTION DUMP. So both are independent of how a node stores its
//! data, a cluster is no special case, and every value passes the checks of RESTORE. Only if there
//! is no running node left, an export reads the data directory of a stopped one.
//!
//! Failures stop the run with an [`Error`]. A key that the node refuses does not: it is counted,
//! and the first ones are reported with their place in the file. The exit code distinguishes all
//! this from a run without losses.
//!
//! There are no parallel connections, since a single one saturates a node's log with pipelines.

mod export;
mod export_file;
mod follow;
mod from_data;
mod import;
mod progress;
mod source;

use std::io;
use std::path::{Path, PathBuf};

use bailiwick_keyspace::rdb::file::FileError;

use bailiwick_cluster::group::RecoverError;

pub use follow::follow;
pub(crate) use source::Source;

use crate::config::{ExportArgs, ImportArgs};
use crate::node_client::NodeError;

/// Result of a run that was completed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Completion {
    /// Everything was transferred.
    Whole,
    /// Something was left out; the first losses have been reported, and all are counted.
    Partial,
}

/// Reason why a run was not completed. What was sent before stays in effect.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file cannot be opened, read or written.
    #[error("{}: {source}", file.display())]
    File { file: PathBuf, source: io::Error },
    /// A file has invalid contents.
    #[error("{}, at byte {offset}: {what}", file.display())]
    Content {
        file: PathBuf,
        /// Position of the fault.
        offset: u64,
        /// The fault.
        what: FileError,
    },
    /// A file ends early.
    #[error("{} ends at byte {offset} in the middle of a record", file.display())]
    Truncated {
        file: PathBuf,
        /// Its length.
        offset: u64,
    },
    /// A file has a value that is larger than its reader permits.
    #[error("{}: {what}", file.display())]
    TooLarge { file: PathBuf, what: String },
    /// A file is damaged somewhere.
    #[error("{} is damaged: its checksum is wrong. What it holds was sent all the same", file.display())]
    Checksum { file: PathBuf },
    /// The node cannot be reached, or refuses to continue.
    #[error(transparent)]
    Node(#[from] NodeError),
    /// A data directory cannot be read.
    #[error(transparent)]
    Data(Box<RecoverError>),
}

impl Error {
    fn file(file: &Path) -> impl FnOnce(io::Error) -> Self + use<> {
        let file = file.to_owned();
        move |source| Self::File { file, source }
    }
}

/// Imports a file and reports on standard error.
///
/// # Errors
/// See [`Error`].
pub fn import(args: &ImportArgs) -> Result<Completion, Error> {
    import::run(args)
}

/// Exports to a file and reports on standard error.
///
/// # Errors
/// See [`Error`]. The file is then unchanged.
pub fn export(args: &ExportArgs) -> Result<Completion, Error> {
    export::run(args)
}

/// Formats a key for a report.
pub(crate) fn shown_key(key: &[u8]) -> String {
    /// Maximum number of bytes shown of a key.
    const SHOWN_BYTES: usize = 80;
    let shown = key[..key.len().min(SHOWN_BYTES)].escape_ascii();
    let more = if key.len() > SHOWN_BYTES { "..." } else { "" };
    format!("\"{shown}{more}\"")
}
