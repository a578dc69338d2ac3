//! Changes of arrays. Negative indexes count from the end.

use super::{Editor, check_depth};
use crate::document::Document;
use crate::error::{JsonError, Result};
use crate::node::Place;
use crate::parse::Text;

impl Editor<'_> {
    /// Inserts at least one value before an index, or else at the end. Returns the new length.
    pub fn insert(&mut self, array: Place, index: Option<i64>, values: &[Text]) -> Result<usize> {
        let node = self.node(array);
        let len = node.len();
        let index = usize::try_from(index.map_or(len as i64, |it| from_start(it, len))).ok();
        let index = index
            .filter(|it| *it <= len)
            .ok_or(JsonError::InsertOutOfBounds)?;
        let mut text = Vec::new();
        for value in values {
            check_depth(array, 1 + value.depth)?;
            text.push(b',');
            text.extend_from_slice(&value.bytes);
        }
        match (index < len).then(|| node.child(index)).flatten() {
            Some(next) => {
                text.push(b',');
                let at = next.place().start();
                self.splice(node.span(), at..at, &text[1..])?;
            }
            None => self.push(array, &text)?,
        }
        Ok(len + values.len())
    }

    /// Removes and returns the element that is nearest to an index.
    pub fn pop(&mut self, array: Place, index: i64) -> Result<Option<Document>> {
        let node = self.node(array);
        let Some(span) = node.child(nearest(index, node.len())).map(|it| it.span()) else {
            return Ok(None);
        };
        self.work.spend(2 * span.len())?;
        let element = Document::from_compact(self.document.view().copy(span.clone()), false);
        self.splice(node.span(), self.with_comma(span), b"")?;
        Ok(Some(element))
    }

    /// Keeps the elements from `first` to `last`, and returns their number.
    pub fn trim(&mut self, array: Place, first: i64, last: i64) -> Result<usize> {
        let node = self.node(array);
        let len = node.len();
        let (first, last) = (from_start(first, len).max(0) as usize, nearest(last, len));
        let ends = node
            .child(first)
            .zip(node.child(last))
            .filter(|_| first <= last);
        let Some(kept) = ends.map(|(first, last)| first.place().start()..last.span().end) else {
            return self.replace(array, b"[]").map(|()| 0);
        };
        let span = node.span();
        let (head, tail) = (span.start + 1..kept.start, kept.end..span.end - 1);
        if head.is_empty() || tail.is_empty() {
            self.splice(span, if head.is_empty() { tail } else { head }, b"")?;
        } else {
            self.expect_changes(2);
            self.splice(span.clone(), tail, b"")?;
            self.splice(span.start..kept.end + 1, head, b"")?;
        }
        Ok(last - first + 1)
    }
}

fn from_start(index: i64, len: usize) -> i64 {
    if index < 0 { index + len as i64 } else { index }
}

fn nearest(index: i64, len: usize) -> usize {
    from_start(index, len).min(len as i64 - 1).max(0) as usize
}
