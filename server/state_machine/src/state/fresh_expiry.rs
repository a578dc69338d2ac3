//! Keys that have expired by the clock, but not yet by the time of the log.
//!
//! An entry that is being synced or replicated has an earlier time than a read that runs meanwhile.
//! It can still find such a key, and extend its life. So a read must not report the key as gone
//! before the entries in flight are applied.

use bailiwick_frame::Args;
use bailiwick_keyspace::Entry;

use super::State;
use crate::commands::{Command, Flag};

impl State {
    /// Whether any key or field may have expired between the last entry and `now_ms`.
    #[must_use]
    #[inline]
    pub fn may_have_fresh_expiry(&self, now_ms: i64) -> bool {
        self.time_ms < now_ms && self.keyspace.next_expiry_ms().is_some_and(|it| it < now_ms)
    }

    /// Whether a key that a command names, or one of its fields, has expired between the last entry
    /// and `now_ms`.
    #[must_use]
    pub fn meets_fresh_expiry(
        &self,
        command: &Command,
        database: usize,
        args: Args<'_>,
        now_ms: i64,
    ) -> bool {
        let is_fresh = |entry: &Entry| {
            entry.is_key_expired(now_ms) != entry.is_key_expired(self.time_ms)
                || entry.expired_fields(now_ms) != entry.expired_fields(self.time_ms)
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
