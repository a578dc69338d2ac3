//! Finding the pages that a command reads, by evaluating its path as far as they are in memory.

use bailiwick_tree::PageNeeds;

use super::select::{position, select};
use super::{Path, Segment};
use crate::document::DocumentRef;
use crate::error::Result;
use crate::node::{Kind, Node};
use crate::work::{STEP, Work};

/// What a command reads of each match.
#[derive(Clone, Copy, Debug)]
pub enum Reach<'a> {
    /// Its first token.
    Start,
    /// Both its ends, and the commas beside them.
    Ends,
    /// Its ends, and those of the elements that are nearest to two indexes.
    Elements([i64; 2]),
    /// Its ends, and all the text of the element that is nearest to an index.
    ElementText(i64),
    /// Its ends, and those of the members that a merge patch names.
    Members(DocumentRef<'a>),
    /// The names of its members.
    Names,
    /// All its text.
    Text,
}

impl Path<'_> {
    /// Adds the pages on the way to the matches and within them. Reads only those that `needs` holds.
    pub fn need(&self, document: DocumentRef<'_>, reach: Reach<'_>, needs: &mut PageNeeds) {
        let mut probe = |segments: &[Segment<'_>], reach: Reach<'_>| {
            Work::probe(needs, &|work| {
                let root = Node::root(document, work);
                let matches = select(segments, root)?;
                matches.iter().try_for_each(|it| reach.need(root.at(*it)))
            })
        };
        if !probe(&self.segments, reach) {
            // A long search needs about all of the value at which it branches.
            let singular = self
                .segments
                .iter()
                .take_while(|it| it.is_singular())
                .count();
            if singular < self.segments.len() || matches!(reach, Reach::Names) {
                probe(&self.segments[..singular], Reach::Text);
            }
        }
    }
}

impl Reach<'_> {
    fn need(self, node: Node<'_>) -> Result<()> {
        node.work().spend(STEP)?;
        if matches!(self, Self::Ends | Self::Elements(_) | Self::Members(_)) {
            need_ends(node);
        }
        match (self, node.kind()) {
            (Self::Text, _) => node.need(node.span()),
            (Self::Names, Kind::Object) => node.children().places().for_each(drop),
            (Self::Members(patch), _) => need_members(node, Node::root(patch, node.work()))?,
            (Self::Elements(indexes), Kind::Array) => {
                let elements = indexes.map(|index| nearest_element(index, node));
                elements.into_iter().flatten().for_each(need_ends);
            }
            (Self::ElementText(index), Kind::Array) => {
                need_ends(node);
                if let Some(element) = nearest_element(index, node) {
                    need_ends(element);
                    element.need(element.span());
                }
            }
            _ => {}
        }
        Ok(())
    }
}

fn nearest_element(index: i64, array: Node<'_>) -> Option<Node<'_>> {
    array.child(position(index, array).min(array.len().saturating_sub(1)))
}

fn need_ends(node: Node<'_>) {
    let (start, span) = (node.place().start(), node.span());
    // Counting the values of a container looks at the first.
    node.child(0);
    node.need(start.saturating_sub(1)..span.start);
    node.need(span.end.saturating_sub(1)..span.end + 1);
}

fn need_members(node: Node<'_>, patch: Node<'_>) -> Result<()> {
    if (node.kind(), patch.kind()) != (Kind::Object, Kind::Object) {
        return Ok(());
    }
    patch.children().try_for_each(|member| {
        node.work().spend(STEP)?;
        let Some(own) = node.member(member.escaped_name()) else {
            return Ok(());
        };
        need_ends(node.at(own));
        need_members(node.at(own), member)
    })
}
