//! The reason why a cluster's file is refused: all of its faults, each with its line.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

/// Reason why a cluster's file is refused. Displayed as one line per fault, with file and line
/// number.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    /// The file cannot be read.
    #[error("--cluster {:?}: cannot read it: {source}", file.display().to_string())]
    Unreadable {
        /// The path as given.
        file: PathBuf,
        source: io::Error,
    },
    /// The content is invalid.
    #[error("{}", lines(file, faults))]
    Faulty {
        /// The path as given.
        file: PathBuf,
        /// The faults from top to bottom; at least one.
        faults: Vec<Fault>,
    },
}

/// A single fault in a cluster's file.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Fault {
    /// Line number, counted from 1.
    pub line: usize,
    /// Description of the fault, and what would be right.
    pub message: String,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}: {}", self.line, self.message)
    }
}

fn lines(file: &Path, faults: &[Fault]) -> String {
    let lines: Vec<String> = faults
        .iter()
        .map(|fault| format!("{} {fault}", file.display()))
        .collect();
    lines.join("\n")
}
