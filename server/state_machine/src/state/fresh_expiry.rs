//! Keys that have expired by the clock, but not yet by the time of the log.
//!
//! An entry that is being synced or replicated has an earlier time than a read that runs meanwhile.
//! It can still find such a key, and extend its life. So a read must not report the key as gone
//! before the entries in flight are applied.

use std::collections::HashSet;

use bailiwick_frame::Args;
use bailiwick_keyspace::Entry;
use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use super::{ItemReader, State};
use crate::commands::{Command, Flag, lookup_logged};

impl State {
    /// Whether any key or field may have expired between the last entry and `now_ms`.
    #[must_use]
    #[inline]
    pub fn may_have_fresh_expiry(&self, now_ms: i64) -> bool {
        self.time_ms < now_ms && self.keyspace.next_expiry_ms().is_some_and(|it| it < now_ms)
    }

    /// Whether a key that a command names, or a field that it reads, has expired between the last
    /// entry and `now_ms`.
    #[must_use]
    pub fn meets_fresh_expiry(
        &self,
        command: &Command,
        database: usize,
        args: Args<'_>,
        now_ms: i64,
    ) -> bool {
        let is_fresh = |entry: &Entry| {
            entry.is_expired(now_ms) != entry.is_expired(self.time_ms)
                || entry.expired_fields(now_ms) != entry.expired_fields(self.time_ms)
                    && match command.name {
                        "exists" | "type" | "ttl" | "pttl" => false,
                        "hget" | "hmget" | "hexists" | "hstrlen" | "httl" | "hpttl" => {
                            let mut fields =
                                args.iter().filter_map(|name| entry.as_hash()?.field(name));
                            fields.any(|it| it.is_expired(now_ms) != it.is_expired(self.time_ms))
                        }
                        _ => true,
                    }
        };
        // A part of a transaction across groups has its databases in its arguments.
        let mut databases = match command.has(Flag::Internal) {
            true => 0..self.keyspace.databases(),
            false => database..database + 1,
        };
        databases.any(|database| {
            let keys = command.keys.indexes(args).map(|at| args.arg(at));
            keys.filter_map(|key| self.keyspace.entry(database, key))
                .any(is_fresh)
        })
    }
}

/// The arguments of the commands in some entries, which include the keys that they name.
pub struct LoggedArguments {
    hashes: HashSet<u64>,
    /// A script may use any key.
    has_script: bool,
}

impl LoggedArguments {
    /// Collects them.
    #[must_use]
    pub fn of(entries: &[Bytes]) -> Self {
        let mut arguments = Self {
            hashes: HashSet::new(),
            has_script: false,
        };
        for entry in entries {
            arguments.add(entry);
        }
        arguments
    }

    /// Whether a key of a command may be among them.
    #[must_use]
    pub fn has_key_of(&self, command: &Command, args: Args<'_>) -> bool {
        self.has_script
            || command
                .keys
                .indexes(args)
                .any(|at| self.hashes.contains(&xxh3_64(args.arg(at))))
    }

    /// `None` for a malformed entry, which is reported when it is applied.
    fn add(&mut self, entry: &[u8]) -> Option<()> {
        let (_, mut reader) = ItemReader::of_entry(entry).ok()?;
        while reader.next_proposal().ok()?.is_some() {
            while let Some(item) = reader.next_item().ok()? {
                for call in item.calls() {
                    let args = reader.args(call);
                    self.has_script |= lookup_logged(args).ok()?.runs_script();
                    self.hashes.extend(args.iter().map(xxh3_64));
                }
                reader.forget_args();
            }
        }
        Some(())
    }
}
