//! Keys that have expired by the clock, but not yet by the time of the log.
//!
//! An entry that is being synced or replicated has an earlier time than a read that runs meanwhile.
//! It can still find such a key, and extend its life. So a read must not report the key as gone
//! before such an entry is applied.

use std::cell::OnceCell;
use std::collections::HashSet;

use bailiwick_frame::Args;
use bailiwick_keyspace::Entry;
use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use super::{ItemReader, State};
use crate::commands::{Command, Flag, Keys, Pages, lookup_logged, sort_patterns};

impl State {
    /// What has expired between the last applied entry and `now_ms`.
    #[must_use]
    #[inline]
    pub fn fresh_expiry(&self, now_ms: i64) -> FreshExpiry<'_> {
        FreshExpiry {
            state: self,
            since_ms: self.time_ms,
            now_ms,
        }
    }
}

/// The keys and fields that expire within a span of time.
#[derive(Clone, Copy)]
pub struct FreshExpiry<'a> {
    state: &'a State,
    since_ms: i64,
    now_ms: i64,
}

impl<'a> FreshExpiry<'a> {
    /// Leaves out what has already expired at this time.
    #[must_use]
    pub fn after(self, time_ms: i64) -> Self {
        Self {
            since_ms: time_ms.max(self.since_ms).min(self.now_ms),
            ..self
        }
    }

    /// False if there are certainly none.
    #[must_use]
    #[inline]
    pub fn may_exist(self) -> bool {
        self.since_ms < self.now_ms
            && self
                .state
                .keyspace
                .next_expiry_ms()
                .is_some_and(|it| it < self.now_ms)
    }

    /// Whether a command may read one of them.
    #[must_use]
    pub fn affects(self, command: &Command, database: usize, args: Args<'_>) -> bool {
        has_patterns(command, args) && self.may_exist()
            || self.has_named(command, database, args, |_, _| true)
    }

    /// Whether a command may be answered as if they had not expired yet.
    ///
    /// It must not see the time itself, or a client would overrate what is left of a lock; Redis's
    /// tip marks such replies. Nor may it have a key of a read replica, which goes by the clock.
    #[must_use]
    pub fn may_be_ignored_by(self, command: &Command, args: Args<'_>) -> bool {
        let sees_time = command.runs_script()
            || command.has(Flag::Internal)
            || command.tips.contains(&"nondeterministic_output");
        let policies = self.state.authority.policies();
        let mut keys = command.keys.indexes(args).map(|at| args.arg(at));
        let is_copied = policies.has_readers()
            && (has_patterns(command, args) || keys.any(|key| policies.readers(key).is_some()));
        !sees_time && !is_copied
    }

    /// Whether an entry names one that a command reads, and so may extend its life.
    #[must_use]
    pub fn may_be_undone(
        self,
        command: &Command,
        database: usize,
        args: Args<'_>,
        by: &UndecidedEntry,
    ) -> bool {
        let fresh = self.after(by.time_ms);
        if !fresh.may_exist() {
            return false;
        }
        let uses = |writer: &Command, written: Args<'_>, entry: &Entry| {
            fresh.has_key(entry)
                || fresh.has_fields(entry)
                    && (may_copy_fields(writer) || fresh.has_field_among(entry, written))
        };
        let uses_any = |writer: &Command, written: Args<'_>| {
            let mut entries = written
                .iter()
                .filter_map(|key| self.state.keyspace.entry(database, key));
            entries.any(|entry| uses(writer, written, entry))
        };
        has_patterns(command, args) && by.has_call(uses_any)
            || fresh.has_named(command, database, args, |key, entry| {
                by.arguments().hashes.contains(&xxh3_64(key))
                    && by.has_call(|writer, written| {
                        written.iter().any(|it| it == key) && uses(writer, written, entry)
                    })
            })
    }

    /// Whether `is_meant` holds for a key that a command names, and in which it would see an expiry.
    fn has_named(
        self,
        command: &Command,
        database: usize,
        args: Args<'_>,
        is_meant: impl Fn(&[u8], &'a Entry) -> bool,
    ) -> bool {
        let is_seen = |entry: &Entry| {
            self.has_key(entry)
                || match command.pages {
                    Pages::Unread if !command.is_write() => false,
                    _ if command.has(Flag::NamesFields) => {
                        self.has_fields(entry) && self.has_field_among(entry, args)
                    }
                    _ => self.has_fields(entry),
                }
        };
        let keyspace = &self.state.keyspace;
        // A part of a transaction across groups has its databases in its arguments.
        let mut databases = match command.has(Flag::Internal) {
            true => 0..keyspace.databases(),
            false => database..database + 1,
        };
        databases.any(|database| {
            let mut keys = command.keys.indexes(args).map(|at| args.arg(at));
            keys.any(|key| {
                keyspace
                    .entry(database, key)
                    .is_some_and(|it| is_seen(it) && is_meant(key, it))
            })
        })
    }

    fn has_key(self, entry: &Entry) -> bool {
        entry.is_expired(self.now_ms) && !entry.is_expired(self.since_ms)
    }

    fn has_fields(self, entry: &Entry) -> bool {
        entry.expired_fields(self.now_ms) > entry.expired_fields(self.since_ms)
    }

    fn has_field_among(self, entry: &Entry, names: Args<'_>) -> bool {
        let mut fields = names.iter().filter_map(|name| entry.as_hash()?.head(name));
        entry.load().is_err()
            || fields.any(|it| it.is_expired(self.now_ms) && !it.is_expired(self.since_ms))
    }
}

/// Whether the fields of a command's keys may be extended elsewhere afterwards. A part of a
/// transaction across groups may lend its keys, or have such a command as a step, as may a script.
fn may_copy_fields(command: &Command) -> bool {
    command.has(Flag::Internal) || command.runs_script() || command.has(Flag::Copies)
}

fn has_patterns(command: &Command, args: Args<'_>) -> bool {
    matches!(command.keys, Keys::Sorted { .. }) && !sort_patterns(args).is_empty()
}

/// An entry in flight. If it is malformed, that is reported when it is applied.
pub struct UndecidedEntry {
    bytes: Bytes,
    time_ms: i64,
    arguments: OnceCell<LoggedArguments>,
}

/// The arguments of all commands of an entry, so that most reads need not parse it again.
#[derive(Default)]
struct LoggedArguments {
    hashes: HashSet<u64>,
    has_script: bool,
}

impl UndecidedEntry {
    /// Reads only its head.
    #[must_use]
    pub fn new(bytes: Bytes) -> Self {
        Self {
            time_ms: ItemReader::of_entry(&bytes[..]).map_or(0, |(head, _)| head.time_ms),
            bytes,
            arguments: OnceCell::new(),
        }
    }

    /// Whether it was made from this very buffer.
    #[must_use]
    pub fn is_of(&self, bytes: &[u8]) -> bool {
        std::ptr::eq(&self.bytes[..], bytes)
    }

    /// The time at which it will run.
    #[must_use]
    pub fn time_ms(&self) -> i64 {
        self.time_ms
    }

    /// Whether it has a script, which may use keys that it does not name.
    #[must_use]
    pub fn has_script(&self) -> bool {
        self.arguments().has_script
    }

    fn arguments(&self) -> &LoggedArguments {
        self.arguments.get_or_init(|| {
            let mut arguments = LoggedArguments::default();
            self.for_each_call(|command, args| {
                arguments.has_script |= command.runs_script();
                arguments.hashes.extend(args.iter().map(xxh3_64));
            });
            arguments
        })
    }

    fn has_call(&self, is_meant: impl Fn(&Command, Args<'_>) -> bool) -> bool {
        let mut is_found = false;
        self.for_each_call(|command, args| is_found = is_found || is_meant(command, args));
        is_found
    }

    fn for_each_call(&self, mut visit: impl FnMut(&Command, Args<'_>)) -> Option<()> {
        let (_, mut reader) = ItemReader::of_entry(&self.bytes[..]).ok()?;
        while reader.next_proposal().ok()?.is_some() {
            while let Some(item) = reader.next_item().ok()? {
                for call in item.calls() {
                    let args = reader.args(call);
                    let command = lookup_logged(args).ok()?;
                    visit(&command, args);
                }
                reader.forget_args();
            }
        }
        Some(())
    }
}
