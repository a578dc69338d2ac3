//! The size of a reply before its command has run, so that a node can make room for it, or refuse a
//! write whose reply it would drop.
//!
//! Nothing here reads the disk. Sizes differ between replicas, so no logged command may use them.

use std::collections::BTreeMap;
use std::ops::Range;

use bailiwick_frame::Args;
use bailiwick_ids::Level;
use bailiwick_keyspace::{
    Elements, Entry, Keyspace, Object, ObjectRef, Stream, StreamId, ValueRef, list,
};

use super::pages::counted_fields;
use super::parse::integer;
use super::pop::Pop;
use super::redis::list::{outermost, span};
use super::redis::stream::read::ReadRequest;
use super::{Command, Group, Keys, Returns, is_option};

/// Room for the header of an element, and for a score or an ID.
const FRAMING_BYTES: usize = 64;
/// The shortest header and end of an element.
const LEAST_FRAMING_BYTES: usize = 6;
/// Size from which one average element is worth measuring.
const MEASURED_BYTES: usize = 1024;
/// Limit of a guess about a reply of many elements.
const GUESSED_BYTES: usize = 4 << 20;

/// What one key adds to a reply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplySize {
    /// An estimate, which is at least `least_bytes`.
    pub likely_bytes: usize,
    /// The reply is no shorter, unless the value changes first. Named fields of a paged hash count
    /// with the average size, since a refusal is better than a lost reply.
    pub least_bytes: usize,
    /// Number of elements that the command pops from the key. If there are any, it uses no later key.
    pub popped: usize,
}

/// Estimates the replies of consecutive requests from the values before the first one.
#[derive(Default)]
pub struct ReplyTally<'a> {
    /// The number of elements that earlier requests pop from each key; `None` if they change it in
    /// another way.
    popped: BTreeMap<&'a [u8], Option<usize>>,
    /// True if an earlier request may have changed any key.
    has_changed_any: bool,
}

/// Whether this is a write whose reply has stored data, and so may be of any length. From level 9
/// the result is part of how entries execute.
#[must_use]
#[inline]
pub fn returns_data(command: &Command, args: Args<'_>) -> bool {
    command.is_write()
        && !matches!(
            command.returns_for(args),
            Returns::Short | Returns::Carried | Returns::Delivered
        )
}

impl<'a> ReplyTally<'a> {
    /// Returns what a key with this entry adds to the reply of the next request.
    pub fn add(
        &mut self,
        (key, entry): (&'a [u8], &Entry),
        command: &Command,
        args: Args<'_>,
        now_ms: i64,
    ) -> ReplySize {
        if entry.is_expired(now_ms) {
            return ReplySize::default();
        }
        let popped = self.popped.get(key).copied().unwrap_or(Some(0));
        let mut size = reply_size(entry, command, args, popped.unwrap_or(0));
        if popped.is_none() || self.has_changed_any {
            size.least_bytes = 0;
        }
        if size.popped > 0 {
            self.popped.insert(key, popped.map(|it| it + size.popped));
        }
        size
    }

    /// Notes the keys of a step, whose present values say nothing certain about later steps.
    pub fn note_changes(&mut self, command: &Command, args: Args<'a>) {
        if !command.is_write() {
            return;
        }
        self.has_changed_any |= command.runs_script() || command.keys == Keys::None;
        let is_pop = returns_data(command, args);
        for key in command.keys.indexes(args).filter_map(|at| args.get(at)) {
            let popped = self.popped.entry(key).or_insert(None);
            *popped = popped.filter(|_| is_pop);
        }
    }
}

/// Returns what a key with this entry adds to the reply of a request, after earlier requests have
/// popped so many of its elements.
fn reply_size(entry: &Entry, command: &Command, args: Args<'_>, popped: usize) -> ReplySize {
    let returns = command.returns_for(args);
    let entry = match entry.cold_value().map(|it| (it.outcome(), it.locator())) {
        _ if returns == Returns::Short => return ReplySize::default(),
        None => entry,
        Some((Some(Ok(loaded)), _)) => loaded,
        Some((_, locator)) => {
            let bytes = locator.bytes as usize;
            let is_whole = entry.type_name() == "string" && returns == Returns::String;
            let value_bytes = bytes.saturating_sub(entry.key().len() + FRAMING_BYTES);
            return ReplySize {
                least_bytes: usize::from(is_whole) * value_bytes,
                ..ReplySize::guess(bytes)
            };
        }
    };
    let value = entry.value();
    let Some(elements) = value.elements() else {
        return string_size(entry, returns);
    };
    let (len, whole_bytes) = (elements.len(), entry.loaded_bytes());
    let each_bytes = whole_bytes / len.max(1);
    if let Some(pop) = Pop::of(command, args) {
        return match (pop.of, entry.type_name()) {
            (Group::List, "list") | (Group::Set, "set") | (Group::SortedSet, "zset") => {
                pop.size(entry, elements, popped)
            }
            _ => ReplySize::default(),
        };
    }
    if whole_bytes >= GUESSED_BYTES
        && let Some(bytes) = selected_bytes(entry, returns, args, each_bytes)
    {
        return ReplySize::at_least(bytes);
    }
    let number = |at| integer(args.get(at)?).ok();
    let count = match returns {
        Returns::Range if entry.type_name() == "list" => {
            let (start, count) = span(number(2).unwrap_or(0), number(3).unwrap_or(0), len);
            return size_of_ranks(entry, elements, start..start + count, each_bytes);
        }
        Returns::All if whole_bytes >= GUESSED_BYTES => {
            return size_of_ranks(entry, elements, 0..len, each_bytes);
        }
        Returns::All | Returns::Whole => return ReplySize::guess(whole_bytes),
        // One element of a document or a sketch may be all of it.
        _ if !matches!(
            entry.type_name(),
            "list" | "set" | "zset" | "hash" | "stream"
        ) =>
        {
            return ReplySize::guess(whole_bytes.min(GUESSED_BYTES));
        }
        Returns::Named => args.len() - 2,
        Returns::Fields => counted_fields(args, 1).count(),
        _ => (1..args.len())
            .find(|at| is_option(args, *at, "count"))
            .and_then(|at| usize::try_from(number(at + 1)?).ok())
            .unwrap_or(1),
    };
    let bytes = each_bytes * count.min(len);
    ReplySize::guess(bytes.min(GUESSED_BYTES).max(each_bytes))
}

/// Returns a low estimate for the reply of a pop with a count, if its value has pages.
#[must_use]
pub fn popped_bytes(
    keyspace: &Keyspace,
    database: usize,
    command: &Command,
    args: Args<'_>,
    now_ms: impl Fn() -> i64,
) -> Option<usize> {
    Pop::of(command, args).filter(|it| it.count > 1)?;
    let mut keys = command.keys.indexes(args);
    let entry = keys.find_map(|at| {
        let entry = keyspace.entry(database, args.get(at)?);
        entry.filter(|it| !it.is_expired(now_ms()))
    });
    let size = reply_size(entry.filter(|it| it.is_paged())?, command, args, 0);
    Some(size.least_bytes).filter(|it| *it > 0)
}

impl ReplySize {
    fn guess(likely_bytes: usize) -> Self {
        Self {
            likely_bytes: likely_bytes + FRAMING_BYTES,
            ..Self::default()
        }
    }

    fn at_least(least_bytes: usize) -> Self {
        Self {
            least_bytes,
            ..Self::guess(least_bytes)
        }
    }
}

/// Returns the size of the fields or new stream entries that a request names; `None` for other
/// requests, and for streams with pages. Fields on disk are taken to be of average size.
fn selected_bytes(
    entry: &Entry,
    returns: Returns,
    args: Args<'_>,
    each_bytes: usize,
) -> Option<usize> {
    let ValueRef::Object(object) = entry.value() else {
        return None;
    };
    let names = match returns {
        Returns::Named => Vec::from_iter(args.iter().skip(2)),
        _ => Vec::from_iter(counted_fields(args, 1)),
    };
    match (returns, object) {
        (Returns::Named | Returns::Fields, ObjectRef::Hash(hash)) => Some(match entry.is_paged() {
            true => each_bytes * names.len().min(entry.value().elements()?.len()),
            false => names
                .iter()
                .filter_map(|it| Some(hash.head(it)?.value_len))
                .sum(),
        }),
        (Returns::NewEntries, ObjectRef::Stream(stream)) if !entry.is_paged() => {
            undelivered_bytes(entry.key(), stream, args)
        }
        _ => None,
    }
}

/// Returns the size of the new entries that an XREADGROUP gets from a stream in memory.
fn undelivered_bytes(key: &[u8], stream: &Stream, args: Args<'_>) -> Option<usize> {
    let request = ReadRequest::parse(args, true, 0, Level::CURRENT).ok()?;
    request.streams().find(|it| *it == (key, b">"))?;
    let last_id = stream.group(request.group?.0)?.last_id;
    let count = usize::try_from(request.count).ok().filter(|it| *it > 0);
    let entries = stream.range(last_id, StreamId::MAX);
    let entries = entries.filter(|it| it.id > last_id);
    let pairs = (entries.take(count.unwrap_or(usize::MAX))).flat_map(|it| it.pairs());
    let parts = pairs.flat_map(<[_; 2]>::from);
    Some(
        parts
            .map(|it| it.with_bytes(<[u8]>::len) + LEAST_FRAMING_BYTES)
            .sum(),
    )
}

fn string_size(entry: &Entry, returns: Returns) -> ReplySize {
    let bytes = match entry.value() {
        ValueRef::Object(it) => it.as_string().map_or(0, |it| it.len()),
        ValueRef::String(it) => it.len(),
        ValueRef::Int(_) => 0,
    };
    match returns {
        Returns::String => ReplySize::at_least(bytes),
        Returns::Script | Returns::Whole => ReplySize::guess(bytes),
        _ => ReplySize::default(),
    }
}

/// Returns the size of these elements of a value, whose average element has `each_bytes`.
fn size_of_ranks(
    entry: &Entry,
    elements: &dyn Elements,
    ranks: Range<usize>,
    each_bytes: usize,
) -> ReplySize {
    let (count, mut least_bytes) = (ranks.len(), 0);
    let mut likely_bytes = count * each_bytes;
    if entry.is_paged() {
        // The last tree of a sorted set is that by score.
        let value = entry.resident_object().and_then(Object::paged);
        value.into_iter().for_each(|value| {
            value.trees(&mut |tree| least_bytes = tree.content_within(ranks.clone()));
        });
        likely_bytes = likely_bytes.max(least_bytes);
    } else if count > 0 && (count > 1 || each_bytes >= MEASURED_BYTES) {
        elements.visit(ranks.start, count, &mut |part| least_bytes += part.len());
        likely_bytes = least_bytes;
        least_bytes += count * LEAST_FRAMING_BYTES;
    }
    ReplySize {
        least_bytes,
        ..ReplySize::guess(likely_bytes + count * FRAMING_BYTES)
    }
}

impl Pop {
    /// Returns the size of its elements, after so many others have been popped from the same end.
    fn size(&self, entry: &Entry, elements: &dyn Elements, popped: usize) -> ReplySize {
        let len = elements.len();
        let size_of =
            |ranks| size_of_ranks(entry, elements, ranks, entry.loaded_bytes() / len.max(1));
        let left = match self.from {
            list::End::Front => popped.min(len)..len,
            list::End::Back => 0..len.saturating_sub(popped),
        };
        let ranks = outermost(left, self.from, self.count);
        let mut size = ReplySize {
            popped: ranks.len(),
            ..size_of(ranks)
        };
        if entry.is_paged() {
            // Only whole spans are known, so short pops add up only as one range.
            let first = |count| size_of(outermost(0..len, self.from, count as u64)).least_bytes;
            size.least_bytes = first(popped + size.popped).saturating_sub(first(popped));
            size.likely_bytes = size.likely_bytes.max(size.least_bytes);
        }
        size
    }
}
