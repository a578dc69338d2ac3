//! Reasons why the node cannot start with a configuration.

use std::io::{self, Write as _};
use std::path::PathBuf;

use bailiwick_directory::cluster_file::ClusterError;

use super::Parameter;
use super::value::Invalid;

/// A configuration that is refused. It displays as one line (for a cluster's file, one for each
/// fault) that names the place, the key, the value and what is allowed. The binary puts its own
/// name in front and exits with code 2, unless another start may succeed.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The command line itself: an unknown flag, a flag without its value.
    #[error("{0}")]
    Usage(String),
    /// A flag has a value that is not allowed.
    #[error("--{flag} {value:?}: expected {expected}")]
    Flag {
        /// Name of the flag, without its dashes.
        flag: &'static str,
        /// Value as it was given.
        value: String,
        /// Description of the allowed values.
        expected: String,
    },
    /// A host name on which the node has to listen stays unknown. Another start may succeed.
    #[error("{place}{source}")]
    Unresolved {
        /// Where the name is given, as the beginning of the message.
        place: String,
        source: io::Error,
    },
    /// The cluster's file is refused.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// The file cannot be read.
    #[error("--config {:?}: cannot read it: {source}", file.display().to_string())]
    Unreadable {
        /// Path as it was given.
        file: PathBuf,
        /// The system's reason.
        source: io::Error,
    },
    /// The file is not valid TOML.
    #[error("{} line {line}: {message}", file.display())]
    Syntax {
        /// Path as it was given.
        file: PathBuf,
        /// Line number, from 1.
        line: usize,
        /// The parser's message.
        message: String,
    },
    /// A key does not name a parameter.
    #[error("{} line {line}: {key}: unknown key{hint}", file.display())]
    UnknownKey {
        /// Path as it was given.
        file: PathBuf,
        /// Line number, from 1.
        line: usize,
        /// Key as written in the file.
        key: String,
        /// A hint at the nearest known key, or empty.
        hint: String,
    },
    /// Two keys name the same parameter.
    #[error("{} line {line}: {key}: already set as {first} on line {first_line}", file.display())]
    Repeated {
        /// Path as it was given.
        file: PathBuf,
        /// Line number, from 1.
        line: usize,
        /// Key as written in the file.
        key: String,
        /// The earlier key.
        first: String,
        /// Line number of the earlier key.
        first_line: usize,
    },
    /// A value in the file is not allowed.
    #[error("{} line {line}: {key} {value:?}: expected {expected}", file.display())]
    Value {
        /// Path as it was given.
        file: PathBuf,
        /// Line number, from 1.
        line: usize,
        /// Key as written in the file.
        key: String,
        /// Value as it was given.
        value: String,
        /// Description of the allowed values.
        expected: String,
    },
}

/// Describes the values that `parameter` accepts, after one was refused for this reason.
pub(super) fn expected(parameter: &Parameter, reason: &Invalid) -> String {
    match reason {
        Invalid::Only(value) => format!("{value:?}, the only value there is"),
        _ => match super::units::time_unit_name(parameter.name) {
            Some(unit) => format!(
                "{} ({unit}), or such a duration with a unit, as in 10m",
                parameter.kind.expected()
            ),
            None => parameter.kind.expected(),
        },
    }
}

/// Tells why the start is delayed, at a time when there is no log yet.
pub(super) fn report_unresolved(error: &io::Error) {
    let _ = writeln!(
        io::stderr(),
        "bailiwick: {error}; waiting for the name server"
    );
}
