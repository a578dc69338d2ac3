//! [`KeyHistory`]: finds who has changed a key, while a log is replayed.
//!
//! *Invariant: it names no wrong user.* Where the log does not tell, it names none. Where several
//! transactions have shared a commit, it names all their users.
//!
//! A change can take effect long after its request: a blocked client is served during the command of
//! another, and any node may release the locks of a transaction. So it remembers the users of those that
//! wait for the key, and of the transaction that holds it.

use std::collections::BTreeMap;

use bailiwick_authority::transactions::TransactionId;
use bailiwick_frame::Args;
use bailiwick_keyspace::Entry;

use super::{State, as_sent};
use crate::author::UserNames;
use crate::commands::key_change::{ChangeKind, KeyChange, KeyChanges, class};
use crate::commands::{CommandRef, CrossGroupStep, Flag, ScriptCall, StringRef};
use crate::waiters::WaiterId;

/// Number of the arguments of a command that are kept.
const KEPT_ARGS: usize = 32;
/// Number of bytes that are kept of an argument or a value.
const KEPT_BYTES: usize = 1024;

/// The changes of one key, in all databases. The records of [`KeyChanges`] must be switched on, and be
/// taken after each entry.
pub struct KeyHistory {
    key: Vec<u8>,
    keeps_values: bool,
    changes: Vec<PastChange>,
    /// Those of the current requests.
    users: UserNames,
    /// The number of the entry's records that were looked at.
    seen: usize,
    /// For each database, the version that the key has there.
    versions: Vec<Option<u32>>,
    holder: Option<(TransactionId, UserNames)>,
    waiters: BTreeMap<WaiterId, UserNames>,
}

/// What one request has done to the key in one database; in a commit across groups, one command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PastChange {
    pub database: usize,
    /// As keyspace notifications name them. Those of whole databases are `flushed` and `replaced`.
    pub events: Vec<String>,
    pub cause: ChangeCause,
    /// It was one of these.
    pub users: UserNames,
    /// The value afterwards, if it is a string and values are kept.
    pub value: Option<Vec<u8>>,
}

/// The request behind a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChangeCause {
    /// A command with its arguments. Unless values are kept, only a script has one: its name.
    Command(Vec<Vec<u8>>),
    /// `MULTI` and `EXEC`.
    Transaction,
    /// A command, transaction or script with keys in several groups, of which the log may have only the
    /// results.
    AcrossGroups,
    /// The node itself: it expires and evicts keys, or follows another server.
    Node,
}

/// What has just run.
#[derive(Clone, Copy)]
pub(super) enum HistoryStep<'a> {
    Command(CommandRef, Args<'a>),
    Transaction,
    /// The request of a blocked client.
    Waiter(WaiterId, CommandRef, Args<'a>),
    Upkeep,
    EndOfEntry,
}

impl KeyHistory {
    /// Begins at a state.
    #[must_use]
    pub fn new(state: &State, key: &[u8], keeps_values: bool) -> Self {
        let mut history = Self {
            key: key.to_vec(),
            keeps_values,
            changes: Vec::new(),
            users: UserNames::default(),
            seen: 0,
            versions: Vec::new(),
            holder: None,
            waiters: BTreeMap::new(),
        };
        history.versions = history.versions_in(state);
        history.note_holder(state);
        history.note_waiters(state);
        history
    }

    /// Returns the changes since the last call.
    pub fn take(&mut self) -> Vec<PastChange> {
        std::mem::take(&mut self.changes)
    }

    pub(super) fn set_users(&mut self, names: &[u8]) {
        self.users = UserNames::of_bytes(names);
    }

    /// Puts what has happened since the last call down to this step.
    #[cold]
    pub(super) fn note(&mut self, state: &State, records: &KeyChanges, step: HistoryStep<'_>) {
        let (mut own, is_cleared) = records.with_list(|all| {
            let fresh = all.get(self.seen..).unwrap_or_default();
            self.seen = all.len();
            let own = fresh.iter().filter(|it| *it.key == self.key);
            // Several flushes in a row leave one record.
            let mut latest = fresh.iter().chain(all.last());
            (
                Vec::from_iter(own.filter_map(event_of)),
                latest.any(|it| it.what == ChangeKind::Cleared),
            )
        });
        let internal = match step {
            HistoryStep::Command(command, args) if command.has(Flag::Internal) => Some(args),
            _ => None,
        };
        // Internal commands also move keys between groups, which changes nothing.
        if !own.is_empty() || is_cleared || internal.is_some() {
            let versions = self.versions_in(state);
            if own.is_empty() && is_cleared && self.is_served(state, step) {
                own.extend(self.events_of_clearing(&versions));
            }
            self.versions = versions;
        }
        // A commit may have many requests, and does not tell where one ends.
        let is_one_request = !matches!(step, HistoryStep::Command(command, args) if as_sent(command, args).is_none());
        let belong_together = |a: &KeyEvent, b: &KeyEvent| {
            (a.database, a.is_upkeep) == (b.database, b.is_upkeep)
                && (is_one_request || b.is_addition)
        };
        let mut changes = own.chunk_by(belong_together).peekable();
        while let Some(events) = changes.next() {
            let is_last = changes
                .peek()
                .is_none_or(|it| it[0].database != events[0].database);
            self.add(state, events, step, is_last);
        }
        if let Some(args) = internal {
            self.note_holder(state);
            if args.iter().any(|it| it == self.key) {
                self.note_waiters(state);
            }
        }
        if matches!(step, HistoryStep::EndOfEntry) {
            self.seen = 0;
            self.waiters.retain(|id, _| is_waiting(state, *id));
        }
    }

    /// The state has only the value after the last change of a step.
    fn add(&mut self, state: &State, events: &[KeyEvent], step: HistoryStep<'_>, is_last: bool) {
        let (cause, users) = match events[0].is_upkeep {
            true => (ChangeCause::Node, UserNames::default()),
            false => self.cause_of(state, step),
        };
        let database = events[0].database;
        let entry = state.keyspace.entry(database, &self.key);
        let entry = entry.filter(|_| self.keeps_values && is_last);
        let value = entry.and_then(beginning_of_string);
        let mut events = Vec::from_iter(events.iter().map(|it| it.name.clone()));
        events.dedup();
        self.changes.push(PastChange {
            database,
            events,
            cause,
            users,
            value,
        });
    }

    fn cause_of(&self, state: &State, step: HistoryStep<'_>) -> (ChangeCause, UserNames) {
        match step {
            HistoryStep::Command(command, args) => match as_sent(command, args) {
                Some((command, args)) => (self.command(command, args), self.users.clone()),
                None if self.holder.is_some() || is_across(command) => {
                    (ChangeCause::AcrossGroups, self.users_across(state, command))
                }
                None => (ChangeCause::Node, self.users.clone()),
            },
            HistoryStep::Transaction => (ChangeCause::Transaction, self.users.clone()),
            HistoryStep::Waiter(id, command, args) => {
                let users = self.waiters.get(&id).cloned();
                (self.command(command, args), users.unwrap_or_default())
            }
            HistoryStep::Upkeep | HistoryStep::EndOfEntry => {
                (ChangeCause::Node, UserNames::default())
            }
        }
    }

    /// A step of a commit may also release an earlier transaction, and serve blocked clients.
    fn users_across(&self, state: &State, command: CommandRef) -> UserNames {
        let unknown = UserNames::default();
        let holder = self.holder.as_ref().map(|it| &it.1);
        let has_own_writes = CrossGroupStep::writes_at_once(&command);
        let served = self.waiters.iter().filter(|it| !is_waiting(state, *it.0));
        let mut all = Vec::from_iter(
            holder
                .into_iter()
                .chain(has_own_writes.then_some(&self.users)),
        );
        let is_known = !all.is_empty();
        all.extend(served.map(|it| it.1));
        match is_known && !all.contains(&&unknown) {
            true => UserNames::union(all.into_iter()),
            false => unknown,
        }
    }

    fn command(&self, command: CommandRef, args: Args<'_>) -> ChangeCause {
        let name = command.full_name().trim_start_matches('_').to_uppercase();
        let has_named_script = command
            .script_call()
            .is_some_and(|it| it != ScriptCall::Text);
        let count = match self.keeps_values {
            true => KEPT_ARGS,
            false => usize::from(has_named_script),
        };
        let first = 1 + usize::from(!command.parent.is_empty());
        let words = args.iter().skip(first).take(count).map(kept);
        let more = self.keeps_values && args.len() > first + count;
        let words = words.chain(more.then(|| b"...".to_vec()));
        ChangeCause::Command(std::iter::once(name.into_bytes()).chain(words).collect())
    }

    /// Whether the group has the only copy of the key that counts.
    fn is_served(&self, state: &State, step: HistoryStep<'_>) -> bool {
        !matches!(step, HistoryStep::EndOfEntry) && state.authority.not_served(&self.key).is_none()
    }

    fn versions_in(&self, state: &State) -> Vec<Option<u32>> {
        let version = |database| Some(state.keyspace.entry(database, &self.key)?.version());
        (0..state.keyspace.databases()).map(version).collect()
    }

    fn events_of_clearing(&self, versions: &[Option<u32>]) -> Vec<KeyEvent> {
        let changed = (versions.iter().enumerate())
            .filter(|(database, it)| self.versions.get(*database).copied().flatten() != **it);
        let event = |(database, version): (usize, &Option<u32>)| KeyEvent {
            database,
            name: version.map_or("flushed", |_| "replaced").to_owned(),
            is_upkeep: false,
            is_addition: false,
        };
        changed.map(event).collect()
    }

    fn note_holder(&mut self, state: &State) {
        let transactions = &state.authority.transactions;
        let holder = match transactions.is_whole_group_locked() {
            true => transactions.prepared().next(),
            false => transactions.holder_of(&self.key),
        };
        let holder = holder.map(|it| it.0);
        if holder != self.holder.as_ref().map(|it| it.0) {
            self.holder = holder.map(|id| (id, self.users.clone()));
        }
    }

    fn note_waiters(&mut self, state: &State) {
        for id in state.waiters.ids() {
            let waiter = state.waiters.get(id);
            if waiter.is_some_and(|it| it.used_keys().any(|key| key == self.key)) {
                self.waiters.entry(id).or_insert_with(|| self.users.clone());
            }
        }
    }
}

/// A record about the key.
struct KeyEvent {
    database: usize,
    name: String,
    /// True for an expiry or eviction, which is nobody's doing.
    is_upkeep: bool,
    /// True if it only tells more about the change before it, if there is one.
    is_addition: bool,
}

fn event_of(record: &KeyChange) -> Option<KeyEvent> {
    use ChangeKind as K;
    let (class, name) = (record.event.as_ref()).map_or((0, "changed"), |it| (it.0, &it.1));
    let is_upkeep = match record.what {
        K::Expired | K::Evicted => true,
        K::Changed { .. } | K::Left | K::Removed | K::ExpirySet | K::Persisted => false,
        // Among these are the changes of consumer groups.
        K::Announced if class & class::ALL != 0 => false,
        K::Missed | K::Announced | K::Cleared | K::HandedOut | K::Turn { .. } => return None,
    };
    Some(KeyEvent {
        database: record.database,
        name: name.to_owned(),
        is_upkeep: is_upkeep || name == "hexpired",
        is_addition: record.what == K::Announced && class != class::STREAM,
    })
}

fn beginning_of_string(entry: &Entry) -> Option<Vec<u8>> {
    let entry = (entry.type_name() == "string").then(|| entry.read_once().ok())??;
    let string = StringRef::of(&entry).ok()?;
    Some(string.with_raw(|it| kept(&it.window(0..it.len().min(KEPT_BYTES + 1)))))
}

fn is_across(command: CommandRef) -> bool {
    CrossGroupStep::writes_at_once(&command) || CrossGroupStep::of(&command).is_some()
}

fn is_waiting(state: &State, id: WaiterId) -> bool {
    state.waiters.get(id).is_some()
}

fn kept(bytes: &[u8]) -> Vec<u8> {
    match bytes.split_at_checked(KEPT_BYTES) {
        Some((first, [_, ..])) => [first, b"..."].concat(),
        _ => bytes.to_vec(),
    }
}
