//! The consumer groups of a stream by name, and sums that save walks over all of them.

use std::sync::Arc;

use bailiwick_tree::Shared;

use super::pieces::group_pieces;
use super::{Entries, Group, Stream};

/// Sums over groups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct GroupTotals {
    pub(super) heap_bytes: usize,
    /// Length of the names of groups and consumers.
    pub(super) name_bytes: usize,
    pub(super) pieces: usize,
    /// Number of groups, consumers and pending entries.
    pub(super) parts: usize,
}

impl GroupTotals {
    pub(super) fn include(&mut self, name: &[u8], group: &Group) {
        self.update(name, group, |sum, share| *sum += share);
    }

    fn exclude(&mut self, name: &[u8], group: &Group) {
        self.update(name, group, |sum, share| *sum -= share);
    }

    fn update(&mut self, name: &[u8], group: &Group, apply: impl Fn(&mut usize, usize)) {
        apply(&mut self.heap_bytes, name.len() + group.heap_bytes());
        apply(&mut self.name_bytes, name.len() + group.name_bytes());
        apply(&mut self.pieces, group_pieces(group));
        apply(
            &mut self.parts,
            1 + group.consumer_count() + group.pending_len(),
        );
    }
}

impl Stream {
    /// Returns all groups by name.
    pub fn groups(&self) -> impl ExactSizeIterator<Item = (&[u8], &Group)> {
        let mut groups = self.body.groups.iter();
        (0..self.body.groups.len()).map(move |_| {
            let (name, group) = groups.next().expect("a map counts its records");
            (&**name, &**group)
        })
    }

    /// Returns the group with this name.
    #[must_use]
    pub fn group(&self, name: &[u8]) -> Option<&Group> {
        self.body.groups.find(name).map(|group| &**group)
    }

    /// Adds a group; false if the name exists already.
    pub fn add_group(&mut self, name: &[u8], group: Group) -> bool {
        if self.group(name).is_some() {
            return false;
        }
        self.body.totals.include(name, &group);
        self.body.groups.insert(name.into(), Shared::new(group));
        true
    }

    /// Removes a group; false if the name does not exist.
    pub fn remove_group(&mut self, name: &[u8]) -> bool {
        let Some(group) = self.body.groups.take(name) else {
            return false;
        };
        self.body.totals.exclude(name, &group);
        self.body.log.unhold_all();
        true
    }

    /// Changes a group; `None` if the name does not exist. The entries can be read at the same
    /// time.
    pub fn edit_group<R>(
        &mut self,
        name: &[u8],
        change: impl FnOnce(&mut Group, &Entries<'_>) -> R,
    ) -> Option<R> {
        let body = &mut *self.body;
        body.groups.edit(name, |group| {
            body.totals.exclude(name, group);
            let group = Shared::make_mut(group);
            let entries = Entries {
                log: &body.log,
                max_deleted_id: body.max_deleted_id,
                last_id: body.last_id,
                entries_added: body.entries_added,
            };
            group.released = (!body.log.held.is_empty()).then(Vec::new);
            let result = change(group, &entries);
            for id in group.released.take().unwrap_or_default() {
                body.log.unhold(id);
            }
            body.totals.include(name, group);
            result
        })
    }

    /// Changes some groups. The others stay shared.
    pub(super) fn edit_groups(
        &mut self,
        is_meant: impl Fn(&Group) -> bool,
        change: impl Fn(&mut Group),
    ) {
        let meant = self.body.groups.iter().filter(|(_, it)| is_meant(it));
        let names: Vec<_> = meant.map(|(name, _)| Arc::clone(name)).collect();
        for name in names {
            self.edit_group(&name, |group, _| change(group));
        }
    }

    /// Number of entries, groups, consumers and pending entries.
    pub(crate) fn patch_size(&self) -> usize {
        self.len() + self.body.totals.parts
    }
}
