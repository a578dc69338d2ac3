//! Applying the segments of a path, one after the other.

use smallvec::smallvec;

use super::filter::FilterRoot;
use super::{Matches, Segment, Selector};
use crate::error::{JsonError, Result};
use crate::limits::MATCHES_MAX;
use crate::node::{Kind, Node};
use crate::work::STEP;

/// In the filters of the segments, `$` stands for `root`.
pub(super) fn select(segments: &[Segment<'_>], root: Node<'_>) -> Result<Matches> {
    let mut selection = Selection {
        root: FilterRoot::new(root),
        found: smallvec![root.place()],
    };
    for segment in segments {
        root.work().spend(1)?;
        for place in std::mem::take(&mut selection.found) {
            selection.apply(&segment.selector, root.at(place))?;
            if segment.is_recursive {
                selection.descend(&segment.selector, root.at(place))?;
            }
        }
    }
    Ok(selection.found)
}

struct Selection<'a> {
    root: FilterRoot<'a>,
    found: Matches,
}

impl<'a> Selection<'a> {
    /// It keeps a stack of its own, since filters within filters would multiply the depth of calls.
    fn descend(&mut self, selector: &Selector<'_>, node: Node<'a>) -> Result<()> {
        let mut levels = vec![node.children()];
        while let Some(level) = levels.last_mut() {
            match level.find(|child| child.is_container()) {
                Some(child) => {
                    self.apply(selector, child)?;
                    levels.push(child.children());
                }
                None => levels.truncate(levels.len() - 1),
            }
        }
        Ok(())
    }

    fn apply(&mut self, selector: &Selector<'_>, node: Node<'a>) -> Result<()> {
        node.work().spend(STEP)?;
        match selector {
            Selector::Name(name) => self.add(node.member(name)),
            Selector::Union(all) => all.iter().try_for_each(|it| self.apply(it, node)),
            Selector::Wildcard => self.add(node.children()),
            Selector::Filter(filter) => node.children().try_for_each(|child| {
                let holds = filter.holds(child, &self.root)?;
                self.add(holds.then_some(child))
            }),
            _ if node.kind() != Kind::Array => Ok(()),
            Selector::Index(index) => self.add(node.child(position(*index, node))),
            Selector::Slice { start, end, step } => {
                let (start, end) = (position(*start, node), position(*end, node));
                self.add(
                    node.children_from(start)
                        .take(end.saturating_sub(start))
                        .step_by(*step),
                )
            }
        }
    }

    fn add(&mut self, nodes: impl IntoIterator<Item = Node<'a>>) -> Result<()> {
        for node in nodes {
            if self.found.len() == MATCHES_MAX {
                return Err(JsonError::TooMuchWork);
            }
            self.found.push(node.place());
        }
        Ok(())
    }
}

/// As in Redis, an index before the first element means the first.
fn position(index: i64, array: Node<'_>) -> usize {
    let distance = usize::try_from(index.unsigned_abs()).unwrap_or(usize::MAX);
    match index {
        0.. => distance,
        _ => array.len().saturating_sub(distance),
    }
}
