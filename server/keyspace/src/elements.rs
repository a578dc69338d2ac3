//! Traits shared by all values of several elements: lists, sets, hashes, sorted sets and streams.
//!
//! [`Elements`] is for code that does not depend on the type of a value: its size, the name of its
//! encoding, and its content in order, for checkpoints and digests. [`Restore`] is the way back.
//!
//! **Order.** The elements of a value have one order, which every iteration follows. It depends on
//! the content, on the representation and on the keyspace's hash seed, but not on how a table grew
//! or on memory addresses: replicas that have applied the same log list, choose and digest the same
//! elements. A value restored from a checkpoint has the same order and representation as the one
//! that was written, and later changes have the same effect on both.
//!
//! **Large values** are trees of shared pieces, so that `Clone` takes constant time: a value shared
//! with a checkpoint or an undo is cloned when a command first changes it, and only the pieces that
//! change are copied, with the paths to them.

use super::layout::Layout;
use super::packed::Parts;

/// A value of several elements, of any type.
///
/// An element has one or more *parts*: one for lists and sets; field and value for hashes; member
/// and score (eight bytes, little-endian) for sorted sets. For streams, this trait treats the
/// pieces in which a checkpoint stores the stream as its elements.
pub trait Elements {
    /// Number of elements.
    fn len(&self) -> usize;

    /// Whether there are no elements. The keyspace holds no such value.
    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Name of the encoding, as returned by `OBJECT ENCODING`.
    fn encoding(&self) -> &'static str;

    /// Bytes of memory behind pointers of this value. Constant time.
    fn heap_bytes(&self) -> usize;

    /// A lower bound of the bytes that [`Elements::visit_pieces`] passes for the whole value, if
    /// each part follows its length. Constant time. Replies depend on it never being too high.
    fn least_bytes(&self) -> usize {
        0
    }

    /// Number that identifies the representation in a checkpoint.
    fn representation(&self) -> u8;

    /// Number of parts of an element, if the order of elements depends on the keyspace's hash seed.
    /// Two keyspaces may then hold the same elements in different orders.
    fn hash_ordered(&self) -> Option<usize> {
        None
    }

    /// Calls `visit` with the parts of up to `count` elements in order, starting at number `from`.
    fn visit(&self, from: usize, count: usize, visit: &mut dyn FnMut(&[u8]));

    /// Number of pieces in which a checkpoint stores the value. These are its elements, unless
    /// later commands depend on more than the elements.
    fn pieces(&self) -> usize {
        self.len()
    }

    /// Number of pieces written at a time.
    fn pieces_at_once(&self) -> usize {
        256
    }

    /// Calls `visit` with the parts of up to `count` pieces in order, starting at number `from`.
    fn visit_pieces(&self, from: usize, count: usize, visit: &mut dyn FnMut(&[u8])) {
        self.visit(from, count, visit);
    }
}

/// A value that a checkpoint can hold.
pub trait Restore: Sized {
    /// Restores a value from its representation and the parts passed by [`Elements::visit_pieces`];
    /// `None` if the parts are invalid, or the value is not allowed in `layout`. May leave parts
    /// unread.
    fn restore(representation: u8, parts: &mut Parts<'_>, layout: &Layout) -> Option<Self>;
}
