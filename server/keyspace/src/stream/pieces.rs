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
use std::ops::Range;
use std::sync::Arc;

use bailiwick_tree::{Item, PageNeeds, PageStore, PagedTree};

use super::bytes::{SliceReader, put_id, put_number, put_signed, put_string};
use super::group::{Group, NOBODY, Pending, Slot};
use super::id_map::detached;
use super::node::StreamNode;
use super::{ProducerRecord, ProducersHead, REPRESENTATION, Stream, StreamId};
use crate::{Elements, Layout, Loader, Paged, Parts, Restore, Thresholds, TimeShift};

/// Number of pending entries in a piece.
const DELIVERIES: usize = 256;

/// Number of producers' records in a piece.
const RECORDS: usize = 256;

impl Stream {
    /// Number of pieces.
    pub(super) fn piece_count(&self) -> usize {
        self.piece_counts().iter().sum()
    }

    /// The numbers of pieces of the head, the nodes, the groups and the producers.
    fn piece_counts(&self) -> [usize; 4] {
        let groups = self
            .body
            .groups
            .as_ref()
            .map_or(0, |it| it.links.content_bytes());
        [
            1,
            self.node_count(),
            groups,
            self.record_count().div_ceil(RECORDS),
        ]
    }

    fn record_count(&self) -> usize {
        self.producers().map_or(0, |it| it.records.len())
    }

    /// Divides pieces among those four sections, and counts from the start of each.
    fn sections(&self, mut pieces: Range<usize>) -> [Range<usize>; 4] {
        self.piece_counts().map(|count| {
            let own = pieces.start.min(count)..pieces.end.min(count);
            pieces = pieces.start - own.start..pieces.end - own.end;
            own
        })
    }

    /// Calls `visit` with the groups that have these pieces, and with the numbers within each.
    fn visit_groups(
        &self,
        pieces: Range<usize>,
        mut visit: impl FnMut(&[u8], &Group, Range<usize>),
    ) {
        let Some(groups) = self.body.groups.as_ref().filter(|_| !pieces.is_empty()) else {
            return;
        };
        let (links, mut left) = (detached(&groups.links), pieces.len());
        let (first, mut from) = links.seek_content(pieces.start).expect("the piece exists");
        links.visit(first.spot().index..links.len(), false, &mut |_, link| {
            let count = left.min(link.content_bytes() - from);
            visit(link.key(), link.value(), from..from + count);
            (from, left) = (0, left - count);
            left > 0
        });
    }

    /// Adds the pages for [`Stream::write_pieces`].
    pub(super) fn need_written(&self, pieces: Range<usize>, needs: &mut PageNeeds) {
        let ([_, nodes, groups, records], map) = (self.sections(pieces), self.group_map());
        self.body.log.links.need_items(nodes, needs);
        let indexes = |piece| {
            map.links
                .span_of_content(piece)
                .map_or(0..0, |it| it.indexes())
        };
        if !groups.is_empty()
            && map.links.need_items(
                indexes(groups.start).start..indexes(groups.end - 1).end,
                needs,
            )
        {
            self.visit_groups(groups, |_, group, own| {
                if own.start == 0 || group.places.get().is_none() {
                    group.consumers.links.need_all(needs);
                }
                let ranks = own.start.saturating_sub(1) * DELIVERIES..(own.end - 1) * DELIVERIES;
                group.pending.tree().need_ranks(ranks, needs);
            });
        }
        if let Some(producers) = self.producers() {
            let ranks = records.start * RECORDS..records.end * RECORDS;
            producers.records.tree().need_ranks(ranks, needs);
        }
    }

    /// Calls `visit` with up to `count` pieces, starting at number `from`.
    pub(super) fn write_pieces(&self, from: usize, count: usize, visit: &mut dyn FnMut(&[u8])) {
        let mut piece = Vec::new();
        let [head, nodes, groups, records] = self.sections(from..from.saturating_add(count));
        let mut write = |write: &mut dyn FnMut(&mut Vec<u8>)| {
            piece.clear();
            write(&mut piece);
            visit(&piece);
        };
        if !head.is_empty() {
            write(&mut |out| self.put_head(out));
        }
        self.body.log.links.visit(nodes, false, &mut |_, link| {
            write(&mut |out| link.node.put(out));
            true
        });
        self.visit_groups(groups, |name, group, own| {
            let mut places = None;
            for number in own {
                write(&mut |out| match number {
                    0 => put_group(out, name, group),
                    piece => {
                        let places = places.get_or_insert_with(|| group.consumer_places());
                        put_deliveries(out, group, (piece - 1) * DELIVERIES, places);
                    }
                });
            }
        });
        if let Some(producers) = self.producers() {
            for number in records {
                let mut records = producers.records.skip(number * RECORDS).take(RECORDS);
                write(&mut |out| {
                    records
                        .by_ref()
                        .for_each(|(_, record)| record.0.put(TimeShift::ZERO, out));
                });
            }
        }
    }

    fn put_head(&self, out: &mut Vec<u8>) {
        put_id(out, self.body.last_id);
        put_id(out, self.body.max_deleted_id);
        put_number(out, self.body.entries_added);
        put_number(out, self.body.log.node_count() as u64);
        put_number(out, self.groups().len() as u64);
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
    groups: usize,
    records: usize,
    missing_record_pieces: usize,
    unfinished: Option<UnfinishedGroup>,
}

/// A group whose pending entries are being loaded.
struct UnfinishedGroup {
    name: Vec<u8>,
    /// The consumers, in the order of its first piece.
    slots: Vec<Slot>,
    pending: usize,
    missing_pieces: usize,
}

impl Loader for StreamLoader {
    type Value = Stream;

    fn new(representation: u8, layout: &Layout) -> Option<Self> {
        (representation == REPRESENTATION).then(|| Self {
            stream: Stream::default(),
            thresholds: layout.thresholds,
            nodes: None,
            groups: 0,
            records: 0,
            missing_record_pieces: 0,
            unfinished: None,
        })
    }

    fn add(&mut self, parts: &mut Parts<'_>) -> Option<()> {
        for piece in parts.by_ref() {
            self.add_piece(piece)?;
        }
        parts.is_done().then_some(())
    }

    fn heap_bytes(&self) -> usize {
        self.stream.heap_bytes()
    }

    fn spill(&mut self, store: &Arc<dyn PageStore>) -> io::Result<()> {
        self.stream.spill_all(store)
    }

    fn finish(self) -> Option<Stream> {
        let stream = &self.stream;
        let is_sound = self.is_complete()
            && stream.record_count() == self.records
            && stream.top_id() <= stream.last_id();
        is_sound.then_some(self.stream)
    }
}

impl Restore for Stream {
    fn restore(representation: u8, parts: &mut Parts<'_>, layout: &Layout) -> Option<Self> {
        let mut loader = StreamLoader::new(representation, layout)?;
        while !loader.is_complete() {
            loader.add_piece(parts.next()?)?;
        }
        loader.finish()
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
            let before = body.log.last_node_end();
            return (before < Some(node.first)).then(|| body.log.push(node));
        }
        let mut head = SliceReader::new(piece);
        body.last_id = head.id()?;
        body.max_deleted_id = head.id()?;
        body.entries_added = head.number()?;
        self.nodes = Some(head.size()?);
        self.groups = head.size()?;
        if !head.rest.is_empty() {
            body.producers.get_or_insert_default().head = ProducersHead::take(&mut head)?;
            self.records = head.size()?;
            self.missing_record_pieces = self.records.div_ceil(RECORDS);
        }
        head.rest.is_empty().then_some(())
    }

    fn is_complete(&self) -> bool {
        self.has_all_nodes()
            && self.stream.groups().len() == self.groups
            && self.unfinished.is_none()
            && self.missing_record_pieces == 0
    }

    /// Adds the next piece; `None` if it is invalid.
    fn add_piece(&mut self, piece: &[u8]) -> Option<()> {
        if !self.has_all_nodes() {
            self.add_head_or_node(piece)?;
        } else if let Some(rest) = &mut self.unfinished {
            rest.missing_pieces -= 1;
            self.stream.edit_group(&rest.name, |group, _| {
                take_deliveries(piece, &rest.slots, group)?;
                (rest.missing_pieces > 0 || group.pending_len() == rest.pending).then_some(())
            })??;
        } else if self.stream.groups().len() < self.groups {
            self.unfinished = Some(take_group(piece, &mut self.stream)?);
        } else {
            self.missing_record_pieces = self.missing_record_pieces.checked_sub(1)?;
            let (producers, mut piece) = (
                self.stream.body.producers.as_mut()?,
                SliceReader::new(piece),
            );
            while !piece.rest.is_empty() {
                producers.insert(ProducerRecord::take(&mut piece)?);
            }
        }
        self.unfinished.take_if(|it| it.missing_pieces == 0);
        Some(())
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

fn put_deliveries(out: &mut Vec<u8>, group: &Group, from: usize, places: &HashMap<Slot, u64>) {
    for (id, pending) in group.pending.skip(from).take(DELIVERIES) {
        put_id(out, id);
        put_number(out, places[&pending.consumer]);
        put_signed(out, pending.delivered_ms);
        put_number(out, pending.deliveries);
    }
}

fn take_group(piece: &[u8], stream: &mut Stream) -> Option<UnfinishedGroup> {
    let mut head = SliceReader::new(piece);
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
    (head.rest.is_empty() && stream.add_group(name, group)).then(|| UnfinishedGroup {
        name: name.to_vec(),
        slots,
        pending,
        missing_pieces: pending.div_ceil(DELIVERIES),
    })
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
