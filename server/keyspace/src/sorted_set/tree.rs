//! A counting B+ tree: members ordered by score, with their ranks.
//!
//! Leaves hold elements; an inner node stores the first element of each child and the number of
//! elements below it. So finding a place, given by score and member or by rank, takes O(log n)
//! steps, and iteration advances one leaf at a time.
//!
//! **Sharing.** Nodes are behind `Shared`. Cloning a tree clones one pointer; a later change copies
//! the nodes on the path to it, and only those.
//!
//! **Balance.** A full node is split in half, except where it is extended at the end of the tree,
//! as happens when members arrive in order: there a new node begins, and the full one stays full. A
//! node that has become nearly empty is merged with a neighbour if both fit into one. All leaves
//! have the same depth.
//!
//! How elements are divided among nodes depends on the tree's history, and is visible only in
//! [`Tree::heap_bytes`], and in [`Tree::partition_point`] with a test that does not fit the order.
//! Replies below level 8 depend on the latter, so the rules of balance must stay.
//!
//! A rank that does not exist causes a panic; no other operation fails.

use std::ops::Range;

use bailiwick_tree::Shared;
use smallvec::SmallVec;

use super::Scored;
use super::element::{ScoredMember, count_before};
#[cfg(test)]
use super::order;
use crate::cache::{LINE_BYTES, prefetch_line};
use crate::defrag::Mover;

/// Maximum number of elements in a leaf, which then has 1 KiB.
const LEAF_MAX: usize = 64;
/// Maximum number of children of an inner node, which then has 2 KiB.
const INNER_MAX: usize = 64;
/// A node filled to less than one part in this many is merged with a neighbour if possible.
const SPARSE: usize = 4;

/// Number of ranks whose leaves are defragmented together.
const DEFRAG_RANKS: usize = 1024;

/// Number of members by which an iterator prefetches ahead into the cache.
const PREFETCH_DISTANCE: usize = 8;

/// A sequence of elements ordered by score, then by member.
///
/// Invariants: `len` is the number of elements, and `nodes` that of the nodes; only the root of an
/// empty tree is empty, and no node holds more than its maximum; an inner root has at least two
/// children; `first` and `len` of each child are correct.
#[derive(Clone)]
pub(super) struct Tree {
    root: Shared<Node>,
    len: usize,
    nodes: Nodes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Nodes {
    leaves: usize,
    inners: usize,
}

enum Node {
    Leaf(Vec<ScoredMember>),
    Inner(Vec<Child>),
}

#[derive(Clone)]
struct Child {
    first: ScoredMember,
    len: usize,
    node: Shared<Node>,
}

/// The element to be removed below a node.
#[derive(Clone, Copy)]
enum Removal<'a> {
    Rank(usize),
    Place(Scored<'a>),
}

impl Removal<'_> {
    /// Returns the child that has the element, and the removal there. That of a child's first element
    /// is always by rank.
    #[inline]
    fn descend(self, children: &[Child]) -> (usize, Self) {
        match self {
            Self::Rank(rank) => {
                let (at, before) = child_with(children, rank);
                (at, Self::Rank(rank - before))
            }
            Self::Place(place) => {
                let next = count_before(children, |child| &child.first, place);
                match children.get(next).map(|child| &child.first) {
                    Some(first) if first.score() == place.1 && first.block().key() == place.0 => {
                        (next, Self::Rank(0))
                    }
                    _ => (next - 1, self),
                }
            }
        }
    }
}

impl Default for Tree {
    fn default() -> Self {
        Self {
            root: Shared::new(Node::Leaf(with_room(LEAF_MAX, []))),
            len: 0,
            nodes: Nodes {
                leaves: 1,
                inners: 0,
            },
        }
    }
}

impl Tree {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Returns the memory used by nodes in bytes, without the blocks. Shared nodes count in full.
    pub(super) fn heap_bytes(&self) -> usize {
        let node = size_of::<usize>() + size_of::<Node>();
        self.nodes.leaves * (node + LEAF_MAX * size_of::<ScoredMember>())
            + self.nodes.inners * (node + INNER_MAX * size_of::<Child>())
    }

    /// Adds an element whose member does not exist yet.
    pub(super) fn insert(&mut self, element: ScoredMember) {
        if let Some(split) = self.root_insert(element) {
            let children = [Shared::clone(&self.root), Shared::new(split)].map(Child::of);
            self.root = Shared::new(Node::Inner(children.into()));
            self.nodes.inners += 1;
        }
        self.len += 1;
    }

    fn root_insert(&mut self, element: ScoredMember) -> Option<Node> {
        Shared::make_mut(&mut self.root).insert(element, true, &mut self.nodes)
    }

    /// Removes and returns the element with this rank, counted from 0.
    pub(super) fn remove(&mut self, rank: usize) -> ScoredMember {
        assert!(rank < self.len, "rank {rank} of {}", self.len);
        self.take(Removal::Rank(rank))
    }

    /// Removes and returns an element that exists.
    pub(super) fn remove_scored(&mut self, place: Scored<'_>) -> ScoredMember {
        self.take(Removal::Place(place))
    }

    fn take(&mut self, removal: Removal<'_>) -> ScoredMember {
        let removed = Shared::make_mut(&mut self.root).remove(removal, &mut self.nodes);
        self.len -= 1;
        while let Node::Inner(children) = &*self.root
            && let [only] = &children[..]
        {
            self.root = Shared::clone(&only.node);
            self.nodes.inners -= 1;
        }
        removed
    }

    /// Returns the number of elements for which `before` is true. These must be the first ones.
    pub(super) fn partition_point(&self, before: impl Fn(Scored<'_>) -> bool) -> usize {
        self.search(
            |children| children.partition_point(|child| before(child.first.scored())),
            |elements| elements.partition_point(|element| before(element.scored())),
        )
    }

    /// Whether all scores are equal.
    pub(super) fn has_one_score(&self) -> bool {
        let is_lowest = |last: &ScoredMember| last.score() == self.root.first().score();
        let mut node = &*self.root;
        loop {
            match node {
                Node::Leaf(elements) => return elements.last().is_none_or(is_lowest),
                Node::Inner(children) => node = &children[children.len() - 1].node,
            }
        }
    }

    /// Returns the number of elements before a place.
    pub(super) fn rank(&self, place: Scored<'_>) -> usize {
        self.search(
            |children| count_before(children, |child| &child.first, place),
            |elements| count_before(elements, |element| element, place),
        )
    }

    /// Returns the rank of a place, given how many children and elements of a node are before it.
    fn search(
        &self,
        in_inner: impl Fn(&[Child]) -> usize,
        in_leaf: impl Fn(&[ScoredMember]) -> usize,
    ) -> usize {
        let mut passed = 0;
        let mut node = &*self.root;
        loop {
            match node {
                Node::Leaf(elements) => return passed + in_leaf(elements),
                Node::Inner(children) => {
                    let next = in_inner(children);
                    let Some(at) = next.checked_sub(1) else {
                        return passed;
                    };
                    passed += children[..at].iter().map(|child| child.len).sum::<usize>();
                    node = &children[at].node;
                }
            }
        }
    }

    /// Returns the elements with ranks from `start` up to but excluding `end`, the last one first
    /// if `reverse`.
    pub(super) fn walk(&self, start: usize, end: usize, reverse: bool) -> TreeWalk<'_> {
        assert!(
            start <= end && end <= self.len,
            "{start}..{end} of {}",
            self.len
        );
        TreeWalk {
            tree: self,
            start,
            end,
            reverse,
            leaf: &[],
            leaf_start: 0,
        }
    }

    /// Returns the leaf that contains the element with this rank, and the rank of the leaf's first
    /// element.
    pub(super) fn leaf(&self, rank: usize) -> (&[ScoredMember], usize) {
        let mut passed = 0;
        let mut node = &*self.root;
        loop {
            match node {
                Node::Leaf(elements) => return (elements, passed),
                Node::Inner(children) => {
                    let (at, before) = child_with(children, rank - passed);
                    passed += before;
                    node = &children[at].node;
                }
            }
        }
    }

    /// Returns the number of elements from `rank` to the end of the largest node that both trees
    /// share there. `other_rank` is the same place in the other tree.
    pub(super) fn shared_len(&self, rank: usize, other: &Self, other_rank: usize) -> usize {
        let theirs: SmallVec<_, 8> = other.path(other_rank).map(|it| it.0).collect();
        let mut ours = self.path(rank);
        let shared = ours.find(|(node, _)| theirs.iter().any(|it| Shared::ptr_eq(it, node)));
        shared.map_or(0, |(node, before)| node.len() - before)
    }

    /// Returns the nodes from the root down to a rank, each with its elements before that rank.
    fn path(&self, rank: usize) -> impl Iterator<Item = (&Shared<Node>, usize)> {
        std::iter::successors(Some((&self.root, rank)), |&(node, rank)| {
            let Node::Inner(children) = &**node else {
                return None;
            };
            let (at, before) = child_with(children, rank);
            Some((&children[at].node, rank - before))
        })
    }

    /// Moves the leaves that begin within a range of ranks; returns whether there are more ranges.
    pub(super) fn defragment(&mut self, piece: usize, mover: &mut Mover<'_>) -> bool {
        let ranks = piece * DEFRAG_RANKS..(piece + 1) * DEFRAG_RANKS;
        let has_more = ranks.end < self.len;
        defragment_below(&mut self.root, 0, &ranks, mover);
        has_more
    }

    /// Panics if an invariant of the type does not hold. Slow; for tests.
    #[cfg(test)]
    pub(super) fn check_invariants(&self) {
        let mut nodes = Nodes {
            leaves: 0,
            inners: 0,
        };
        let mut depths = std::collections::BTreeSet::new();
        let len = self.root.check(0, &mut depths, &mut nodes);
        assert_eq!((len, nodes), (self.len, self.nodes));
        assert_eq!(depths.len(), 1, "leaves at the depths {depths:?}");
        if let Node::Inner(children) = &*self.root {
            assert!(children.len() > 1);
        }
        let elements: Vec<_> = self.walk(0, len, false).collect();
        assert!(elements.is_sorted_by(|&one, &next| order(one, next).is_lt()));
    }
}

impl Node {
    fn len(&self) -> usize {
        match self {
            Self::Leaf(elements) => elements.len(),
            Self::Inner(children) => children.iter().map(|child| child.len).sum(),
        }
    }

    fn first(&self) -> &ScoredMember {
        match self {
            Self::Leaf(elements) => &elements[0],
            Self::Inner(children) => &children[0].first,
        }
    }

    fn is_sparse(&self) -> bool {
        match self {
            Self::Leaf(elements) => elements.len() < LEAF_MAX / SPARSE,
            Self::Inner(children) => children.len() < INNER_MAX / SPARSE,
        }
    }

    /// Adds an element below this node. If the node was full, returns the part that was split off
    /// at its end. `is_last` is true if no other node follows this one in the tree.
    fn insert(&mut self, element: ScoredMember, is_last: bool, nodes: &mut Nodes) -> Option<Self> {
        match self {
            Self::Leaf(elements) => {
                let at = place_of_change(elements, element.scored());
                let right = insert_at(elements, at, element, LEAF_MAX, is_last)?;
                nodes.leaves += 1;
                Some(Self::Leaf(right))
            }
            Self::Inner(children) => {
                let behind = count_before(children, |child| &child.first, element.scored());
                let at = behind.saturating_sub(1);
                let is_last_child = is_last && at + 1 == children.len();
                let child = &mut children[at];
                child.len += 1;
                if behind == 0 {
                    child.first = element.clone();
                }
                let split =
                    Shared::make_mut(&mut child.node).insert(element, is_last_child, nodes)?;
                let split = Child::of(Shared::new(split));
                child.len -= split.len;
                let right = insert_at(children, at + 1, split, INNER_MAX, is_last)?;
                nodes.inners += 1;
                Some(Self::Inner(right))
            }
        }
    }

    /// Removes an element below this node, which may be empty afterwards.
    fn remove(&mut self, removal: Removal<'_>, nodes: &mut Nodes) -> ScoredMember {
        let children = match (self, removal) {
            (Self::Leaf(elements), Removal::Rank(rank)) => return elements.remove(rank),
            (Self::Leaf(elements), Removal::Place(place)) => {
                return elements.remove(place_of_change(elements, place));
            }
            (Self::Inner(children), _) => children,
        };
        let (at, removal) = removal.descend(children);
        let child = &mut children[at];
        let removed = Shared::make_mut(&mut child.node).remove(removal, nodes);
        child.len -= 1;
        if child.len == 0 {
            nodes.forget(&child.node);
            children.remove(at);
            return removed;
        }
        if matches!(removal, Removal::Rank(0)) {
            child.first = child.node.first().clone();
        }
        if child.node.is_sparse() && children.len() > 1 {
            merge(children, at.saturating_sub(1), nodes);
        }
        removed
    }

    #[cfg(test)]
    fn check(
        &self,
        depth: usize,
        depths: &mut std::collections::BTreeSet<usize>,
        nodes: &mut Nodes,
    ) -> usize {
        match self {
            Self::Leaf(elements) => {
                assert!(depth == 0 || !elements.is_empty());
                assert!(elements.capacity() <= LEAF_MAX);
                nodes.leaves += 1;
                depths.insert(depth);
            }
            Self::Inner(children) => {
                assert!(!children.is_empty());
                assert!(children.capacity() <= INNER_MAX);
                nodes.inners += 1;
                for child in children {
                    assert_eq!(child.len, child.node.check(depth + 1, depths, nodes));
                    assert!(std::ptr::eq(
                        child.first.block().key(),
                        child.node.first().block().key()
                    ));
                }
            }
        }
        self.len()
    }
}

impl Clone for Node {
    fn clone(&self) -> Self {
        match self {
            Self::Leaf(elements) => Self::Leaf(with_room(LEAF_MAX, elements.iter().cloned())),
            // Few changes add a child, so room for more is made only then.
            Self::Inner(children) => Self::Inner(children.clone()),
        }
    }
}

impl Nodes {
    fn forget(&mut self, node: &Node) {
        match node {
            Node::Leaf(_) => self.leaves -= 1,
            Node::Inner(_) => self.inners -= 1,
        }
    }
}

impl Child {
    fn of(node: Shared<Node>) -> Self {
        Self {
            first: node.first().clone(),
            len: node.len(),
            node,
        }
    }
}

/// Moves the leaves that begin within `ranks`, below a node that begins at rank `first`.
fn defragment_below(
    node: &mut Shared<Node>,
    mut first: usize,
    ranks: &Range<usize>,
    mover: &mut Mover<'_>,
) {
    match Shared::get_mut(node) {
        Some(Node::Leaf(elements)) if ranks.contains(&first) => mover.vec(elements),
        Some(Node::Inner(children)) => {
            for child in children {
                if first < ranks.end && first + child.len > ranks.start {
                    defragment_below(&mut child.node, first, ranks, mover);
                }
                first += child.len;
            }
        }
        Some(Node::Leaf(_)) | None => {}
    }
}

/// Searches a leaf that is about to change. The search and the shift read most of it, so all its cache
/// misses are made to overlap.
#[inline]
fn place_of_change(elements: &[ScoredMember], place: Scored<'_>) -> usize {
    for line in elements.chunks(LINE_BYTES / size_of::<ScoredMember>()) {
        prefetch_line(line.as_ptr());
    }
    count_before(elements, |element| element, place)
}

/// Creates a vector that never grows beyond `max`.
fn with_room<T>(max: usize, items: impl IntoIterator<Item = T>) -> Vec<T> {
    let mut room = Vec::with_capacity(max);
    room.extend(items);
    room
}

/// Inserts into a node of at most `max` items; if it was full, returns the part that was split off.
fn insert_at<T>(
    items: &mut Vec<T>,
    at: usize,
    item: T,
    max: usize,
    is_last: bool,
) -> Option<Vec<T>> {
    if items.len() < max {
        items.reserve_exact(max - items.len());
        items.insert(at, item);
        return None;
    }
    if is_last && at == max {
        // It may be removed again at once, so room is made only for a second item.
        return Some(vec![item]);
    }
    let half = max / 2;
    let mut right = with_room(max, items.drain(half..));
    if at <= half {
        items.insert(at, item);
    } else {
        right.insert(at - half, item);
    }
    Some(right)
}

/// Returns the child that contains the element with this rank, and the number of elements before
/// that child.
fn child_with(children: &[Child], rank: usize) -> (usize, usize) {
    let mut before = 0;
    for (at, child) in children.iter().enumerate() {
        if rank < before + child.len {
            return (at, before);
        }
        before += child.len;
    }
    unreachable!("rank {rank} of {before}")
}

/// Merges two neighbouring nodes if their content fits into one.
fn merge(children: &mut Vec<Child>, left: usize, nodes: &mut Nodes) {
    let fits = match (&*children[left].node, &*children[left + 1].node) {
        (Node::Leaf(left), Node::Leaf(right)) => left.len() + right.len() <= LEAF_MAX,
        (Node::Inner(left), Node::Inner(right)) => left.len() + right.len() <= INNER_MAX,
        _ => unreachable!("neighbours are at the same depth"),
    };
    if !fits {
        return;
    }
    let right = children.remove(left + 1);
    let left = &mut children[left];
    left.len += right.len;
    nodes.forget(&right.node);
    match (
        Shared::make_mut(&mut left.node),
        Shared::unwrap_or_clone(right.node),
    ) {
        (Node::Leaf(left), Node::Leaf(right)) => {
            left.reserve_exact(LEAF_MAX - left.len());
            left.extend(right);
        }
        (Node::Inner(left), Node::Inner(right)) => {
            left.reserve_exact(INNER_MAX - left.len());
            left.extend(right);
        }
        _ => unreachable!("neighbours are at the same depth"),
    }
}

/// Iterator over elements with consecutive ranks, forwards or backwards.
pub(super) struct TreeWalk<'a> {
    tree: &'a Tree,
    /// Start of the remaining ranks.
    start: usize,
    end: usize,
    reverse: bool,
    leaf: &'a [ScoredMember],
    /// Rank of the leaf's first element.
    leaf_start: usize,
}

impl<'a> Iterator for TreeWalk<'a> {
    type Item = Scored<'a>;

    fn next(&mut self) -> Option<Scored<'a>> {
        if self.start == self.end {
            return None;
        }
        let rank = if self.reverse {
            self.end -= 1;
            self.end
        } else {
            self.start += 1;
            self.start - 1
        };
        if !(self.leaf_start..self.leaf_start + self.leaf.len()).contains(&rank) {
            (self.leaf, self.leaf_start) = self.tree.leaf(rank);
        }
        let at = rank - self.leaf_start;
        let ahead = if self.reverse {
            at.wrapping_sub(PREFETCH_DISTANCE)
        } else {
            at + PREFETCH_DISTANCE
        };
        if let Some(element) = self.leaf.get(ahead) {
            element.block().prefetch_header();
        }
        Some(self.leaf[at].scored())
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        let len = self.end - self.start;
        (len, Some(len))
    }
}
