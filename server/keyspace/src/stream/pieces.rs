//! Encoding of a stream as a sequence of byte strings, for checkpoints, digests and transfers to
//! another group.
//!
//! ```text
//! pieces   = head | node * | (group | deliveries *) * | records *
//! head     = last ID | greatest deleted ID | entries added | nodes | groups
//!          | [duration | maximum records | records added | duplicates | top Unix time | records]
//! group    = name | last ID | entries read + 1, or 0 | pending | consumers
//!          | (name | seen i64 | 0, or 1 and active i64) *
//! deliveries = (ID | consumer | delivered i64 | deliveries) *
//! records  = (ID | producer | message | since) *
//! ```
//!
//! Nodes are encoded by `node`. Groups and consumers are in the order of their names, and a pending
//! entry refers to its consumer by its position in that order. All pieces of deliveries are full
//! except the last one of a group. So the bytes depend only on the content, not on how it grew.
//!
//! Only entries of level 8 create producers, which add the end of the head and the records, and
//! unowned entries, whose consumer is the position behind the last one.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;

use bailiwick_tree::PageStore;

use super::bytes::{SliceReader, put_id, put_number, put_signed, put_string};
use super::group::{Group, NOBODY, Pending, Slot};
use super::node::StreamNode;
use super::{ProducerRecord, Producers, ProducersHead, REPRESENTATION, Stream, StreamId};
use crate::{Elements, Layout, Loader, Paged, Parts, Restore, Thresholds, TimeShift};

/// Number of pending entries in a piece.
const DELIVERIES: usize = 256;

/// Number of producers' records in a piece.
const RECORDS: usize = 256;

impl Stream {
    /// Number of pieces.
    pub(super) fn piece_count(&self) -> usize {
        let records = self.producers().map_or(0, |it| it.records.len());
        1 + self.body.log.node_count() + self.body.totals.pieces + records.div_ceil(RECORDS)
    }

    /// Calls `visit` with up to `count` pieces, starting at number `from`.
    pub(super) fn write_pieces(&self, from: usize, count: usize, visit: &mut dyn FnMut(&[u8])) {
        let mut piece = Vec::new();
        let mut numbers = from..from.saturating_add(count).min(self.piece_count());
        let nodes = self.body.log.node_count();
        let mut write = |write: &mut dyn FnMut(&mut Vec<u8>)| {
            piece.clear();
            write(&mut piece);
            visit(&piece);
        };
        if numbers.start == 0 && numbers.next().is_some() {
            write(&mut |out| self.put_head(out));
        }
        let indexes = numbers.start.saturating_sub(1)..numbers.end.saturating_sub(1);
        self.body.log.links.visit(indexes, false, &mut |_, link| {
            write(&mut |out| link.node.put(out));
            true
        });
        let mut first = 1 + nodes;
        numbers.start = numbers.start.max(first);
        for (name, group) in self.groups() {
            if numbers.is_empty() {
                return;
            }
            let end = first + group_pieces(group);
            let mut places = None;
            while (first..end).contains(&numbers.start)
                && let Some(number) = numbers.next()
            {
                write(&mut |out| match number - first {
                    0 => put_group(out, name, group),
                    piece => {
                        let places = places.get_or_insert_with(|| consumer_places(group));
                        put_deliveries(out, group, (piece - 1) * DELIVERIES, places);
                    }
                });
            }
            first = end;
        }
        if let Some(producers) = self.producers() {
            for number in numbers {
                let mut records = producers
                    .records
                    .skip((number - first) * RECORDS)
                    .take(RECORDS);
                write(&mut |out| {
                    records
                        .by_ref()
                        .for_each(|(_, record)| record.put(TimeShift::ZERO, out));
                });
            }
        }
    }

    fn put_head(&self, out: &mut Vec<u8>) {
        put_id(out, self.body.last_id);
        put_id(out, self.body.max_deleted_id);
        put_number(out, self.body.entries_added);
        put_number(out, self.body.log.node_count() as u64);
        put_number(out, self.body.groups.len() as u64);
        if let Some(producers) = self.producers() {
            producers.head.put(out);
            put_number(out, producers.records.len() as u64);
        }
    }
}

/// Restores a stream from its pieces.
pub struct StreamLoader {
    stream: Stream,
    thresholds: Thresholds,
    /// The number of nodes; `None` before the head.
    nodes: Option<usize>,
    /// The part of the head about groups and producers.
    head_rest: Vec<u8>,
    /// The pieces behind the nodes. They are smaller than what they become, which stays in memory.
    tail: Vec<u8>,
}

impl Loader for StreamLoader {
    type Value = Stream;

    fn new(representation: u8, layout: &Layout) -> Option<Self> {
        (representation == REPRESENTATION).then(|| Self {
            stream: Stream::default(),
            thresholds: layout.thresholds,
            nodes: None,
            head_rest: Vec::new(),
            tail: Vec::new(),
        })
    }

    fn add(&mut self, parts: &mut Parts<'_>) -> Option<()> {
        for piece in parts.by_ref() {
            match self.has_all_nodes() {
                true => put_string(&mut self.tail, piece),
                false => self.add_head_or_node(piece)?,
            }
        }
        parts.is_done().then_some(())
    }

    fn heap_bytes(&self) -> usize {
        self.stream.heap_bytes() + self.tail.capacity()
    }

    fn spill(&mut self, store: &Arc<dyn PageStore>) -> io::Result<()> {
        self.stream.spill_all(store)
    }

    fn finish(mut self) -> Option<Stream> {
        let tail = std::mem::take(&mut self.tail);
        let mut pieces = Parts::new(&tail);
        self.finish_with(&mut pieces).filter(|_| pieces.is_done())
    }
}

impl Restore for Stream {
    fn restore(representation: u8, parts: &mut Parts<'_>, layout: &Layout) -> Option<Self> {
        StreamLoader::new(representation, layout)?.finish_with(parts)
    }
}

impl StreamLoader {
    fn has_all_nodes(&self) -> bool {
        self.nodes == Some(self.stream.node_count())
    }

    fn add_head_or_node(&mut self, piece: &[u8]) -> Option<()> {
        let body = &mut *self.stream.body;
        if self.nodes.is_some() {
            let node = StreamNode::take(piece, &self.thresholds)?;
            let before = body.log.links.last().map(|link| link.node.last);
            return (before < Some(node.first)).then(|| body.log.push(node));
        }
        let mut head = SliceReader::new(piece);
        body.last_id = head.id()?;
        body.max_deleted_id = head.id()?;
        body.entries_added = head.number()?;
        self.nodes = Some(head.size()?);
        self.head_rest = head.rest.to_vec();
        Some(())
    }

    /// Takes the missing pieces; `None` if they are invalid.
    fn finish_with(mut self, pieces: &mut Parts<'_>) -> Option<Stream> {
        while !self.has_all_nodes() {
            self.add_head_or_node(pieces.next()?)?;
        }
        let (mut stream, mut head) = (self.stream, SliceReader::new(&self.head_rest));
        for _ in 0..head.number()? {
            let (name, group) = take_group(pieces)?;
            if !stream.add_group(name, group) {
                return None;
            }
        }
        if !head.rest.is_empty() {
            stream.body.producers = Some(take_producers(&mut head, pieces)?);
        }
        let is_sound = head.rest.is_empty() && stream.top_id() <= stream.last_id();
        is_sound.then_some(stream)
    }
}

pub(super) fn group_pieces(group: &Group) -> usize {
    1 + group.pending_len().div_ceil(DELIVERIES)
}

fn put_group(out: &mut Vec<u8>, name: &[u8], group: &Group) {
    put_string(out, name);
    put_id(out, group.last_id);
    put_number(
        out,
        group.entries_read.map_or(0, |read| read.wrapping_add(1)),
    );
    put_number(out, group.pending_len() as u64);
    put_number(out, group.consumer_count() as u64);
    for consumer in group.consumers() {
        put_string(out, consumer.name());
        put_signed(out, consumer.seen_ms);
        put_number(out, u64::from(consumer.active_ms.is_some()));
        if let Some(active_ms) = consumer.active_ms {
            put_signed(out, active_ms);
        }
    }
}

/// Returns the position of each consumer in the order of names.
fn consumer_places(group: &Group) -> HashMap<Slot, u64> {
    let slots = group
        .consumers()
        .map(|consumer| group.slot(consumer.name()));
    slots.flatten().chain([NOBODY]).zip(0..).collect()
}

fn put_deliveries(out: &mut Vec<u8>, group: &Group, from: usize, places: &HashMap<Slot, u64>) {
    for (id, pending) in group.pending_map().skip(from).take(DELIVERIES) {
        put_id(out, id);
        put_number(out, places[&pending.consumer]);
        put_signed(out, pending.delivered_ms);
        put_number(out, pending.deliveries);
    }
}

fn take_group<'a>(pieces: &mut Parts<'a>) -> Option<(&'a [u8], Group)> {
    let mut head = SliceReader::new(pieces.next()?);
    let name = head.string()?;
    let last_id = head.id()?;
    let mut group = Group::new(last_id, head.number()?.checked_sub(1));
    let pending = head.size()?;
    let mut slots = Vec::new();
    for _ in 0..head.number()? {
        let consumer = head.string()?;
        let seen_ms = head.signed()?;
        let active_ms = match head.number()? {
            0 => None,
            1 => Some(head.signed()?),
            _ => return None,
        };
        slots.push(group.restore_consumer(consumer, seen_ms, active_ms)?);
    }
    slots.push(NOBODY);
    for _ in 0..pending.div_ceil(DELIVERIES) {
        take_deliveries(pieces.next()?, &slots, &mut group)?;
    }
    (head.rest.is_empty() && group.pending_len() == pending).then_some((name, group))
}

fn take_deliveries(piece: &[u8], slots: &[Slot], group: &mut Group) -> Option<()> {
    let mut reader = SliceReader::new(piece);
    while !reader.rest.is_empty() {
        let id: StreamId = reader.id()?;
        let pending = Pending {
            consumer: *slots.get(reader.size()?)?,
            delivered_ms: reader.signed()?,
            deliveries: reader.number()?,
        };
        group.set_pending(id, pending);
    }
    Some(())
}

fn take_producers(head: &mut SliceReader<'_>, pieces: &mut Parts<'_>) -> Option<Box<Producers>> {
    let mut producers = Box::<Producers>::default();
    producers.head = ProducersHead::take(head)?;
    let records = head.size()?;
    for _ in 0..records.div_ceil(RECORDS) {
        let mut piece = SliceReader::new(pieces.next()?);
        while !piece.rest.is_empty() {
            producers.insert(ProducerRecord::take(&mut piece)?);
        }
    }
    (producers.records.len() == records).then_some(producers)
}
