//! The tools that bring data in and out: `bailiwick import`, `export`, `backup` and `restore`.
//!
//! They are clients of a running node over an ordinary connection. An import splits an RDB file into
//! its keys and sends each as a RESTORE, so a cluster is no special case, and every value passes the
//! checks of that command. An export restores a snapshot (`capture`, `instant`), or reads any server
//! that speaks Redis's protocol key by key (`export`). Only if there is no running node left, it reads
//! the data directory of a stopped one.
//!
//! Failures stop the run with an [`Error`]. A key that the node refuses does not: it is counted,
//! and the first ones are reported with their place in the file. The exit code distinguishes all
//! this from a run without losses.
//!
//! There are no parallel connections, since a single one saturates a node's log with pipelines.

mod backup_tool;
mod capture;
mod export;
mod export_file;
mod follow;
mod from_data;
mod import;
mod instant;
mod losses;
mod progress;
mod reading;
mod restore;
mod scanning;
mod source;

use std::io;
use std::path::{Path, PathBuf};

use bailiwick_keyspace::rdb::file::FileError;

use bailiwick_cluster::group::RecoverError;
use bailiwick_state_machine::commands::SCRIPT_STACK_BYTES;

pub use follow::follow;
pub(crate) use losses::{LOSES_PRODUCERS, has_long_number, loss_of};
pub(crate) use progress::Progress;
pub(crate) use scanning::{page_of, scan_page, select};
pub(crate) use source::Source;

use crate::config::{BackupArgs, ExportArgs, ImportArgs, RestoreArgs};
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
    /// A backup cannot be read or written.
    #[error(transparent)]
    Backup(#[from] bailiwick_backup::Error),
    /// Something else stands in the way; the text says what to do.
    #[error("{0}")]
    Refused(String),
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
    with_stack_for_scripts(|| export::run(args))
}

/// Lists, verifies or takes a backup.
///
/// # Errors
/// See [`Error`].
pub fn backup(args: &BackupArgs) -> Result<Completion, Error> {
    with_stack_for_scripts(|| backup_tool::run(args))
}

/// Restores a moment and reports on standard error.
///
/// # Errors
/// See [`Error`].
pub fn restore(args: &RestoreArgs) -> Result<Completion, Error> {
    with_stack_for_scripts(|| restore::run(args))
}

/// Replaying a log runs its scripts.
fn with_stack_for_scripts(
    run: impl FnOnce() -> Result<Completion, Error> + Send,
) -> Result<Completion, Error> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().stack_size(SCRIPT_STACK_BYTES);
        let thread = thread
            .spawn_scoped(scope, run)
            .map_err(|it| Error::Refused(it.to_string()))?;
        thread.join().expect("a panic ends the process")
    })
}

/// Formats a key for a report.
pub(crate) fn shown_key(key: &[u8]) -> String {
    /// Maximum number of bytes shown of a key.
    const SHOWN_BYTES: usize = 80;
    let shown = key[..key.len().min(SHOWN_BYTES)].escape_ascii();
    let more = if key.len() > SHOWN_BYTES { "..." } else { "" };
    format!("\"{shown}{more}\"")
}
