//! Finding where two versions of a tree differ, without entering the nodes that they share.

use std::ops::Range;

use smallvec::SmallVec;

use crate::item::Item;
use crate::node::{Node, filled, items_before};
use crate::tree::{CountedTree, End};

/// Has room for two bottom nodes, so that a single change needs no allocation on any level.
type Row<P> = SmallVec<P, 64>;

/// Items of an old version, and those in their place in a new one. One range may be empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gap {
    /// Indexes in the old version.
    pub old: Range<usize>,
    /// Indexes in the new version.
    pub new: Range<usize>,
}

impl<T: Item> CountedTree<T> {
    /// Returns ascending gaps, outside of which both trees have the same items. No two gaps touch.
    /// In arrays, both ranges of a gap are equal, except for the ends of the last one.
    pub fn gaps(&self, old: &Self) -> Vec<Gap> {
        let whole = Gap {
            old: 0..old.len(),
            new: 0..self.len(),
        };
        let mut gaps = Vec::new();
        narrow(whole, &old.row(), &self.row(), T::IS_ARRAY, &mut gaps);
        gaps
    }

    #[inline(never)]
    fn row(&self) -> Vec<Part<'_>> {
        let mut row = Vec::with_capacity(3);
        let part_at = |end| {
            let identity = self.map_end(end, T::identity, |cold| cold.page.identity())?;
            Some(Part::item(identity, self.end_index(end)))
        };
        row.extend(part_at(End::Front));
        if let Some(root) = self.middle() {
            row.push(Part::node(&root.node, 1..self.len() - 1));
        }
        row.extend(part_at(End::Back));
        row
    }
}

/// An item or a node, without its type.
#[derive(Clone)]
struct Part<'a> {
    identity: usize,
    /// 0 for an item, and larger on each level above.
    height: u32,
    indexes: Range<usize>,
    node: Option<&'a dyn Parent>,
}

impl<'a> Part<'a> {
    fn item(identity: usize, index: usize) -> Self {
        Self {
            identity,
            height: 0,
            indexes: index..index + 1,
            node: None,
        }
    }

    fn node<T: Item>(node: &'a Node<T>, indexes: Range<usize>) -> Self {
        Self {
            identity: match node {
                Node::Bottom(items) => items.heap_ptr().addr(),
                Node::Inner(_, children) => children.heap_ptr().addr(),
                // A page is not entered, so it is matched like an item.
                Node::Cold(page) => {
                    return Self {
                        indexes,
                        ..Self::item(page.identity(), 0)
                    };
                }
            },
            height: node.shift() + 1,
            indexes,
            node: Some(node),
        }
    }
}

trait Parent {
    fn parts(&self) -> usize;

    /// Returns a part of a node whose first item has the index `start`.
    fn part(&self, start: usize, slot: usize) -> Part<'_>;
}

impl<T: Item> Parent for Node<T> {
    fn parts(&self) -> usize {
        self.width().0
    }

    fn part(&self, start: usize, slot: usize) -> Part<'_> {
        match self {
            Self::Bottom(items) => Part::item(filled(&items[slot]).identity(), start + slot),
            Self::Cold(_) => unreachable!("a page has no parts"),
            Self::Inner(_, children) => {
                let child = &children[slot];
                let indexes = start + items_before(children, slot)..start + child.sums.items;
                Part::node(&child.node, indexes)
            }
        }
    }
}

/// Appends the gaps within `whole`, which consists of the parts `old` and `new`.
///
/// Only the tallest parts are matched, so that a single item that has moved cannot hide the nodes
/// that it has passed.
fn narrow(whole: Gap, old: &[Part<'_>], new: &[Part<'_>], is_array: bool, gaps: &mut Vec<Gap>) {
    let Some(height) = old.iter().chain(new).map(|part| part.height).max() else {
        return;
    };
    let mut unmatched = |gap: Gap, old: &[Part<'_>], new: &[Part<'_>]| {
        if height > 0 && !old.is_empty() && !new.is_empty() {
            narrow(gap, &open(old, height), &open(new, height), is_array, gaps);
        } else if !old.is_empty() || !new.is_empty() {
            gaps.push(gap);
        }
    };
    let name = |part: &Part<'_>| (if is_array { part.indexes.start } else { 0 }, part.identity);
    let mut by_name = Row::new();
    by_name.extend((0..old.len()).filter(|at| old[*at].height == height));
    by_name.sort_unstable_by_key(|at| (name(&old[*at]), *at));

    let (mut rest, mut old_from, mut new_from) = (whole, 0, 0);
    for (new_at, part) in new.iter().enumerate() {
        let first = by_name.partition_point(|at| (name(&old[*at]), *at) < (name(part), old_from));
        if let Some(&old_at) = by_name.get(first)
            && part.height == height
            && name(&old[old_at]) == name(part)
        {
            let gap = Gap {
                old: rest.old.start..old[old_at].indexes.start,
                new: rest.new.start..part.indexes.start,
            };
            unmatched(gap, &old[old_from..old_at], &new[new_from..new_at]);
            (rest.old.start, rest.new.start) = (old[old_at].indexes.end, part.indexes.end);
            (old_from, new_from) = (old_at + 1, new_at + 1);
        }
    }
    unmatched(rest, &old[old_from..], &new[new_from..]);
}

/// Replaces the nodes of this height by their parts.
fn open<'a>(row: &[Part<'a>], height: u32) -> Row<Part<'a>> {
    let mut opened = Row::new();
    for part in row {
        match part.node {
            Some(node) if part.height == height => {
                opened.extend((0..node.parts()).map(|slot| node.part(part.indexes.start, slot)));
            }
            _ => opened.push(part.clone()),
        }
    }
    opened
}
