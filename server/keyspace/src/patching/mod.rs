//! A large value on its way to another keyspace, in patches of bounded size, while it is in use.
//!
//! ```text
//! patch = type u8 | 0, or 1 and the key's expiry i64 | step *
//! ```
//!
//! The sender keeps a [`PatchSender`], which knows what the receiver has. A *pass* sends the
//! difference to the present value; the first one starts from nothing. Values are compared
//! with a clone, which shares all pieces that have not been written to since. Strings are in
//! `string`, the receiver's side is in `receive`.

mod receive;
mod string;
#[cfg(test)]
mod tests;

pub use receive::Patch;

use bailiwick_json::Document;
use bailiwick_sketch::Sketch;

use crate::patch::{DiffProgress, END, PatchWriter, Patchable};
use crate::{Elements, ValueRef};
use crate::{Entry, Hash, List, NewValue, Object, ObjectRef, Set, SortedSet, Stamp, Stream};

/// The types of values that can be patched, with their numbers in a patch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PatchType {
    String = 0,
    List = 1,
    Set = 2,
    Hash = 3,
    SortedSet = 4,
    Stream = 5,
    Sketch = 6,
    Json = 7,
}

impl PatchType {
    const ALL: [Self; 8] = [
        Self::String,
        Self::List,
        Self::Set,
        Self::Hash,
        Self::SortedSet,
        Self::Stream,
        Self::Sketch,
        Self::Json,
    ];

    /// `None` for the compact representations.
    fn of(entry: &Entry) -> Option<Self> {
        let ValueRef::Object(_) = entry.value() else {
            return None;
        };
        match entry.separate_object()? {
            Object::String(_)
            | Object::ChunkedString(_)
            | Object::SharedString(_)
            | Object::Fenced(_) => Some(Self::String),
            Object::List(list) => list.is_chunked().then_some(Self::List),
            Object::Set(set) => set.is_large().then_some(Self::Set),
            Object::Hash(hash) => hash.is_large().then_some(Self::Hash),
            Object::SortedSet(set) => set.is_large().then_some(Self::SortedSet),
            Object::Stream(_) => Some(Self::Stream),
            Object::Sketch(_) => Some(Self::Sketch),
            Object::Json(it) => matches!(it, Document::Large(_)).then_some(Self::Json),
            Object::Cold(_) => None,
        }
    }

    fn empty(self, key: &[u8], seed: u64) -> Entry {
        let object = match self {
            Self::String => Object::String(Vec::new()),
            Self::List => Object::List(List::empty_large(seed)),
            Self::Set => Object::Set(Set::empty_large(seed)),
            Self::Hash => Object::Hash(Hash::empty_large(seed)),
            Self::SortedSet => Object::SortedSet(SortedSet::empty_large(seed)),
            Self::Stream => Object::Stream(Stream::empty_large(seed)),
            Self::Sketch => Object::Sketch(Sketch::empty_large(seed)),
            Self::Json => Object::Json(Document::empty_large(seed)),
        };
        Entry::new(key, NewValue::Object(object), None, Stamp::default())
    }
}

/// What the receiver has of one key.
pub struct PatchSender {
    patch_type: PatchType,
    patch_bytes: usize,
    /// The version at the end of the last pass.
    old: Entry,
    /// The version that the present pass leads to.
    pass: Option<(Entry, Box<DiffProgress>)>,
}

impl PatchSender {
    /// Whether the entry's representation can be sent in patches.
    #[must_use]
    pub fn is_possible(entry: &Entry) -> bool {
        PatchType::of(entry).is_some()
    }

    /// Starts with a receiver that does not have the key; `None` unless
    /// [`PatchSender::is_possible`]. `seed` is that of the sender's keyspace.
    #[must_use]
    pub fn new(entry: &Entry, seed: u64, patch_bytes: usize) -> Option<Self> {
        let patch_type = PatchType::of(entry)?;
        Some(Self {
            patch_type,
            patch_bytes,
            old: patch_type.empty(b"", seed),
            pass: None,
        })
    }

    /// Like [`PatchSender::new`], for a receiver that already has this entry's value.
    #[must_use]
    pub fn with_base(entry: &Entry, seed: u64, patch_bytes: usize) -> Option<Self> {
        let mut sender = Self::new(entry, seed, patch_bytes)?;
        sender.old = entry.clone();
        Some(sender)
    }

    /// Whether patches can turn what was sent into this entry's value.
    #[must_use]
    pub fn can_reach(&self, entry: &Entry) -> bool {
        PatchType::of(entry) == Some(self.patch_type)
    }

    /// Returns the next patch, and whether it ends a pass. After a pass the receiver has the key as
    /// it was when the pass began.
    ///
    /// `entry` is the present one. Versions that are no longer needed are added to `garbage`.
    ///
    /// # Panics
    /// Unless [`PatchSender::can_reach`] holds for the entry.
    pub fn next_patch(
        &mut self,
        entry: &Entry,
        out: &mut PatchWriter,
        garbage: &mut Vec<Entry>,
    ) -> (Vec<u8>, bool) {
        assert!(self.can_reach(entry), "a patch to another type");
        let (new, progress) = self
            .pass
            .get_or_insert_with(|| (entry.clone(), Box::default()));
        let expires_at_ms = new.expires_at_ms();
        let (old, new) = (object_of(&self.old), object_of(new));
        let is_last = match self.patch_type {
            PatchType::String => string::diff([old, new], self.patch_bytes, progress, out),
            _ => diff(old, new, progress, out),
        };
        if let Some((new, _)) = self.pass.take_if(|_| is_last) {
            garbage.push(std::mem::replace(&mut self.old, new));
        }
        let expires_at_ms = expires_at_ms.map(|at_ms| out.shift.expiry(at_ms));
        let mut patch = vec![self.patch_type as u8, u8::from(expires_at_ms.is_some())];
        patch.extend(expires_at_ms.into_iter().flat_map(i64::to_le_bytes));
        patch.extend_from_slice(&out.take_steps());
        (patch, is_last)
    }

    /// Gives the key up, and adds the versions that it holds to `garbage`.
    pub fn end(self, garbage: &mut Vec<Entry>) {
        garbage.push(self.old);
        garbage.extend(self.pass.map(|(new, _)| new));
    }
}

fn object_of(entry: &Entry) -> &Object {
    let object = entry.separate_object();
    object.expect("values that can be patched are not embedded")
}

fn diff(old: &Object, new: &Object, progress: &mut DiffProgress, out: &mut PatchWriter) -> bool {
    let is_done = match (old, new) {
        (Object::List(old), Object::List(new)) => new.diff(old, progress, out),
        (Object::Set(old), Object::Set(new)) => new.diff(old, progress, out),
        (Object::Hash(old), Object::Hash(new)) => new.diff(old, progress, out),
        (Object::SortedSet(old), Object::SortedSet(new)) => new.diff(old, progress, out),
        (Object::Stream(old), Object::Stream(new)) => new.diff(old, progress, out),
        (Object::Sketch(old), Object::Sketch(new)) => new.diff(old, progress, out),
        (Object::Json(old), Object::Json(new)) => new.diff(old, progress, out),
        _ => unreachable!("a sender keeps its type"),
    };
    if is_done {
        out.step(END, size_of_value(new), b"", b"");
    }
    is_done
}

/// A number that both sides compare after a pass, to notice steps that are missing.
fn size_of_value(object: &Object) -> u64 {
    let size = match object.view() {
        ObjectRef::Stream(stream) => stream.patch_size(),
        other => other.elements().map_or(0, Elements::len),
    };
    size as u64
}
