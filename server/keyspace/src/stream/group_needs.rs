//! The pages that operations on consumer groups will read. Finding them reads only pages that are
//! held, and so the results end at the first one that is not.

use std::ops::RangeInclusive;

use bailiwick_tree::PageNeeds;

use super::nested_map::Nested;
use super::{Group, Slot, Stream, StreamId};

impl Stream {
    /// Adds the page of a group, and returns the group.
    pub fn need_group(&self, name: &[u8], needs: &mut PageNeeds) -> Option<&Group> {
        let groups = self.body.groups.as_ref()?;
        groups.need(name, needs).then(|| groups.lend(name))?
    }

    /// Adds the pages for [`Stream::groups`]. Returns whether all are held.
    pub fn need_groups(&self, needs: &mut PageNeeds) -> bool {
        self.group_map().links.need_items(0..usize::MAX, needs)
    }

    /// Adds the pages on which any large group has an entry. Returns whether all are held.
    pub fn need_references(&self, id: StreamId, needs: &mut PageNeeds) -> bool {
        let misses = needs.misses;
        for link in self.group_map().pinned() {
            link.value().need_pending(id, needs);
        }
        needs.misses == misses
    }
}

impl Group {
    /// Adds the page of a consumer, and returns its slot.
    pub fn need_consumer(&self, name: &[u8], needs: &mut PageNeeds) -> Option<Slot> {
        let is_held = self
            .possible_slots(name)
            .all(|it| self.consumers.need(&it, needs));
        is_held.then(|| self.slot(name))?
    }

    /// Adds the pages for [`Group::consumers`]. Returns whether all are held.
    pub fn need_consumers(&self, needs: &mut PageNeeds) -> bool {
        self.consumers.links.need_items(0..usize::MAX, needs)
    }

    /// Adds the pages for changing a pending entry.
    pub fn need_pending(&self, id: StreamId, needs: &mut PageNeeds) {
        if self.usage().pages > 0
            && let Some(pending) = self.pending.need(id, needs)
        {
            self.by_time.need((pending.delivered_ms, id), needs);
            if pending.is_owned() {
                self.need_ownership(pending.consumer, id, needs);
            } else {
                self.unowned.need((pending.delivered_ms, id), needs);
            }
        }
    }

    /// Adds the pages for giving an entry to a consumer, or taking it away.
    pub fn need_ownership(&self, slot: Slot, id: StreamId, needs: &mut PageNeeds) {
        if self.consumers.need(&slot, needs) {
            self.consumer(slot).pending.need(id, needs);
        }
    }

    /// Adds the pages for listing the first pending entries in a range, and returns their IDs.
    /// `owner` is a result of [`Group::need_consumer`], or `None` for all consumers.
    pub fn need_pending_ids(
        &self,
        owner: Option<Slot>,
        ids: RangeInclusive<StreamId>,
        count: usize,
        needs: &mut PageNeeds,
    ) -> Vec<StreamId> {
        match owner {
            Some(slot) => self.consumer(slot).pending.need_range(ids, count, needs),
            None => self.pending.need_range(ids, count, needs),
        }
    }

    /// Like [`Group::need_pending_ids`], in the order of [`Group::idle`].
    pub fn need_idle_ids(&self, count: usize, needs: &mut PageNeeds) -> Vec<StreamId> {
        let all = (i64::MIN, StreamId::MIN)..=(i64::MAX, StreamId::MAX);
        self.by_time
            .need_range(all, count, needs)
            .iter()
            .map(|it| it.1)
            .collect()
    }
}
