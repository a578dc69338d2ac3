//! Steps between versions of a stream: for its nodes, head and producers, and each changed group.
//!
//! Their order keeps the stream valid: nodes go before others come that might overlap them, and a
//! consumer exists as long as it has pending entries. The name of a step is that of its group.

use std::borrow::Cow;
use std::sync::Arc;

use bailiwick_tree::{Item, PageNeeds, PagedTree, Shared};

use super::bytes::{SliceReader, put_id, put_signed, put_string};
use super::group::{Consumer, Group, NOBODY, Pending};
use super::id_map::compare_records;
use super::node::StreamNode;
use super::{ProducerRecord, Producers, ProducersHead, Stream, StreamId};
use crate::layout::Layout;
use crate::patch::{
    self, COMPARED_PER_BYTE, COMPARISON_BYTES, DiffProgress, OWN_ACTIONS, PUT, PatchStep,
    PatchWriter, Patchable, REMOVE,
};

const HEAD: u8 = OWN_ACTIONS;
const PUT_GROUP: u8 = OWN_ACTIONS + 1;
const REMOVE_GROUP: u8 = OWN_ACTIONS + 2;
const PUT_CONSUMER: u8 = OWN_ACTIONS + 3;
const REMOVE_CONSUMER: u8 = OWN_ACTIONS + 4;
const PUT_PENDING: u8 = OWN_ACTIONS + 5;
const REMOVE_PENDING: u8 = OWN_ACTIONS + 6;
// From level 8.
const PUT_UNOWNED: u8 = OWN_ACTIONS + 7;
const PUT_PRODUCERS: u8 = OWN_ACTIONS + 8;
const REMOVE_PRODUCERS: u8 = OWN_ACTIONS + 9;
const PUT_RECORD: u8 = OWN_ACTIONS + 10;
const REMOVE_RECORD: u8 = OWN_ACTIONS + 11;

/// The walks of a comparison, in order. Those from `NEXT_GROUP` on are repeated for each group.
const OLD_NODES: u8 = 0;
const NEW_NODES: u8 = 1;
const PRODUCERS: u8 = 2;
const OLD_RECORDS: u8 = 3;
const NEW_RECORDS: u8 = 4;
const GROUPS: u8 = 5;
const NEXT_GROUP: u8 = 6;
const NEW_CONSUMERS: u8 = 7;
const PENDING: u8 = 8;
const OLD_CONSUMERS: u8 = 9;

/// Cost of finding a consumer by its name.
const LOOKUP_BYTES: usize = 8 * COMPARISON_BYTES;

/// The most groups whose pages are read ahead for a patch.
const GROUPS_AHEAD: usize = 1024;

/// A decoded step.
enum StreamChange<'a> {
    PutNode(StreamNode),
    RemoveNode(StreamId),
    /// The last ID and the greatest deleted one.
    Head(StreamId, StreamId),
    PutGroup(StreamId),
    RemoveGroup,
    /// The name, and when it was seen and active.
    PutConsumer(&'a [u8], i64, Option<i64>),
    RemoveConsumer(&'a [u8]),
    /// The ID, the consumer, and the time of delivery.
    PutPending(StreamId, Option<&'a [u8]>, i64),
    RemovePending(StreamId),
    PutProducers(ProducersHead),
    RemoveProducers,
    PutRecord(ProducerRecord),
    RemoveRecord(ProducerRecord),
}

impl<'a> StreamChange<'a> {
    fn of(step: PatchStep<'a>) -> Option<Self> {
        let mut value = SliceReader::new(step.value);
        let change = match step.action {
            PUT => {
                let thresholds = Layout::of_anything(0).thresholds;
                return StreamNode::take(step.value, &thresholds).map(Self::PutNode);
            }
            REMOVE => Self::RemoveNode(value.id()?),
            HEAD => Self::Head(value.id()?, value.id()?),
            PUT_GROUP => Self::PutGroup(value.id()?),
            REMOVE_GROUP => Self::RemoveGroup,
            PUT_CONSUMER => {
                let (name, seen_ms, active_ms) =
                    (value.string()?, value.signed()?, value.signed()?);
                Self::PutConsumer(name, seen_ms, (step.number > 0).then_some(active_ms))
            }
            REMOVE_CONSUMER => return Some(Self::RemoveConsumer(step.value)),
            PUT_PENDING => Self::PutPending(value.id()?, Some(value.string()?), value.signed()?),
            PUT_UNOWNED => Self::PutPending(value.id()?, None, value.signed()?),
            REMOVE_PENDING => Self::RemovePending(value.id()?),
            PUT_PRODUCERS => Self::PutProducers(ProducersHead::take(&mut value)?),
            REMOVE_PRODUCERS => Self::RemoveProducers,
            PUT_RECORD => Self::PutRecord(ProducerRecord::take(&mut value)?),
            REMOVE_RECORD => Self::RemoveRecord(ProducerRecord::take(&mut value)?),
            _ => return None,
        };
        value.rest.is_empty().then_some(change)
    }
}

impl Patchable for Stream {
    fn empty_large(_: u64) -> Self {
        Self::default()
    }

    fn diff(&self, old: &Self, at: &mut DiffProgress, out: &mut PatchWriter) -> bool {
        while !out.is_full() {
            match at.walk {
                OLD_NODES | NEW_NODES => self.diff_nodes(old, at, out),
                PRODUCERS..=NEW_RECORDS => self.diff_producers(old, at, out),
                GROUPS => self.diff_groups(old, at, out),
                _ => {
                    let Some(name) = at.groups.last().cloned() else {
                        return true;
                    };
                    let none = Group::new(StreamId::MIN, None);
                    let old = old.group(&name).unwrap_or(&none);
                    let new = self.group(&name).expect("it was found here");
                    diff_group(&name, (old, new), at, out);
                }
            }
        }
        false
    }

    fn need_diff(&self, old: &Self, at: &DiffProgress, bytes: usize, needs: &mut PageNeeds) {
        self.need_diff_of_maps(old, at, bytes, needs);
        if at.walk > NEW_NODES {
            return;
        }
        let (old, new) = (&old.body.log, &self.body.log);
        let mut gaps = at.gaps_left(|| new.gaps(old, at.walk == OLD_NODES));
        if at.walk == OLD_NODES {
            gaps.extend(new.gaps(old, false));
        }
        patch::need_ranges(
            &old.links,
            &mut gaps.iter().map(|it| it.old.clone()),
            bytes,
            needs,
        );
        patch::need_ranges(
            &new.links,
            &mut gaps.iter().map(|it| it.new.clone()),
            bytes,
            needs,
        );
    }

    fn is_valid(step: PatchStep<'_>) -> bool {
        StreamChange::of(step).is_some()
    }

    fn apply(&mut self, step: PatchStep<'_>) -> bool {
        match StreamChange::of(step) {
            Some(StreamChange::PutNode(node)) => {
                let mut held = Vec::new();
                if let Some(node) = self.body.log.put_node(node) {
                    node.put(&mut held);
                }
                self.body.last_id = self.last_id().max(self.top_id());
                held == step.value
            }
            Some(StreamChange::RemoveNode(first)) => self.body.log.remove_node(first),
            Some(StreamChange::Head(last, deleted)) if last >= self.top_id() => {
                self.set_last_id(last, Some(step.number), Some(deleted));
                true
            }
            Some(StreamChange::RemoveGroup) => self.remove_group(step.name),
            Some(StreamChange::PutProducers(head)) => {
                self.body.producers.get_or_insert_default().head = head;
                true
            }
            Some(StreamChange::RemoveProducers) => self.body.producers.take().is_some(),
            Some(StreamChange::PutRecord(record)) => {
                self.body.producers.get_or_insert_default().insert(record);
                true
            }
            Some(StreamChange::RemoveRecord(record)) => {
                (self.body.producers.as_mut()).is_some_and(|it| it.remove(record.key()))
            }
            Some(change) => {
                if let StreamChange::PutGroup(last_id) = change {
                    self.add_group(step.name, Group::new(last_id, None));
                }
                let number = step.number;
                self.edit_group(step.name, |group, _| change_group(group, &change, number))
                    == Some(true)
            }
            None => false,
        }
    }
}

impl Stream {
    /// Like [`Patchable::need_diff`], for the walks behind those of the nodes.
    fn need_diff_of_maps(
        &self,
        old: &Self,
        at: &DiffProgress,
        bytes: usize,
        needs: &mut PageNeeds,
    ) {
        let (start, no_producers) = (DiffProgress::default(), Producers::default());
        let progress = |is_begun| if is_begun { at } else { &start };
        let records = [old, self].map(|it| it.producers().unwrap_or(&no_producers).records.tree());
        for walk in at.walk.max(OLD_RECORDS)..=NEW_RECORDS {
            patch::need_gaps(
                [&*records[0], &*records[1]],
                progress(walk == at.walk),
                bytes,
                needs,
            );
        }
        let (olds, news) = (old.group_map(), self.group_map());
        let mut names = Vec::from_iter(at.groups.iter().rev().take(GROUPS_AHEAD));
        if at.walk <= GROUPS {
            patch::need_gaps(
                [&olds.links, &news.links],
                progress(at.walk == GROUPS),
                bytes,
                needs,
            );
            names.extend(news.pinned().map(Item::key).take(GROUPS_AHEAD));
        }
        let (end, none) = (
            needs.bytes().saturating_add(bytes),
            Group::new(StreamId::MIN, None),
        );
        for (number, name) in names.into_iter().enumerate() {
            let [old, new] = [old, self].map(|it| it.need_group(name, needs).unwrap_or(&none));
            // The owners of pending entries are looked up in any order.
            for owners in [old, new].map(|it| &it.consumers.links) {
                if owners.usage().disk_bytes <= bytes {
                    owners.need_all(needs);
                }
            }
            for walk in NEW_CONSUMERS..=OLD_CONSUMERS {
                let from = progress(number == 0 && walk == at.walk);
                match walk {
                    PENDING => patch::need_gaps(
                        [&*old.pending.tree(), &*new.pending.tree()],
                        from,
                        bytes,
                        needs,
                    ),
                    _ => patch::need_gaps(
                        [&old.consumers.links, &new.consumers.links],
                        from,
                        bytes,
                        needs,
                    ),
                }
            }
            if needs.bytes() > end {
                break;
            }
        }
    }

    fn diff_nodes(&self, old: &Self, at: &mut DiffProgress, out: &mut PatchWriter) {
        let (walk, log, mut value) = (at.walk, &self.body.log, Vec::new());
        let is_done = log.compare(
            &old.body.log,
            walk == OLD_NODES,
            at,
            out,
            |old, new, out| match (walk, old, new) {
                (OLD_NODES, Some(node), None) => out.step(REMOVE, 0, b"", &node.first.to_bytes()),
                (NEW_NODES, _, Some(node)) if old != new => {
                    value.clear();
                    node.put(&mut value);
                    out.step(PUT, 0, b"", &value);
                }
                _ => out.charge(new.or(old).map_or(0, StreamNode::used_bytes) / COMPARED_PER_BYTE),
            },
        );
        if is_done && walk == NEW_NODES {
            let ids = [self.last_id(), self.max_deleted_id()].map(StreamId::to_bytes);
            out.step(HEAD, self.entries_added(), b"", ids.as_flattened());
        }
        if is_done {
            at.begin_walk(walk + 1);
        }
    }

    /// Old records go first, because a new one for the same message would replace them.
    fn diff_producers(&self, old: &Self, at: &mut DiffProgress, out: &mut PatchWriter) {
        let Some(new) = self.producers() else {
            if old.producers().is_some() {
                out.step(REMOVE_PRODUCERS, 0, b"", b"");
            }
            return at.begin_walk(GROUPS);
        };
        let (walk, none, mut value) = (at.walk, Producers::default(), Vec::new());
        if walk == PRODUCERS {
            new.head.put(&mut value);
            out.step(PUT_PRODUCERS, 0, b"", &value);
            return at.begin_walk(OLD_RECORDS);
        }
        let old = &old.producers().unwrap_or(&none).records;
        let is_done = compare_records(
            [&*old.tree(), &*new.records.tree()],
            at,
            out,
            |old, new, out| {
                let (action, record) = match (walk, old, new) {
                    (OLD_RECORDS, Some((_, record)), None) => (REMOVE_RECORD, record),
                    (NEW_RECORDS, _, Some((_, record))) if old != new => (PUT_RECORD, record),
                    _ => return,
                };
                value.clear();
                record.0.put(out.shift, &mut value);
                out.step(action, 0, b"", &value);
            },
        );
        if is_done {
            at.begin_walk(walk + 1);
        }
    }

    /// Removes the groups that are gone, and collects the names of new and changed ones.
    fn diff_groups(&self, old: &Self, at: &mut DiffProgress, out: &mut PatchWriter) {
        let (old, new, mut changed) = (old.group_map(), self.group_map(), Vec::new());
        let is_done = compare_records([&old.links, &new.links], at, out, |old, new, out| {
            match (old, new) {
                (Some(old), Some(new)) if Shared::ptr_eq(&old.1.value, &new.1.value) => {}
                (_, Some((name, _))) => changed.push(Arc::clone(name)),
                (Some((name, _)), None) => out.step(REMOVE_GROUP, 0, name, b""),
                (None, None) => {}
            }
        });
        at.groups.append(&mut changed);
        if is_done {
            at.begin_walk(NEXT_GROUP);
        }
    }
}

/// Continues one of the walks of a group.
fn diff_group(
    name: &[u8],
    (old, new): (&Group, &Group),
    at: &mut DiffProgress,
    out: &mut PatchWriter,
) {
    let is_done = match at.walk {
        NEXT_GROUP => {
            let read = new.entries_read.map_or(0, |read| read.wrapping_add(1));
            out.step(PUT_GROUP, read, name, &new.last_id.to_bytes());
            true
        }
        PENDING => diff_pending(name, (old, new), at, out),
        _ => diff_consumers(name, (old, new), at, out),
    };
    if is_done && at.walk == OLD_CONSUMERS {
        at.groups.pop();
        at.begin_walk(NEXT_GROUP);
    } else if is_done {
        at.begin_walk(at.walk + 1);
    }
}

fn diff_consumers(
    name: &[u8],
    (old, new): (&Group, &Group),
    at: &mut DiffProgress,
    out: &mut PatchWriter,
) -> bool {
    let is_new = at.walk == NEW_CONSUMERS;
    let versions = [&old.consumers.links, &new.consumers.links];
    compare_records(versions, at, out, |before, after, out| {
        let (walked, other) = if is_new { (after, old) } else { (before, new) };
        if let Some((_, consumer)) = walked {
            out.charge(LOOKUP_BYTES);
            diff_consumer(name, &consumer.value, other, is_new, out);
        }
    })
}

/// Compares a consumer of the new or the old version with its namesake in the other one.
fn diff_consumer(
    name: &[u8],
    consumer: &Consumer,
    other: &Group,
    is_new: bool,
    out: &mut PatchWriter,
) {
    let times = |consumer: &Consumer| (consumer.seen_ms, consumer.active_ms);
    let slot = other.slot(consumer.name());
    if is_new && slot.map(|slot| times(&other.consumer(slot))) != Some(times(consumer)) {
        let mut value = Vec::new();
        put_string(&mut value, consumer.name());
        put_signed(&mut value, out.shift.time(consumer.seen_ms));
        let active_ms = consumer.active_ms.map_or(0, |it| out.shift.time(it));
        put_signed(&mut value, active_ms);
        let was_active = consumer.active_ms.is_some();
        out.step(PUT_CONSUMER, was_active.into(), name, &value);
    } else if slot.is_none() {
        out.step(REMOVE_CONSUMER, 0, name, consumer.name());
    }
}

fn diff_pending(
    name: &[u8],
    (old, new): (&Group, &Group),
    at: &mut DiffProgress,
    out: &mut PatchWriter,
) -> bool {
    // Slots mean nothing outside one version of a group.
    fn content(group: &Group, pending: Pending) -> (Option<Cow<'_, [u8]>>, i64, u64) {
        let consumer = group.owner(pending);
        (consumer, pending.delivered_ms, pending.deliveries)
    }
    let (olds, news, mut value) = (old.pending.tree(), new.pending.tree(), Vec::new());
    compare_records([&*olds, &*news], at, out, |before, after, out| {
        match (before, after) {
            (Some(before), Some(after)) if content(old, before.1) == content(new, after.1) => {}
            (_, Some(&(id, pending))) => {
                let (consumer, mut delivered_ms, deliveries) = content(new, pending);
                value.clear();
                put_id(&mut value, id);
                if let Some(consumer) = &consumer {
                    put_string(&mut value, consumer);
                    delivered_ms = out.shift.time(delivered_ms);
                }
                put_signed(&mut value, delivered_ms);
                let action = consumer.map_or(PUT_UNOWNED, |_| PUT_PENDING);
                out.step(action, deliveries, name, &value);
            }
            (Some((id, _)), None) => out.step(REMOVE_PENDING, 0, name, &id.to_bytes()),
            (None, None) => {}
        }
    })
}

fn change_group(group: &mut Group, change: &StreamChange<'_>, number: u64) -> bool {
    match *change {
        StreamChange::PutGroup(last_id) => {
            (group.last_id, group.entries_read) = (last_id, number.checked_sub(1));
            true
        }
        StreamChange::PutConsumer(name, seen_ms, active_ms) => {
            let slot = group.see_consumer(name, seen_ms);
            group.set_active(slot, active_ms);
            true
        }
        StreamChange::RemoveConsumer(name) => group.remove_consumer(name) == Some(0),
        StreamChange::PutPending(id, name, delivered_ms) => {
            let Some(consumer) = name.map_or(Some(NOBODY), |name| group.slot(name)) else {
                return false;
            };
            let pending = Pending {
                consumer,
                delivered_ms,
                deliveries: number,
            };
            group.set_pending(id, pending);
            group.pending(id) == Some(pending)
        }
        StreamChange::RemovePending(id) => group.remove_pending(id),
        _ => false,
    }
}
