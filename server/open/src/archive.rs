//! [`Archive`]: the copies of an open prefix as a backup has them, without an engine.

use bailiwick_keyspace::ClockOffset;

use crate::codec::Input;
use crate::commands::resolve;
use crate::config::{Conflicts, Options};
use crate::edit::Edit;
use crate::journal::{NOTE, NodeNote, Record, read_records};
use crate::key::Key;
use crate::resolved::ResolvedKey;
use crate::state::{Kind, WHOLE};
use crate::store::Store;

/// Keys with all their versions.
pub struct Archive {
    store: Store,
    options: Options,
    /// The steady time of the latest note, and the offset then.
    noted: (u64, ClockOffset),
}

/// A key as clients see it.
pub struct ArchivedKey {
    pub newest: ResolvedKey,
    /// All values of a string that is in conflict, the oldest first.
    pub siblings: Vec<Vec<u8>>,
}

impl Default for Archive {
    fn default() -> Self {
        let options = Options::new(0, "", 0);
        let store = Store::new(options.range_digits);
        Self {
            store,
            options,
            noted: (0, ClockOffset::ZERO),
        }
    }
}

impl Archive {
    /// Reads whole records of one node's snapshot or journal. Returns the number of keys; `None` if
    /// anything is damaged.
    pub fn replay(&mut self, bytes: &[u8]) -> Option<usize> {
        let mut is_whole = true;
        let end = read_records(bytes, |record| match record {
            Some((Record::Node, _)) => {}
            Some((Record::Merge, body)) if body.starts_with(NOTE) => {
                let steady = NodeNote::decode(Input(&body[NOTE.len()..])).and_then(|it| it.steady);
                self.noted = steady
                    .map(|it| (it.claim.time_ms, it.offset))
                    .unwrap_or_default();
            }
            Some((record, body)) => {
                is_whole &= self.store.replay(record, Input(body), 0) == Some(0)
            }
            None => is_whole = false,
        });
        (is_whole && end == bytes.len()).then_some(self.store.len)
    }

    /// What converts the expiries to Unix time, as of the last records that were read.
    #[must_use]
    pub fn clock_offset_ms(&self) -> i64 {
        self.noted.1.0
    }

    /// Merges the copies of another node into these.
    pub fn merge(&mut self, other: Self) {
        self.noted = self.noted.max(other.noted);
        let mut body = Vec::new();
        for entry in other.store.ranges.into_iter().flat_map(|it| it.entries) {
            body.clear();
            entry.encode(&mut body);
            self.store.replay(Record::Merge, Input(&body), 0);
        }
    }

    /// Returns the keys that exist at a steady time, in an order that depends only on their names.
    #[must_use]
    pub fn into_keys(self, now_ms: u64) -> Vec<ArchivedKey> {
        let mut entries = Vec::from_iter(self.store.ranges.into_iter().flat_map(|it| it.entries));
        let order = |key: &Key| (key.db, key.position);
        entries.sort_unstable_by_key(|it| order(&it.key));
        let mut counter = 0;
        let keys = entries.into_iter().filter_map(|mut entry| {
            let edit = Edit::new(
                &mut entry,
                &self.options,
                Conflicts::Newest,
                now_ms,
                &mut counter,
            );
            let (kind, whole) = (edit.kind()?, edit.siblings(WHOLE));
            let is_conflict = kind == Kind::String && whole.is_conflict();
            let mut values = Vec::from_iter(whole.values().filter(|_| is_conflict));
            values.sort_unstable_by_key(|(it, _)| (it.time_us, it.dot));
            Some(ArchivedKey {
                newest: resolve(&edit, kind).expect("damaged versions were refused"),
                siblings: values.into_iter().map(|it| it.1.into_owned()).collect(),
            })
        });
        keys.collect()
    }
}
