//! Turns the records of one command, transaction or script into entries.
//!
//! *Invariant: the second number of an ID is one more than that of the entry before it,* whatever the
//! time. So a position and the oldest entry tell whether anything between them is gone.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use bailiwick_authority::policy::{FEED_DATABASE, Feed, Policies};
use bailiwick_authority::transactions::{Key, TransactionId};
use bailiwick_keyspace::stream::{EntryRange, Kept, References, Stream, Trim};
use bailiwick_keyspace::{Aggregate, Entry, NewValue, PageNeeds, StreamId};

use super::marks::{FLUSHES, START};
use super::trim;
use super::value::{NewState, NewStates};
use crate::author::Author;
use crate::commands::context::held;
use crate::commands::key_change::{KeyChange, class};
use crate::commands::pages::HELD_BYTES;
use crate::commands::{DamageWatch, WriteContext, effects};

/// Events by which a client gives the stream of a feed another history.
const REWRITES: [&str; 6] = [
    "xadd",
    "xsetid",
    "restore",
    "rename_to",
    "copy_to",
    "move_to",
];

/// An entry that is yet to get its ID.
struct FeedEntry<'a> {
    stream: Cow<'a, [u8]>,
    /// `None` for the last entry of a rule that is gone.
    feed: Option<Feed<'a>>,
    event: &'a str,
    /// `None` for a mark.
    key: Option<&'a [u8]>,
    database: usize,
    state: Option<NewState>,
}

/// Appends what was recorded since the last call, as one transaction.
pub(crate) fn append_changes(ctx: &mut WriteContext<'_>) {
    append_with(ctx, NewStates::new());
}

/// Like [`append_changes`], within a command that runs or commits several items. `across` is the name of
/// an item that may use other groups too. Keys without one of the `states` are described as they are now.
pub(crate) fn append_item(
    ctx: &mut WriteContext<'_>,
    across: Option<TransactionId>,
    states: NewStates,
) {
    let key_changes = &ctx.counters.key_changes;
    if !key_changes.is_feed_due() {
        return;
    }
    if let Some(id) = across {
        key_changes.note_transaction(id);
    }
    let selected = std::mem::replace(&mut ctx.database, FEED_DATABASE);
    effects::run_recording(ctx, |ctx| append_with(ctx, states));
    ctx.database = selected;
}

/// The keys whose states the entries for these changes are going to have, with their databases and the
/// limits for their values.
pub(crate) fn keys_to_describe(
    policies: &Policies,
    changes: &[KeyChange],
) -> BTreeMap<(usize, Key), usize> {
    let changes = changes.iter().filter(|it| it.is_for_feeds());
    let described = changes.filter_map(|change| {
        let max_bytes = Feed::of(policies, &change.key)?.rule.value_bytes?;
        Some(((change.database, change.key.clone()), max_bytes as usize))
    });
    described.collect()
}

fn append_with(ctx: &mut WriteContext<'_>, states: NewStates) {
    let (key_changes, policies) = (&ctx.counters.key_changes, ctx.authority.policies().clone());
    let (changes, across) = key_changes.take_for_feeds();
    let across = across.map(|it| it.to_string());
    let mut entries = Vec::from_iter(changes.iter().filter_map(|it| FeedEntry::of(&policies, it)));
    add_states(ctx, &mut entries, states);
    entries.sort_by(|a, b| a.stream.cmp(&b.stream));
    // A writer with NOLOOP does not know that it has changed the stream.
    let author = key_changes.set_author(Author::default());
    key_changes.hidden_from_feeds(|| {
        for entries in entries.chunk_by(|a, b| a.stream == b.stream) {
            append_to_stream(ctx, entries, across.as_deref());
        }
    });
    key_changes.set_author(author);
}

/// Returns a stream that a transaction across groups has prepared, with the entries that its feed has
/// added since. `None` if there are none.
pub(crate) fn catch_up(ctx: &WriteContext<'_>, prepared: &Entry) -> Option<Entry> {
    let key = prepared.key();
    Feed::of_stream(ctx.authority.policies(), ctx.database, key)?;
    let (old, present) = (
        held::<Stream>(prepared).ok()?,
        ctx.peek_object::<Stream>(key).ok()??,
    );
    let from = old.last_id().next().filter(|it| *it <= present.top_id())?;
    let mut stream = old.clone();
    present
        .entries()
        .visit(EntryRange::starting_at(from), |entry| {
            let owned = Vec::from_iter(entry.pairs().map(|it| (it.0.to_vec(), it.1.to_vec())));
            let pairs = Vec::from_iter(owned.iter().map(|it| (&it.0[..], &it.1[..])));
            stream.append(entry.id, &pairs, &ctx.keyspace.thresholds);
            true
        });
    // If the feed has trimmed beyond the prepared entries, they would hide the gap.
    stream.trim(Trim {
        kept: Kept::From(present.first_id()),
        whole_nodes: false,
        limit: 0,
    });
    let added = stream.entries_added().max(present.entries_added());
    stream.set_last_id(stream.last_id(), Some(added), None);
    let value = NewValue::Object(stream.into_object());
    Some(Entry::new(
        key,
        value,
        prepared.expires_at_ms(),
        prepared.stamp(),
    ))
}

impl<'a> FeedEntry<'a> {
    fn of(policies: &'a Policies, change: &'a KeyChange) -> Option<Self> {
        let (event, key, database) = (&*change.event.as_ref()?.1, &*change.key, change.database);
        if change.is_mark() {
            let feed = Feed::of_stream(policies, FEED_DATABASE, key);
            return Some(Self {
                database,
                ..Self::mark(key, feed, event)
            });
        }
        if let feed @ Some(_) = Feed::of_stream(policies, database, key) {
            return REWRITES
                .contains(&event)
                .then(|| Self::mark(key, feed, START));
        }
        let feed = Feed::of(policies, key)?;
        Some(Self {
            stream: feed.rule.stream_of(key),
            feed: Some(feed),
            event,
            key: Some(key),
            database,
            state: None,
        })
    }

    fn mark(stream: &'a [u8], feed: Option<Feed<'a>>, event: &'a str) -> Self {
        Self {
            stream: stream.into(),
            feed,
            event,
            key: None,
            database: FEED_DATABASE,
            state: None,
        }
    }

    fn fields<'f>(&'f self, [database, tx, left]: [&'f str; 3]) -> Vec<(&'f [u8], &'f [u8])> {
        let mut fields = Vec::<(&[u8], &[u8])>::with_capacity(8);
        fields.push((b"event", self.event.as_bytes()));
        fields.extend(self.key.map(|key| (&b"key"[..], key)));
        fields.push((b"db", database.as_bytes()));
        fields.push((b"tx", tx.as_bytes()));
        fields.push((b"left", left.as_bytes()));
        fields.extend(self.state.iter().flat_map(NewState::fields));
        fields
    }
}

/// Describes each key in the last of its entries, so that a script which changes a value many times
/// pays for one copy.
fn add_states(ctx: &WriteContext<'_>, entries: &mut [FeedEntry<'_>], mut known: NewStates) {
    let (mut described, is_single) = (BTreeSet::new(), entries.len() == 1);
    for entry in entries.iter_mut().rev() {
        if let Some((key, max_bytes)) = entry.key.zip(entry.feed.and_then(|it| it.rule.value_bytes))
            && (is_single || described.insert((entry.database, key)))
        {
            let (database, max_bytes) = (entry.database, max_bytes as usize);
            let earlier = (!known.is_empty()).then(|| known.remove(&(database, key.into())));
            entry.state = Some(match earlier.flatten() {
                // The rule may have changed since.
                Some(state) => state.within(max_bytes),
                None => NewState::of(ctx, ctx.keyspace.entry(database, key), max_bytes),
            });
        }
    }
}

fn append_to_stream(ctx: &mut WriteContext<'_>, entries: &[FeedEntry<'_>], across: Option<&str>) {
    let (name, feed) = (&*entries[0].stream, entries[0].feed);
    if !ctx.authority.may_append(name) {
        return;
    }
    // A client's value is not overwritten, nor is a damaged stream. Consumers get an error, and later
    // a new stream.
    let stored = || ctx.keyspace.get(ctx.database, name, ctx.now_ms);
    if (ctx
        .counters
        .damage
        .check(|| stored().map_or(Ok(()), Entry::load)))
    .is_err()
    {
        return;
    }
    let Ok(present) = ctx.peek_object::<Stream>(name) else {
        return;
    };
    let is_new = present.is_none_or(|it| it.entries_added() == 0);
    if is_new && feed.is_none() {
        return;
    }
    effects::delete_expired(ctx, name);
    if is_new && entries[0].event != START {
        append_transaction(ctx, &[FeedEntry::mark(name, feed, START)], None);
    }
    append_transaction(ctx, entries, across);
    // Redis replicas have flushed or swapped the stream with the rest.
    let flushes = entries
        .iter()
        .filter(|it| it.key.is_none() && FLUSHES.contains(&it.event));
    let databases = BTreeSet::from_iter(flushes.map(|it| it.database));
    if databases.contains(&FEED_DATABASE) {
        for database in databases {
            ctx.database = database;
            ctx.note_changes(1);
            effects::replaced(ctx, name);
        }
        ctx.database = FEED_DATABASE;
    }
}

fn append_transaction(ctx: &mut WriteContext<'_>, entries: &[FeedEntry<'_>], across: Option<&str>) {
    let (name, feed) = (&*entries[0].stream, entries[0].feed);
    let (thresholds, now_ms) = (ctx.keyspace.thresholds, ctx.now_ms);
    let (effects, damage) = (&ctx.counters.effects, &ctx.counters.damage);
    let appended = ctx.edit_or_create(name, |stream: &mut Stream| {
        let mut tx = across.map(Cow::Borrowed);
        for (entry, left) in entries.iter().zip((0..entries.len()).rev()) {
            let Some(id) = next_id(stream.last_id(), now_ms) else {
                break;
            };
            let tx = tx.get_or_insert_with(|| id.to_string().into());
            let [mut database, mut digits] = [itoa::Buffer::new(); 2];
            let fields = entry.fields([database.format(entry.database), tx, digits.format(left)]);
            stream.append(id, &fields, &thresholds);
            if effects.is_on() {
                let id = id.to_string();
                let mut words = vec![b"XADD", name, id.as_bytes()];
                words.extend(fields.iter().flat_map(|it| [it.0, it.1]));
                effects.push(FEED_DATABASE, &words);
            }
        }
        if trim_to_limits(stream, feed, entries.len(), damage) > 0 {
            trim::record_effect(effects, name, stream);
        }
        ((), 1)
    });
    appended.expect("the type was looked at");
    ctx.counters
        .key_changes
        .name_last(name, (class::STREAM, "xadd"));
}

/// Returns the number of removed entries. A trim that needs a damaged page is left out.
fn trim_to_limits(
    stream: &mut Stream,
    feed: Option<Feed<'_>>,
    added: usize,
    damage: &DamageWatch,
) -> u64 {
    let hold = |find: &dyn Fn(&mut PageNeeds)| {
        damage.check(|| {
            let mut needs = PageNeeds::reading(HELD_BYTES);
            find(&mut needs);
            needs.into_result()
        })
    };
    let trim = Trim {
        kept: Kept::Latest(feed.map_or(u64::MAX, |it| it.rule.max_len)),
        whole_nodes: true,
        limit: 0,
    };
    let held = hold(&|needs| _ = stream.need_trim(trim, References::Keep, 0, needs));
    let mut trimmed = held.map_or(0, |_held| stream.trim(trim));
    if let Some(bytes) = feed.and_then(|it| it.rule.max_bytes) {
        let held = hold(&|needs| stream.need_trim_to_bytes(bytes, needs));
        // A consumer that keeps up must be able to read even a large transaction.
        trimmed += held.map_or(0, |_held| stream.trim_to_bytes(bytes, added));
    }
    trimmed
}

/// `None` if a client has used up the IDs. They follow steady time, so that a stream that is created
/// again continues behind the positions of consumers, even if the clocks were set back.
fn next_id(last: StreamId, now_ms: i64) -> Option<StreamId> {
    // Consumers may have a position in a stream that was deleted in this millisecond.
    let ms = now_ms.max(0).unsigned_abs() + u64::from(last == StreamId::MIN);
    last.next().map(|next| StreamId {
        ms: next.ms.max(ms),
        ..next
    })
}
