//! [`Cursor`]: visiting many values of a document that may not fit into memory.

use super::{Node, Place};
use crate::document::DocumentRef;
use crate::rope::Rope;

/// Hands out one node at a time. A rope keeps all pages that are read through it, so once those are
/// many, a cursor goes on in clones, which it drops in turn.
pub struct Cursor<'a> {
    origin: Node<'a>,
    clone: Option<Box<Rope>>,
}

/// The values in an array or an object.
pub struct Children<'a> {
    cursor: Cursor<'a>,
    next: Option<Place>,
}

impl<'a> Node<'a> {
    /// What a loop uses in place of [`Node::at`].
    #[must_use]
    #[inline]
    pub fn cursor(self) -> Cursor<'a> {
        Cursor {
            origin: self,
            clone: None,
        }
    }

    /// The values in an array or an object.
    #[must_use]
    pub fn children(self) -> Children<'a> {
        self.children_from(0)
    }

    /// The same from this index on.
    #[must_use]
    pub fn children_from(self, index: usize) -> Children<'a> {
        Children {
            cursor: self.cursor(),
            next: self.child(index).map(Node::place),
        }
    }
}

impl Cursor<'_> {
    /// The value at a place.
    #[inline]
    pub fn at(&mut self, place: Place) -> Node<'_> {
        self.origin().at(place)
    }

    /// The node that it was made from.
    #[inline]
    pub(crate) fn origin(&mut self) -> Node<'_> {
        let document = match self.origin.document {
            DocumentRef::Large(rope) if rope.has_lent_much() => {
                DocumentRef::Large(renew(&mut self.clone, rope))
            }
            document => document,
        };
        Node {
            document,
            ..self.origin
        }
    }

    /// Returns the value at `next`, and moves that to its sibling.
    #[inline]
    pub(crate) fn advance(&mut self, next: &mut Option<Place>) -> Option<Node<'_>> {
        let node = self.at((*next)?);
        *next = node.sibling().map(Node::place);
        Some(node)
    }
}

impl Children<'_> {
    /// Returns the next value.
    #[inline]
    pub fn advance(&mut self) -> Option<Node<'_>> {
        self.cursor.advance(&mut self.next)
    }

    /// Calls `visit` with each value.
    ///
    /// # Errors
    /// The first of `visit`.
    #[inline]
    pub fn try_for_each<E>(
        mut self,
        mut visit: impl FnMut(Node<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        while let Some(child) = self.advance() {
            visit(child)?;
        }
        Ok(())
    }

    pub(crate) fn places(mut self) -> impl Iterator<Item = Place> {
        std::iter::from_fn(move || self.advance().map(Node::place))
    }
}

#[cold]
fn renew<'a>(clone: &'a mut Option<Box<Rope>>, rope: &Rope) -> &'a Rope {
    clone.take_if(|it| it.has_lent_much());
    clone.get_or_insert_with(|| Box::new(rope.clone()))
}
