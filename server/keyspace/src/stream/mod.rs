//! Streams: logs of entries, each with an ID and name-value pairs, and the consumer groups that
//! read them.
//!
//! Entries are stored in nodes of about a hundred (`node`), which form a tree (`log`); the
//! deliveries of a group are stored in maps by ID (`group`, `id_map`). Clones share the pieces of
//! all of these. A stream still exists after its last entry was removed, as it keeps its last ID
//! and its groups.
//!
//! The module knows no commands and no clock. Times are passed as arguments, in milliseconds of log
//! time.

mod bulky;
mod bytes;
mod diff;
mod group;
mod group_needs;
mod groups;
mod held;
mod id;
mod id_map;
mod log;
mod needs;
mod nested_map;
mod node;
mod owner_names;
mod pages;
mod part;
mod pieces;
mod producers;
mod radix;
mod recent;
mod references;
#[cfg(test)]
mod tests;

use std::mem::size_of;

use bailiwick_tree::Item;

use super::defrag::Mover;
use super::elements::Elements;
use super::layout::Thresholds;
use super::shift::TimeShift;
use groups::GroupTotals;
use log::Log;
use nested_map::NestedMap;
use part::StreamPart;

pub use group::{Consumer, Group, Pending, Slot};
pub use id::StreamId;
pub use log::{EntryRange, Kept, Trim};
pub use node::{Pairs, StreamEntry};
pub use pieces::StreamLoader;
pub use producers::{ProducerLimits, ProducerRecord, Producers, ProducersHead};
pub use references::{References, Trimmed};

/// Number that identifies the only representation in a checkpoint.
const REPRESENTATION: u8 = 0;

/// A log of entries with consumer groups.
///
/// Invariants: every entry's ID is at most `last_id`; `totals` has the sums over all groups.
#[derive(Clone, Default)]
pub struct Stream {
    body: Box<Body>,
}

#[derive(Clone, Default)]
struct Body {
    log: Log,
    last_id: StreamId,
    max_deleted_id: StreamId,
    entries_added: u64,
    groups: Option<Box<NestedMap<Group>>>,
    totals: GroupTotals,
    producers: Option<Box<Producers>>,
}

impl Stream {
    /// Number of entries.
    #[must_use]
    pub fn len(&self) -> usize {
        self.body.log.len()
    }

    /// Whether there are no entries; the stream may still have a history and groups.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the highest ID that an entry has had, or the one set since.
    #[must_use]
    pub fn last_id(&self) -> StreamId {
        self.body.last_id
    }

    /// Returns the highest ID of an entry that was deleted by ID.
    #[must_use]
    pub fn max_deleted_id(&self) -> StreamId {
        self.body.max_deleted_id
    }

    /// Returns the number of entries ever added.
    #[must_use]
    pub fn entries_added(&self) -> u64 {
        self.body.entries_added
    }

    /// Returns the ID of the first entry, or 0-0 if there is none.
    #[must_use]
    pub fn first_id(&self) -> StreamId {
        self.body.log.first_id().unwrap_or_default()
    }

    /// Returns the ID of the last entry, or 0-0 if there is none.
    #[must_use]
    pub fn top_id(&self) -> StreamId {
        self.body.log.last_id().unwrap_or_default()
    }

    /// Adds an entry. Its ID must be higher than [`Stream::last_id`]. The thresholds are those of
    /// the keyspace.
    pub fn append(&mut self, id: StreamId, pairs: Pairs<'_>, thresholds: &Thresholds) {
        assert!(id > self.body.last_id, "{id} behind {}", self.body.last_id);
        self.body.log.append(id, pairs, thresholds);
        self.body.last_id = id;
        self.body.entries_added = self.body.entries_added.wrapping_add(1);
    }

    /// Deletes an entry; false if it does not exist.
    pub fn delete(&mut self, id: StreamId) -> bool {
        let deleted = self.body.log.remove(id);
        if deleted {
            self.body.max_deleted_id = self.body.max_deleted_id.max(id);
        }
        deleted
    }

    /// Removes the oldest entries. Returns their number.
    pub fn trim(&mut self, trim: Trim) -> u64 {
        self.body.log.trim(trim)
    }

    /// Returns the encoded size of the entries. Unlike their memory, it is the same on all replicas.
    #[must_use]
    pub fn entry_bytes(&self) -> u64 {
        self.body.log.entry_bytes() as u64
    }

    /// Removes the oldest entries until [`Stream::entry_bytes`] is at most `bytes`, or only `min_len`
    /// entries are left, and releases their memory. Returns their number.
    pub fn trim_to_bytes(&mut self, bytes: u64, min_len: usize) -> u64 {
        let fitting = self
            .body
            .log
            .latest_within(usize::try_from(bytes).unwrap_or(usize::MAX));
        let removed = self.trim(Trim {
            kept: Kept::Latest(fitting.max(min_len) as u64),
            whole_nodes: false,
            limit: 0,
        });
        if removed > 0 {
            self.body.log.shrink_front();
        }
        removed
    }

    /// Sets the last ID, which must not be lower than [`Stream::top_id`]; arguments that are `None`
    /// leave their values unchanged.
    pub fn set_last_id(
        &mut self,
        id: StreamId,
        entries_added: Option<u64>,
        max_deleted_id: Option<StreamId>,
    ) {
        assert!(id >= self.top_id(), "{id} before {}", self.top_id());
        if id < self.body.last_id && self.body.totals.unindexed > 0 {
            self.edit_groups(
                |group| group.pending_ends().is_some_and(|(_, last)| last >= id),
                |group| group.reindex_from(id),
            );
        }
        self.body.last_id = id;
        self.body.entries_added = entries_added.unwrap_or(self.body.entries_added);
        self.body.max_deleted_id = max_deleted_id.unwrap_or(self.body.max_deleted_id);
    }

    /// Whether the entry exists.
    #[must_use]
    pub fn has(&self, id: StreamId) -> bool {
        self.body.log.has(id)
    }

    /// Returns the number of entries with a higher ID.
    #[must_use]
    pub fn len_behind(&self, id: StreamId) -> usize {
        self.len() - self.body.log.len_up_to(id, true)
    }

    /// Returns the entries from `start` to `end`, both included. Unlike with [`Entries::visit`], the
    /// pages that it passes stay in memory.
    pub fn range(&self, start: StreamId, end: StreamId) -> impl Iterator<Item = StreamEntry<'_>> {
        self.body.log.range(start, end)
    }

    /// Returns the number of nodes.
    #[must_use]
    pub fn node_count(&self) -> usize {
        self.body.log.node_count()
    }

    /// Returns the number of nodes in the radix tree that Redis would use. Reads all pages.
    #[must_use]
    pub fn radix_node_count(&self) -> usize {
        let (links, mut counter) = (&self.body.log.links, radix::RadixCounter::default());
        links.visit(0..links.len(), false, &mut |_, link| {
            counter.add(*link.key());
            true
        });
        counter.finish()
    }

    /// Shifts the times of all groups and producers.
    pub(crate) fn shift_times(&mut self, shift: TimeShift) {
        if let Some(producers) = &mut self.body.producers {
            producers.shift_times(shift);
        }
        self.edit_groups(|_| true, |group| group.shift_times(shift));
    }

    /// Returns the idempotent producers; `None` if the stream never had any, nor limits for them.
    #[must_use]
    pub fn producers(&self) -> Option<&Producers> {
        self.body.producers.as_deref()
    }

    /// Returns the producers for a change. The first call takes their limits from the settings.
    pub fn producers_mut(&mut self, settings: &Thresholds) -> &mut Producers {
        self.body.producers.get_or_insert_with(|| {
            let mut producers = Box::<Producers>::default();
            producers.head.limits = ProducerLimits::of(settings);
            producers
        })
    }

    /// Tells the producers, if there are any, that an entry was added at this Unix time.
    pub fn note_clock(&mut self, unix_ms: i64) {
        if let Some(producers) = &mut self.body.producers {
            producers.head.top_unix_ms = producers.head.top_unix_ms.max(unix_ms);
        }
    }

    /// Removes a limited number of the producers' expired records.
    pub fn remove_expired_records(&mut self, now_ms: i64) {
        if let Some(producers) = &mut self.body.producers {
            producers.remove_expired(now_ms);
        }
    }

    /// Whether it has producers or unowned entries, which only the format of Redis 8.8 can hold.
    #[must_use]
    pub fn needs_newest_format(&self) -> bool {
        self.producers().is_some() || self.groups().any(|(_, group)| group.unowned_len() > 0)
    }

    /// Returns the entries without the groups.
    #[must_use]
    pub fn entries(&self) -> Entries<'_> {
        Entries {
            log: &self.body.log,
            max_deleted_id: self.body.max_deleted_id,
            last_id: self.body.last_id,
            entries_added: self.body.entries_added,
        }
    }

    /// Panics if an invariant of the types does not hold.
    #[cfg(test)]
    pub(crate) fn check_invariants(&self) {
        self.body.log.check_invariants();
        assert!(self.top_id() <= self.last_id());
        self.group_map().links.check_invariants();
        let mut totals = GroupTotals::default();
        for (name, group) in self.groups() {
            group.check_invariants();
            totals.include(name, group);
        }
        assert_eq!(self.body.totals, totals);
    }

    /// Moves the piece with this number; returns whether there are more.
    pub(crate) fn defragment(&mut self, piece: usize, mover: &mut Mover<'_>) -> bool {
        self.body.log.defragment(piece, mover)
    }
}

/// The entries of a stream, without its groups.
#[derive(Clone, Copy)]
pub struct Entries<'a> {
    log: &'a Log,
    max_deleted_id: StreamId,
    last_id: StreamId,
    entries_added: u64,
}

impl Entries<'_> {
    /// Number of entries.
    #[must_use]
    pub fn len(&self) -> usize {
        self.log.len()
    }

    /// Whether there are no entries.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the number of entries ever added.
    #[must_use]
    pub fn added(&self) -> u64 {
        self.entries_added
    }

    /// Whether the entry exists.
    #[must_use]
    pub fn has(&self, id: StreamId) -> bool {
        self.log.has(id)
    }

    /// Calls `visit` with an entry; false if it does not exist.
    pub fn visit_one(&self, id: StreamId, mut visit: impl FnMut(StreamEntry<'_>)) -> bool {
        self.log.visit_entry(id, &mut visit)
    }

    /// Returns the ID of the first entry, or 0-0 if there is none.
    #[must_use]
    pub fn first_id(&self) -> StreamId {
        self.log.first_id().unwrap_or_default()
    }

    /// Returns the highest ID of an entry that was deleted by ID.
    #[must_use]
    pub fn max_deleted_id(&self) -> StreamId {
        self.max_deleted_id
    }

    /// Returns the ID of the last entry, or 0-0 if there is none.
    #[must_use]
    pub fn top_id(&self) -> StreamId {
        self.log.last_id().unwrap_or_default()
    }

    /// Calls `visit` with entries until it returns false. Holds one page at a time.
    pub fn visit(&self, range: EntryRange, visit: impl FnMut(StreamEntry<'_>) -> bool) {
        self.log.visit_entries(range, visit);
    }

    /// Whether an entry from `start` on may have been deleted between others, so that entries
    /// cannot be counted from the ends of the stream.
    #[must_use]
    pub fn has_gaps_from(&self, start: StreamId) -> bool {
        !self.is_empty() && self.max_deleted_id != StreamId::MIN && start <= self.max_deleted_id
    }

    /// Returns the number of entries added up to this ID, if the ends of the stream determine it.
    #[must_use]
    pub fn added_up_to(&self, id: StreamId) -> Option<u64> {
        if self.entries_added == 0 {
            return Some(0);
        }
        let first = self.log.first_id();
        if id == self.last_id || first.is_none() && id < self.last_id {
            return Some(self.entries_added);
        }
        let first = first.unwrap_or_default();
        let is_whole = self.max_deleted_id == StreamId::MIN || self.max_deleted_id < first;
        let before = self.entries_added.wrapping_sub(self.len() as u64);
        match id.cmp(&first) {
            _ if !is_whole || id > self.last_id => None,
            std::cmp::Ordering::Less => Some(before),
            std::cmp::Ordering::Equal => Some(before.wrapping_add(1)),
            std::cmp::Ordering::Greater => None,
        }
    }
}

impl Elements for Stream {
    /// Returns the number of pieces, as for a checkpoint, because these also contain everything
    /// besides entries.
    fn len(&self) -> usize {
        self.piece_count()
    }

    fn is_empty(&self) -> bool {
        false
    }

    fn encoding(&self) -> &'static str {
        "stream"
    }

    fn heap_bytes(&self) -> usize {
        let producers = self.producers().map_or(0, Producers::heap_bytes);
        let groups = self
            .body
            .groups
            .as_deref()
            .map_or(0, |it| size_of_val(it) + it.heap_bytes());
        size_of::<Body>() + self.body.log.heap_bytes() + groups + producers
    }

    fn least_bytes(&self) -> usize {
        let producers = self.producers().map_or(0, |it| it.name_bytes);
        self.body.log.entry_bytes()
            + self.body.totals.name_bytes
            + self.body.totals.parts
            + producers
    }

    fn representation(&self) -> u8 {
        REPRESENTATION
    }

    fn visit(&self, from: usize, count: usize, visit: &mut dyn FnMut(&[u8])) {
        self.write_pieces(from, count, visit);
    }

    fn pieces_at_once(&self) -> usize {
        16
    }
}

impl PartialEq for Stream {
    /// Whether both have the same content, history and nodes.
    fn eq(&self, other: &Self) -> bool {
        const STEP: usize = 256;
        let pieces = |stream: &Self, from| {
            let mut pieces = Vec::new();
            stream.write_pieces(from, STEP, &mut |piece| pieces.push(piece.to_vec()));
            pieces
        };
        let mut starts = (0..self.piece_count().max(other.piece_count())).step_by(STEP);
        starts.all(|from| pieces(self, from) == pieces(other, from))
    }
}

impl Eq for Stream {}

impl std::fmt::Debug for Stream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Stream")
            .field("len", &self.len())
            .field("last_id", &self.last_id())
            .finish_non_exhaustive()
    }
}
