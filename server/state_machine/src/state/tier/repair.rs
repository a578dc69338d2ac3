//! Replaces a value that cannot be read by the copy of another member.
//!
//! *Invariant: a copy is of the same write as the value that it replaces,* however far the other
//! member is ahead or behind. Each write gives its key a version that no key of that name has, in any
//! database. Only streams change without one, in their consumer groups, so they get no copies.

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
    pub repair: Repair,
}

/// What has become of a damaged value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repair {
    Done,
    /// No member that was reached has it.
    NoCopy,
    /// No copy can take its place.
    Impossible,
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
            return outcome.map_err(|_| Unreadable(text.into()));
        }
        let damage = Damage {
            id: value.id,
            error: Unreadable(format!("the value of key {key} is damaged on disk").into()),
            cause,
            repair: *outcome.as_ref().err().unwrap_or(&Repair::Done),
        };
        self.files.note_damage(&damage);
        outcome.map_err(|_| damage.error)
    }

    /// The copy keeps the id, so the checkpoints that name it are mended, too.
    fn replace_by_copy(&self, stub: &Entry, value: Locator) -> Result<Entry, Repair> {
        if stub.type_name() == "stream" {
            return Err(Repair::Impossible);
        }
        let name = ValueName {
            key: stub.key().to_vec(),
            version: stub.version(),
        };
        let mut copy = self.files.fetch_copy(&name).ok_or(Repair::NoCopy)?;
        let stored = sealed(&mut copy, stub.key(), value.id);
        let entry = self
            .decode(stored, stub.key(), value)
            .map_err(|_| Repair::Impossible)?;
        // If the disk does not take it, the next read asks again.
        let _ = self.files.put(value.id, stored);
        Ok(entry)
    }
}

impl State {
    /// Finds a value for another member. The result encodes it, for which it may read the disk but
    /// needs no lock. It asks nobody in turn.
    #[must_use]
    pub fn copy_of(&self, name: &ValueName) -> Option<impl FnOnce() -> Option<Vec<u8>> + use<>> {
        let mut entries =
            (0..self.keyspace.databases()).filter_map(|it| self.keyspace.entry(it, &name.key));
        let (entry, tier) = (
            entries.find(|it| it.version() == name.version)?.clone(),
            self.tier.clone(),
        );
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
