//! The consumer groups of a stream by name, and sums that save walks over all of them.

use std::borrow::Cow;
use std::sync::Arc;

use bailiwick_tree::Item;

use super::nested_map::NestedMap;
use super::part::{StreamPart, part_of_fields};
use super::{Entries, Group, Stream};

/// Sums over groups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct GroupTotals {
    /// Length of the names of groups and consumers.
    pub(super) name_bytes: usize,
    /// Number of pending entries that are not in the index by time.
    pub(super) unindexed: usize,
    /// Number of groups, consumers and pending entries.
    pub(super) parts: usize,
}

part_of_fields!(GroupTotals: name_bytes, unindexed, parts);

impl GroupTotals {
    pub(super) fn include(&mut self, name: &[u8], group: &Group) {
        self.update(name, group, |sum, share| *sum += share);
    }

    fn exclude(&mut self, name: &[u8], group: &Group) {
        self.update(name, group, |sum, share| *sum -= share);
    }

    fn update(&mut self, name: &[u8], group: &Group, apply: impl Fn(&mut usize, usize)) {
        apply(&mut self.name_bytes, name.len() + group.name_bytes());
        apply(
            &mut self.unindexed,
            group.pending_len() - group.indexed_len(),
        );
        apply(
            &mut self.parts,
            1 + group.consumer_count() + group.pending_len(),
        );
    }
}

impl Stream {
    pub(super) fn group_map(&self) -> Cow<'_, NestedMap<Group>> {
        self.body
            .groups
            .as_deref()
            .map(Cow::Borrowed)
            .unwrap_or_default()
    }

    /// Returns all groups by name. The pages that it passes stay in memory.
    pub fn groups(&self) -> impl ExactSizeIterator<Item = (&[u8], &Group)> {
        let links = self.body.groups.as_ref().map(|it| &it.links);
        (0..links.map_or(0, |it| it.len())).map(move |at| {
            let link = links
                .and_then(|it| it.get(at))
                .expect("the group exists")
                .lend();
            (&**link.key(), link.value())
        })
    }

    /// Returns the group with this name.
    #[must_use]
    pub fn group(&self, name: &[u8]) -> Option<&Group> {
        self.body.groups.as_ref()?.lend(name)
    }

    /// Adds a group; false if the name exists already.
    pub fn add_group(&mut self, name: &[u8], group: Group) -> bool {
        if self.group(name).is_some() {
            return false;
        }
        self.body.totals.include(name, &group);
        self.body
            .groups
            .get_or_insert_default()
            .insert(name.into(), group)
    }

    /// Removes a group; false if the name does not exist.
    pub fn remove_group(&mut self, name: &[u8]) -> bool {
        let Some(group) = self.body.groups.as_mut().and_then(|it| it.remove(name)) else {
            return false;
        };
        self.body.totals.exclude(name, &group);
        self.body.groups.take_if(|it| it.links.is_empty());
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
        body.groups.as_mut()?.edit(name, |group| {
            body.totals.exclude(name, group);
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
        let mut names = Vec::<Arc<[u8]>>::new();
        self.group_map()
            .visit(|name, group| names.extend(is_meant(group).then(|| name.clone())));
        for name in names {
            self.edit_group(&name, |group, _| change(group));
        }
    }

    /// Number of entries, groups, consumers and pending entries.
    pub(crate) fn patch_size(&self) -> usize {
        self.len() + self.body.totals.parts
    }
}
