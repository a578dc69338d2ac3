//! A consumer group: its position in the stream, its consumers, and the entries that were delivered
//! but not acknowledged.
//!
//! A pending entry is stored once for the group, with the consumer that owns it, and its ID once
//! for that consumer. Pending entries refer to consumers by slot number, which has no meaning
//! outside: consumers are ordered by name.
//!
//! An entry that was given back with XNACK is *unowned*: it stays pending without a consumer.
//!
//! An index by the time of delivery finds idle entries without a walk over the others. It is not
//! part of the content: replicas may differ in which deleted entries it still has.

use std::mem::size_of;
use std::sync::Arc;

use bailiwick_tree::{CountedTree, Gap, Item, Shared};

use super::Entries;
use super::id::StreamId;
use super::id_map::IdMap;
use crate::TimeShift;

/// Memory for the counters of a group or consumer and of its name.
const COUNTER_BYTES: usize = 3 * size_of::<usize>();

/// Number of a consumer within its group.
pub type Slot = u32;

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
    pending: IdMap<()>,
}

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
    pub fn name(&self) -> &[u8] {
        &self.name
    }

    /// Returns the number of its pending entries.
    #[must_use]
    pub fn pending_len(&self) -> usize {
        self.pending.len()
    }

    /// Returns the IDs of its pending entries, from `start` on.
    pub fn pending_ids(&self, start: StreamId) -> impl Iterator<Item = StreamId> {
        self.pending.range(start).map(|(id, ())| id)
    }

    fn heap_bytes(&self) -> usize {
        COUNTER_BYTES + size_of::<Self>() + self.name.len() + self.pending.heap_bytes()
    }
}

/// The content of a slot.
#[derive(Clone)]
struct ConsumerLink(Option<Shared<Consumer>>);

impl Item for ConsumerLink {
    type Key = ();

    const IS_ARRAY: bool = true;

    fn key(&self) -> &() {
        &()
    }

    fn content_bytes(&self) -> usize {
        self.0.as_deref().map_or(0, |it| it.name.len())
    }

    fn heap_bytes(&self) -> usize {
        self.0.as_deref().map_or(0, Consumer::heap_bytes)
    }

    fn identity(&self) -> usize {
        self.0.as_ref().map_or(0, |it| Shared::as_ptr(it).addr())
    }

    fn prefetch(&self) {
        std::hint::black_box(self.0.as_ref().map(Shared::count));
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
    pending: IdMap<Pending>,
    by_time: IdMap<(), (i64, StreamId)>,
    unowned: IdMap<(), (i64, StreamId)>,
    /// Collects the entries that stop being pending, while the stream asks for them.
    pub(super) released: Option<Vec<StreamId>>,
    slots: CountedTree<ConsumerLink>,
    /// Empty slots.
    free: IdMap<(), Slot>,
    names: IdMap<Slot, Arc<[u8]>>,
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
            slots: CountedTree::default(),
            free: IdMap::default(),
            names: IdMap::default(),
        }
    }

    /// Number of consumers.
    #[must_use]
    pub fn consumer_count(&self) -> usize {
        self.names.len()
    }

    /// All consumers by name.
    pub fn consumers(&self) -> impl Iterator<Item = &Consumer> {
        self.names.iter().map(|&(_, slot)| self.consumer(slot))
    }

    /// Returns the slot of a consumer.
    #[must_use]
    pub fn slot(&self, name: &[u8]) -> Option<Slot> {
        self.names.find(name).copied()
    }

    /// Returns the consumer in a slot.
    #[must_use]
    pub fn consumer(&self, slot: Slot) -> &Consumer {
        let consumer = self.consumer_in(slot as usize);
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
        let found = self.slot(name);
        let slot = found.unwrap_or_else(|| self.put_consumer(Consumer::new(name, now_ms)));
        self.edit(slot, |consumer| consumer.seen_ms = now_ms);
        slot
    }

    /// Records that a consumer has received an entry.
    pub fn note_active(&mut self, slot: Slot, now_ms: i64) {
        self.set_active(slot, Some(now_ms));
    }

    pub(super) fn set_active(&mut self, slot: Slot, active_ms: Option<i64>) {
        self.edit(slot, |consumer| consumer.active_ms = active_ms);
    }

    /// Returns the consumer in a slot that may be empty.
    pub(super) fn consumer_in(&self, slot: usize) -> Option<&Consumer> {
        self.slots.get(slot)?.lend().0.as_deref()
    }

    /// Returns the slots that may differ from those of another version.
    pub(super) fn changed_slots(&self, old: &Self) -> Vec<Gap> {
        self.slots.gaps(&old.slots)
    }

    /// Total length of the names of its consumers.
    pub(super) fn name_bytes(&self) -> usize {
        self.slots.content_bytes()
    }

    /// All pending entries.
    pub(super) fn pending_map(&self) -> &IdMap<Pending> {
        &self.pending
    }

    /// Removes a consumer with all its pending entries. Returns their number, or `None` if there is
    /// no such consumer.
    pub fn remove_consumer(&mut self, name: &[u8]) -> Option<usize> {
        let slot = self.names.take(name)?;
        let consumer = self.slots.edit(slot as usize, |link| link.0.take());
        let consumer = consumer.expect("slots are given out for consumers");
        self.free.insert(slot, ());
        for (id, ()) in consumer.pending.range(StreamId::MIN) {
            self.take_pending(id);
        }
        Some(consumer.pending_len())
    }

    /// Number of pending entries.
    #[must_use]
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

    /// Shifts the times of consumers and deliveries. Unowned entries have a position instead.
    pub(super) fn shift_times(&mut self, shift: TimeShift) {
        let slots: Vec<_> = self.names.iter().map(|&(_, slot)| slot).collect();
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
    pub fn owner(&self, pending: Pending) -> Option<&[u8]> {
        pending
            .is_owned()
            .then(|| self.consumer(pending.consumer).name())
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

    /// Returns the entries that [`Group::idle`] looks up, in its order.
    pub fn longest_idle_ids(&self) -> impl Iterator<Item = StreamId> {
        self.by_time.skip(0).map(|((_, id), ())| id)
    }

    /// Indexes the pending entries from `start` on again, because their IDs may be reused.
    pub(super) fn reindex_from(&mut self, start: StreamId) {
        for (id, pending) in self.pending.range(start) {
            self.by_time.insert((pending.delivered_ms, id), ());
        }
    }

    /// Returns the number of entries in the index by time.
    #[cfg(test)]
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

    /// Returns the heap memory used in bytes, including the group itself. Constant time.
    pub(super) fn heap_bytes(&self) -> usize {
        COUNTER_BYTES
            + size_of::<Self>()
            + self.pending.heap_bytes()
            + self.by_time.heap_bytes()
            + self.unowned.heap_bytes()
            + self.slots.heap_bytes()
            + self.free.heap_bytes()
            + self.names.heap_bytes()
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
        for (name, slot) in self.names.skip(0) {
            let consumer = self.consumer(slot);
            assert_eq!(consumer.name, name);
            consumer.pending.check_invariants();
            for id in consumer.pending_ids(StreamId::MIN) {
                assert_eq!(self.pending(id).map(|held| held.consumer), Some(slot));
                count += 1;
            }
        }
        assert_eq!(count, self.pending_len());
        self.slots.check_invariants();
        self.names.check_invariants();
        let held = (0..self.slots.len())
            .filter_map(|slot| self.consumer_in(slot))
            .count();
        assert_eq!(held, self.names.len());
        assert_eq!(self.slots.len() - held, self.free.len());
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
        let name = Arc::clone(&consumer.name);
        let link = ConsumerLink(Some(Shared::new(consumer)));
        let slot = if let Some((_, slot)) = self.free.ends() {
            self.free.remove(slot);
            self.slots.edit(slot as usize, |empty| *empty = link);
            slot
        } else {
            self.slots.push(link);
            let last = Slot::try_from(self.slots.len() - 1);
            last.expect("so many consumers fit into no memory")
        };
        self.names.insert(name, slot);
        slot
    }

    /// Changes a consumer, copying it if it is shared.
    fn edit<R>(&mut self, slot: Slot, change: impl FnOnce(&mut Consumer) -> R) -> R {
        self.slots.edit(slot as usize, |link| {
            let consumer = link.0.as_mut().expect("slots are given out for consumers");
            change(Shared::make_mut(consumer))
        })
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
