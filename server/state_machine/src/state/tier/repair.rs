//! Replaces a value or a page that cannot be read by the copy of another member.
//!
//! *Invariant: a copy is of the same write as the value that it replaces,* however far the other
//! member is ahead or behind. Each write gives its key a version that no key of that name has, in any
//! database. Without one, only the encoding of a value changes, or the consumer groups of a stream. So
//! the copy of a stream has to be of an entry at which this member had the damaged value. A page is
//! verified by its fingerprint instead.

use std::io::{self, ErrorKind};
use std::sync::Arc;

use bailiwick_keyspace::{
    DamagedPage, Entry, Locator, Object, PageBytes, PageLocator, PageName, PageStore,
    SortedSetConversion, Unreadable,
};

use super::{Tier, encode, sealed};
use crate::state::State;

/// So many copies of pages stay in memory if the disk does not take them. Others are fetched again.
const UNWRITTEN_MAX: usize = 64;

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
    /// Whether the disk has taken a copy.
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
        let copy = self.files.fetch_copy(stub);
        let _repairing = self.repairing.lock();
        if let Ok(repaired_meanwhile) = self.read(stub.key(), value) {
            return Ok(repaired_meanwhile);
        }
        let (outcome, written) = copy
            .and_then(|copy| self.replace_by_copy(stub, value, copy))
            .unzip();
        let key = stub.shown_key();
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
            is_repaired: written.is_some_and(|it| it.is_ok()),
        };
        self.files.note_damage(&damage);
        outcome.ok_or(damage.error)
    }

    /// See [`PageStore::repair_page`].
    pub(super) fn replace_page_by_copy(&self, page: &DamagedPage) -> bool {
        let locator = page.name.record.locator;
        let copy = self
            .files
            .fetch_page(&page.name)
            .and_then(|it| page.restore(it));
        let has_copy = copy.is_some();
        let _repairing = self.repairing.lock();
        let unwritten = copy.filter(|it| self.rewrite_page(locator, it.clone()).is_err());
        let is_repaired = has_copy && unwritten.is_none();
        if let Some(copy) = unwritten {
            let mut copies = self.unwritten_copies.lock();
            if copies.len() == UNWRITTEN_MAX {
                copies.remove(0);
            }
            copies.push((locator, copy));
        }
        let failure = (!is_repaired).then_some(&page.error);
        self.files.note_page_repair(locator.id, failure);
        has_copy
    }

    /// Returns the copy of a page if it is only in memory, and offers it to the disk again.
    pub(super) fn unwritten_copy(&self, page: PageLocator) -> Option<PageBytes> {
        let copy = self
            .unwritten_copies
            .lock()
            .iter()
            .find(|it| it.0 == page)?
            .1
            .clone();
        if self.rewrite_page(page, copy.clone()).is_ok() {
            self.forget_copy(page);
            self.files.note_page_repair(page.id, None);
        }
        Some(copy)
    }

    pub(super) fn forget_copy(&self, page: PageLocator) {
        self.unwritten_copies.lock().retain(|it| it.0 != page);
    }

    /// The copy keeps the id, so the checkpoints that name it are mended, too.
    fn replace_by_copy(
        &self,
        stub: &Entry,
        value: Locator,
        mut copy: Vec<u8>,
    ) -> Option<(Entry, io::Result<()>)> {
        let stored = sealed(&mut copy, stub.key(), seed_of_copy(value));
        let entry = self.decode(stored, stub.key(), value).ok()?;
        // If the disk does not take it, the next read asks again.
        Some((entry, self.files.put(value.id, stored)))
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
    /// lock. It asks for no whole value in turn.
    #[must_use]
    pub fn copy_of(&self, name: &ValueName) -> Option<impl FnOnce() -> Option<Vec<u8>> + use<>> {
        let (entry, tier) = (self.entry_named(name)?.clone(), self.tier.clone());
        Some(move || {
            let mut copy = Vec::new();
            match entry.cold_value() {
                Some(it) => encode(&tier?.read(entry.key(), it.locator()).ok()?, &mut copy),
                None => entry.verify().map(|()| encode(&entry, &mut copy)).ok()?,
            }
            Some(copy)
        })
    }

    /// Like [`State::copy_of`], for the content of a page.
    #[must_use]
    pub fn copy_of_page(&self, name: PageName) -> Option<impl FnOnce() -> Option<Vec<u8>> + use<>> {
        let entries =
            (0..self.keyspace.databases()).filter_map(|it| self.keyspace.entry(it, &name.key));
        let (entries, tier) = (Vec::from_iter(entries.cloned()), self.tier.clone()?);
        Some(move || {
            entries.into_iter().find_map(|entry| {
                let entry = match entry.cold_value() {
                    Some(it) => tier.read(entry.key(), it.locator()).ok()?,
                    None => entry,
                };
                let value = with_trees(entry.resident_object()?.clone(), &tier.page_store())?;
                // Behind that of its entries, members may number the trees of a stream differently.
                let may_differ = matches!(value, Object::Stream(_)) && name.tree > 0;
                copy_from_trees(&value, &name, |it| it == name.tree).or_else(|| {
                    copy_from_trees(&value, &name, |it| may_differ && it > 0 && it != name.tree)
                })
            })
        })
    }
}

/// Looks for the content of a page in the trees whose numbers pass.
fn copy_from_trees(
    value: &Object,
    name: &PageName,
    passes: impl Fn(usize) -> bool,
) -> Option<Vec<u8>> {
    let (mut number, mut copy) = (0, None);
    value.paged()?.trees(&mut |tree| {
        if copy.is_none() && passes(number) {
            copy = tree.copy_page(name);
        }
        number += 1;
    });
    copy
}

/// Gives a value the form in which it can have pages.
fn with_trees(mut value: Object, store: &Arc<dyn PageStore>) -> Option<Object> {
    match &mut value {
        Object::SortedSet(set) if set.needs_conversion() => {
            *set = SortedSetConversion::start(set, store).ok()?.converted()
        }
        Object::Sketch(sketch) if sketch.needs_conversion() => sketch.convert(),
        _ => {}
    }
    Some(value)
}
