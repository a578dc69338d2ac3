//! [`CountedTree`], a sequence whose clones share all that has not changed.
//!
//! Its *items* point to the pieces of a large value, such as the packs of a list. An item is found
//! by its index, by its key, or by the rank of one of its *elements*.
//!
//! Items that are [`Pageable`] can be on disk. Lookups and edits read them when they get there, so
//! code that knows nothing of pages is right, and only waits. All I/O is behind [`PageStore`].
//!
//! The modules `node`, `page` and `tree` use each other: a node may be a page, which is read into the
//! slots of a node, and repaired from a tree.
//!
//! The tree is compiled once for each type of item. So only lookups and edits are inlined; what
//! changes or compares shapes takes `dyn` arguments.

#![forbid(unsafe_code)]

mod gaps;
mod item;
mod node;
mod page;
#[cfg(test)]
mod tests;
mod tree;

pub use gaps::Gap;
pub use item::{Item, ItemRef, Shared, Spot};
pub use page::{
    LoadedPage, MemoryStore, Page, PageBytes, PageLocator, PageNeeds, PageStore, Pageable,
    Summarize, Unreadable, catch_damage,
};
pub use tree::{
    CountedTree, DamagedPage, Items, PageName, PageRecord, PageUsage, PagedTree, Run, Span,
    TreeSpill,
};
