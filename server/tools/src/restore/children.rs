//! [`ChildHomes`]: returns the children of prefixes with `EACH` to their groups.
//!
//! A child without keys is removed, so it cannot be placed beforehand. Its first staged key founds it near
//! the node that restores. It is moved after that batch, so that no region needs room for all children.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use bailiwick_authority::authority::child_of;
use bailiwick_backup::restore::Image;
use bailiwick_keyspace::Entry;
use bailiwick_keyspace::slot_range::quoted;
use bailiwick_replication::GroupId;
use bailiwick_services::node_client::{NodeClient, NodeError};

use super::destination::DestinationStatus;
use super::orders::{
    ShapeOrder, await_none, field, group_name, items, query, text, text_field, words_of,
};
use crate::progress::Progress;

pub(super) struct ChildHomes<'a> {
    image: &'a Image,
    /// The children that are to be placed. One whose move is refused is taken out.
    homes: BTreeMap<&'a [u8], GroupId>,
    names: BTreeMap<GroupId, String>,
    /// For each group, how many of its children stay elsewhere, and the first reason.
    left_out: BTreeMap<GroupId, (usize, String)>,
}

impl<'a> ChildHomes<'a> {
    /// Places none unless the destination is new.
    pub(super) fn of(
        client: &mut NodeClient,
        image: &'a Image,
        is_new: bool,
    ) -> Result<Self, NodeError> {
        let mut all = Self {
            image,
            homes: BTreeMap::new(),
            names: BTreeMap::new(),
            left_out: BTreeMap::new(),
        };
        let policies = image.root().authority.policies();
        if !is_new || policies.iter().all(|it| it.1.each.is_none()) {
            return Ok(all);
        }
        let shape = DestinationStatus::ask(client)?;
        let children = image
            .states()
            .flat_map(|it| it.authority.children_from(b"", b""));
        for (child, delegated) in children.filter_map(|it| Some((it.0, it.1.delegated?))) {
            let id = delegated.moving.map_or(delegated.group, |it| it.to);
            let name = all
                .names
                .entry(id)
                .or_insert_with(|| group_name(image, id).unwrap_or_else(|| format!("#{id}")));
            if shape.group(name).is_some() {
                all.homes.insert(child, id);
            } else {
                all.leave_out(id, "there is no such group here");
            }
        }
        Ok(all)
    }

    /// Orders the moves of the children of keys that have just been staged.
    pub(super) fn place(
        &mut self,
        client: &mut NodeClient,
        keys: &[(usize, Cow<'_, Entry>)],
        progress: &mut Progress,
    ) -> Result<(), NodeError> {
        if self.homes.is_empty() {
            return Ok(());
        }
        let image = self.image;
        let mut families = BTreeMap::<&[u8], BTreeSet<&[u8]>>::new();
        for key in keys.iter().map(|it| it.1.key()) {
            if let Some((parent, each)) = image.root().authority.policies().each(key) {
                families.entry(parent).or_default().extend(child_of(
                    parent,
                    &[each.delimiter],
                    key,
                ));
            }
        }
        for (parent, children) in families {
            if let (Some(first), Some(last)) = (children.first(), children.last()) {
                self.move_strays(client, parent, first, Some(*last), progress)?;
            }
        }
        Ok(())
    }

    /// Waits until all children are at home, including those that an earlier run has staged.
    pub(super) fn finish(
        mut self,
        client: &mut NodeClient,
        progress: &mut Progress,
    ) -> Result<(), NodeError> {
        let image = self.image;
        for (parent, policy) in image.root().authority.policies().iter() {
            if policy.each.is_some() && !self.homes.is_empty() {
                await_none(
                    &format!("children of {}", quoted(parent)),
                    progress,
                    |progress| self.move_strays(client, parent, parent, None, progress),
                )?;
            }
        }
        for (id, (count, reason)) in &self.left_out {
            progress.say(&format!(
                "note: left out the homes of {count} children in group {}: {reason}",
                self.names[id]
            ));
        }
        Ok(())
    }

    /// Orders the moves of the children from `first` to `last` that are elsewhere, and counts them.
    fn move_strays(
        &mut self,
        client: &mut NodeClient,
        parent: &[u8],
        first: &[u8],
        last: Option<&[u8]>,
        progress: &mut Progress,
    ) -> Result<usize, NodeError> {
        // A cursor is the first prefix of its page.
        let mut cursor = String::new();
        for byte in first {
            let _ = write!(cursor, "{byte:02x}");
        }
        let (mut cursor, mut strays) = (cursor.into_bytes(), 0);
        while cursor != b"0" {
            let page = query(
                client,
                &[
                    b"PREFIX", b"LIST", parent, b"CURSOR", &cursor, b"COUNT", b"1000",
                ],
            )?;
            let [next, rows] = items(&page) else {
                progress.say(&format!(
                    "note: left out the homes of children: those of {} cannot be listed",
                    quoted(parent)
                ));
                self.homes.clear();
                return Ok(0);
            };
            for row in items(rows) {
                let child = field(row, "prefix").and_then(text).unwrap_or_default();
                if last.is_some_and(|it| child > it) {
                    return Ok(strays);
                }
                let home = self.homes.get(child).copied();
                let Some(id) =
                    home.filter(|id| text_field(row, "group") != Some(self.names[id].as_str()))
                else {
                    continue;
                };
                progress.show_text(&format!("moving child {}", quoted(child)));
                let options = words_of(&format!("GROUP {}", self.names[&id]));
                match ShapeOrder::of_prefix("MOVE", child, options).send(client)? {
                    None => strays += 1,
                    Some(reply) => {
                        self.homes.remove(child);
                        self.leave_out(id, &reply);
                    }
                }
            }
            cursor = text(next).unwrap_or(b"0").to_vec();
        }
        Ok(strays)
    }

    fn leave_out(&mut self, id: GroupId, reason: &str) {
        self.left_out
            .entry(id)
            .or_insert_with(|| (0, reason.to_owned()))
            .0 += 1;
    }
}
