//! [`JsonError`]: why a command on a document is refused.

use crate::limits::DOCUMENT_MAX_BYTES;

/// The result of an operation on documents.
pub type Result<T> = std::result::Result<T, JsonError>;

/// A refusal; nothing has changed. The display form is the error reply. Those of Redis are kept as
/// they are, also where they lack a code.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JsonError {
    /// The text is not JSON.
    #[error("{0}")]
    Syntax(Box<str>),
    #[error("Couldn't parse as UTF-8 string")]
    NotUtf8,
    #[error("Error occurred at position {at}, expected {expected}")]
    PathSyntax { at: usize, expected: &'static str },
    /// A member is to be added, but the path does not say where.
    #[error("Err wrong static path")]
    NotSingular,
    #[error("ERR array index out of range")]
    NoSuchElement,
    #[error("ERR index out of bounds")]
    InsertOutOfBounds,
    #[error("ERR Path does not exist")]
    NoMatch,
    #[error("WRONGTYPE wrong type of path value - expected {0}")]
    Expected(&'static str),
    #[error("bad input number")]
    BadOperand,
    #[error("result is not a number")]
    NotFinite,
    /// A number does not fit into the type that FPHA names.
    #[error("value out of range for {0}")]
    OutOfRange(&'static str),
    #[error("ERR numeric overflow")]
    Overflow,
    #[error("ERR recursion limit exceeded")]
    TooDeep,
    #[error(
        "ERR the document would be larger than {} MiB; divide it among several keys",
        DOCUMENT_MAX_BYTES >> 20
    )]
    TooLarge,
    #[error(
        "ERR the path takes too much work on this document; select less at once, with fewer \
         '..', wildcards and filters, or use a smaller value or regular expression"
    )]
    TooMuchWork,
    /// The document would grow by more than the caller allows.
    #[error("OOM the document has no room to grow")]
    NoRoom,
}

impl JsonError {
    /// The form that Redis gives the error if an operand is invalid, and not a value to be stored.
    #[must_use]
    pub fn with_code(self) -> Self {
        match self {
            Self::Syntax(text) => Self::Syntax(format!("ERR {text}").into()),
            other => other,
        }
    }

    /// Whether the request is valid, but exceeds a limit.
    #[must_use]
    pub fn is_limit(&self) -> bool {
        matches!(
            self,
            Self::TooDeep | Self::TooLarge | Self::TooMuchWork | Self::NoRoom
        )
    }
}
