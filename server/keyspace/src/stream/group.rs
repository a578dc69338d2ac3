//! A consumer group: its position in the stream, its consumers, and the entries that were delivered
//! but not acknowledged.
//!
//! A pending entry is stored once for the group, with the consumer that owns it, and its ID once
//! for that consumer. Pending entries refer to consumers by *slot*: the hash of the name, or the next
//! free number. So replicas have the same pages unless hashes collide. Slots have no meaning
//! outside, where consumers are ordered by name.
//!
//! An entry that was given back with XNACK is *unowned*: it stays pending without a consumer.
//!
//! An index by the time of delivery finds idle entries without a walk over the others. It is not
//! part of the content: replicas may differ in which deleted entries it still has.

use std::borrow::Cow;
use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::sync::{Arc, OnceLock};

use bailiwick_tree::{PageUsage, PagedTree, Shared};
use siphasher::sip::SipHasher13;

use super::Entries;
use super::id::StreamId;
use super::id_map::IdMap;
use super::nested_map::{Nested, NestedMap};
use super::owner_names::OwnerNames;
use super::part::{StreamPart, part_of_fields};
use super::pieces::group_pieces;
use crate::TimeShift;
use crate::same_bytes::same_bytes;

/// A group or consumer that goes into a page has at most so many consumers and pending entries.
const SMALL_MAX_PARTS: usize = 512;
/// The most bytes in the names of such a group's consumers.
const SMALL_MAX_NAME_BYTES: usize = 16 << 10;

/// Number of a consumer within its group.
pub type Slot = u64;

/// Stands for the consumer of an unowned entry.
pub(super) const NOBODY: Slot = Slot::MAX;

/// A delivered entry that has not been acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pending {
    /// The consumer that owns it.
    pub consumer: Slot,
    /// Time of the last delivery, in milliseconds of log time. Unowned entries count up from
    /// `i64::MIN` instead, so they are claimed first, in the order in which they were given back.
    pub delivered_ms: i64,
    pub deliveries: u64,
}

part_of_fields!(Pending: consumer, delivered_ms, deliveries);

impl Pending {
    /// Whether it has a consumer.
    #[must_use]
    pub fn is_owned(&self) -> bool {
        self.consumer != NOBODY
    }

    /// Returns the time of delivery as Redis has it: 0 if it is unowned.
    #[must_use]
    pub fn shown_ms(&self) -> i64 {
        if self.is_owned() {
            self.delivered_ms
        } else {
            0
        }
    }
}

/// One consumer.
#[derive(Clone, Debug)]
pub struct Consumer {
    name: Arc<[u8]>,
    /// Time of its last command, in milliseconds of log time.
    pub seen_ms: i64,
    /// Time when it last received an entry; `None` if never.
    pub active_ms: Option<i64>,
    pub(super) pending: IdMap<()>,
}

part_of_fields!(Consumer: name, seen_ms, active_ms, pending);

impl Consumer {
    fn new(name: &[u8], now_ms: i64) -> Self {
        Self {
            name: name.into(),
            seen_ms: now_ms,
            active_ms: None,
            pending: IdMap::default(),
        }
    }

    /// Its name.
    #[must_use]
    #[inline]
    pub fn name(&self) -> &[u8] {
        &self.name
    }

    /// Returns the number of its pending entries.
    #[must_use]
    #[inline]
    pub fn pending_len(&self) -> usize {
        self.pending.len()
    }

    /// Returns the IDs of its pending entries, from `start` on.
    pub fn pending_ids(&self, start: StreamId) -> impl Iterator<Item = StreamId> {
        self.pending.range(start).map(|(id, ())| id)
    }
}

impl Nested for Consumer {
    type Key = Slot;

    fn is_large(&self) -> bool {
        self.pending_len() > SMALL_MAX_PARTS
    }

    fn weight(&self) -> usize {
        self.name.len()
    }

    fn frame(&self) -> Self {
        Self {
            pending: IdMap::default(),
            ..self.clone()
        }
    }

    fn usage(&self) -> PageUsage {
        self.pending.usage()
    }

    fn trees(&self, visit: &mut dyn FnMut(&dyn PagedTree)) {
        visit(&*self.pending.tree());
    }

    fn trees_mut(&mut self, visit: &mut dyn FnMut(&mut dyn PagedTree)) {
        self.pending.tree_mut(visit);
    }
}

/// A consumer group.
///
/// Invariants: the ID of every pending entry is in the map of its consumer or in `unowned`, once;
/// `by_time` has only pending entries, and all of them that the stream has or may get.
#[derive(Clone, Debug)]
pub struct Group {
    /// ID of the last delivered entry.
    pub last_id: StreamId,
    /// Number of entries ever added up to and including `last_id`; `None` if unknown.
    pub entries_read: Option<u64>,
    pub(super) pending: IdMap<Pending>,
    pub(super) by_time: IdMap<(), (i64, StreamId)>,
    pub(super) unowned: IdMap<(), (i64, StreamId)>,
    /// Collects the entries that stop being pending, while the stream asks for them.
    pub(super) released: Option<Vec<StreamId>>,
    pub(super) consumers: NestedMap<Consumer>,
    /// No slot is further behind the hash of its name.
    max_slot_offset: u64,
    /// Keeps the result of [`Group::consumer_places`], if that had to read pages.
    pub(super) places: OnceLock<Arc<HashMap<Slot, u64>>>,
    /// Keeps the indexes of the consumers in the order of names, once that was needed in memory.
    name_order: OnceLock<Arc<[usize]>>,
    owner_names: OwnerNames,
}

part_of_fields!(Group: last_id, entries_read, pending, by_time, unowned, consumers, max_slot_offset; released, places, name_order, owner_names);

impl Nested for Group {
    type Key = Arc<[u8]>;

    fn is_large(&self) -> bool {
        self.pending_len() + self.consumer_count() > SMALL_MAX_PARTS
            || self.name_bytes() > SMALL_MAX_NAME_BYTES
            || self.consumers.links.count() > 0
    }

    fn weight(&self) -> usize {
        group_pieces(self)
    }

    fn frame(&self) -> Self {
        Self {
            max_slot_offset: self.max_slot_offset,
            ..Self::new(self.last_id, self.entries_read)
        }
    }

    fn usage(&self) -> PageUsage {
        let mut usage = self.consumers.usage();
        usage += self.pending.usage();
        usage += self.by_time.usage();
        usage += self.unowned.usage();
        usage
    }

    fn trees(&self, visit: &mut dyn FnMut(&dyn PagedTree)) {
        visit(&*self.pending.tree());
        visit(&*self.by_time.tree());
        visit(&*self.unowned.tree());
        self.consumers.trees(visit);
    }

    fn trees_mut(&mut self, visit: &mut dyn FnMut(&mut dyn PagedTree)) {
        self.pending.tree_mut(visit);
        self.by_time.tree_mut(visit);
        self.unowned.tree_mut(visit);
        self.consumers.trees_mut(visit);
    }
}

impl Group {
    /// Creates a group without consumers.
    #[must_use]
    pub fn new(last_id: StreamId, entries_read: Option<u64>) -> Self {
        Self {
            last_id,
            entries_read,
            pending: IdMap::default(),
            by_time: IdMap::default(),
            unowned: IdMap::default(),
            released: None,
            consumers: NestedMap::default(),
            max_slot_offset: 0,
            places: OnceLock::new(),
            name_order: OnceLock::new(),
            owner_names: OwnerNames::default(),
        }
    }

    /// Number of consumers.
    #[must_use]
    #[inline]
    pub fn consumer_count(&self) -> usize {
        self.consumers.links.len()
    }

    /// All consumers by name.
    pub fn consumers(&self) -> impl Iterator<Item = Cow<'_, Shared<Consumer>>> {
        self.consumers_with(0)
    }

    /// The consumers that have at least so many pending entries, by name.
    pub fn consumers_with(
        &self,
        pending: usize,
    ) -> impl ExactSizeIterator<Item = Cow<'_, Shared<Consumer>>> {
        let (links, mut found) = (
            &self.consumers.links,
            Vec::<Cow<'_, Shared<Consumer>>>::new(),
        );
        if links.is_paged() {
            self.consumers.visit(|_, it| {
                found.extend((it.pending_len() >= pending).then(|| Cow::Owned(it.clone())))
            });
            found.sort_unstable_by(|one, other| one.name().cmp(other.name()));
            return found.into_iter();
        }
        let all = Vec::from_iter(links.range(0..links.len()).map(|it| it.lend().shared()));
        let order = self.name_order.get_or_init(|| {
            let mut order = Vec::from_iter(0..all.len());
            order.sort_unstable_by_key(|at| all[*at].name());
            order.into()
        });
        found.reserve(all.len());
        found.extend(
            order
                .iter()
                .map(|at| all[*at])
                .filter(|it| it.pending_len() >= pending)
                .map(Cow::Borrowed),
        );
        found.into_iter()
    }

    /// Returns the position of each consumer in the order of names.
    pub(super) fn consumer_places(&self) -> Arc<HashMap<Slot, u64>> {
        let find = || {
            let mut all = Vec::new();
            self.consumers
                .visit(|slot, it| all.push((it.name.clone(), *slot)));
            all.sort_unstable();
            Arc::new(
                all.iter()
                    .map(|it| it.1)
                    .chain([NOBODY])
                    .zip(0..)
                    .collect::<HashMap<_, u64>>(),
            )
        };
        match self.consumers.links.is_paged() {
            true => self.places.get_or_init(find).clone(),
            false => find(),
        }
    }

    /// Returns the slot of a consumer.
    #[must_use]
    pub fn slot(&self, name: &[u8]) -> Option<Slot> {
        self.slot_and_seen_ms(name).map(|(slot, _)| slot)
    }

    fn slot_and_seen_ms(&self, name: &[u8]) -> Option<(Slot, i64)> {
        self.possible_slots(name).find_map(|slot| {
            let consumer = self.consumers.get(&slot)?;
            same_bytes(consumer.name(), name).then_some((slot, consumer.seen_ms))
        })
    }

    pub(super) fn possible_slots(&self, name: &[u8]) -> RangeInclusive<Slot> {
        // With XXH3, a client could make any number of names collide. The upper half leaves room for
        // offsets, and for `NOBODY`.
        let first = SipHasher13::new().hash(name) >> 1;
        first..=first + self.max_slot_offset
    }

    /// Returns the consumer in a slot.
    #[must_use]
    pub fn consumer(&self, slot: Slot) -> Cow<'_, Consumer> {
        let consumer = self.consumers.get(&slot);
        consumer.expect("slots are given out for consumers")
    }

    /// Adds a consumer; false if the name exists already.
    pub fn add_consumer(&mut self, name: &[u8], now_ms: i64) -> bool {
        let is_new = self.slot(name).is_none();
        if is_new {
            self.put_consumer(Consumer::new(name, now_ms));
        }
        is_new
    }

    /// Returns the slot of a consumer, adding it if needed, and updates the time of its last
    /// command.
    pub fn see_consumer(&mut self, name: &[u8], now_ms: i64) -> Slot {
        let Some((slot, seen_ms)) = self.slot_and_seen_ms(name) else {
            return self.put_consumer(Consumer::new(name, now_ms));
        };
        if seen_ms != now_ms {
            self.edit(slot, |consumer| consumer.seen_ms = now_ms);
        }
        slot
    }

    /// Records that a consumer has received an entry.
    pub fn note_active(&mut self, slot: Slot, now_ms: i64) {
        self.set_active(slot, Some(now_ms));
    }

    pub(super) fn set_active(&mut self, slot: Slot, active_ms: Option<i64>) {
        self.edit(slot, |consumer| consumer.active_ms = active_ms);
    }

    /// Total length of the names of its consumers.
    pub(super) fn name_bytes(&self) -> usize {
        self.consumers.links.content_bytes()
    }

    /// Removes a consumer with all its pending entries. Returns their number, or `None` if there is
    /// no such consumer.
    pub fn remove_consumer(&mut self, name: &[u8]) -> Option<usize> {
        let slot = self.slot(name)?;
        let consumer = self.consumers.remove(&slot)?;
        (self.places, self.name_order, self.owner_names) = Default::default();
        for (id, ()) in consumer.pending.range(StreamId::MIN) {
            self.take_pending(id);
        }
        Some(consumer.pending_len())
    }

    /// Number of pending entries.
    #[must_use]
    #[inline]
    pub fn pending_len(&self) -> usize {
        self.pending.len()
    }

    /// Returns the lowest and the highest ID of the pending entries.
    #[must_use]
    pub fn pending_ends(&self) -> Option<(StreamId, StreamId)> {
        self.pending.ends()
    }

    /// Returns a pending entry.
    #[must_use]
    pub fn pending(&self, id: StreamId) -> Option<Pending> {
        self.pending.get(id)
    }

    /// Returns the pending entries from `start` on.
    pub fn pending_from(&self, start: StreamId) -> impl Iterator<Item = (StreamId, Pending)> {
        self.pending.range(start)
    }

    /// Makes an entry pending, or updates a pending one.
    pub fn set_pending(&mut self, id: StreamId, pending: Pending) {
        let before = self.pending.get(id);
        let has_new_owner = before.is_none_or(|before| before.consumer != pending.consumer);
        if let Some(before) = before {
            if has_new_owner || !before.is_owned() {
                self.take_from_owner(id, before);
            }
            self.by_time.remove((before.delivered_ms, id));
        }
        if !pending.is_owned() {
            self.unowned.insert((pending.delivered_ms, id), ());
        } else if has_new_owner {
            self.edit(pending.consumer, |consumer| consumer.pending.insert(id, ()));
        }
        self.by_time.insert((pending.delivered_ms, id), ());
        self.pending.insert(id, pending);
    }

    /// Records the first delivery of entries with rising IDs, like [`Group::set_pending`] for each
    /// and [`Group::note_active`], but finds the consumer only once.
    pub fn deliver(&mut self, ids: &[StreamId], slot: Slot, now_ms: i64) {
        let pending = Pending {
            consumer: slot,
            delivered_ms: now_ms,
            deliveries: 1,
        };
        let last = self.pending_ends().map(|(_, last)| last);
        let (earlier, new) = ids.split_at(ids.partition_point(|id| Some(*id) <= last));
        earlier.iter().for_each(|id| self.set_pending(*id, pending));
        for &id in new {
            self.by_time.insert((now_ms, id), ());
            self.pending.insert(id, pending);
        }
        self.edit(slot, |consumer| {
            new.iter().for_each(|id| consumer.pending.insert(*id, ()));
            consumer.active_ms = Some(now_ms);
        });
    }

    /// Shifts the times of consumers and deliveries. Unowned entries have a position instead.
    pub(super) fn shift_times(&mut self, shift: TimeShift) {
        let mut slots = Vec::new();
        self.consumers.visit(|slot, _| slots.push(*slot));
        for slot in slots {
            self.edit(slot, |consumer| {
                consumer.seen_ms = shift.time(consumer.seen_ms);
                consumer.active_ms = consumer.active_ms.map(|at_ms| shift.time(at_ms));
            });
        }
        let before = self.pending.clone();
        for (id, mut pending) in before.skip(0).filter(|(_, it)| it.is_owned()) {
            pending.delivered_ms = shift.time(pending.delivered_ms);
            self.set_pending(id, pending);
        }
    }

    /// Makes an entry the last of the unowned ones.
    pub fn disown(&mut self, id: StreamId, deliveries: u64) {
        let last = self.unowned.ends().map(|(_, (place, _))| place);
        let pending = Pending {
            consumer: NOBODY,
            delivered_ms: last.map_or(i64::MIN, |place| place.saturating_add(1)),
            deliveries,
        };
        self.set_pending(id, pending);
    }

    /// Number of unowned entries.
    #[must_use]
    pub fn unowned_len(&self) -> usize {
        self.unowned.len()
    }

    /// Returns the unowned entries in the order in which they were given back.
    pub fn unowned_ids(&self) -> impl Iterator<Item = StreamId> {
        self.unowned.skip(0).map(|((_, id), ())| id)
    }

    /// Returns the name of a pending entry's consumer, if it has one.
    #[must_use]
    #[inline]
    pub fn owner(&self, pending: Pending) -> Option<Cow<'_, [u8]>> {
        let slot = pending.is_owned().then_some(pending.consumer)?;
        match self.owner_names.get(slot) {
            Some(name) => Some(Cow::Borrowed(name)),
            None => self.find_name(slot),
        }
    }

    #[inline(never)]
    fn find_name(&self, slot: Slot) -> Option<Cow<'_, [u8]>> {
        if self.consumers.links.is_paged() {
            return Some(Cow::Owned(self.consumers.get(&slot)?.name().to_vec()));
        }
        let name = &self.consumers.lend(&slot)?.name;
        self.owner_names.remember(slot, name, self.consumer_count());
        Some(Cow::Borrowed(name))
    }

    /// Returns up to `count` pending entries that were delivered by `latest_ms` and still exist,
    /// those that have been idle for longest first. A deleted entry is looked at only once.
    pub fn idle(
        &mut self,
        entries: &Entries<'_>,
        latest_ms: i64,
        count: usize,
    ) -> Vec<(StreamId, Pending)> {
        let (mut found, mut gone) = (Vec::new(), Vec::new());
        let first = entries.log.first_id().unwrap_or(StreamId::MAX);
        for ((delivered_ms, id), ()) in self.by_time.skip(0) {
            if delivered_ms > latest_ms || found.len() == count {
                break;
            }
            if id >= first && entries.has(id) {
                found.push((id, self.pending(id).expect("the index has pending entries")));
            } else if id <= entries.last_id {
                gone.push((delivered_ms, id));
            }
        }
        for key in gone {
            self.by_time.remove(key);
        }
        found
    }

    /// Indexes the pending entries from `start` on again, because their IDs may be reused.
    pub(super) fn reindex_from(&mut self, start: StreamId) {
        for (id, pending) in self.pending.range(start) {
            self.by_time.insert((pending.delivered_ms, id), ());
        }
    }

    /// Returns the number of entries in the index by time.
    pub(super) fn indexed_len(&self) -> usize {
        self.by_time.len()
    }

    /// Removes a pending entry; false if there is none.
    pub fn remove_pending(&mut self, id: StreamId) -> bool {
        let Some(removed) = self.take_pending(id) else {
            return false;
        };
        self.take_from_owner(id, removed);
        true
    }

    /// Panics if an invariant of the type does not hold.
    #[cfg(test)]
    pub(super) fn check_invariants(&self) {
        self.pending.check_invariants();
        self.by_time.check_invariants();
        for ((delivered_ms, id), ()) in self.by_time.skip(0) {
            assert_eq!(
                self.pending(id).map(|it| it.delivered_ms),
                Some(delivered_ms)
            );
        }
        let mut count = self.unowned_len();
        for consumer in self.consumers() {
            let slot = self.slot(consumer.name()).expect("a consumer has a slot");
            consumer.pending.check_invariants();
            for id in consumer.pending_ids(StreamId::MIN) {
                assert_eq!(self.pending(id).map(|held| held.consumer), Some(slot));
                count += 1;
            }
        }
        assert_eq!(count, self.pending_len());
        self.consumers.links.check_invariants();
    }

    /// Removes a pending entry from the group, but not from its consumer.
    fn take_pending(&mut self, id: StreamId) -> Option<Pending> {
        let removed = self.pending.remove(id)?;
        self.by_time.remove((removed.delivered_ms, id));
        if let Some(released) = &mut self.released {
            released.push(id);
        }
        Some(removed)
    }

    fn take_from_owner(&mut self, id: StreamId, pending: Pending) {
        match pending.consumer {
            NOBODY => self.unowned.remove((pending.delivered_ms, id)),
            slot => self.edit(slot, |consumer| consumer.pending.remove(id)),
        };
    }

    /// Assigns a slot to a consumer with a new name.
    fn put_consumer(&mut self, consumer: Consumer) -> Slot {
        let first = *self.possible_slots(&consumer.name).start();
        let mut slot = first;
        while !self.consumers.insert(slot, consumer.clone()) {
            slot += 1;
        }
        self.max_slot_offset = self.max_slot_offset.max(slot - first);
        (self.places, self.name_order, self.owner_names) = Default::default();
        slot
    }

    /// Changes a consumer, copying it if it is shared.
    fn edit<R>(&mut self, slot: Slot, change: impl FnOnce(&mut Consumer) -> R) -> R {
        let result = self.consumers.edit(&slot, change);
        result.expect("slots are given out for consumers")
    }

    /// Adds a consumer from a checkpoint; `None` if the name exists already.
    pub(super) fn restore_consumer(
        &mut self,
        name: &[u8],
        seen_ms: i64,
        active_ms: Option<i64>,
    ) -> Option<Slot> {
        self.slot(name).is_none().then(|| {
            self.put_consumer(Consumer {
                active_ms,
                ..Consumer::new(name, seen_ms)
            })
        })
    }
}
