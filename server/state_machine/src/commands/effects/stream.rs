//! Effects on streams and their consumer groups.
//!
//! Request and reply only tell which entries may have changed. What is sent about them comes from
//! the stream, so a word that merely looks like an ID does no harm.

use std::collections::BTreeSet;

use bailiwick_frame::Args;
use bailiwick_keyspace::{Stream, StreamId};

use super::rules::Executed;
use crate::commands::stream::id;
use crate::commands::{Command, WriteContext, is_option};

/// Whether the request is an XREADGROUP whose consumer does not exist yet.
pub(super) fn adds_consumer(ctx: &WriteContext<'_>, command: &Command, args: Args<'_>) -> bool {
    command.name == "xreadgroup"
        && reader(args).is_some_and(|(name, consumer)| {
            let keys = command.keys.indexes(args);
            keys.filter_map(|index| stream_at(ctx, args.arg(index))?.group(name))
                .any(|group| group.slot(consumer).is_none())
        })
}

impl Executed<'_> {
    /// XADD, with the ID that was chosen and the length that was left.
    pub(super) fn add(&self) {
        let (key, has_trimmed) = (self.args.arg(1), self.changes > 1);
        let (id_at, heeds_groups) = trim_options(self.args);
        let stream = stream_at(self.ctx, key).filter(|_| !(has_trimmed && heeds_groups));
        let Some(stream) = stream else {
            return self.all_values();
        };
        let rest = self.replied().chain(self.args.iter().skip(id_at + 1));
        if has_trimmed {
            let len = stream.len().to_string();
            self.send_with(&[b"XADD", key, b"MAXLEN", len.as_bytes()], rest);
        } else {
            self.send_with(&[b"XADD", key], rest);
        }
    }

    /// XTRIM, with the length that was left.
    pub(super) fn trim(&self) {
        let (key, (_, heeds_groups)) = (self.args.arg(1), trim_options(self.args));
        match stream_at(self.ctx, key).filter(|_| !heeds_groups) {
            Some(stream) => {
                self.send(&[
                    b"XTRIM",
                    key,
                    b"MAXLEN",
                    stream.len().to_string().as_bytes(),
                ]);
            }
            None => self.all_values(),
        }
    }

    /// XDELEX and XACKDEL, which older servers lack.
    pub(super) fn delete_entries(&self) {
        let (key, ids) = (self.args.arg(1), ids_among(self.args.iter().skip(2)));
        let Some(stream) = stream_at(self.ctx, key) else {
            return self.all_values();
        };
        for (name, group) in stream.groups() {
            self.send_ids(&[b"XACK", key, name], &ids, &|id| {
                group.pending(id).is_none()
            });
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
                let (time, count) = (pending.delivered_ms, pending.deliveries);
                let rest = format!("0 {id} TIME {time} RETRYCOUNT {count} FORCE JUSTID");
                self.send_with(&[b"XCLAIM", key, name, consumer], words(&rest));
            }
        }
        let read = group.entries_read.and_then(|read| i64::try_from(read).ok());
        let rest = format!("{} ENTRIESREAD {}", group.last_id, read.unwrap_or(-1));
        self.send_with(&[b"XGROUP", b"SETID", key, name], words(&rest));
    }

    fn send_ids(
        &self,
        head: &[&[u8]],
        ids: &BTreeSet<StreamId>,
        is_meant: &dyn Fn(StreamId) -> bool,
    ) {
        let ids = ids.iter().filter(|&&id| is_meant(id));
        let ids: Vec<String> = ids.map(StreamId::to_string).collect();
        if !ids.is_empty() {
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

/// Returns where the options of a valid XADD or XTRIM end, and whether one of them may involve
/// consumer groups.
fn trim_options(args: Args<'_>) -> (usize, bool) {
    let (mut at, mut heeds_groups) = (2, false);
    let is_word = |word: &[u8]| word.first().is_some_and(u8::is_ascii_alphabetic);
    while args.get(at).is_some_and(is_word) {
        let is = |option| is_option(args, at, option);
        if is("maxlen") || is("minid") || is("limit") {
            at += 1 + usize::from(matches!(args.get(at + 1), Some(b"~" | b"=")));
        } else {
            heeds_groups |= !is("nomkstream") && !is("keepref");
        }
        at += 1;
    }
    (at, heeds_groups)
}
