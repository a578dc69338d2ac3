//! [`Inventory`]: the objects that an upload relies on, to be compared with listings of its target.
//!
//! A difference only raises a *doubt*, which the upload settles with requests of its own. So an
//! inventory may have too much, such as objects that another node has pruned.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use parking_lot::Mutex;

use crate::layout::{FORKS, HEADS, OWNER, USERS};
use crate::store::{ObjectSizes, PAGE_NAMES};

/// Objects by name. Those of an earlier upload have no size until they are listed.
pub(crate) type ExpectedSizes = BTreeMap<String, Option<u64>>;

/// What the latest moment of one stream needs.
#[derive(Default)]
pub struct Inventory(Mutex<InventoryState>);

#[derive(Default)]
struct InventoryState {
    objects: ExpectedSizes,
    suspects: BTreeSet<String>,
    /// The folder of the stream's newest generation that is known.
    newest: String,
    has_doubt: bool,
    /// True if a piece of the last snapshot or of the log since is missing or resized.
    has_loss: bool,
}

impl Inventory {
    /// Forgets the objects of other generations.
    pub(crate) fn switch_to(&self, folder: &str) {
        let state = &mut *self.0.lock();
        state
            .objects
            .retain(|it, _| it.starts_with(folder) || it.starts_with(FORKS));
        state.objects.insert(OWNER.to_owned(), None);
        folder.clone_into(&mut state.newest);
    }

    /// Adds an object that was written, and removes those that it replaces.
    pub(crate) fn note_written(&self, name: &str, bytes: u64) {
        let state = &mut *self.0.lock();
        let objects = &mut state.objects;
        if let Some(("snapshots", base)) = kind_and_index(name) {
            let is_needed =
                |(kind, index): (&str, u64)| index > base || index == base && kind != "log";
            objects.retain(|it, _| kind_and_index(it).is_none_or(is_needed));
            state.has_loss = false;
        } else if name.starts_with(USERS) {
            objects.retain(|it, _| !it.starts_with(USERS));
        }
        objects.insert(name.to_owned(), Some(bytes));
    }

    /// Adds an object that was found. True if it has to be read: its size has changed, or it is to
    /// make up for a loss and no scan has seen it.
    pub(crate) fn note_found(&self, name: &str) -> bool {
        let mut state = self.0.lock();
        let is_unknown = state.objects.entry(name.to_owned()).or_default().is_none();
        if is_unknown && state.has_loss {
            state.suspects.insert(name.to_owned());
        }
        state.suspects.contains(name)
    }

    pub(crate) fn page_after(&self, cursor: &str) -> ExpectedSizes {
        let state = self.0.lock();
        let later = state
            .objects
            .range::<str, _>((Bound::Excluded(cursor), Bound::Unbounded));
        later
            .take(PAGE_NAMES)
            .map(|(name, bytes)| (name.clone(), *bytes))
            .collect()
    }

    /// `expected` was taken before the listing, which covers its names.
    pub(crate) fn compare(&self, expected: ExpectedSizes, listed: &ObjectSizes) {
        let state = &mut *self.0.lock();
        for (name, bytes) in expected {
            let found = listed.get(&name).copied();
            if state.objects.get(&name) != Some(&bytes) {
                continue;
            }
            if found.is_none() {
                state.objects.remove(&name);
                state.has_loss |= kind_and_index(&name).is_some();
                state.has_doubt = true;
                continue;
            }
            // Other uploads change its size.
            if name.starts_with(HEADS) {
                continue;
            }
            // No object is empty, whoever has written it.
            if found != bytes && (bytes.is_some() || found == Some(0)) {
                state.suspects.insert(name.clone());
                state.has_loss |= kind_and_index(&name).is_some();
                state.has_doubt = true;
            }
            state.objects.insert(name, found);
        }
        for name in listed.keys() {
            if name.starts_with(FORKS) && !state.objects.contains_key(name) {
                state.objects.insert(name.clone(), None);
                state.has_doubt = true;
            } else if let Some((folder, _)) = name.split_once("/snapshots/")
                && folder > state.newest.as_str()
                && folder.split('/').next() == state.newest.split('/').next()
            {
                folder.clone_into(&mut state.newest);
                state.has_doubt = true;
            }
        }
    }

    pub(crate) fn has_doubt(&self) -> bool {
        self.0.lock().has_doubt
    }

    pub(crate) fn take_doubt(&self) -> bool {
        std::mem::take(&mut self.0.lock().has_doubt)
    }
}

/// The folder of an object within its generation, and the index with which its name begins.
fn kind_and_index(name: &str) -> Option<(&str, u64)> {
    let mut inner = name.split('/').skip(2);
    Some((
        inner.next()?,
        inner.next()?.split('-').next()?.parse().ok()?,
    ))
}
