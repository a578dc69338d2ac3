//! [`WriteContext`]: what a running command can read and change. Every method that changes a key
//! also counts the change and records it for notifications; code that bypasses these methods must
//! do so itself.

use bailiwick_authority::authority::Authority;
use bailiwick_authority::cluster_table::ClusterTable;
use bailiwick_ids::{Feature, Level};
use bailiwick_keyspace::list::PackLimit;
use bailiwick_keyspace::{
    AccessClock, Aggregate, Edit, Entry, Expiry, Keyspace, Layout, NewValue, Object, ObjectRef,
    StringMut, ValueRef,
};
use bailiwick_lua::next_random;

use super::context::held;
use super::key_change::{ChangeKind, class};
use super::{CommandError, Counters, ReadContext, ScriptInput, Scripts, StringRef, expired};
use crate::node_numbers::NodeNumbers;
use crate::upstream::Upstream;
use crate::waiters::Waiters;

/// The context of a command that may change the keyspace.
pub struct WriteContext<'a> {
    /// All databases.
    pub keyspace: &'a mut Keyspace,
    /// The group's authority over prefixes.
    pub authority: &'a mut Authority,
    /// The group's part in following a Redis master.
    pub upstream: &'a mut Upstream,
    /// Scripts known to the group.
    pub scripts: &'a mut Scripts,
    /// The cluster's users, if this is the root group.
    pub users: &'a mut ClusterTable,
    /// The cluster's settings, if this is the root group.
    pub settings: &'a mut ClusterTable,
    /// The numbers of nodes, if this is the root group.
    pub nodes: &'a mut NodeNumbers,
    /// The connection's database.
    pub database: usize,
    /// Time of the log entry.
    pub now_ms: i64,
    /// The level whose rules apply to the log entry.
    pub level: Level,
    /// State of the random sequence seeded by the log entry.
    pub random: u64,
    /// Clock for recording accesses.
    pub clock: &'a AccessClock,
    pub counters: &'a Counters,
    /// Clients waiting for keys.
    pub waiters: &'a mut Waiters,
    /// True if the client may wait for keys.
    pub may_wait: bool,
    /// True if a script has called the command.
    pub is_scripted: bool,
    /// The inputs of a script that the command runs.
    pub script: &'a ScriptInput<'a>,
    /// True if the client's node need not be a member of the group.
    pub is_proxied: bool,
    /// True if the leader was short of memory when it made the entry: scripts may not use more.
    pub lacks_memory: bool,
    /// What is left of the entry's [`MemoryBudget`](super::MemoryBudget) for new data.
    pub growth_left: &'a mut u64,
    /// True if that budget says that values without a rule `STORE` can go to disk.
    pub is_tiered: bool,
}

impl WriteContext<'_> {
    /// Returns a context at the same point for a command that only reads.
    #[must_use]
    pub fn reader(&self) -> ReadContext<'_> {
        ReadContext {
            keyspace: self.keyspace,
            authority: self.authority,
            scripts: self.scripts,
            waiters: self.waiters,
            database: self.database,
            now_ms: self.now_ms,
            level: self.level,
            clock: self.clock,
            touch: true,
            counters: self.counters,
            may_wait: self.may_wait,
            is_scripted: self.is_scripted,
            script: self.script,
            chance: None,
            detached: &[],
            copies: None,
        }
    }

    /// Calls `run` with this context, but with other inputs for scripts.
    pub(super) fn with_script<R>(
        &mut self,
        script: &ScriptInput<'_>,
        run: impl FnOnce(&mut WriteContext<'_>) -> R,
    ) -> R {
        let mut inner = WriteContext {
            keyspace: self.keyspace,
            authority: self.authority,
            upstream: self.upstream,
            scripts: self.scripts,
            users: self.users,
            settings: self.settings,
            nodes: self.nodes,
            waiters: self.waiters,
            growth_left: self.growth_left,
            script,
            ..*self
        };
        let result = run(&mut inner);
        self.random = inner.random;
        result
    }

    /// Returns the entry of `key` in the connection's database, counted as an access. An expired
    /// key counts as absent; a write replaces it.
    pub fn get(&self, key: &[u8]) -> Option<&Entry> {
        let found = self.peek(key);
        match found {
            Some(entry) => {
                Counters::add(&self.counters.hits, 1);
                self.keyspace.clock_for(key, self.clock).touch(entry);
            }
            None => Counters::add(&self.counters.misses, 1),
        }
        found
    }

    /// Returns the entry of `key` without counting an access.
    #[must_use]
    pub fn peek(&self, key: &[u8]) -> Option<&Entry> {
        self.keyspace.get(self.database, key, self.now_ms)
    }

    /// Returns the string at `key`; `WRONGTYPE` if it has another type.
    pub fn string(&self, key: &[u8]) -> Result<Option<StringRef<'_>>, CommandError> {
        self.get(key).map(StringRef::of).transpose()
    }

    /// Like [`WriteContext::string`], for commands that publish an event if the key is absent.
    pub fn read_string(&self, key: &[u8]) -> Result<Option<StringRef<'_>>, CommandError> {
        let found = self.string(key)?;
        if found.is_none() {
            self.note(self.database, key, ChangeKind::Missed);
        }
        Ok(found)
    }

    /// Returns the string at `key` without counting an access, for commands that write it
    /// afterwards.
    pub fn peek_string(&self, key: &[u8]) -> Result<Option<StringRef<'_>>, CommandError> {
        self.peek(key).map(StringRef::of).transpose()
    }

    /// Returns the value of type `T` at `key`; `WRONGTYPE` if it has another type.
    pub fn object<T: Aggregate>(&self, key: &[u8]) -> Result<Option<T::Ref<'_>>, CommandError> {
        self.get(key).map(held::<T>).transpose()
    }

    /// Like [`WriteContext::object`], without counting an access, for commands that edit it
    /// afterwards.
    pub fn peek_object<T: Aggregate>(
        &self,
        key: &[u8],
    ) -> Result<Option<T::Ref<'_>>, CommandError> {
        self.peek(key).map(held::<T>).transpose()
    }

    /// Sets `key` to `value`, replacing any existing value.
    #[inline(always)]
    pub fn set(&mut self, key: &[u8], value: NewValue<'_>, expiry: Expiry) {
        self.drop_if_expired(self.database, key);
        if self.counters.key_changes.wants(key) {
            let kind = match &value {
                NewValue::Object(object) => ValueRef::Object(object.view()).type_name(),
                _ => ValueRef::Int(0).type_name(),
            };
            self.record_overwrite(self.database, key, kind);
            self.record_change(self.database, key, matches!(expiry, Expiry::At(_)));
        }
        self.keyspace
            .set(self.database, key, value, expiry, self.fresh_access(key));
        Counters::add(&self.counters.changes, 1);
    }

    /// Adds to the number at `key` and returns the sum. Does nothing if the value is not stored as
    /// a number, or would overflow.
    pub fn increment(&mut self, key: &[u8], by: i64) -> Option<i64> {
        self.drop_if_expired(self.database, key);
        let sum = self
            .keyspace
            .increment(self.database, key, by, self.fresh_access(key))?;
        self.note_change(self.database, key, false);
        Counters::add(&self.counters.changes, 1);
        Some(sum)
    }

    /// Stores a copy of `entry`, including its expiry, at `key` of `database`, replacing an
    /// existing value.
    pub fn put(&mut self, database: usize, key: &[u8], entry: &Entry) {
        self.drop_if_expired(database, key);
        if self.counters.key_changes.wants(key) {
            self.record_overwrite(database, key, entry.type_name());
            self.record_change(database, key, false);
        }
        self.keyspace.put(database, key, entry, entry.access());
        Counters::add(&self.counters.changes, 1);
    }

    /// Removes `key`; false if it was absent or had expired (in which case it is removed as well).
    pub fn remove(&mut self, key: &[u8]) -> bool {
        self.take(key).is_some()
    }

    /// Removes a collection whose elements a command takes all at once. The command's own event
    /// precedes that of the removal, as if it had taken them one by one.
    pub(super) fn remove_emptied(&mut self, key: &[u8]) {
        let (is_new, expires) = (false, false);
        self.note(self.database, key, ChangeKind::Changed { is_new, expires });
        self.remove(key);
    }

    /// Whether a key that gets this expiry is removed at once. A master sends a DEL instead.
    #[inline]
    pub(super) fn has_passed(&self, expiry: Expiry) -> bool {
        matches!(expiry, Expiry::At(at_ms) if at_ms <= self.now_ms) && !self.keyspace.ignores_expiry
    }

    /// Removes `key` and returns its entry unless it had expired.
    pub fn take(&mut self, key: &[u8]) -> Option<Entry> {
        let entry = self.keyspace.remove(self.database, key)?;
        if entry.is_expired(self.now_ms) && !self.keyspace.ignores_expiry {
            expired::note_key(self.counters, self.database, &entry, self.now_ms);
            return None;
        }
        self.note(self.database, key, ChangeKind::Removed);
        Counters::add(&self.counters.changes, 1);
        Some(entry)
    }

    /// Sets or removes the expiry of a key if `allows` accepts the current one. Returns false if it
    /// does not, or if the key is absent or has expired. A time that has passed removes the key.
    pub fn set_expiry(
        &mut self,
        key: &[u8],
        at_ms: Option<i64>,
        allows: impl FnOnce(Option<i64>) -> bool,
    ) -> bool {
        self.drop_if_expired(self.database, key);
        let entry = self.peek(key);
        if !entry.is_some_and(|entry| allows(entry.expires_at_ms())) {
            return false;
        }
        if at_ms.is_some_and(|at_ms| self.has_passed(Expiry::At(at_ms))) {
            return self.remove(key);
        }
        Counters::add(&self.counters.changes, 1);
        let what = match at_ms {
            Some(_) => ChangeKind::ExpirySet,
            None => ChangeKind::Persisted,
        };
        self.note(self.database, key, what);
        self.keyspace.set_expiry(self.database, key, at_ms)
    }

    /// Edits the string at `key` in place, starting from an empty one if the key is absent; keeps
    /// the expiry. `change` also returns whether it has changed anything; if not, WATCH does not
    /// notice. `WRONGTYPE` if the key has another type.
    pub fn edit_string<R>(
        &mut self,
        key: &[u8],
        change: impl FnOnce(&mut StringMut<'_>) -> (R, bool),
    ) -> Result<R, CommandError> {
        self.edit_bytes(key, 0..usize::MAX, change)
    }

    /// Like [`WriteContext::edit_string`], for a change that writes only within `range`.
    pub(super) fn edit_bytes<R>(
        &mut self,
        key: &[u8],
        range: std::ops::Range<usize>,
        change: impl FnOnce(&mut StringMut<'_>) -> (R, bool),
    ) -> Result<R, CommandError> {
        self.drop_if_expired(self.database, key);
        let (mut change, mut is_new, mut is_reencoded) = (Some(change), false, false);
        let is_string = |object: ObjectRef<'_>| matches!(object, ObjectRef::String(_));
        let (result, has_changed) = loop {
            let edit = self
                .keyspace
                .overwriting(self.database, key, range.clone(), |it| {
                    it.edit(self.database, key, self.clock, is_string, |object| {
                        let mut string = StringMut::of(object).expect("it was accepted");
                        let (result, has_changed) =
                            change.take().expect("it is edited once")(&mut string);
                        ((result, has_changed), has_changed)
                    })
                });
            if let Edit::Done(outcome) = edit {
                break outcome;
            }
            assert!(
                !is_new && !is_reencoded,
                "the key was just given a string object"
            );
            is_new = self.make_editable(key)?;
            is_reencoded = !is_new;
        };
        Counters::add(&self.counters.changes, u64::from(has_changed));
        if has_changed {
            let expires = false;
            self.note(self.database, key, ChangeKind::Changed { is_new, expires });
        } else if is_reencoded {
            self.note_unwatched_edit(key);
        } else if is_new && self.level.has(Feature::CREATION_AND_REMOVAL_EVENTS) {
            (self.counters.key_changes).announce(self.database, key, (class::NEW, "new"));
        }
        Ok(result)
    }

    /// Converts the string at `key` to an object, or creates an empty one. Returns whether it is new.
    fn make_editable(&mut self, key: &[u8]) -> Result<bool, CommandError> {
        if let Some(entry) = self.peek(key) {
            let object = entry.to_edited_string().ok_or(CommandError::WrongType)?;
            self.keyspace
                .reencode(self.database, key, NewValue::Object(object));
            return Ok(false);
        }
        let value = NewValue::Object(Object::String(Vec::new()));
        let access = self.fresh_access(key);
        self.keyspace
            .set(self.database, key, value, Expiry::Keep, access);
        Ok(true)
    }

    /// Edits the value of type `T` at `key` in place and keeps the expiry; `None` if the key is
    /// absent, `WRONGTYPE` if it has another type. `change` also returns the number of changes that
    /// it made; if that is 0, WATCH does not notice. If the value becomes empty, the key is
    /// removed.
    pub fn edit<T: Aggregate, R>(
        &mut self,
        key: &[u8],
        change: impl FnOnce(&mut T) -> (R, u64),
    ) -> Result<Option<R>, CommandError> {
        self.drop_if_expired(self.database, key);
        let (mut changes, mut is_empty, mut may_differ) = (0, false, false);
        let edit = self.keyspace.edit(
            self.database,
            key,
            self.clock,
            |object| T::of(object).is_some(),
            |object| {
                may_differ = matches!(object, Object::Stream(_));
                let held = T::of_mut(object).expect("the type was just looked at");
                let encoding = held.encoding();
                let (result, count) = change(held);
                may_differ |= count == 0 && held.encoding() != encoding;
                (changes, is_empty) = (count, held.is_empty());
                (result, count > 0)
            },
        );
        match edit {
            Edit::Absent => Ok(None),
            Edit::Refused => Err(CommandError::WrongType),
            Edit::Done(result) => {
                Counters::add(&self.counters.changes, changes);
                if changes > 0 {
                    self.note_change(self.database, key, false);
                } else if may_differ {
                    self.note_unwatched_edit(key);
                }
                if is_empty {
                    self.keyspace.remove(self.database, key);
                    self.note(self.database, key, ChangeKind::Removed);
                }
                Ok(Some(result))
            }
        }
    }

    /// Whether to announce the next edit with [`Keyspace::note_members`]. If so, an expired `key` is
    /// removed now, since no other change may come before the edit.
    #[inline]
    pub(super) fn prepare_member_undo(&mut self, key: &[u8]) -> bool {
        let is_wanted = self.is_scripted && self.level.has(Feature::TRANSACTION_CALLS);
        if is_wanted {
            self.drop_if_expired(self.database, key);
        }
        is_wanted
    }

    /// Like [`WriteContext::edit`], but starts from an empty value if the key is absent. A value
    /// that remains empty creates no key.
    pub fn edit_or_create<T: Aggregate, R>(
        &mut self,
        key: &[u8],
        change: impl FnOnce(&mut T) -> (R, u64),
    ) -> Result<R, CommandError> {
        let mut change = Some(change);
        let mut change = |value: &mut T| change.take().expect("called once")(value);
        if let Some(result) = self.edit(key, &mut change)? {
            return Ok(result);
        }
        let mut value = T::default();
        let (result, changes) = change(&mut value);
        if !value.is_empty() {
            self.note_change(self.database, key, false);
            let (value, access) = (
                NewValue::Object(value.into_object()),
                self.fresh_access(key),
            );
            self.keyspace
                .set(self.database, key, value, Expiry::None, access);
            Counters::add(&self.counters.changes, changes);
        }
        Ok(result)
    }

    /// Sets `key` to `value`, replacing any existing value, as one change; an empty value removes
    /// the key.
    pub fn store<T: Aggregate>(&mut self, key: &[u8], value: T) {
        if value.is_empty() {
            self.remove(key);
        } else {
            self.set(key, NewValue::Object(value.into_object()), Expiry::None);
        }
    }

    /// Records a change to a key for notifications, if it was made without the methods of this
    /// context.
    pub fn note(&self, database: usize, key: &[u8], what: ChangeKind) {
        self.counters.key_changes.note(database, key, what);
    }

    /// Records a change that WATCH ignores, but that reads across groups must notice.
    pub(super) fn note_unwatched_edit(&mut self, key: &[u8]) {
        if self.level.has(Feature::TRANSACTION_CALLS) {
            self.keyspace.count_unwatched_edit(self.database, key);
        }
    }

    /// Records that a key gets another value. Must be called before the change.
    #[inline(always)]
    fn note_change(&self, database: usize, key: &[u8], expires: bool) {
        if self.counters.key_changes.wants(key) {
            self.record_change(database, key, expires);
        }
    }

    #[inline(never)]
    fn record_change(&self, database: usize, key: &[u8], expires: bool) {
        let is_new = self.keyspace.entry(database, key).is_none();
        self.note(database, key, ChangeKind::Changed { is_new, expires });
    }

    /// Records the events of a key that is about to get a whole new value of this type.
    #[inline(never)]
    fn record_overwrite(&self, database: usize, key: &[u8], kind: &str) {
        let Some(entry) = self.keyspace.entry(database, key) else {
            return;
        };
        let key_changes = &self.counters.key_changes;
        key_changes.announce(database, key, (class::OVERWRITTEN, "overwritten"));
        if entry.type_name() != kind {
            key_changes.announce(database, key, (class::TYPE_CHANGED, "type_changed"));
        }
    }

    /// Returns the access field for a key that is written now.
    #[inline(always)]
    pub(super) fn fresh_access(&self, key: &[u8]) -> u32 {
        self.keyspace.clock_for(key, self.clock).fresh()
    }

    /// Returns the layout of values in the keyspace.
    #[must_use]
    #[inline]
    pub fn layout(&self) -> Layout {
        self.keyspace.layout()
    }

    /// Returns the maximum size of a list's packs.
    #[must_use]
    #[inline]
    pub fn pack_limit(&self) -> PackLimit {
        PackLimit::of(&self.keyspace.thresholds)
    }

    /// Counts `count` changes made without the methods of this context.
    pub fn note_changes(&self, count: u64) {
        Counters::add(&self.counters.changes, count);
    }

    /// Returns the next number of the random sequence seeded by the log entry (SplitMix64).
    pub fn next_random(&mut self) -> u64 {
        next_random(&mut self.random)
    }

    #[inline(always)]
    fn drop_if_expired(&mut self, database: usize, key: &[u8]) {
        if self.keyspace.may_have_expired(database, key, self.now_ms) {
            self.remove_if_expired(database, key);
        }
    }

    #[inline(never)]
    fn remove_if_expired(&mut self, database: usize, key: &[u8]) {
        // An expired key must not pass on its expiry to the new one, and WATCH must see a creation
        // rather than a change.
        if let Some(entry) = self.keyspace.remove_if_expired(database, key, self.now_ms) {
            expired::note_key(self.counters, database, &entry, self.now_ms);
        }
    }
}
