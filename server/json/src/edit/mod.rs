//! [`Editor`]: the changes of a document.
//!
//! Matches are changed from the end of the text to its start, so that the places of those that are
//! left stay right. *Invariant: an edit that fails leaves the document as it was, chunk by chunk.* A
//! single change is checked before it is made; before several, the editor keeps a clone.

mod arrays;
mod removal;
mod scalars;
mod setting;

use std::cmp::Reverse;
use std::ops::Range;

use smallvec::SmallVec;

pub use setting::Condition;

use crate::document::Document;
use crate::error::{JsonError, Result};
use crate::limits::{DEPTH_MAX, DOCUMENT_MAX_BYTES};
use crate::node::{Kind, Node, Place};
use crate::path::{Matches, Path};
use crate::work::Work;

/// The cost of a change, apart from its bytes.
const SPLICE: usize = 128;

/// One result for each match; `None` where its type did not fit.
pub type Results<R> = SmallVec<Option<R>, 1>;

/// Makes the changes of one command. All its methods fail if they exceed a limit.
pub struct Editor<'a> {
    document: &'a mut Document,
    work: &'a Work,
    /// The length of the text for which there is memory.
    room_bytes: usize,
    original: Option<Document>,
    has_changed: bool,
}

impl<'a> Editor<'a> {
    /// Runs `change`, which calls one method that takes a path, and may add `growth_bytes`. Also
    /// returns whether anything was written.
    ///
    /// # Errors
    /// Those of `change`.
    pub fn run<R>(
        document: &'a mut Document,
        work: &'a Work,
        growth_bytes: usize,
        change: impl FnOnce(&mut Self) -> Result<R>,
    ) -> Result<(R, bool)> {
        let mut editor = Self {
            room_bytes: document.view().text_len().saturating_add(growth_bytes),
            document,
            work,
            original: None,
            has_changed: false,
        };
        let result = change(&mut editor);
        if result.is_err() && editor.has_changed {
            *editor.document = editor.original.expect("only several changes fail half way");
        }
        Ok((result?, editor.has_changed))
    }

    /// The document as it is now.
    #[must_use]
    pub fn root(&self) -> Node<'_> {
        self.node(Place::default())
    }

    /// Changes each match of this type, an inner one before the one around it.
    pub fn each<R>(
        &mut self,
        path: &Path<'_>,
        kind: Kind,
        mut change: impl FnMut(&mut Self, Place) -> Result<R>,
    ) -> Result<Results<R>> {
        let matches = path.select(self.root())?;
        self.expect_changes(matches.len());
        let mut order: SmallVec<usize, 2> = (0..matches.len()).collect();
        order.sort_unstable_by_key(|index| (Reverse(matches[*index]), *index));
        let mut results: Results<R> = matches.iter().map(|_| None).collect();
        for index in order {
            self.document.limit_loans();
            self.work.spend(1)?;
            if self.node(matches[index]).kind() == kind {
                results[index] = Some(change(self, matches[index])?);
            }
        }
        Ok(results)
    }

    fn node(&self, place: Place) -> Node<'_> {
        Node::new(self.document.view(), self.work, place)
    }

    fn expect_changes(&mut self, count: usize) {
        if count > 1 && self.original.is_none() {
            self.original = Some(self.document.view().to_document(self.work));
        }
    }

    /// The matches that lie in no other, in the order of the text.
    fn outermost(&self, mut matches: Matches) -> Matches {
        if matches.len() > 1 {
            matches.sort_unstable();
            let (mut end, mut cursor) = (0, self.root().cursor());
            matches.retain(|place| {
                let is_outside = place.start() >= end;
                if is_outside {
                    end = cursor.at(*place).span().end;
                }
                is_outside
            });
        }
        matches
    }

    fn replace(&mut self, place: Place, text: &[u8]) -> Result<()> {
        let span = self.node(place).span();
        self.splice(span.clone(), span, text)
    }

    /// Adds elements or members at the end of a container. The text begins with a comma.
    fn push(&mut self, container: Place, text: &[u8]) -> Result<()> {
        let node = self.node(container);
        let (span, text) = (node.span(), &text[usize::from(node.is_empty())..]);
        self.splice(span.clone(), span.end - 1..span.end - 1, text)
    }

    /// Replaces whole tokens within the value that is at `scope`, or the last quote of a divided string.
    fn splice(&mut self, scope: Range<usize>, range: Range<usize>, text: &[u8]) -> Result<()> {
        self.work.spend(SPLICE + text.len())?;
        match self.document.view().text_len() - range.len() + text.len() {
            len if len > DOCUMENT_MAX_BYTES => return Err(JsonError::TooLarge),
            len if len > self.room_bytes => return Err(JsonError::NoRoom),
            _ => self.document.splice(scope, range, text, self.work),
        }
        self.has_changed = true;
        Ok(())
    }
}

/// Checks that a value of this depth can stand at a place.
fn check_depth(place: Place, depth: usize) -> Result<()> {
    match place.depth() + depth {
        ..=DEPTH_MAX => Ok(()),
        _ => Err(JsonError::TooDeep),
    }
}
