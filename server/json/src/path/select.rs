//! Applying the segments of a path, one after the other.

use smallvec::SmallVec;

use super::filter::FilterRoot;
use super::{Matches, Segment, Selector};
use crate::error::{JsonError, Result};
use crate::limits::MATCHES_MAX;
use crate::node::{Kind, Node, Place};
use crate::work::STEP;

/// In the filters of the segments, `$` stands for `root`.
pub(super) fn select(segments: &[Segment<'_>], root: Node<'_>) -> Result<Matches> {
    let mut selection = Selection {
        root: FilterRoot::new(root),
        found: SmallVec::from([root.place()]),
    };
    let mut cursor = root.cursor();
    for segment in segments {
        root.work().spend(1)?;
        for place in std::mem::take(&mut selection.found) {
            selection.apply(&segment.selector, cursor.at(place))?;
            if segment.is_recursive {
                selection.descend(&segment.selector, cursor.at(place))?;
            }
        }
    }
    Ok(selection.found)
}

struct Selection<'a> {
    root: FilterRoot<'a>,
    found: Matches,
}

impl Selection<'_> {
    /// It keeps a stack of its own, since filters within filters would multiply the depth of calls.
    fn descend(&mut self, selector: &Selector<'_>, node: Node<'_>) -> Result<()> {
        let (mut levels, mut cursor) = (vec![node.child(0).map(Node::place)], node.cursor());
        while let Some(next) = levels.last_mut() {
            match cursor.advance(next) {
                Some(child) if !child.is_container() => {}
                Some(child) => {
                    self.apply(selector, child)?;
                    levels.push(child.child(0).map(Node::place));
                }
                None => levels.truncate(levels.len() - 1),
            }
        }
        Ok(())
    }

    fn apply(&mut self, selector: &Selector<'_>, node: Node<'_>) -> Result<()> {
        node.work().spend(STEP)?;
        match selector {
            Selector::Name(name) => self.add(node.member(name)),
            Selector::Union(all) => all.iter().try_for_each(|it| self.apply(it, node)),
            Selector::Wildcard => self.add(node.children().places()),
            Selector::Filter(filter) => node.children().try_for_each(|child| {
                let holds = filter.holds(child, &self.root)?;
                self.add(holds.then_some(child.place()))
            }),
            _ if node.kind() != Kind::Array => Ok(()),
            Selector::Index(index) => self.add(node.child(position(*index, node)).map(Node::place)),
            Selector::Slice { start, end, step } => {
                let (start, end) = (position(*start, node), position(*end, node));
                self.add(
                    node.children_from(start)
                        .places()
                        .take(end.saturating_sub(start))
                        .step_by(*step),
                )
            }
        }
    }

    fn add(&mut self, places: impl IntoIterator<Item = Place>) -> Result<()> {
        for place in places {
            if self.found.len() == MATCHES_MAX {
                return Err(JsonError::TooMuchWork);
            }
            self.found.push(place);
        }
        Ok(())
    }
}

/// As in Redis, an index before the first element means the first.
pub(super) fn position(index: i64, array: Node<'_>) -> usize {
    let distance = usize::try_from(index.unsigned_abs()).unwrap_or(usize::MAX);
    match index {
        0.. => distance,
        _ => array.len().saturating_sub(distance),
    }
}
