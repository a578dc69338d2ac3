//! Effects on streams and their consumer groups.
//!
//! Request and reply only tell which entries may have changed. What is sent about them comes from
//! the stream, so a word that merely looks like an ID does no harm.

use std::collections::BTreeSet;

use bailiwick_frame::Args;
use bailiwick_keyspace::rdb::stream_scripts;
use bailiwick_keyspace::stream::Group;
use bailiwick_keyspace::{Stream, StreamId};

use super::rules::{EffectRule, Executed};
use crate::commands::redis::stream::id;
use crate::commands::redis::stream::nack::NackRequest;
use crate::commands::{Command, WriteContext, is_option};

/// Maximum number of IDs in one request; servers limit the number of arguments.
const REQUEST_IDS: usize = 10_000;

/// Whether the request is an XREADGROUP whose consumer does not exist yet.
pub(super) fn adds_consumer(ctx: &WriteContext<'_>, command: &Command, args: Args<'_>) -> bool {
    matches!(command.effects, EffectRule::GroupRead)
        && reader(args).is_some_and(|(name, consumer)| {
            let keys = command.keys.indexes(args);
            keys.filter_map(|index| stream_at(ctx, args.arg(index))?.group(name))
                .any(|group| group.slot(consumer).is_none())
        })
}

impl Executed<'_> {
    /// XADD, with the ID that was chosen.
    pub(super) fn add(&self) {
        let (id_at, names_producer) = id_position(self.args);
        let fields = self.args.iter().skip(id_at + 1);
        self.send_with(&[b"XADD", self.args.arg(1)], self.replied().chain(fields));
        if names_producer {
            self.producers(self.replied().next());
        }
        self.trim();
    }

    /// The limits of the producers, and their records of one entry.
    pub(super) fn producers(&self, entry: Option<&[u8]>) {
        let key = self.args.arg(1);
        let id = ids_among(entry.into_iter()).pop_first().unwrap_or_default();
        if let Some(producers) = stream_at(self.ctx, key).and_then(Stream::producers) {
            let records = producers.records_from(id).take_while(|it| it.id == id);
            stream_scripts::for_producers(key, producers, records)
                .for_each(|script| self.send(&script.words()));
        }
    }

    /// XIDMPRECORD, whose entry may have any number of other records.
    pub(super) fn producer_record(&self) {
        let key = self.args.arg(1);
        if let Some(producers) = stream_at(self.ctx, key).and_then(Stream::producers) {
            let record = producers.record(self.args.arg(2), self.args.arg(3));
            stream_scripts::for_producers(key, producers, record.into_iter())
                .for_each(|script| self.send(&script.words()));
        }
    }

    pub(super) fn nack(&self) {
        let (key, name) = (self.args.arg(1), self.args.arg(2));
        let group = stream_at(self.ctx, key).and_then(|stream| stream.group(name));
        if let (Some(group), Ok(request)) = (group, NackRequest::parse(self.args)) {
            stream_scripts::for_unowned(key, name, group, request.ids.into_iter())
                .for_each(|script| self.send(&script.words()));
        }
    }

    /// A trim, with the length that was left, and what it did because of consumer groups.
    pub(super) fn trim(&self) {
        let (key, trimmed) = (self.args.arg(1), self.ctx.counters.effects.take_trim());
        let Some(stream) = stream_at(self.ctx, key).filter(|_| trimmed.count > 0) else {
            return;
        };
        for (name, ids) in &trimmed.released {
            self.send_ids(&[b"XACK", key, name], ids, &|_| true);
        }
        if !trimmed.holes.is_empty() {
            self.send_ids(&[b"XDEL", key], &trimmed.holes, &|_| true);
            // Unlike a trim, XDEL raises this ID. XSETID would ignore 0-0, and 0-1 does as well.
            let deleted = stream.max_deleted_id().max(StreamId { ms: 0, seq: 1 });
            let rest = format!("{} MAXDELETEDID {deleted}", stream.last_id());
            self.send_with(&[b"XSETID", key], words(&rest));
        }
        let len = stream.len().to_string();
        self.send(&[b"XTRIM", key, b"MAXLEN", len.as_bytes()]);
    }

    /// XGROUP. Servers differ in what they make of an ENTRIESREAD that is too high.
    pub(super) fn group(&self) {
        self.unchanged();
        if (5..self.args.len()).any(|at| is_option(self.args, at, "entriesread")) {
            self.position(self.args.arg(2), self.args.arg(3));
        }
    }

    /// XDELEX and XACKDEL, which older servers lack.
    pub(super) fn delete_entries(&self) {
        let (key, ids) = (self.args.arg(1), ids_among(self.args.iter().skip(2)));
        let Some(stream) = stream_at(self.ctx, key) else {
            return self.all_values();
        };
        let acknowledge = |(name, group): (&[u8], &Group)| {
            self.send_ids(&[b"XACK", key, name], &ids, &|id| {
                group.pending(id).is_none()
            });
        };
        let named = is_option(self.args, 0, "xackdel").then(|| self.args.arg(2));
        let mut options = 2 + usize::from(named.is_some())..self.args.len();
        if options.any(|at| is_option(self.args, at, "delref")) {
            stream.groups().for_each(acknowledge);
        } else if let Some(name) = named
            && let Some(group) = stream.group(name)
        {
            acknowledge((name, group));
        }
        self.send_ids(&[b"XDEL", key], &ids, &|id| !stream.has(id));
    }

    /// XCLAIM and XAUTOCLAIM, which also drop pending entries that have been deleted.
    pub(super) fn claim(&self) {
        let (key, name) = (self.args.arg(1), self.args.arg(2));
        let ids = ids_among(self.args.iter().skip(5).chain(self.replied()));
        self.deliveries(key, (name, self.args.arg(3)), &ids);
        if let Some(group) = stream_at(self.ctx, key).and_then(|stream| stream.group(name)) {
            self.send_ids(&[b"XACK", key, name], &ids, &|id| {
                group.pending(id).is_none()
            });
        }
    }

    pub(super) fn read_group(&self) {
        let (Some(reader), Some(_)) = (reader(self.args), self.keys().next()) else {
            return self.all_values();
        };
        let ids = ids_among(self.replied());
        for key in self.keys() {
            self.deliveries(key, reader, &ids);
        }
    }

    /// Sends a consumer, its pending entries among `ids`, and the position of its group.
    fn deliveries(&self, key: &[u8], (name, consumer): (&[u8], &[u8]), ids: &BTreeSet<StreamId>) {
        let found = stream_at(self.ctx, key).and_then(|stream| {
            let group = stream.group(name)?;
            Some((stream, group, group.slot(consumer)?))
        });
        let Some((stream, group, slot)) = found else {
            return;
        };
        self.send(&[b"XGROUP", b"CREATECONSUMER", key, name, consumer]);
        for &id in ids {
            // A claim of a deleted entry would drop it from the pending ones.
            if let Some(pending) = group.pending(id)
                && pending.consumer == slot
                && stream.has(id)
            {
                let time = self.visible_shift().time(pending.delivered_ms);
                let count = pending.deliveries;
                let rest = format!("0 {id} TIME {time} RETRYCOUNT {count} FORCE JUSTID");
                self.send_with(&[b"XCLAIM", key, name, consumer], words(&rest));
            }
        }
        self.position(key, name);
    }

    /// Sends how far a group has read.
    fn position(&self, key: &[u8], name: &[u8]) {
        let Some(group) = stream_at(self.ctx, key).and_then(|stream| stream.group(name)) else {
            return;
        };
        let read = group.entries_read.and_then(|read| i64::try_from(read).ok());
        let rest = format!("{} ENTRIESREAD {}", group.last_id, read.unwrap_or(-1));
        self.send_with(&[b"XGROUP", b"SETID", key, name], words(&rest));
    }

    fn send_ids<'i>(
        &self,
        head: &[&[u8]],
        ids: impl IntoIterator<Item = &'i StreamId>,
        is_meant: &dyn Fn(StreamId) -> bool,
    ) {
        let ids = ids.into_iter().filter(|&&id| is_meant(id));
        let ids: Vec<String> = ids.map(StreamId::to_string).collect();
        for ids in ids.chunks(REQUEST_IDS) {
            self.send_with(head, ids.iter().map(String::as_bytes));
        }
    }
}

fn stream_at<'c>(ctx: &'c WriteContext<'_>, key: &[u8]) -> Option<&'c Stream> {
    ctx.peek_object::<Stream>(key).ok().flatten()
}

fn words(text: &str) -> impl Iterator<Item = &[u8]> {
    text.split(' ').map(str::as_bytes)
}

fn ids_among<'w>(words: impl Iterator<Item = &'w [u8]>) -> BTreeSet<StreamId> {
    words.filter_map(|word| id::strict(word, 0).ok()).collect()
}

/// Returns the group and the consumer of an XREADGROUP. The last ones count.
fn reader(args: Args<'_>) -> Option<(&[u8], &[u8])> {
    let (mut at, mut found) = (1, None);
    while at < args.len() && !is_option(args, at, "streams") {
        if is_option(args, at, "group") {
            found = args.get(at + 1).zip(args.get(at + 2));
            at += 2;
        }
        at += 1;
    }
    found
}

/// Returns the index of the ID in a valid XADD, and whether an option names a producer.
fn id_position(args: Args<'_>) -> (usize, bool) {
    let (mut at, mut names_producer) = (2, false);
    let is_word = |word: &[u8]| word.first().is_some_and(u8::is_ascii_alphabetic);
    while args.get(at).is_some_and(is_word) {
        let is = |option| is_option(args, at, option);
        if is("maxlen") || is("minid") || is("limit") {
            at += 1 + usize::from(matches!(args.get(at + 1), Some(b"~" | b"=")));
        } else if is("idmp") || is("idmpauto") {
            at += 1 + usize::from(is("idmp"));
            names_producer = true;
        }
        at += 1;
    }
    (at, names_producer)
}
