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

mod pass;
mod receive;
mod string;
#[cfg(test)]
mod tests;

pub use receive::Patch;

use bailiwick_json::Document;
use bailiwick_sketch::Sketch;

use self::pass::Pass;
use crate::patch::{PatchWriter, Patchable};
use crate::{Elements, Unreadable, ValueRef};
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
    /// False while that is the empty value.
    has_base: bool,
    pass: Option<Box<Pass>>,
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
            has_base: false,
            pass: None,
        })
    }

    /// Like [`PatchSender::new`], for a receiver that already has this entry's value.
    #[must_use]
    pub fn with_base(entry: &Entry, seed: u64, patch_bytes: usize) -> Option<Self> {
        let mut sender = Self::new(entry, seed, patch_bytes)?;
        sender.old = entry.detached().into_owned();
        sender.has_base = true;
        Some(sender)
    }

    /// Whether patches can turn what was sent into this entry's value.
    #[must_use]
    pub fn can_reach(&self, entry: &Entry) -> bool {
        PatchType::of(entry) == Some(self.patch_type)
    }

    /// The key that the value had when the last pass began; `None` during a pass.
    #[must_use]
    pub fn sent_key(&self) -> Option<&[u8]> {
        self.pass.is_none().then(|| self.old.key())
    }

    /// Whether it is sending all of a paged value.
    #[must_use]
    pub fn is_in_first_paged_pass(&self) -> bool {
        !self.has_base && self.pass.as_ref().is_some_and(|it| it.new.is_paged())
    }

    /// Reads the pages for the next patch of the present pass. Blocks.
    pub fn read_ahead(&mut self) {
        if let Some(pass) = &mut self.pass {
            pass.read_ahead(&self.old);
        }
    }

    /// Replaces the last version by the equal one in the table, if more of that is on disk.
    /// Otherwise the sender would keep in memory what has been spilled.
    pub fn share_spill<'a>(
        &mut self,
        find: impl FnOnce(&[u8]) -> Option<&'a Entry>,
        garbage: &mut Vec<Entry>,
    ) {
        let before = self.old.page_usage();
        if before.hot_bytes > 0
            && let Some(entry) = find(self.old.key())
            && entry.page_usage().pages > before.pages
        {
            garbage.push(std::mem::replace(
                &mut self.old,
                entry.detached().into_owned(),
            ));
        }
    }

    /// Returns the next patch, and whether it ends a pass. After a pass the receiver has the key as
    /// it was when the pass began.
    ///
    /// `entry` is the present one. Versions that are no longer needed are added to `garbage`.
    ///
    /// # Errors
    /// A page cannot be read.
    ///
    /// # Panics
    /// Unless [`PatchSender::can_reach`] holds for the entry.
    pub fn next_patch(
        &mut self,
        entry: &Entry,
        out: &mut PatchWriter,
        garbage: &mut Vec<Entry>,
    ) -> Result<(Vec<u8>, bool), Unreadable> {
        assert!(self.can_reach(entry), "a patch to another type");
        let pass = self.pass.get_or_insert_with(|| Pass::to(entry));
        let expires_at_ms = pass.new.expires_at_ms();
        let is_last = if self.patch_type == PatchType::String {
            let versions = [object_of(&self.old), object_of(&pass.new)];
            string::diff(versions, self.patch_bytes, &mut pass.progress, out)
        } else {
            pass.write(&self.old, out)?
        };
        if let Some(pass) = self.pass.take_if(|_| is_last) {
            garbage.push(std::mem::replace(&mut self.old, pass.new));
            self.has_base = true;
        }
        let expires_at_ms = expires_at_ms.map(|at_ms| out.shift.expiry(at_ms));
        let mut patch = vec![self.patch_type as u8, u8::from(expires_at_ms.is_some())];
        patch.extend(expires_at_ms.into_iter().flat_map(i64::to_le_bytes));
        patch.extend_from_slice(&out.take_steps());
        Ok((patch, is_last))
    }

    /// Gives the key up, and adds the versions that it holds to `garbage`.
    pub fn end(self, garbage: &mut Vec<Entry>) {
        garbage.push(self.old);
        garbage.extend(self.pass.map(|pass| pass.new));
    }
}

fn object_of(entry: &Entry) -> &Object {
    let object = entry.separate_object();
    object.expect("values that can be patched are not embedded")
}

/// A number that both sides compare after a pass, to notice steps that are missing.
fn size_of_value(object: &Object) -> u64 {
    let size = match object.view() {
        ObjectRef::Stream(stream) => stream.patch_size(),
        other => other.elements().map_or(0, Elements::len),
    };
    size as u64
}
