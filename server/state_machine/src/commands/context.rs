//! [`ReadContext`]: what a running command can read. What it can change is in `write_context`.

use std::cell::{Cell, RefCell};

use bailiwick_authority::authority::Authority;
use bailiwick_ids::NodeId;
use bailiwick_ids::{Level, LogIndex};
use bailiwick_keyspace::{AccessClock, Aggregate, Entry, Keyspace, ValueRef};
use bailiwick_lua::next_random;

use super::calls::Calls;
use super::effects::Effects;
use super::key_change::{ChangeKind, KeyChanges};
use super::{CommandError, DamageWatch, ScriptInput, Scripts, StringRef};
use crate::copies::Copies;
use crate::waiters::Waiters;

/// Statistics about the commands that have run; not part of the state.
#[derive(Debug, Default)]
pub struct Counters {
    /// Number of lookups that found their key.
    pub hits: Cell<u64>,
    /// Number of lookups that did not find their key.
    pub misses: Cell<u64>,
    /// Number of keys removed because they had expired.
    pub expired: Cell<u64>,
    /// Number of hash fields removed because they had expired.
    pub expired_fields: Cell<u64>,
    /// Those of the expired keys that a write removed, not the background.
    pub expired_by_writes: Cell<u64>,
    /// Those of the expired fields that were removed in the background.
    pub expired_fields_active: Cell<u64>,
    /// Number of keys evicted to free memory.
    pub evicted: Cell<u64>,
    /// Number of changes to the keyspace.
    pub changes: Cell<u64>,
    /// The work of the last command that counts its own, for the script that has called it. It is no
    /// sum, since a read may run twice on one replica.
    pub work: Cell<u64>,
    /// Changes of keys, for notifications and client-side caching.
    pub key_changes: KeyChanges,
    /// Commands for Redis replicas, if they are recorded.
    pub effects: Effects,
    /// The events and effects of the items of a joint commit, if their order shows.
    pub items: super::ItemOutputs,
    /// Commands called by scripts, if they are recorded.
    pub calls: Calls,
    /// Messages published by scripts, in order.
    pub published: RefCell<Vec<Published>>,
    /// The node that the entry names for reporting its events to Redis Cluster clients.
    pub reporter: Cell<Option<NodeId>>,
    /// The writes that fail at damaged values.
    pub damage: DamageWatch,
}

/// A message published by a script, which the leader of the group sends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Published {
    /// True if it was sent by SPUBLISH.
    pub is_sharded: bool,
    pub channel: Box<[u8]>,
    pub payload: Box<[u8]>,
}

impl Counters {
    pub(super) fn add(cell: &Cell<u64>, count: u64) {
        cell.set(cell.get() + count);
    }
}

/// The context of a read-only command.
pub struct ReadContext<'a> {
    /// All databases.
    pub keyspace: &'a Keyspace,
    /// The group's authority over prefixes.
    pub authority: &'a Authority,
    /// Scripts known to the group.
    pub scripts: &'a Scripts,
    /// Clients waiting for keys.
    pub waiters: &'a Waiters,
    /// The connection's database.
    pub database: usize,
    /// Time that determines which keys have expired: the leader's for a local read, the entry's for
    /// a read in a proposal.
    pub now_ms: i64,
    /// The level whose rules apply: that of the state's last entry.
    pub level: Level,
    /// Clock for recording accesses.
    pub clock: &'a AccessClock,
    /// True if reads count as accesses; false under `CLIENT NO-TOUCH`.
    pub touch: bool,
    pub counters: &'a Counters,
    /// True if the client may wait for keys.
    pub may_wait: bool,
    /// True if a script has called the command.
    pub is_scripted: bool,
    /// The inputs of a script that the command runs.
    pub script: &'a ScriptInput<'a>,
    /// The last applied entry, and the members' progress on disk; `None` if replies must be the
    /// same on every replica.
    pub copies: Option<(LogIndex, &'a Copies)>,
    /// Source of random numbers that must be the same on every replica, for reads by scripts;
    /// otherwise the node's own are used.
    pub chance: Option<&'a Cell<u64>>,
    /// Entries with pages, and the [clones](Entry::detached) that the command reads in their place.
    pub detached: &'a [(&'a Entry, Entry)],
}

impl<'a> ReadContext<'a> {
    /// Whether the command may fail at a damaged value or page. Otherwise replicas would differ.
    #[inline]
    pub(super) fn may_fail(&self) -> bool {
        self.copies.is_some() || self.counters.damage.may_fail()
    }

    /// Returns the entry of `key`, counted as an access, unless it is absent or has expired.
    #[inline]
    pub fn get(&self, key: &[u8]) -> Option<&'a Entry> {
        let found = self.peek(key);
        match found {
            Some(entry) => {
                Counters::add(&self.counters.hits, 1);
                if self.touch {
                    self.count_access(entry);
                }
            }
            None => self.note_miss(key),
        }
        found
    }

    /// Records an access to an entry of the connection's database, for all replicas.
    #[inline]
    pub fn count_access(&self, entry: &Entry) {
        let has_changed = match self.keyspace.ledger.has_clocks() {
            true => self.touch_by_rule(entry),
            false => self.clock.touch(entry),
        };
        // A script in the log reads on every replica anyway.
        if has_changed && self.chance.is_none() {
            self.keyspace.read_log.note(self.database, entry);
        }
    }

    #[cold]
    #[inline(never)]
    fn touch_by_rule(&self, entry: &Entry) -> bool {
        self.keyspace
            .clock_for(entry.key(), self.clock)
            .touch(entry)
    }

    fn note_miss(&self, key: &[u8]) {
        Counters::add(&self.counters.misses, 1);
        let key_changes = &self.counters.key_changes;
        key_changes.note(self.database, key, ChangeKind::Missed);
    }

    /// Returns the entry of `key` for a command that does not read its value. Counts as a lookup,
    /// but not as an access.
    pub fn look(&self, key: &[u8]) -> Option<&'a Entry> {
        let found = self.peek(key);
        match found {
            Some(_) => Counters::add(&self.counters.hits, 1),
            None => self.note_miss(key),
        }
        found
    }

    /// Returns the entry of `key` without recording anything.
    #[must_use]
    #[inline]
    pub fn peek(&self, key: &[u8]) -> Option<&'a Entry> {
        let entry = self.keyspace.get(self.database, key, self.now_ms)?;
        let detached = self.detached.iter().find(|it| std::ptr::eq(it.0, entry));
        Some(detached.map_or(entry, |it| &it.1))
    }

    /// Returns the string at `key`; `WRONGTYPE` if it has another type.
    #[inline]
    pub fn string(&self, key: &[u8]) -> Result<Option<StringRef<'a>>, CommandError> {
        self.get(key).map(StringRef::of).transpose()
    }

    /// Returns the value of type `T` at `key`; `WRONGTYPE` if it has another type.
    pub fn object<T: Aggregate>(&self, key: &[u8]) -> Result<Option<T::Ref<'a>>, CommandError> {
        self.get(key).map(held::<T>).transpose()
    }

    /// Returns the next number of a random sequence. The sequence is not part of the replicated
    /// state, which a read does not change.
    #[must_use]
    pub fn random(&self) -> u64 {
        match self.chance {
            None => self.clock.random(),
            Some(chance) => {
                let mut state = chance.get();
                let number = next_random(&mut state);
                chance.set(state);
                number
            }
        }
    }
}

/// Returns the value of type `T` in `entry`; `WRONGTYPE` if it has another type.
pub(super) fn held<T: Aggregate>(entry: &Entry) -> Result<T::Ref<'_>, CommandError> {
    match entry.value() {
        ValueRef::Object(object) => T::of(object).ok_or(CommandError::WrongType),
        ValueRef::Int(_) | ValueRef::String(_) => Err(CommandError::WrongType),
    }
}

/// Whether the entry is absent, or holds a value of type `T` that meets the condition.
pub(super) fn is_absent_or<T: Aggregate>(
    entry: Option<&Entry>,
    is_so: impl FnOnce(T::Ref<'_>) -> bool,
) -> bool {
    entry.is_none_or(|entry| held::<T>(entry).is_ok_and(is_so))
}
