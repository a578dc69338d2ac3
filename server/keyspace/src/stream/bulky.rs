//! A bulky node on disk. If it never had another entry, its key is all its IDs, and so it is not read
//! for them. The summary of its page then is the key and one more byte.

use bailiwick_tree::{Item, Items, Span};

use super::StreamId;
use super::log::{Log, NodeLink};
use crate::layout::{Threshold, Thresholds};
use crate::paging::BULKY_BYTES;

pub(super) fn summarize(mut links: Items<'_, NodeLink>) -> Vec<u8> {
    match links.next() {
        Some(link) if link.content_bytes() > BULKY_BYTES && link.node.first == link.node.last => {
            [&link.node.first.to_bytes()[..], &[0]].concat()
        }
        _ => Vec::new(),
    }
}

/// Returns the ID of the only entry of such a node.
pub(super) fn only_id(span: Span<'_, NodeLink>) -> Option<StreamId> {
    (span.is_bulky_page() && !span.page?.summary().is_empty()).then_some(*span.key)
}

impl Log {
    /// See [`only_id`].
    #[inline]
    pub(super) fn bulky_id(&self, at: usize) -> Option<StreamId> {
        only_id(self.links.bulky_page_at(at)?)
    }

    /// [`Log::len_up_to`], if the ID belongs to such a node.
    #[cold]
    pub(super) fn len_up_to_bulky(&self, id: StreamId, is_included: bool) -> Option<usize> {
        let span = self.span_of(id)?;
        let (before, only) = (span.ranks().start, only_id(span)?);
        Some(before + usize::from(only < id || is_included && only == id))
    }

    /// Returns the highest ID that was added to the first node, and the number of its entries.
    #[inline]
    pub(super) fn first_node_extent(&self) -> Option<(StreamId, u32)> {
        self.extent(self.links.first_in_memory(), 0)
    }

    /// Returns the highest ID that was added to the last node.
    #[inline]
    pub(super) fn last_node_end(&self) -> Option<StreamId> {
        let at = self.node_count().wrapping_sub(1);
        Some(self.extent(self.links.last_in_memory(), at)?.0)
    }

    #[inline]
    fn extent(&self, in_memory: Option<&NodeLink>, at: usize) -> Option<(StreamId, u32)> {
        let extent = |link: &NodeLink| (link.node.last, link.node.live);
        (in_memory.map(extent))
            .or_else(|| Some((self.bulky_id(at)?, 1)))
            .or_else(|| Some(extent(self.links.get(at)?.lend())))
    }

    /// Returns the last node if it is on disk, unless its size shows that it has no room.
    #[cold]
    pub(super) fn cold_last_unless_full(&self, thresholds: &Thresholds) -> Option<&NodeLink> {
        let span = self
            .links
            .bulky_page_at(self.node_count().checked_sub(1)?)?;
        // In Redis's format, which the threshold is for, it is larger still.
        let is_full = (1..=span.content_bytes())
            .contains(&(thresholds.get(Threshold::StreamNodeBytes) as usize));
        if is_full { None } else { self.links.last() }
    }
}
