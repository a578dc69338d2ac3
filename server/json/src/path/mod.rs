//! [`Path`]: JSONPath in Redis's dialect, and the legacy paths that came before it.
//!
//! The crates for JSONPath follow RFC 9535, which Redis does not: it has other names, `=~`, and
//! comparisons of several values. They also need a tree of values, and cannot count their work.

mod case_folding;
mod filter;
mod parse;
mod pattern;
mod probe;
mod select;

use std::borrow::Cow;

use smallvec::SmallVec;

use crate::error::Result;
use crate::node::{Node, Place};
use filter::Filter;
pub use probe::Reach;

/// The values that a path selects, in the order of replies.
pub type Matches = SmallVec<Place, 2>;

/// A parsed path.
#[derive(Debug)]
pub struct Path<'a> {
    segments: Vec<Segment<'a>>,
    is_portable: bool,
}

#[derive(Debug)]
struct Segment<'a> {
    /// Whether the selector also applies to all descendants.
    is_recursive: bool,
    selector: Selector<'a>,
}

#[derive(Debug)]
enum Selector<'a> {
    /// As it is spelled in documents.
    Name(Cow<'a, [u8]>),
    Index(i64),
    Union(Vec<Self>),
    Slice {
        start: i64,
        end: i64,
        step: usize,
    },
    Wildcard,
    Filter(Box<Filter<'a>>),
}

impl Segment<'_> {
    fn is_singular(&self) -> bool {
        !self.is_recursive && matches!(self.selector, Selector::Name(_) | Selector::Index(_))
    }
}

impl Path<'_> {
    /// Whether commands answer for one value, and not with an array.
    #[must_use]
    pub fn is_legacy(text: &[u8]) -> bool {
        !matches!(text, [b'$'] | [b'$', b'.' | b'[', ..])
    }

    /// Whether the path is that of the whole document.
    #[must_use]
    pub fn is_root(text: &[u8]) -> bool {
        matches!(text, b"$" | b".")
    }

    /// Whether no two matches can overlap, and Redis reads all strings in it as they are meant.
    #[must_use]
    pub fn is_portable(&self) -> bool {
        self.is_portable
    }

    /// Whether it ends in anything but a name.
    #[must_use]
    pub fn may_select_elements(&self) -> bool {
        !self.segments.is_empty() && self.last_name().is_none()
    }

    /// Finds the values.
    ///
    /// # Errors
    /// The budget is used up.
    pub fn select(&self, root: Node<'_>) -> Result<Matches> {
        select::select(&self.segments, root)
    }

    /// Whether it has only single names and indexes.
    #[must_use]
    pub fn is_singular(&self) -> bool {
        self.segments.iter().all(Segment::is_singular)
    }

    /// The name with which it ends.
    pub(crate) fn last_name(&self) -> Option<&[u8]> {
        match &self.segments.last()?.selector {
            Selector::Name(name) => Some(name),
            _ => None,
        }
    }

    /// Finds the values of the path without its last segment.
    pub(crate) fn select_parents(&self, root: Node<'_>) -> Result<Matches> {
        select::select(
            &self.segments[..self.segments.len().saturating_sub(1)],
            root,
        )
    }
}
