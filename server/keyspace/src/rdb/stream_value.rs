//! Conversion between streams of the keyspace and the plain form that is read and written.
//!
//! Nodes get new boundaries: when reading, as if the entries were added one by one; when writing,
//! after every hundred entries. Entries that no stream can have (with ID 0-0, or after the last
//! one) and duplicate names are rejected. So is a stream that would take too much memory: in a dump
//! the entries of a node share their field names, which may not be possible here.

use std::collections::{BTreeMap, BTreeSet};

use super::output::put_length;
use super::sink::Sink;
use super::stream::{self, Id};
use super::stream_producers::{self, RdbProducers};
use super::{ListpackForm, kind};
use crate::Thresholds;
use crate::stream::{EntryRange, Group, Pending, Producers, Stream, StreamEntry, StreamId};

/// Number of entries per written node.
const NODE_ENTRIES: usize = 100;

/// Maximum memory for the entries of a stream that is read, in bytes: eight times the size of the
/// largest dump.
const ENTRIES_MAX_BYTES: usize = 4 << 30;

/// Creates a stream for a keyspace with these thresholds; `None` if the stream is invalid.
#[must_use]
pub fn from_rdb(rdb: &stream::RdbStream, thresholds: &Thresholds) -> Option<Stream> {
    let mut value = Stream::default();
    let mut room = ENTRIES_MAX_BYTES;
    for entry in rdb.nodes.iter().flatten() {
        let id = id(entry.id);
        if id <= value.last_id() {
            return None;
        }
        let pairs = entry.fields.iter();
        let pairs: Vec<(&[u8], &[u8])> = pairs.map(|(name, field)| (&**name, &**field)).collect();
        let bytes = pairs.iter().map(|(name, field)| name.len() + field.len());
        room = room.checked_sub(bytes.sum())?;
        value.append(id, &pairs, thresholds);
    }
    if id(rdb.last_id) < value.top_id() {
        return None;
    }
    value.set_last_id(
        id(rdb.last_id),
        Some(rdb.entries_added),
        Some(id(rdb.max_deleted_id)),
    );
    for (name, group) in &rdb.groups {
        value.add_group(name, group_from_rdb(group)?);
    }
    if rdb.producers != RdbProducers::default() {
        let producers = value.producers_mut(thresholds);
        producers.set_limits(rdb.producers.head.limits);
        for record in &rdb.producers.records {
            room = room.checked_sub(record.producer.len() + record.message.len())?;
            producers.add(record.clone());
        }
        producers.head = rdb.producers.head;
    }
    Some(value)
}

fn group_from_rdb(rdb: &stream::RdbGroup) -> Option<Group> {
    let mut group = Group::new(id(rdb.last_id), rdb.entries_read);
    for (name, consumer) in &rdb.consumers {
        let slot = group.see_consumer(name, consumer.seen_at_ms);
        if let Some(active_ms) = consumer.active_at_ms {
            group.note_active(slot, active_ms);
        }
    }
    for at in &rdb.unowned {
        group.disown(id(*at), rdb.pending.get(at)?.deliveries);
    }
    let unowned: BTreeSet<_> = rdb.unowned.iter().collect();
    for (at, pending) in rdb.pending.iter().filter(|(at, _)| !unowned.contains(at)) {
        let pending = Pending {
            consumer: group.slot(&pending.consumer)?,
            delivered_ms: pending.delivered_at_ms,
            deliveries: pending.deliveries,
        };
        group.set_pending(id(*at), pending);
    }
    Some(group)
}

/// Whether a consumer last received an entry at another time than it was last seen.
pub(super) fn has_active_times(value: &Stream) -> bool {
    let mut consumers = value.groups().flat_map(|(_, group)| group.consumers());
    consumers.any(|consumer| consumer.active_ms != Some(consumer.seen_ms))
}

/// Writes the type and the stream with its producers and unowned entries. `with_active` asks for the
/// time when each consumer last received an entry.
pub(super) fn put_whole(
    value: &Stream,
    with_active: bool,
    form: ListpackForm,
    out: &mut impl Sink,
) {
    let version = if value.needs_newest_format() {
        5
    } else {
        2 + u8::from(with_active)
    };
    put(value, value.len(), version, form, out);
}

/// Writes the type, the first `len` entries and all consumer groups, with one node in its plain form
/// at a time. Entries that are left out can be appended with XADD.
pub(super) fn put(
    value: &Stream,
    len: usize,
    version: u8,
    form: ListpackForm,
    out: &mut impl Sink,
) {
    out.kind(match version {
        ..=2 => kind::STREAM_2,
        3 => kind::STREAM_3,
        4 => kind::STREAM_4,
        5.. => kind::STREAM_5,
    });
    put_length(len.div_ceil(NODE_ENTRIES) as u64, out.buffer());
    let (mut first, mut last) = (None, Id::default());
    let (mut node, mut left) = (Vec::new(), len);
    value.entries().visit(EntryRange::ALL, |entry| {
        if left == 0 {
            return false;
        }
        (last, left) = (rdb_id(entry.id), left - 1);
        first.get_or_insert(last);
        node.push(rdb_entry(entry));
        if node.len() == NODE_ENTRIES || left == 0 {
            stream::put_node(&node, form, out.buffer());
            node.clear();
        }
        true
    });
    let mut rest = without_nodes(value);
    if len < value.len() {
        rest.last_id = last;
        rest.max_deleted_id = Id::default();
    }
    stream::put_rest(&rest, (len, first), version, out.buffer());
    if version >= 4 {
        let none = Producers::default();
        stream_producers::put(value.producers().unwrap_or(&none), out.buffer());
    }
}

fn rdb_entry(entry: StreamEntry<'_>) -> stream::RdbStreamEntry {
    let pairs = entry.pairs();
    stream::RdbStreamEntry {
        id: rdb_id(entry.id),
        fields: pairs
            .map(|(name, field)| (name.to_vec().into(), field.to_vec().into()))
            .collect(),
    }
}

fn without_nodes(value: &Stream) -> stream::RdbStream {
    let groups = value.groups();
    stream::RdbStream {
        nodes: Vec::new(),
        producers: RdbProducers::default(),
        last_id: rdb_id(value.last_id()),
        max_deleted_id: rdb_id(value.max_deleted_id()),
        entries_added: value.entries_added(),
        groups: groups
            .map(|(name, group)| (name.to_vec(), group_to_rdb(group)))
            .collect(),
    }
}

fn group_to_rdb(group: &Group) -> stream::RdbGroup {
    let consumers = group.consumers().map(|consumer| {
        let rdb = stream::RdbConsumer {
            seen_at_ms: consumer.seen_ms,
            active_at_ms: consumer.active_ms,
        };
        (consumer.name().to_vec(), rdb)
    });
    let pending = group.pending_from(StreamId::MIN).map(|(id, pending)| {
        let rdb = stream::RdbPending {
            consumer: group.owner(pending).unwrap_or_default().to_vec(),
            delivered_at_ms: pending.shown_ms(),
            deliveries: pending.deliveries,
        };
        (rdb_id(id), rdb)
    });
    stream::RdbGroup {
        last_id: rdb_id(group.last_id),
        entries_read: group.entries_read,
        pending: pending.collect(),
        unowned: group.unowned_ids().map(rdb_id).collect(),
        consumers: consumers.collect::<BTreeMap<_, _>>(),
    }
}

fn id((ms, seq): Id) -> StreamId {
    StreamId { ms, seq }
}

fn rdb_id(id: StreamId) -> Id {
    (id.ms, id.seq)
}
