//! Checking a patch, and applying it to a key.

use bailiwick_json::Document;
use bailiwick_sketch::Sketch;

use super::{PatchType, size_of_value, string};
use crate::codec::Reader;
use crate::patch::{END, PatchStep, Patchable};
use crate::{Elements, Entry, Hash, List, Object, Set, SortedSet, Stamp, Stream, Table};

/// A well-formed patch.
pub struct Patch<'a> {
    patch_type: PatchType,
    expires_at_ms: Option<i64>,
    steps: Vec<PatchStep<'a>>,
}

impl<'a> Patch<'a> {
    /// Decodes the output of [`PatchSender::next_patch`](super::PatchSender::next_patch); `None` if any
    /// part of it is malformed.
    #[must_use]
    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        let mut reader = Reader::new(bytes);
        let [number, expires] = reader.array().ok()?;
        let patch_type = *PatchType::ALL.get(usize::from(number))?;
        let expires_at_ms = match expires {
            0 => None,
            1 => Some(i64::from_le_bytes(reader.array().ok()?)),
            _ => return None,
        };
        let mut steps = Vec::new();
        while !reader.is_done() {
            steps.push(PatchStep::take(&mut reader).filter(|&step| is_valid(patch_type, step))?);
        }
        Some(Self {
            patch_type,
            expires_at_ms,
            steps,
        })
    }

    /// Whether it is for a list, a set, a hash, a sorted set or a stream.
    #[must_use]
    pub fn is_of_collection(&self) -> bool {
        !matches!(
            self.patch_type,
            PatchType::String | PatchType::Sketch | PatchType::Json
        )
    }

    /// Applies the patch to a key, which is absent while it has no elements. Returns whether every
    /// step has had its effect. A value of another type stays as it is.
    pub(crate) fn apply(&self, table: &mut Table, key: &[u8], seed: u64, stamp: Stamp) -> bool {
        let has_type = |entry: &Entry| PatchType::of(entry) == Some(self.patch_type);
        if !table.get(key).is_none_or(has_type) {
            return false;
        }
        let held = table.remove(key);
        let mut entry = held.unwrap_or_else(|| self.patch_type.empty(key, seed));
        let mut has_fitted = true;
        entry.edit(stamp.version, &mut |object| {
            for &step in &self.steps {
                has_fitted &= apply(object, step);
            }
            true
        });
        entry.set_expiry(self.expires_at_ms, stamp);
        if !entry.value().elements().is_some_and(Elements::is_empty) {
            table.insert(entry);
        }
        has_fitted
    }
}

fn is_valid(patch_type: PatchType, step: PatchStep<'_>) -> bool {
    match patch_type {
        PatchType::String => string::is_valid(step),
        _ if step.action == END => true,
        PatchType::List => List::is_valid(step),
        PatchType::Set => Set::is_valid(step),
        PatchType::Hash => Hash::is_valid(step),
        PatchType::SortedSet => SortedSet::is_valid(step),
        PatchType::Stream => Stream::is_valid(step),
        PatchType::Sketch => Sketch::is_valid(step),
        PatchType::Json => Document::is_valid(step),
    }
}

fn apply(object: &mut Object, step: PatchStep<'_>) -> bool {
    match object {
        Object::Cold(_) => unreachable!("a value is read before it is edited"),
        Object::String(_)
        | Object::ChunkedString(_)
        | Object::SharedString(_)
        | Object::Fenced(_) => string::apply(object, step),
        _ if step.action == END => size_of_value(object) == step.number,
        Object::List(list) => list.apply(step),
        Object::Set(set) => set.apply(step),
        Object::Hash(hash) => hash.apply(step),
        Object::SortedSet(set) => set.apply(step),
        Object::Stream(stream) => stream.apply(step),
        Object::Sketch(sketch) => sketch.apply(step),
        Object::Json(document) => document.apply(step),
    }
}
