//! The digest tree (Merkle tree) over the ranges that two nodes share.
//!
//! A branch stands for the positions that begin with some hexadecimal digits, and its digest is the
//! XOR of those of its keys. Only the level of the ranges is stored, so a write updates one number.

use crate::codec::{Input, put_numbers};
use crate::store::{Entry, Store};

/// The digits of a position.
pub(crate) const MAX_DEPTH: u32 = 16;

/// The default is the root.
#[derive(Clone, Copy, Default)]
pub(crate) struct Branch {
    pub depth: u32,
    digits: u64,
}

impl Branch {
    pub(crate) fn child(self, digit: usize) -> Self {
        Self {
            depth: self.depth + 1,
            digits: self.digits << 4 | digit as u64,
        }
    }

    /// The digest and number of keys of each child. The branch must be above `MAX_DEPTH`.
    pub(crate) fn children(
        self,
        store: &Store,
        is_shared: &dyn Fn(usize) -> bool,
    ) -> [(u64, usize); 16] {
        let mut children = [(0, 0); 16];
        let mut add = |digit: usize, digest: u64, keys: usize| {
            children[digit & 15].0 ^= digest;
            children[digit & 15].1 += keys;
        };
        if self.depth < store.digits {
            let (bits, digits) = (4 * (store.digits - self.depth), self.digits as usize);
            let first = digits << bits;
            for (index, range) in (first..).zip(&store.ranges[first..first + (1 << bits)]) {
                if range.digest != 0 && is_shared(index) {
                    add(index >> (bits - 4), range.digest, range.entries.len());
                }
            }
        } else {
            for entry in self.entries(store) {
                add(
                    (entry.key.position >> (60 - 4 * self.depth)) as usize,
                    entry.digest,
                    1,
                );
            }
        }
        children
    }

    /// The keys of a branch that is a range, or part of one.
    pub(crate) fn entries(self, store: &Store) -> impl Iterator<Item = &Entry> {
        let range = &store.ranges[(self.digits >> (4 * (self.depth - store.digits))) as usize];
        let entries = range.entries.iter().map(|it| &**it);
        entries.filter(move |it| it.key.position >> (64 - 4 * self.depth) == self.digits)
    }

    pub(crate) fn encode(self, out: &mut Vec<u8>) {
        put_numbers(out, &[self.depth.into(), self.digits]);
    }

    pub(crate) fn decode(input: &mut Input<'_>) -> Option<Self> {
        let (depth, digits) = (u32::from(input.byte()?), input.number()?);
        (depth <= MAX_DEPTH && u128::from(digits) >> (4 * depth) == 0)
            .then_some(Self { depth, digits })
    }
}
