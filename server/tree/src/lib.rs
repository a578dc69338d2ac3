//! [`CountedTree`], a sequence whose clones share all that has not changed.
//!
//! Its *items* point to the pieces of a large value, such as the packs of a list. An item is found
//! by its index, by its key, or by the rank of one of its *elements*.
//!
//! The tree is compiled once for each type of item. So only lookups and edits are inlined; what
//! changes or compares shapes takes `dyn` arguments.

#![forbid(unsafe_code)]

mod gaps;
mod item;
mod node;
#[cfg(test)]
mod tests;
mod tree;

pub use gaps::Gap;
pub use item::{Item, ItemRef, Shared, Spot};
pub use tree::{CountedTree, Items};
