//! Reads RDB files for following Redis and for imports, and finds what would be lost on the way.

mod losses;
mod source;

use std::io;
use std::path::{Path, PathBuf};

use bailiwick_keyspace::rdb::file::FileError;

pub use losses::loss_of;
pub(crate) use losses::{LOSES_PRODUCERS, has_long_number};
pub use source::Source;

/// Reason why a file cannot be read to its end.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    /// A file cannot be opened or read.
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
}

impl SourceError {
    fn file(file: &Path) -> impl FnOnce(io::Error) -> Self + use<> {
        let file = file.to_owned();
        move |source| Self::File { file, source }
    }
}

/// Formats a key for a report.
pub fn shown_key(key: &[u8]) -> String {
    /// Maximum number of bytes shown of a key.
    const SHOWN_BYTES: usize = 80;
    let shown = key[..key.len().min(SHOWN_BYTES)].escape_ascii();
    let more = if key.len() > SHOWN_BYTES { "..." } else { "" };
    format!("\"{shown}{more}\"")
}
