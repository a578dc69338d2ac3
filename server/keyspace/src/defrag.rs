//! Defragmentation: moving blocks of memory, so that the allocator can give up pages that are
//! mostly empty.
//!
//! A *walk* shows every block of the keyspace to a [`Placement`], in steps of bounded work. The
//! placement knows the allocator and says which blocks should move; those are copied to a new block
//! of the same capacity.
//!
//! Invariant: a walk changes nothing that a command, a checkpoint or a digest can see, so each
//! replica walks by itself. Blocks that are shared, with a checkpoint or a copy of the key, stay
//! where they are. Keys may change between two steps; a walk may then miss a block or show it twice.
//!
//! Not moved: the indexes of expiries, the nodes of counted trees, and the consumer groups of
//! streams.

use bailiwick_frame::{LARGE_PADDING_BYTES, copy_large};
use bailiwick_tree::Shared;
use bytes::Bytes;

/// Work of one step, in blocks that are looked at: a few tenths of a millisecond.
const STEP_WORK: usize = 2000;
/// Copying this many bytes counts like looking at a block.
const BYTES_PER_WORK: usize = 128;

/// Decides which blocks move. An address may be anywhere in its block.
pub trait Placement {
    /// Whether the block should move.
    fn is_misplaced(&mut self, address: usize, bytes: usize) -> bool;
    /// Reports that a block has moved.
    fn moved(&mut self, from: usize, to: usize, bytes: usize);
}

/// The position of a walk; the default is its start.
#[derive(Clone, Copy, Debug, Default)]
pub struct DefragCursor {
    pub(crate) partition: usize,
    pub(crate) database: usize,
    pub(crate) segment: usize,
    pub(crate) entry: usize,
    /// The next piece of the entry's value.
    pub(crate) piece: usize,
}

/// The reason why a step has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DefragStep {
    /// It has done its share of work.
    More,
    /// A checkpoint holds the next keys; try again later.
    Shared,
    /// The walk is at its end.
    Done,
}

/// Moves blocks during one step, and counts the work.
pub(crate) struct Mover<'a> {
    placement: &'a mut dyn Placement,
    work: usize,
}

impl<'a> Mover<'a> {
    pub(crate) fn new(placement: &'a mut dyn Placement) -> Self {
        Self { placement, work: 0 }
    }

    /// Whether the step has done its share of work.
    pub(crate) fn is_spent(&self) -> bool {
        self.work >= STEP_WORK
    }

    /// Counts the look-up of a value's piece, which shows no block if the path to it is shared.
    pub(crate) fn count_piece(&mut self) {
        self.work += 1;
    }

    pub(crate) fn is_misplaced(&mut self, address: usize, bytes: usize) -> bool {
        self.work += 1;
        bytes > 0 && self.placement.is_misplaced(address, bytes)
    }

    pub(crate) fn moved(&mut self, from: usize, to: usize, bytes: usize) {
        self.work += 1 + bytes / BYTES_PER_WORK;
        self.placement.moved(from, to, bytes);
    }

    /// Moves the block of a vector, which keeps its capacity.
    pub(crate) fn vec<T>(&mut self, items: &mut Vec<T>) {
        let (from, bytes) = (items.as_ptr().addr(), items.capacity() * size_of::<T>());
        if self.is_misplaced(from, bytes) {
            let mut moved = Vec::with_capacity(items.capacity());
            moved.append(items);
            *items = moved;
            self.moved(from, items.as_ptr().addr(), bytes);
        }
    }

    /// Moves the buffer of a large value.
    pub(crate) fn large(&mut self, value: &mut Bytes) {
        let (from, bytes) = (value.as_ptr().addr(), LARGE_PADDING_BYTES + value.len());
        if self.is_misplaced(from, bytes) {
            *value = copy_large(value);
            self.moved(from, value.as_ptr().addr(), bytes);
        }
    }

    pub(crate) fn slice<T>(&mut self, items: &mut Box<[T]>) {
        let mut vector = std::mem::take(items).into_vec();
        self.vec(&mut vector);
        *items = vector.into_boxed_slice();
    }

    /// Moves the block of a piece and returns its content, unless it has other owners.
    pub(crate) fn shared<'t, T: Default>(&mut self, it: &'t mut Shared<T>) -> Option<&'t mut T> {
        let (from, bytes) = (Shared::as_ptr(it).addr(), shared_bytes::<T>());
        if self.is_misplaced(from, bytes) {
            *it = Shared::new(std::mem::take(Shared::get_mut(it)?));
            self.moved(from, Shared::as_ptr(it).addr(), bytes);
        }
        Shared::get_mut(it)
    }
}

/// Returns the size of the block of a `Shared<T>`, whose counter precedes the value.
pub(crate) const fn shared_bytes<T>() -> usize {
    size_of::<usize>() + size_of::<T>()
}

/// Returns the size of the block of an `Arc<T>`, whose two counters precede the value.
pub(crate) const fn arc_bytes<T>() -> usize {
    2 * size_of::<usize>() + size_of::<T>()
}

#[cfg(test)]
mod tests;
