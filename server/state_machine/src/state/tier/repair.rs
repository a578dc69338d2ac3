//! Replaces a value that cannot be read by the copy of another member.
//!
//! *Invariant: a copy is of the same write as the value that it replaces,* however far the other
//! member is ahead or behind. Each write gives its key a version that no key of that name has, in any
//! database. Without one, only the encoding of a value changes, or the consumer groups of a stream. So
//! the copy of a stream has to be of an entry at which this member had the damaged value.

use std::io::{self, ErrorKind};

use bailiwick_keyspace::slot_range::quoted;
use bailiwick_keyspace::{Entry, Locator, Unreadable};

use super::{Tier, encode, sealed};
use crate::state::State;

/// Messages show this much of a key.
const SHOWN_KEY_BYTES: usize = 100;

/// What all members of a group know a value by.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValueName {
    pub key: Vec<u8>,
    pub version: u32,
}

/// A value that was found damaged.
pub struct Damage {
    pub id: u32,
    /// For clients: it names the key, and no file.
    pub error: Unreadable,
    pub cause: io::Error,
    pub is_repaired: bool,
}

impl Tier {
    #[cold]
    pub(super) fn repair(
        &self,
        stub: &Entry,
        value: Locator,
        cause: io::Error,
    ) -> Result<Entry, Unreadable> {
        let outcome = self.replace_by_copy(stub, value);
        let key = quoted(&stub.key()[..stub.key().len().min(SHOWN_KEY_BYTES)]);
        if cause.kind() != ErrorKind::InvalidData {
            let text = format!(
                "the value of key {key} cannot be read from disk ({})",
                cause.kind()
            );
            return outcome.ok_or(Unreadable(text.into()));
        }
        let damage = Damage {
            id: value.id,
            error: Unreadable(format!("the value of key {key} is damaged on disk").into()),
            cause,
            is_repaired: outcome.is_some(),
        };
        self.files.note_damage(&damage);
        outcome.ok_or(damage.error)
    }

    /// The copy keeps the id, so the checkpoints that name it are mended, too.
    fn replace_by_copy(&self, stub: &Entry, value: Locator) -> Option<Entry> {
        let mut copy = self.files.fetch_copy(stub)?;
        let stored = sealed(&mut copy, stub.key(), seed_of_copy(value));
        let entry = self.decode(stored, stub.key(), value).ok()?;
        // If the disk does not take it, the next read asks again.
        let _ = self.files.put(value.id, stored);
        Some(entry)
    }
}

/// Members may cut a value into other pieces. So a copy has its own size, and is bound to the size in
/// the checkpoints by its checksum.
pub(super) fn seed_of_copy(value: Locator) -> u64 {
    u64::from(value.bytes) << 32 | u64::from(value.id)
}

impl ValueName {
    /// That of an entry.
    #[must_use]
    pub fn of(entry: &Entry) -> Self {
        Self {
            key: entry.key().to_vec(),
            version: entry.version(),
        }
    }
}

impl State {
    /// Finds a value in any database.
    #[must_use]
    pub fn entry_named(&self, name: &ValueName) -> Option<&Entry> {
        let mut entries =
            (0..self.keyspace.databases()).filter_map(|it| self.keyspace.entry(it, &name.key));
        entries.find(|it| it.version() == name.version)
    }

    /// Finds one for another member. The result encodes it, for which it may read the disk but needs no
    /// lock. It asks nobody in turn.
    #[must_use]
    pub fn copy_of(&self, name: &ValueName) -> Option<impl FnOnce() -> Option<Vec<u8>> + use<>> {
        let (entry, tier) = (self.entry_named(name)?.clone(), self.tier.clone());
        Some(move || {
            let mut copy = Vec::new();
            match entry.cold_value() {
                Some(it) => encode(&tier?.read(entry.key(), it.locator()).ok()?, &mut copy),
                None => encode(&entry, &mut copy),
            }
            Some(copy)
        })
    }
}
