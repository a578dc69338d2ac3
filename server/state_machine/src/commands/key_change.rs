//! Records of changes to keys, for keyspace notifications, client-side caching and feeds.
//!
//! Nothing is recorded unless it was requested, which costs a check of one flag. The records are
//! not part of the state, but follow only from the state and the entry, so every replica records
//! the same.
//!
//! A record says what happened to a key; Redis's name for it is chosen in
//! [`events`](super::events).

mod for_feeds;

use std::borrow::Cow;
use std::cell::{Cell, RefCell};

use crate::author::Author;
use for_feeds::FeedCursor;

/// Event classes of `notify-keyspace-events`, which can be combined with a bitwise or.
pub mod class {
    /// `K`: events published under the key's name.
    pub const KEYSPACE: u32 = 1 << 0;
    /// `E`: events published under the event's name.
    pub const KEYEVENT: u32 = 1 << 1;
    /// `g`
    pub const GENERIC: u32 = 1 << 2;
    /// `$`
    pub const STRING: u32 = 1 << 3;
    /// `l`
    pub const LIST: u32 = 1 << 4;
    /// `s`
    pub const SET: u32 = 1 << 5;
    /// `h`
    pub const HASH: u32 = 1 << 6;
    /// `z`
    pub const SORTED_SET: u32 = 1 << 7;
    /// `x`
    pub const EXPIRED: u32 = 1 << 8;
    /// `e`
    pub const EVICTED: u32 = 1 << 9;
    /// `t`
    pub const STREAM: u32 = 1 << 10;
    /// `m`
    pub const MISSED: u32 = 1 << 11;
    /// `n`
    pub const NEW: u32 = 1 << 12;
    /// `d`: events of the types that Redis has in modules.
    pub const MODULE: u32 = 1 << 13;
    /// `o`
    pub const OVERWRITTEN: u32 = 1 << 14;
    /// `c`
    pub const TYPE_CHANGED: u32 = 1 << 15;
    /// `A`: all classes but `m`, `n`, `o` and `c`.
    pub const ALL: u32 =
        GENERIC | STRING | LIST | SET | HASH | SORTED_SET | EXPIRED | EVICTED | STREAM | MODULE;

    /// Returns the classes for these letters; unknown letters are ignored.
    #[must_use]
    pub fn of_letters(letters: &str) -> u32 {
        let of = |letter| match letter {
            'A' => ALL,
            'K' => KEYSPACE,
            'E' => KEYEVENT,
            'g' => GENERIC,
            '$' => STRING,
            'l' => LIST,
            's' => SET,
            'h' => HASH,
            'z' => SORTED_SET,
            'x' => EXPIRED,
            'e' => EVICTED,
            't' => STREAM,
            'm' => MISSED,
            'n' => NEW,
            'd' => MODULE,
            'o' => OVERWRITTEN,
            'c' => TYPE_CHANGED,
            _ => 0,
        };
        letters
            .chars()
            .fold(0, |classes, letter| classes | of(letter))
    }

    /// Whether these classes publish any events.
    #[must_use]
    pub fn are_any(classes: u32) -> bool {
        let how = KEYSPACE | KEYEVENT;
        classes & how != 0 && classes & !how != 0
    }
}

/// The kind of change to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeKind {
    /// Its value was changed.
    Changed {
        /// True if the key was absent before.
        is_new: bool,
        /// True if an expiry was set together with the value.
        expires: bool,
    },
    /// It was removed to be stored elsewhere.
    Left,
    /// It was removed.
    Removed,
    /// An expiry was set.
    ExpirySet,
    /// Its expiry was removed.
    Persisted,
    /// It was removed because it had expired.
    Expired,
    /// It was evicted to free memory.
    Evicted,
    /// It was looked up but did not exist.
    Missed,
    /// No further change beyond another record for the same key; only publishes the event.
    Announced,
    /// All keys of a database have changed; there is no single key.
    Cleared,
    /// All keys with this prefix are, or will be, served by another group.
    HandedOut,
    /// No change: here begin the requests of this client of the node. It gets the pushes about
    /// earlier changes before its replies.
    Turn {
        /// The number of the connection.
        client: u64,
    },
}

impl ChangeKind {
    /// Returns the event, if it does not depend on the command.
    fn event(self) -> Option<(u32, &'static str)> {
        match self {
            Self::Changed { .. } | Self::Left | Self::Announced => None,
            Self::Removed => Some((class::GENERIC, "del")),
            Self::ExpirySet => Some((class::GENERIC, "expire")),
            Self::Persisted => Some((class::GENERIC, "persist")),
            Self::Expired => Some((class::EXPIRED, "expired")),
            Self::Evicted => Some((class::EVICTED, "evicted")),
            Self::Missed => Some((class::MISSED, "keymiss")),
            Self::Cleared | Self::HandedOut | Self::Turn { .. } => Some((0, "")),
        }
    }
}

/// A change that a command made to a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyChange {
    pub database: usize,
    pub key: Box<[u8]>,
    pub what: ChangeKind,
    /// Class and name of the event; class 0 is not published.
    pub event: Option<(u32, Cow<'static, str>)>,
    /// The client that made the change.
    pub author: Author,
}

/// Collects records of changes.
#[derive(Debug, Default)]
pub struct KeyChanges {
    is_on: Cell<bool>,
    /// False if only what concerns feeds is recorded.
    wants_all: Cell<bool>,
    feeds: FeedCursor,
    author: Cell<Author>,
    list: RefCell<Vec<KeyChange>>,
}

impl KeyChanges {
    /// Starts recording.
    pub fn switch_on(&self) {
        self.is_on.set(true);
        self.wants_all.set(true);
    }

    /// Whether any changes are recorded.
    #[must_use]
    #[inline]
    pub fn is_on(&self) -> bool {
        self.is_on.get()
    }

    /// Whether the changes of this key are recorded.
    #[must_use]
    #[inline]
    pub fn wants(&self, key: &[u8]) -> bool {
        self.is_on() && (self.wants_all.get() || self.has_rules(|it| it.concerns_feed(key)))
    }

    /// The author of the following changes.
    pub(super) fn author(&self) -> Author {
        self.author.get()
    }

    /// Sets the author of the following changes and returns the previous one.
    pub fn set_author(&self, author: Author) -> Author {
        self.author.replace(author)
    }

    /// Like [`KeyChanges::set_author`], with this client of the same node.
    pub fn set_author_number(&self, number: u64) {
        let author = self.author.get();
        self.author.set(Author { number, ..author });
    }

    /// Records a change, if recording is on.
    #[inline]
    pub fn note(&self, database: usize, key: &[u8], what: ChangeKind) {
        if self.is_on.get() {
            self.add(database, key, what);
        }
    }

    /// Publishes an event that changes no value, so client-side caches are not notified.
    #[cold]
    pub fn announce(&self, database: usize, key: &[u8], event: (u32, &'static str)) {
        if self.wants(key) {
            self.add(database, key, ChangeKind::Announced);
            if let Some(last) = self.list.borrow_mut().last_mut() {
                last.event = Some((event.0, Cow::Borrowed(event.1)));
            }
        }
    }

    /// Names the event of the value that was just changed, if the command alone does not tell it.
    pub(super) fn name_last(&self, key: &[u8], event: (u32, &'static str)) {
        if !self.wants(key) {
            return;
        }
        let mut list = self.list.borrow_mut();
        if let Some(change) = list.iter_mut().rfind(|change| {
            matches!(change.what, ChangeKind::Changed { .. }) && *change.key == *key
        }) {
            change.event = Some((event.0, Cow::Borrowed(event.1)));
        }
    }

    /// Returns the number of records so far.
    #[must_use]
    pub fn len(&self) -> usize {
        self.list.borrow().len()
    }

    /// Whether there are no records.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Removes and returns all records.
    #[must_use]
    pub fn take(&self) -> Vec<KeyChange> {
        self.feeds.done.set(0);
        self.list.take()
    }

    /// Returns the records of `work`, whether recording is on or not, and keeps none of them.
    pub(super) fn apart<R>(&self, work: impl FnOnce() -> R) -> (R, Vec<KeyChange>) {
        let (was_on, before) = (self.is_on.replace(true), self.list.take());
        let wanted_all = self.wants_all.replace(true);
        let result = work();
        self.wants_all.set(wanted_all);
        self.is_on.set(was_on);
        (result, self.list.replace(before))
    }

    /// Adds a record that was made [apart](KeyChanges::apart). Unless it has an author, it gets the present one.
    pub(super) fn repeat(&self, change: KeyChange) {
        let author = Some(change.author).filter(|it| *it != Author::default());
        let author = author.unwrap_or(self.author.get());
        if self.admits(&change.key, change.what) {
            self.list.borrow_mut().push(KeyChange { author, ..change });
        }
    }

    /// Calls `work` with the list of records.
    pub(crate) fn with_list<R>(&self, work: impl FnOnce(&mut Vec<KeyChange>) -> R) -> R {
        work(&mut self.list.borrow_mut())
    }

    #[cold]
    fn add(&self, database: usize, key: &[u8], what: ChangeKind) {
        if !self.admits(key, what) {
            return;
        }
        let change = KeyChange {
            database,
            key: key.into(),
            what,
            event: what
                .event()
                .map(|(class, name)| (class, Cow::Borrowed(name))),
            author: self.author.get(),
        };
        let mut list = self.list.borrow_mut();
        // Clearing several databases in a row counts as one change.
        let is_repeated =
            what == ChangeKind::Cleared && list.last().is_some_and(|last| last.what == what);
        if !is_repeated {
            list.push(change);
        }
    }
}
