//! [`Error`]: why a backup cannot be written or read.

use crate::moment::Moment;

/// A failure, in words for the operator.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The target refuses, or does not answer. It may do so later.
    #[error("{place}: {reason}")]
    Target { place: String, reason: String },
    /// An object is missing, or is not what was written.
    #[error("{place} {what}")]
    Damaged { place: String, what: String },
    /// The backup does not reach a moment.
    #[error("{0}")]
    Uncovered(String),
    /// The groups do not fit together at a moment. `since` is the first such moment, if it is known.
    #[error("the groups are not consistent at that moment: {what}")]
    Torn { what: String, since: Option<Moment> },
    /// A key, a version, a rule or the state of a node stands in the way.
    #[error("{0}")]
    Refused(String),
}

impl Error {
    /// Whether other objects, or another moment, may still be good.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::Damaged { .. })
    }
}
