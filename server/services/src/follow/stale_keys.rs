//! `StaleKeys`: keys whose values may differ from the master's, until they are fetched again.

use std::collections::BTreeSet;

use bailiwick_frame::Args;
use bailiwick_state_machine::commands::is_option;
use bailiwick_state_machine::upstream::put_command;

use super::dialect::{Dialect, json_writes};

/// Approximate memory of a key in the set, in addition to its name.
const KEY_OVERHEAD_BYTES: usize = 48;

/// Runs a command and ignores its error. Unlike an internal command, this works at every level.
const ATTEMPT: &[u8] = b"redis.pcall(unpack(ARGV))";

/// A key of one database.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DatabaseKey {
    pub database: usize,
    pub name: Vec<u8>,
}

/// Invariant: `bytes` is the memory of `keys`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct StaleKeys {
    keys: BTreeSet<DatabaseKey>,
    bytes: usize,
}

impl DatabaseKey {
    pub(super) fn new(database: usize, name: &[u8]) -> Self {
        let name = name.to_vec();
        Self { database, name }
    }
}

impl StaleKeys {
    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = &DatabaseKey> {
        self.keys.iter()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn remove(&mut self, key: &DatabaseKey) {
        if self.keys.remove(key) {
            self.bytes -= KEY_OVERHEAD_BYTES + key.name.len();
        }
    }

    /// Appends a JSON command to a batch, and marks the keys that it may leave different.
    pub(super) fn put_json(
        &mut self,
        batch: &mut Vec<u8>,
        dialect: Dialect,
        database: usize,
        name: &[u8],
        args: Args<'_>,
    ) {
        let keys = || json_writes(name, args).map(|it| it.key);
        if !dialect.agrees_on(name, args) || keys().any(|it| self.contains(database, it)) {
            keys().for_each(|it| self.insert(DatabaseKey::new(database, it)));
            return put_attempt(batch, database, &Vec::from_iter(keys()), args);
        }
        put_command(batch, database, args.iter());
        for write in json_writes(name, args).filter(|it| dialect.removes_expiry(name, it)) {
            put_command(batch, database, [b"PERSIST", write.key]);
        }
    }

    /// Appends any other command, and marks the keys to which it carries a stale value.
    pub(super) fn put_other(
        &mut self,
        batch: &mut Vec<u8>,
        database: usize,
        name: &[u8],
        args: Args<'_>,
    ) {
        if self.is_empty() || args.len() < 3 {
            return put_command(batch, database, args.iter());
        }
        let number = |at| str::from_utf8(args.get(at)?).ok()?.parse().ok();
        let (source, target) = (args.arg(1), args.arg(2));
        match name {
            b"swapdb" => {
                if let (Some(first), Some(second)) = (number(1), number(2)) {
                    self.mirror([first, second]);
                }
            }
            b"rename" | b"renamenx" | b"copy" | b"move" => {
                let (into, target) = match name {
                    b"move" => (number(2), source),
                    _ => {
                        let option = (3..args.len()).rfind(|at| is_option(args, *at, "db"));
                        (option.and_then(|at| number(at + 1)), target)
                    }
                };
                let into = into.unwrap_or(database);
                // A stale target may exist only here, and keep the source from being moved.
                if self.contains(database, source) || self.contains(into, target) {
                    self.insert(DatabaseKey::new(database, source));
                    self.insert(DatabaseKey::new(into, target));
                    return put_attempt(batch, database, &[source, target], args);
                }
            }
            _ => {}
        }
        put_command(batch, database, args.iter());
    }

    /// Marks the stale keys of either database in both.
    fn mirror(&mut self, databases: [usize; 2]) {
        let swapped = self.iter().filter(|it| databases.contains(&it.database));
        let in_both = swapped.flat_map(|key| databases.map(|it| DatabaseKey::new(it, &key.name)));
        for key in Vec::from_iter(in_both) {
            self.insert(key);
        }
    }

    fn contains(&self, database: usize, name: &[u8]) -> bool {
        !self.is_empty() && self.keys.contains(&DatabaseKey::new(database, name))
    }

    pub(super) fn insert(&mut self, key: DatabaseKey) {
        let bytes = KEY_OVERHEAD_BYTES + key.name.len();
        if self.keys.insert(key) {
            self.bytes += bytes;
        }
    }
}

impl FromIterator<DatabaseKey> for StaleKeys {
    fn from_iter<I: IntoIterator<Item = DatabaseKey>>(keys: I) -> Self {
        let mut all = Self::default();
        keys.into_iter().for_each(|key| all.insert(key));
        all
    }
}

/// The command still runs, because its result is usually right and the master may be lost before
/// the fetch. Its failure does not count, because the fetch replaces the value.
fn put_attempt(batch: &mut Vec<u8>, database: usize, keys: &[&[u8]], args: Args<'_>) {
    let count = keys.len().to_string();
    let mut words = vec![&b"EVAL"[..], ATTEMPT, count.as_bytes()];
    words.extend(keys);
    for word in args.iter() {
        words.push(word);
    }
    put_command(batch, database, words);
}
