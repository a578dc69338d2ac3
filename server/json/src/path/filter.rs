//! The conditions in `[?...]`.

use std::cell::RefCell;
use std::cmp::Ordering;
use std::collections::btree_map::{BTreeMap, Entry};

use smallvec::SmallVec;

use super::pattern::PatternCache;
use super::select::select;
use super::{Matches, Segment};
use crate::document::Document;
use crate::error::Result;
use crate::node::{Kind, Node, Place};
use crate::work::STEP;

#[derive(Debug)]
pub(super) enum Filter<'a> {
    Any(Vec<Self>),
    All(Vec<Self>),
    Not(Box<Self>),
    Exists(Operand<'a>),
    /// Holds if it does for any pair of the operands' values.
    Compare(Operand<'a>, Comparison, Operand<'a>),
}

#[derive(Debug)]
pub(super) enum Operand<'a> {
    Current(Vec<Segment<'a>>),
    Root(Vec<Segment<'a>>),
    Literal(Document),
}

#[derive(Debug)]
pub(super) enum Comparison {
    Equal,
    Ordered(fn(Ordering) -> bool),
    Matches(PatternCache),
}

/// What `$` stands for, and the values of the operands that begin with it.
pub(super) struct FilterRoot<'a> {
    node: Node<'a>,
    /// By the operand's address.
    found: RefCell<BTreeMap<usize, Matches>>,
}

impl<'a> FilterRoot<'a> {
    pub(super) fn new(node: Node<'a>) -> Self {
        Self {
            node,
            found: RefCell::default(),
        }
    }

    fn select(&self, segments: &[Segment<'_>]) -> Result<Matches> {
        let matches = match self.found.borrow_mut().entry(segments.as_ptr().addr()) {
            Entry::Occupied(known) => known.get().clone(),
            Entry::Vacant(new) => new.insert(select(segments, self.node)?).clone(),
        };
        self.node.work().count(matches.len());
        Ok(matches)
    }
}

impl Filter<'_> {
    pub(super) fn holds(&self, current: Node<'_>, root: &FilterRoot<'_>) -> Result<bool> {
        current.work().spend(STEP)?;
        match self {
            Self::Any(filters) => any(filters, |it| it.holds(current, root)),
            Self::All(filters) => Ok(!any(filters, |it| Ok(!it.holds(current, root)?))?),
            Self::Not(filter) => Ok(!filter.holds(current, root)?),
            Self::Exists(operand) => Ok(!operand.values(current, root)?.1.is_empty()),
            // Redis searches only in strings of the document.
            Self::Compare(Operand::Literal(_), Comparison::Matches(_), _) => Ok(false),
            Self::Compare(left, comparison, right) => {
                let (left, lefts) = left.values(current, root)?;
                let (right, rights) = right.values(current, root)?;
                let (mut left, mut right) = (left.cursor(), right.cursor());
                any(&lefts, |one| {
                    any(&rights, |other| {
                        comparison.holds(left.at(*one), right.at(*other))
                    })
                })
            }
        }
    }
}

impl Operand<'_> {
    /// Returns a node of the document that has the values, and their places.
    fn values<'n>(
        &'n self,
        current: Node<'n>,
        root: &FilterRoot<'_>,
    ) -> Result<(Node<'n>, Matches)> {
        Ok(match self {
            // As in Redis, `$` in a filter within this operand is the current value.
            Self::Current(segments) => (current, select(segments, current)?),
            Self::Root(segments) => (current, root.select(segments)?),
            Self::Literal(value) => (
                Node::root(value.view(), current.work()),
                SmallVec::from([Place::default()]),
            ),
        })
    }
}

impl Comparison {
    fn holds(&self, left: Node<'_>, right: Node<'_>) -> Result<bool> {
        left.work().spend(STEP)?;
        match self {
            Self::Equal => left.equals(right),
            Self::Ordered(is_wanted) => Ok(left.order(right).is_some_and(is_wanted)),
            _ if (left.kind(), right.kind()) != (Kind::String, Kind::String) => Ok(false),
            Self::Matches(cache) => cache.is_match(&right.string(), &left.string(), left.work()),
        }
    }
}

fn any<T>(items: &[T], holds: impl FnMut(&T) -> Result<bool>) -> Result<bool> {
    let decisive = items.iter().map(holds).find(|it| !matches!(it, Ok(false)));
    decisive.unwrap_or(Ok(false))
}
