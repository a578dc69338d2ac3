//! A large set that need not fit into memory. Its frame is the seed.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use bailiwick_tree::{PageNeeds, PageStore, PagedTree};

use super::{LARGE, Members, Set};
use crate::{Elements, HashTree, Layout, Loader, Paged, Parts};

impl Set {
    /// Returns its tree, if that has pages.
    #[must_use]
    #[inline]
    pub fn paged_tree(&self) -> Option<&HashTree> {
        match &self.0 {
            Members::Large(tree) if tree.is_paged() => Some(tree),
            _ => None,
        }
    }

    /// Visits the members of a set to which those of all `sets` were added, in its order. That set
    /// is built only while it is small. `layout` is the keyspace's.
    #[cold]
    pub fn visit_union(sets: &[&Self], layout: &Layout, visit: &mut dyn FnMut(&[u8])) {
        let mut union = Self::default();
        let is_small = sets.iter().all(|set| {
            set.visit_while(0, set.len(), |member| {
                union.add(member, layout);
                !union.is_large()
            })
        });
        if is_small {
            return union.visit(0, union.len(), visit);
        }
        // A merge in hash order, with the next member of each set as its head.
        let mut trees = Vec::from_iter(sets.iter().map(|set| set.to_tree(layout.seed)));
        let mut head_of = |source: usize, rank: usize| {
            let tree = &mut trees[source];
            tree.limit_loans();
            let member = tree.nth(rank)?.key;
            Some((tree.hash(member), member.to_vec(), source, rank))
        };
        let mut heads = BTreeSet::from_iter((0..sets.len()).filter_map(|at| head_of(at, 0)));
        while let Some((_, member, source, rank)) = heads.pop_first() {
            if heads.first().is_none_or(|next| next.1 != member) {
                visit(&member);
            }
            heads.extend(head_of(source, rank + 1));
        }
    }
}

impl Paged for Set {
    fn trees(&self, visit: &mut dyn FnMut(&dyn PagedTree)) {
        if let Members::Large(tree) = &self.0 {
            visit(tree.tree());
        }
    }

    fn trees_mut(&mut self, visit: &mut dyn FnMut(&mut dyn PagedTree)) {
        if let Members::Large(tree) = &mut self.0 {
            visit(tree.tree_mut());
        }
    }

    fn visit_frame(&self, visit: &mut dyn FnMut(&[u8])) {
        if let Members::Large(tree) = &self.0 {
            visit(&tree.seed().to_le_bytes());
        }
    }

    fn from_frame(parts: &mut Parts<'_>, _: &Layout) -> Option<Self> {
        let seed = u64::from_le_bytes(parts.next()?.try_into().ok()?);
        Some(Self(Members::Large(Box::new(HashTree::new(seed, false)))))
    }

    fn need_pieces(&self, pieces: Range<usize>, needs: &mut PageNeeds) {
        if let Some(tree) = self.paged_tree() {
            tree.need_ranks(pieces, needs);
        }
    }
}

/// Restores a large set.
pub struct SetLoader(HashTree);

impl Loader for SetLoader {
    type Value = Set;

    fn new(representation: u8, layout: &Layout) -> Option<Self> {
        (representation == LARGE).then(|| Self(HashTree::new(layout.seed, false)))
    }

    fn add(&mut self, parts: &mut Parts<'_>) -> Option<()> {
        (parts.all(|member| self.0.insert(member, b"")) && parts.is_done()).then_some(())
    }

    fn heap_bytes(&self) -> usize {
        self.0.heap_bytes()
    }

    fn spill(&mut self, store: &Arc<dyn PageStore>) -> io::Result<()> {
        self.0.tree_mut().spill(usize::MAX, store).map(drop)
    }

    fn finish(self) -> Option<Set> {
        Some(Set(Members::Large(Box::new(self.0))))
    }
}
