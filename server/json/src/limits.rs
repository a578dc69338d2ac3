//! The limits of documents and paths. They decide what a logged command does, so they are no
//! settings, and change only with the level of the log.

/// Maximum number of arrays and objects within each other. It is also the parser's.
pub const DEPTH_MAX: usize = 127;
/// Maximum length of a document's compact text.
pub const DOCUMENT_MAX_BYTES: usize = 256 << 20;

pub(crate) const PATH_MAX_BYTES: usize = 64 << 10;
/// Maximum number of filters and parentheses within each other.
pub(crate) const FILTER_DEPTH_MAX: usize = 32;
/// Maximum number of values that one segment of a path selects.
pub(crate) const MATCHES_MAX: usize = 4_000_000;
