//! One key with its value, expiry and bookkeeping in a single reference-counted allocation.
//!
//! A key costs one slot in its segment and one block of memory here; there is no separate
//! allocation for the key, for a small value or for the expiry. The size of a block is rounded up
//! as the allocator would, so a value may be replaced in place by another of about the same size.
//!
//! **Sharing.** Cloning an `Entry` shares the block, and a checkpoint holds such clones. A write to
//! a shared entry gives it a block of its own. Only the access clock changes in shared blocks; it
//! is used for eviction and `OBJECT IDLETIME`, and is not part of the replicated state.
//!
//! The layout is in `shape`, and the `unsafe` code in `block`.

mod address;
mod block;
mod defrag;
mod edit;
mod expiry;
mod pages;
mod shape;
mod shift;
mod stub;

use std::sync::atomic::Ordering;

use bailiwick_json::DocumentRef;
use block::Block;
use bytes::Bytes;
use shape::{KIND_HASH, KIND_INT, KIND_JSON, KIND_SORTED_SET, KIND_STRING};

use crate::cache::{LINE_BYTES, prefetch_line};
use crate::{HashRef, INLINE_MAX_BYTES, Object, ObjectRef, SortedSetRef, ValueRef};

/// Version and access time that an entry gets when it is written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stamp {
    /// The state machine's number of writes, which WATCH compares. Wraps around.
    pub version: u32,
    /// Access clock, in the unit that the eviction policy uses.
    pub access: u32,
}

/// A key, its value and its expiry. Clones share one block of memory.
#[derive(Clone)]
pub struct Entry(Block);

impl Entry {
    /// The key.
    #[must_use]
    #[inline]
    pub fn key(&self) -> &[u8] {
        self.0.key()
    }

    /// Prefetches up to three cache lines of the entry, so that a later access does not wait for
    /// memory.
    #[inline]
    pub fn prefetch(&self) {
        self.prefetch_lines(3);
    }

    /// Prefetches only the header and the beginning of the key, see [`Entry::prefetch`].
    #[inline]
    pub fn prefetch_header(&self) {
        self.prefetch_lines(2);
    }

    #[inline]
    fn prefetch_lines(&self, most: usize) {
        let address = self.0.address();
        // The last line is repeated, because a branch on the number could not be predicted.
        for line in 0..most {
            let offset = line.min(address.lines() - 1) * LINE_BYTES;
            prefetch_line(address.pointer().wrapping_add(offset));
        }
    }

    /// The value. That of a stub is read first, unless [`Entry::load`] has done that.
    #[must_use]
    #[inline(always)]
    pub fn value(&self) -> ValueRef<'_> {
        match self.0.kind() {
            KIND_STRING => ValueRef::String(self.0.bytes()),
            KIND_INT => {
                let word = self
                    .0
                    .bytes()
                    .first_chunk()
                    .expect("a number has eight bytes");
                ValueRef::Int(i64::from_ne_bytes(*word))
            }
            _ => match self.0.object() {
                Some(Object::SharedString(bytes)) if bytes.len() <= INLINE_MAX_BYTES => {
                    ValueRef::String(bytes)
                }
                Some(Object::Cold(_)) => self.loaded_value(),
                _ => ValueRef::Object(self.object()),
            },
        }
    }

    /// The value, if it is a string within the entry, as most are.
    #[must_use]
    #[inline(always)]
    pub fn inline_string(&self) -> Option<&[u8]> {
        (self.0.kind() == KIND_STRING).then(|| self.0.bytes())
    }

    /// The value, if it is a string in a buffer that can be shared.
    #[must_use]
    #[inline]
    pub fn shared_string(&self) -> Option<&Bytes> {
        match self.separate_object()? {
            Object::SharedString(bytes) => Some(bytes),
            _ => None,
        }
    }

    /// The value, if it has an allocation of its own.
    #[inline]
    pub(crate) fn separate_object(&self) -> Option<&Object> {
        match self.0.object()? {
            Object::Cold(_) => self.holder().0.object(),
            object => Some(object),
        }
    }

    /// The value, if it has an allocation of its own and this is no stub.
    #[must_use]
    #[inline]
    pub fn resident_object(&self) -> Option<&Object> {
        self.0.object().filter(|it| !matches!(it, Object::Cold(_)))
    }

    /// Whether it has clones.
    #[must_use]
    pub fn is_shared(&self) -> bool {
        !self.0.is_unshared()
    }

    /// Whether both share one block, which is not read.
    pub(crate) fn is_clone_of(&self, other: &Self) -> bool {
        self.0.address().pointer() == other.0.address().pointer()
    }

    #[inline]
    fn object(&self) -> ObjectRef<'_> {
        match self.0.kind() {
            KIND_HASH => ObjectRef::Hash(HashRef::from_packed(self.0.bytes())),
            KIND_SORTED_SET => ObjectRef::SortedSet(SortedSetRef::from_packed(self.0.bytes())),
            KIND_JSON => ObjectRef::Json(DocumentRef::Small(self.0.bytes())),
            _ => self.0.object().expect("no other kind is left").view(),
        }
    }

    /// Returns when the key expires, in milliseconds of log time; `None` if it does not.
    #[must_use]
    #[inline]
    pub fn expires_at_ms(&self) -> Option<i64> {
        self.0.expires_at_ms()
    }

    /// Returns the part of the entry's history that a checkpoint keeps.
    #[must_use]
    #[inline]
    pub fn stamp(&self) -> Stamp {
        self.0.stamp()
    }

    /// Returns the version of the last write.
    #[must_use]
    #[inline]
    pub fn version(&self) -> u32 {
        self.0.header().version
    }

    /// Returns the access clock at the last access.
    #[must_use]
    #[inline]
    pub fn access(&self) -> u32 {
        self.0.header().access.load(Ordering::Relaxed)
    }

    /// Sets the access clock, and returns whether it had another value; allowed on a shared entry.
    #[inline]
    pub fn set_access(&self, access: u32) -> bool {
        let cell = &self.0.header().access;
        // A store would take exclusive ownership of the cache line even if nothing changes.
        let differs = cell.load(Ordering::Relaxed) != access;
        if differs {
            cell.store(access, Ordering::Relaxed);
        }
        differs
    }

    /// Returns the memory used by this entry in bytes, including its object. Constant time.
    #[must_use]
    #[inline]
    pub fn memory_bytes(&self) -> usize {
        self.0.shape().size_bytes() + self.0.object().map_or(0, Object::memory_bytes)
    }

    /// Whether releasing the entry takes so long that it should not delay a command.
    #[must_use]
    #[inline]
    pub fn is_heavy(&self) -> bool {
        self.0.object().is_some_and(Object::is_heavy)
    }
}

impl std::fmt::Debug for Entry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Entry")
            .field("key", &String::from_utf8_lossy(self.key()))
            .field("value", &self.value())
            .field("expires_at_ms", &self.expires_at_ms())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
