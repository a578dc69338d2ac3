//! [`FeedTrimmer`]: frees memory by trimming feeds, before keys are evicted or writes are refused.
//!
//! The largest streams are trimmed first, to a common size. Feeds always keep a small part of the
//! limit: a cache is permanently at its limit, and its consumers must still be able to keep up.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bailiwick_authority::policy::FEED_DATABASE;
use bailiwick_frame::RequestBuf;
use bailiwick_keyspace::stream::Stream;
use bailiwick_keyspace::{Aggregate, Entry, Object, ValueRef};
use bailiwick_replication::Feature;
use bailiwick_state_machine::state::State;
use parking_lot::Mutex;

use super::eviction::MAX_VICTIMS;

/// Feeds keep one part in this many of a limit. Trimming also frees at least that much, so that few
/// entries have to do it.
const RESERVE: u64 = 32;
/// After a search in vain, the next one waits a millisecond for every so many streams.
const STREAMS_PER_PAUSE_MS: usize = 16;
/// A stream whose trim has met damage is left alone for this long.
const DAMAGE_PAUSE_MS: i64 = 10_000;

/// A limit that is exceeded.
#[derive(Clone, Copy)]
pub(in crate::group) struct Excess<'a> {
    /// The prefix or child that has the limit; `None` for the node's `maxmemory`.
    pub(in crate::group) scope: Option<&'a [u8]>,
    pub(in crate::group) bytes: u64,
    /// This group's share of the limit.
    pub(in crate::group) share_bytes: u64,
}

/// The trimming of one stream.
#[derive(Clone)]
pub struct FeedTrim {
    pub(super) stream: Vec<u8>,
    kept_bytes: u64,
    pub(super) freed_bytes: u64,
}

/// Chooses the streams of one group to trim.
#[derive(Debug, Default)]
pub(in crate::group) struct FeedTrimmer {
    /// By the scope of an [`Excess`].
    pauses: Mutex<BTreeMap<Option<Vec<u8>>, SearchPause>>,
    /// By stream, the end of its pause.
    damaged: Mutex<BTreeMap<Vec<u8>, i64>>,
}

/// Follows a search in vain. It ends early if the feeds may have grown by enough to trim them.
#[derive(Debug)]
struct SearchPause {
    until_ms: i64,
    max_excess_bytes: u64,
}

/// The memory of a prefix in one group, without what trimming its feeds would free.
#[derive(Clone, Copy)]
pub struct TrimmedSize {
    pub bytes: u64,
    /// The time before which measuring again would take too much CPU time.
    pub valid_until_ns: u64,
}

impl TrimmedSize {
    /// `None` if the prefix has no feeds that can be trimmed.
    pub fn measure(state: &State, prefix: &[u8], limit_bytes: u64, now_ns: u64) -> Option<Self> {
        let account = state.keyspace.ledger.account(prefix)?;
        let share_bytes = limit_bytes / account.share_of(limit_bytes).groups;
        Self::of_scope(
            state,
            Some(prefix),
            account.usage.bytes,
            share_bytes,
            now_ns,
        )
    }

    /// The same for the scope of an [`Excess`] that takes `used_bytes`.
    pub(in crate::group) fn of_scope(
        state: &State,
        scope: Option<&[u8]>,
        used_bytes: u64,
        share_bytes: u64,
        now_ns: u64,
    ) -> Option<Self> {
        let prefix = scope.unwrap_or_default();
        if state.level.lacks(Feature::FEED_SIZES)
            || !state.authority.policies().has_feed_streams_under(prefix)
        {
            return None;
        }
        let names = state.authority.feed_streams_under(prefix);
        let sizes = names.iter().filter_map(|it| {
            trimmable_bytes(state.keyspace.entry(FEED_DATABASE, it)?, scope.is_some())
        });
        let reserve = share_bytes / RESERVE;
        let trimmable = sizes.sum::<u64>().saturating_sub(2 * reserve);
        Some(Self {
            bytes: used_bytes.saturating_sub(trimmable),
            valid_until_ns: now_ns + (names.len() / STREAMS_PER_PAUSE_MS) as u64 * 1_000_000,
        })
    }
}

impl FeedTrim {
    /// This trim for the limit of a prefix, with what it frees in a later state; `None` if nothing.
    pub(super) fn measured_in(&self, state: &State) -> Option<Self> {
        let bytes = trimmable_bytes(state.keyspace.entry(FEED_DATABASE, &self.stream)?, true)?;
        (bytes > self.kept_bytes).then(|| Self {
            freed_bytes: bytes - self.kept_bytes,
            ..self.clone()
        })
    }

    /// Whether applying it would stop the node. Blocks if the stream is on disk.
    fn meets_damage(&self, state: &State) -> bool {
        let entry = state.keyspace.entry(FEED_DATABASE, &self.stream);
        entry.map(Entry::detached).is_some_and(|entry| {
            let pages = entry.hold_pages(usize::MAX, &mut |needs| {
                if let Some(Object::Stream(stream)) = entry.resident_object() {
                    stream.need_trim_to_bytes(self.kept_bytes, needs);
                }
            });
            pages.is_err() || entry.load().is_err()
        })
    }

    pub(super) fn command(&self) -> RequestBuf {
        RequestBuf::of([
            &b"_TRIMFEED"[..],
            &self.stream,
            self.kept_bytes.to_string().as_bytes(),
        ])
    }
}

impl FeedTrimmer {
    /// Returns the trims that remove as much of the excess as feeds can, after those already `planned`.
    pub(in crate::group) fn plan(
        &self,
        state: &State,
        excess: Excess<'_>,
        planned: &[FeedTrim],
        now_ms: i64,
    ) -> Vec<FeedTrim> {
        let head = excess.scope.unwrap_or_default();
        if excess.bytes == 0
            || state.level.lacks(Feature::FEED_SIZES)
            || state.upstream.is_following()
            || !state.authority.policies().has_feed_streams_under(head)
        {
            return Vec::new();
        }
        let (mut pauses, scope) = (self.pauses.lock(), excess.scope.map(<[u8]>::to_vec));
        pauses.retain(|_, pause| now_ms < pause.until_ms);
        if pauses
            .get(&scope)
            .is_some_and(|it| excess.bytes <= it.max_excess_bytes)
        {
            return Vec::new();
        }
        pauses.remove(&scope);
        let names = state.authority.feed_streams_under(head);
        let pause_ms = (names.len() / STREAMS_PER_PAUSE_MS) as i64;
        let planned = BTreeMap::from_iter(planned.iter().map(|it| (&it.stream, it.kept_bytes)));
        let streams = names.into_iter().filter_map(|stream| {
            let entry = state.keyspace.get(FEED_DATABASE, &stream, now_ms)?;
            let bytes = trimmable_bytes(entry, scope.is_some())?;
            Some(FeedTrim {
                kept_bytes: planned.get(&stream).copied().unwrap_or(bytes),
                freed_bytes: 0,
                stream,
            })
        });
        let mut trims = trim_largest(streams.collect(), excess);
        if trims.is_empty() && pause_ms > 0 {
            let pause = SearchPause {
                until_ms: now_ms + pause_ms,
                max_excess_bytes: excess.bytes + excess.share_bytes / RESERVE / 2,
            };
            pauses.insert(scope, pause);
        }
        drop(pauses);
        self.damaged.lock().retain(|_, until_ms| now_ms < *until_ms);
        for trim in &trims {
            let is_known = self.damaged.lock().contains_key(&trim.stream);
            if !is_known && trim.meets_damage(state) {
                let until_ms = now_ms + DAMAGE_PAUSE_MS;
                self.damaged.lock().insert(trim.stream.clone(), until_ms);
            }
        }
        trims.retain(|it| !self.damaged.lock().contains_key(&it.stream));
        trims
    }
}

/// A stream on disk counts against the limit of a prefix, but not against that of the node.
fn trimmable_bytes(entry: &Entry, counts_disk: bool) -> Option<u64> {
    if let Some(cold) = entry.cold_value() {
        return (counts_disk && entry.type_name() == "stream").then(|| cold.locator().bytes.into());
    }
    // Its oldest entries are on disk, and the others can go there too.
    if entry.is_paged() && !counts_disk {
        return None;
    }
    match entry.value() {
        ValueRef::Object(object) => Stream::of(object).map(Stream::entry_bytes),
        ValueRef::Int(_) | ValueRef::String(_) => None,
    }
}

/// Takes trims that keep everything, and returns those that have to keep less.
fn trim_largest(mut trims: Vec<FeedTrim>, excess: Excess<'_>) -> Vec<FeedTrim> {
    let total: u64 = trims.iter().map(|it| it.kept_bytes).sum();
    let reserve = excess.share_bytes / RESERVE;
    if total <= 2 * reserve {
        return Vec::new();
    }
    let mut room = (total - reserve).saturating_sub(excess.bytes).max(reserve);
    trims.sort_by_key(|it| Reverse(it.kept_bytes));
    while let Some(smallest) = trims
        .last()
        .filter(|it| it.kept_bytes <= room / trims.len() as u64)
    {
        room -= smallest.kept_bytes;
        trims.pop();
    }
    let common_bytes = room / trims.len().max(1) as u64;
    trims.truncate(MAX_VICTIMS);
    for trim in &mut trims {
        (trim.kept_bytes, trim.freed_bytes) = (common_bytes, trim.kept_bytes - common_bytes);
    }
    trims
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kept(sizes: &[u64], bytes: u64) -> Vec<u64> {
        let streams = sizes.iter().map(|&kept_bytes| FeedTrim {
            stream: Vec::new(),
            kept_bytes,
            freed_bytes: 0,
        });
        let excess = Excess {
            scope: None,
            bytes,
            share_bytes: 100 * RESERVE,
        };
        trim_largest(streams.collect(), excess)
            .iter()
            .map(|it| it.kept_bytes)
            .collect()
    }

    #[test]
    fn the_largest_streams_are_trimmed_first_and_a_reserve_stays() {
        assert_eq!(kept(&[20, 2000, 1000], 100), [1800]);
        assert_eq!(kept(&[20, 2000, 1000], 1100), [900, 900]);
        assert_eq!(kept(&[20, 2000, 1000], 9000), [40, 40]);
        assert!(kept(&[20, 180], 9000).is_empty());
    }
}
