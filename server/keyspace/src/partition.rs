//! The keys under one prefix that a group serves or receives, with a table for each logical
//! database.
//!
//! Partitions change hands as a whole, so each can be split off, frozen, exported, dropped and
//! merged without touching the keys of other prefixes. A partition has no tables before it has
//! keys, since a group can have very many empty partitions.

use std::collections::BTreeSet;

use parking_lot::Mutex;

use super::Table;

/// Maximum number of changed keys recorded for the next round of an export, beyond which it has to
/// start again.
const MAX_TRACKED_KEYS: usize = 1 << 20;
/// Maximum memory of the recorded renames. The values of further ones are sent again.
const RENAMES_MAX_BYTES: usize = 256 << 10;

/// The time of expiry of a partition in which nothing expires.
pub(super) const NEVER: i64 = i64::MAX;

/// Visibility of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Visibility {
    /// The partition is visible to all commands.
    Served,
    /// The partition is visible to listings, and does not change. Commands that use one of its keys
    /// are told by the fence to wait.
    Frozen,
    /// The partition is invisible, as it is still being filled.
    Staged,
}

/// The tables of one prefix.
///
/// Invariant: a database beyond `tables` has no key.
pub(super) struct Partition {
    pub(super) name: Box<[u8]>,
    /// The time by which it is listed for expiry.
    pub(super) due_ms: i64,
    pub(super) visibility: Visibility,
    pub(super) tables: Vec<Table>,
    /// The write counter when its keys last came from elsewhere, for WATCH; 0 if they never did.
    pub(super) arrival: u32,
    /// Changes since an export started to track them. Not part of the state.
    tracked: Mutex<Option<Box<Tracked>>>,
}

/// Changes that an export has to send.
#[derive(Default)]
pub(crate) struct Tracked {
    restart: bool,
    /// True if the owner of the keyspace bounds the number of keys.
    is_unbounded: bool,
    keys: BTreeSet<(usize, Box<[u8]>)>,
    renames: Vec<KeyRename>,
    rename_bytes: usize,
}

/// The old and the new database and key of a value.
#[derive(Clone, Debug)]
pub struct KeyRename {
    pub from: (usize, Box<[u8]>),
    pub to: (usize, Box<[u8]>),
}

/// Changes of a partition between two calls of [`Keyspace::take_changes`].
///
/// [`Keyspace::take_changes`]: super::Keyspace::take_changes
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// True if so much has changed at once that the export has to start again; `keys` is empty
    /// then.
    pub restart: bool,
    /// Keys that were written or removed, with their databases.
    pub keys: Vec<(usize, Box<[u8]>)>,
    /// Number of further changes that remain to be taken.
    pub left: usize,
}

impl Partition {
    pub(super) fn new(name: &[u8], visibility: Visibility) -> Self {
        Self {
            name: name.into(),
            due_ms: NEVER,
            visibility,
            tables: Vec::new(),
            arrival: 0,
            tracked: Mutex::new(None),
        }
    }

    pub(super) fn is_visible(&self) -> bool {
        self.visibility != Visibility::Staged
    }

    pub(super) fn track(&self, tracked: Tracked) {
        *self.tracked.lock() = Some(Box::new(tracked));
    }

    pub(super) fn untrack(&self) {
        *self.tracked.lock() = None;
    }

    pub(super) fn take_changes(&self, max: usize) -> Option<Changes> {
        Some(self.tracked.lock().as_mut()?.take(max))
    }

    pub(super) fn take_renames(&self) -> Option<Vec<KeyRename>> {
        Some(self.tracked.lock().as_mut()?.take_renames())
    }

    pub(super) fn tracked(&mut self) -> Option<&mut Tracked> {
        self.tracked.get_mut().as_deref_mut()
    }

    /// Records that a key was written or removed, if changes are tracked.
    #[inline]
    pub(super) fn note(&mut self, database: usize, key: &[u8]) {
        if let Some(tracked) = self.tracked.get_mut() {
            tracked.note(database, key);
        }
    }

    /// Records that any key may have changed.
    pub(super) fn note_all(&mut self) {
        if let Some(tracked) = self.tracked.get_mut() {
            tracked.note_all();
        }
    }
}

impl Tracked {
    /// One that never restarts because of the number of keys.
    pub(crate) fn unbounded() -> Self {
        Self {
            is_unbounded: true,
            ..Self::default()
        }
    }

    pub(crate) fn take(&mut self, max: usize) -> Changes {
        let restart = std::mem::take(&mut self.restart);
        let keys = std::iter::from_fn(|| self.keys.pop_first()).take(max);
        Changes {
            restart,
            keys: keys.collect(),
            left: self.keys.len(),
        }
    }

    pub(crate) fn note(&mut self, database: usize, key: &[u8]) {
        if self.restart {
            return;
        }
        if self.keys.len() >= MAX_TRACKED_KEYS && !self.is_unbounded {
            return self.note_all();
        }
        self.keys.insert((database, key.into()));
    }

    pub(crate) fn note_rename(&mut self, rename: &KeyRename) {
        if self.rename_bytes < RENAMES_MAX_BYTES {
            self.rename_bytes += size_of::<KeyRename>() + rename.from.1.len() + rename.to.1.len();
            self.renames.push(rename.clone());
        }
    }

    pub(crate) fn take_renames(&mut self) -> Vec<KeyRename> {
        self.rename_bytes = 0;
        let renames = std::mem::take(&mut self.renames);
        // The receiver will change both keys, even if they were sent after the rename.
        for (database, key) in renames.iter().flat_map(|it| [&it.from, &it.to]) {
            self.note(*database, key);
        }
        renames
    }

    pub(crate) fn note_all(&mut self) {
        self.restart = true;
        self.keys.clear();
    }
}
