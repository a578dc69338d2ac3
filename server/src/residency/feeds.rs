//! [`FeedLeftover`]: entries of feeds that still have the data that a purge is to erase.
//!
//! A purge reports them instead of trimming the stream, because consumers may not have read about the
//! deletion yet. Entries are recognised by their fields, since a stream outlasts its rule.

use std::collections::{BTreeMap, HashSet};

use bailiwick_authority::policy::{FEED_DATABASE, Feed};
use bailiwick_group::group::Group;
use bailiwick_keyspace::stream::{EntryRange, Stream, StreamEntry};
use bailiwick_keyspace::{Aggregate, Entry, SegmentCursor, StreamId, ValueRef};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Maximum number of streams that are reported.
pub(super) const LEFTOVERS_MAX: usize = 16;

/// A stream with former values or deleted keys.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct FeedLeftover {
    /// Its escaped name.
    pub(super) stream: String,
    /// The lowest ID that may stay.
    pub(super) min_id: String,
}

/// What an entry of a feed says.
struct FedChange {
    /// `None` for a mark.
    key: Option<Vec<u8>>,
    database: usize,
    has_value: bool,
}

/// Searches the streams of a group for leftovers of the keys that begin with `head`. Blocks.
///
/// # Errors
/// A stream cannot be read from disk.
pub(super) fn leftovers(group: &Group, head: &[u8]) -> Result<Vec<FeedLeftover>, String> {
    let mut found = BTreeMap::new();
    let mut search = |entry: &Entry| -> Result<(), String> {
        let name = entry.key().escape_ascii().to_string();
        if found.len() == LEFTOVERS_MAX || found.contains_key(&name) {
            return Ok(());
        }
        let entry = entry
            .read_once()
            .and_then(|it| it.verify().map(|()| it))
            .map_err(|_| format!("stream '{name}' cannot be read"))?;
        if let ValueRef::Object(object) = entry.value()
            && let Some(stream) = Stream::of(object)
            && let Some(last) = last_leftover(group, entry.key(), stream, head)
        {
            found.insert(name, last.next().unwrap_or(last).to_string());
        }
        Ok(())
    };
    // The walk below can miss a key that changes its place meanwhile.
    let names = group.state().authority.feed_streams_under(b"");
    for name in names {
        let entry = group.state().keyspace.entry(FEED_DATABASE, &name).cloned();
        entry.iter().try_for_each(&mut search)?;
    }
    let mut cursor = SegmentCursor::default();
    while let Some(streams) = next_streams(group, &mut cursor) {
        streams.iter().try_for_each(&mut search)?;
    }
    Ok(found
        .into_iter()
        .map(|(stream, min_id)| FeedLeftover { stream, min_id })
        .collect())
}

/// Returns the streams of the next segment, so that they can be searched without the lock.
fn next_streams(group: &Group, cursor: &mut SegmentCursor) -> Option<Vec<Entry>> {
    let state = group.state();
    let segment = state.keyspace.next_segment(cursor)?;
    let is_stream = |entry: &Entry| entry.type_name() == "stream";
    let cold = segment
        .cold_keys()
        .into_iter()
        .flat_map(|it| it.stubs())
        .filter(is_stream);
    Some(
        segment
            .resident()
            .filter(|it| is_stream(it))
            .cloned()
            .chain(cold)
            .collect(),
    )
}

fn last_leftover(group: &Group, name: &[u8], stream: &Stream, head: &[u8]) -> Option<StreamId> {
    let policies = group.state().authority.policies().clone();
    let (mut changed_later, mut has_later_mark) = (HashSet::new(), false);
    let mut leftover = |entry: StreamEntry<'_>| {
        let change = FedChange::of(entry)?;
        has_later_mark |= change.key.is_none();
        let key = change.key.filter(|it| it.starts_with(head))?;
        let exists = || {
            let state = group.state();
            change.database < state.keyspace.databases()
                && state
                    .keyspace
                    .get(change.database, &key, group.time_ms(&state))
                    .is_some()
        };
        let is_latest = changed_later.insert(xxh3_64_with_seed(&key, change.database as u64))
            && !has_later_mark
            && Feed::of(&policies, &key).is_some_and(|it| *it.rule.stream_of(&key) == *name);
        let is_leftover = match change.has_value {
            true => !is_latest || !exists(),
            // A prefix that is purged after a move keeps its own feed, with the names in it.
            false => !name.starts_with(head) && !exists(),
        };
        is_leftover.then_some(entry.id)
    };
    let mut found = None;
    stream.entries().visit(EntryRange::ALL_REVERSED, |entry| {
        found = leftover(entry);
        found.is_none()
    });
    found
}

impl FedChange {
    /// `None` if no feed has written the entry.
    fn of(entry: StreamEntry<'_>) -> Option<Self> {
        let mut pairs = entry
            .pairs()
            .map(|(name, value)| (name.to_vec(), value))
            .peekable();
        let mut take = |name: &str| Some(pairs.next_if(|it| it.0 == name.as_bytes())?.1.to_vec());
        take("event")?;
        let key = take("key");
        let database = String::from_utf8(take("db")?).ok()?.parse().ok()?;
        take("tx").and(take("left"))?;
        let has_value = pairs.any(|it| it.0 == b"value" || it.0 == b"dump");
        Some(Self {
            key,
            database,
            has_value,
        })
    }
}
