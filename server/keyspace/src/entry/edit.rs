//! Storing and editing the value of an entry.
//!
//! A small hash, sorted set or document is *embedded*: its bytes are in the entry's block. To be
//! edited, it is copied into an [`Object`], and back afterwards. Whether a value is embedded depends only on
//! its present representation and size, and shows only in the memory that it takes.

use std::sync::Arc;

use bailiwick_frame::{LARGE_BYTES, copy_large};
use bailiwick_json::Document;
use smallvec::SmallVec;

use super::block::{Block, Stored};
use super::shape::{KIND_HASH, KIND_INT, KIND_JSON, KIND_SORTED_SET, KIND_STRING};
use super::{Entry, Stamp};
use crate::embedded::{self, EMBEDDED_MAX_BYTES};
use crate::{Hash, NewValue, Object, SortedSet};

/// A value up to this size is cheaper to copy twice than to give a new block.
const COPIED_BYTES: usize = 256;

impl Entry {
    /// Creates an unshared entry.
    #[must_use]
    pub fn new(key: &[u8], value: NewValue<'_>, expires_at_ms: Option<i64>, stamp: Stamp) -> Self {
        let this = Self(store(value, |stored| {
            Block::new(key, stored, expires_at_ms, stamp)
        }));
        this.name_trees();
        this
    }

    /// Replaces value and expiry, in place if the block is unshared and has the right size.
    #[inline]
    pub fn replace(&mut self, value: NewValue<'_>, expires_at_ms: Option<i64>, stamp: Stamp) {
        store(value, |stored| self.0.replace(stored, expires_at_ms, stamp));
    }

    /// Replaces a short string by one of the same length, and keeps the expiry. Returns false if
    /// that cannot be done in place.
    #[inline(always)]
    pub(crate) fn overwrite(&mut self, bytes: &[u8], stamp: Stamp) -> bool {
        self.0.overwrite(KIND_STRING, bytes, stamp)
    }

    /// Replaces the value by a number, and keeps the expiry.
    #[inline]
    pub(crate) fn set_number(&mut self, number: i64, stamp: Stamp) {
        let bytes = number.to_ne_bytes();
        if !self.0.overwrite(KIND_INT, &bytes, stamp) {
            self.replace(NewValue::Int(number), self.expires_at_ms(), stamp);
        }
    }

    /// Replaces the expiry, and keeps the value.
    pub(crate) fn set_expiry(&mut self, expires_at_ms: Option<i64>, stamp: Stamp) {
        let copy: SmallVec<u8, COPIED_BYTES>;
        let value = match self.0.stored() {
            Stored::Object(object) => Stored::Object(object),
            Stored::Inline(kind, bytes) if bytes.len() <= COPIED_BYTES => {
                copy = SmallVec::from(bytes);
                Stored::Inline(kind, &copy)
            }
            long @ Stored::Inline(..) => {
                self.0 = Block::new(self.key(), long, expires_at_ms, stamp);
                return;
            }
        };
        self.0.replace(value, expires_at_ms, stamp);
    }

    /// Edits the value, without effect on clones. If `change` returns true, the entry gets this
    /// version. Panics if the value is no object.
    pub(crate) fn edit(&mut self, version: u32, change: &mut dyn FnMut(&mut Object) -> bool) {
        if self.cold_value().is_some() {
            *self = self.thawed();
        }
        self.name_trees();
        let has_changed;
        let to_store = if let Some(object) = self.0.object_mut() {
            has_changed = change(object);
            let has_shrunk = as_embedded(object).is_some();
            has_shrunk.then(|| std::mem::replace(object, Object::String(Vec::new())))
        } else {
            let mut object = self.copy_embedded();
            has_changed = change(&mut object);
            // Even without a change of content, the representation may be another one now.
            Some(object)
        };
        if let Some(object) = to_store {
            self.replace(NewValue::Object(object), self.expires_at_ms(), self.stamp());
        }
        if has_changed {
            self.0.set_version(version);
        }
    }

    #[inline]
    fn copy_embedded(&self) -> Object {
        let bytes = embedded::buffer_with(self.0.bytes());
        match self.0.kind() {
            KIND_HASH => Object::Hash(Hash::from_packed(bytes)),
            KIND_SORTED_SET => Object::SortedSet(SortedSet::from_packed(bytes)),
            KIND_JSON => Object::Json(Document::Small(bytes)),
            kind => panic!("a value of kind {kind} is no object"),
        }
    }
}

/// Calls `write` with the form in which a block stores the value.
#[inline(always)]
fn store<R>(value: NewValue<'_>, write: impl FnOnce(Stored<'_>) -> R) -> R {
    let (word, mut buffer) = (&mut [0; size_of::<i64>()], None);
    let result = write(match value {
        NewValue::Int(number) => {
            *word = number.to_ne_bytes();
            Stored::Inline(KIND_INT, word)
        }
        NewValue::String(bytes) if bytes.len() < LARGE_BYTES => Stored::Inline(KIND_STRING, bytes),
        NewValue::String(bytes) => {
            Stored::Object(Arc::new(Object::SharedString(Box::new(copy_large(bytes)))))
        }
        NewValue::Object(mut object) => match as_embedded(&mut object) {
            Some((kind, bytes)) => Stored::Inline(kind, buffer.insert(std::mem::take(bytes))),
            None => Stored::Object(separate(object)),
        },
        NewValue::Same(entry) => entry.holder().0.stored(),
    });
    if let Some(buffer) = buffer {
        embedded::recycle(buffer);
    }
    result
}

/// Gives an object its own allocation, in a form that is cheap to clone.
fn separate(object: Object) -> Arc<Object> {
    Arc::new(match object {
        Object::String(bytes) => Object::raw_string(bytes),
        other => other,
    })
}

/// Returns the kind and the bytes of an object that is to be embedded.
#[inline]
fn as_embedded(object: &mut Object) -> Option<(u8, &mut Vec<u8>)> {
    let (kind, bytes) = match object {
        Object::Hash(hash) => (KIND_HASH, hash.packed_mut()?),
        Object::SortedSet(set) => (KIND_SORTED_SET, set.packed_mut()?),
        Object::Json(Document::Small(text)) => return Some((KIND_JSON, text)),
        _ => return None,
    };
    (bytes.len() <= EMBEDDED_MAX_BYTES).then_some((kind, bytes))
}
