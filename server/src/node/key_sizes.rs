//! The numbers of keys by type and size, for `INFO keysizes`.
//!
//! Writes keep no such count, so that they pay nothing for it. The keys of this node's groups are
//! walked when somebody asks, a few hundred under each lock. Exporters ask for all of INFO again and
//! again; they get the last count, which is renewed in the background.
//!
//! Invariant: at most one such renewal runs, and they take at most a hundredth of the time.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use bailiwick_group::group::Group;
use bailiwick_keyspace::{Elements, Entry, ObjectRef, ValueRef};
use bailiwick_runtime::ThreadPool;
use bailiwick_state_machine::commands::StringRef;
use parking_lot::Mutex;

/// Number of keys that are counted under one lock. So few are counted for every request.
const STEP_KEYS: usize = 500;

/// Pause after a count in the background, as a multiple of its duration.
const PAUSE_FACTOR: u32 = 100;

/// The kinds of values in Redis's order, with the names of their fields.
const FIELDS: [&str; 5] = [
    "strings_sizes",
    "lists_items",
    "sets_items",
    "zsets_items",
    "hashes_items",
];

/// Numbers of keys by database and kind of value, and by size: 0 or a power of two.
#[derive(Clone, Debug, Default)]
pub struct SizeCounts(BTreeMap<(usize, usize), BTreeMap<usize, u64>>);

impl SizeCounts {
    /// Counts the keys of these groups, except those of a group that a long script holds.
    #[must_use]
    pub fn of(groups: &[Arc<Group>]) -> Self {
        let mut counts = Self::default();
        for group in groups {
            let (mut database, mut from) = (0, 0);
            while let Some(state) = group
                .glance()
                .filter(|it| database < it.keyspace.databases())
            {
                // The size of a value on disk is not known without reading it.
                let count = |entry: Cow<'_, Entry>| {
                    if entry.cold_value().is_none() {
                        counts.add(database, &entry);
                    }
                };
                from = state.keyspace.scan(database, from, STEP_KEYS, b"", count);
                database += usize::from(from == 0);
            }
        }
        counts
    }

    /// Returns the names and values of the fields of INFO.
    pub fn fields(&self) -> impl Iterator<Item = (String, String)> {
        self.0.iter().map(|(&(database, kind), sizes)| {
            let sizes = sizes
                .iter()
                .map(|(&size, keys)| format!("{}={keys}", label(size)));
            let name = format!("db{database}_distrib_{}", FIELDS[kind]);
            (name, sizes.collect::<Vec<_>>().join(","))
        })
    }

    fn add(&mut self, database: usize, entry: &Entry) {
        let (kind, size) = match (StringRef::of(entry), entry.value()) {
            (Ok(string), _) => (0, string.len()),
            (_, ValueRef::Object(ObjectRef::List(list))) => (1, list.len()),
            (_, ValueRef::Object(ObjectRef::Set(set))) => (2, set.len()),
            (_, ValueRef::Object(ObjectRef::SortedSet(set))) => (3, set.len()),
            (_, ValueRef::Object(ObjectRef::Hash(hash))) => (4, hash.len()),
            _ => return,
        };
        let size = size.checked_ilog2().map_or(0, |bits| 1 << bits);
        let sizes = self.0.entry((database, kind)).or_default();
        *sizes.entry(size).or_default() += 1;
    }
}

/// The last count of a node's keys.
#[derive(Default)]
pub struct KeySizes(Arc<Mutex<LastCount>>);

#[derive(Default)]
struct LastCount {
    counts: SizeCounts,
    is_renewing: bool,
    /// Time before which it is not renewed.
    kept_until: Option<Instant>,
}

impl KeySizes {
    /// Returns a count without waiting for many keys; it is empty until the first is complete.
    #[must_use]
    pub fn recent(&self, groups: Vec<Arc<Group>>) -> SizeCounts {
        let states = groups.iter().filter_map(|group| group.glance());
        if states.map(|state| state.keyspace.len()).sum::<usize>() <= STEP_KEYS {
            return SizeCounts::of(&groups);
        }
        let mut last = self.0.lock();
        if !last.is_renewing && last.kept_until.is_none_or(|at| at <= Instant::now()) {
            let shared = self.0.clone();
            let renew = move || {
                let began = Instant::now();
                let counts = SizeCounts::of(&groups);
                *shared.lock() = LastCount {
                    counts,
                    is_renewing: false,
                    kept_until: Some(Instant::now() + began.elapsed() * PAUSE_FACTOR),
                };
            };
            last.is_renewing = true;
            ThreadPool::named("keysizes").run(renew);
        }
        last.counts.clone()
    }
}

/// Writes 0 or a power of two as Redis does: `512`, `1K`, `2M`.
fn label(size: usize) -> String {
    let unit = size.checked_ilog2().unwrap_or(0) / 10;
    let name = ["", "K", "M", "G", "T", "P", "E"][unit as usize];
    format!("{}{name}", size >> (10 * unit))
}
