//! Steps between versions of a long string: ranges of bytes.
//!
//! A string is one block of memory, so a clone would make the next write copy all of it. The sender
//! keeps a hash of each range instead, and reads the present string.

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_128_with_seed;

use crate::patch::{COMPARED_PER_BYTE, END, OWN_ACTIONS, PUT, PatchStep, PatchWriter};
use crate::{Fenced, INLINE_MAX_BYTES, Object};

/// Announces the size of the sender's buffer, so that the receiver's is not copied as it grows.
const RESERVE: u8 = OWN_ACTIONS;
/// No more than this is reserved in advance.
const RESERVED_MAX_BYTES: usize = 1 << 30;

const RANGES_PER_PATCH: usize = 32;
const RANGE_MIN_BYTES: usize = COMPARED_PER_BYTE;

/// The names of the last step for strings that are not edited in place. Its number is the length,
/// and its value the fencing token.
const SHARED: &[u8] = b"s";
const FENCED: &[u8] = b"f";

/// What the receiver has of a string.
///
/// Invariant: the receiver's range with each number in `hashes` has that hash, and the ranges
/// before `next` are whole.
pub(super) struct SentString {
    seed: u64,
    range_bytes: usize,
    hashes: Vec<u128>,
    next: usize,
}

impl SentString {
    pub(super) fn new(seed: u64, patch_bytes: usize) -> Self {
        Self {
            seed,
            range_bytes: (patch_bytes / RANGES_PER_PATCH).max(RANGE_MIN_BYTES),
            hashes: Vec::new(),
            next: 0,
        }
    }

    /// Writes further steps towards a string; true after the last one.
    pub(super) fn diff(&mut self, object: &Object, out: &mut PatchWriter) -> bool {
        let bytes = object.view().as_string().expect("the caller has checked");
        if self.next == 0 {
            let capacity = match object {
                Object::String(bytes) => bytes.capacity(),
                _ => bytes.len(),
            };
            out.step(RESERVE, capacity as u64, b"", b"");
        }
        if self.next * self.range_bytes > bytes.len() {
            // It has shrunk during the pass, and the last step cuts a range.
            self.next = bytes.len() / self.range_bytes;
        }
        let mut ranges = bytes[self.next * self.range_bytes..].chunks(self.range_bytes);
        while let Some(range) = ranges.next() {
            out.charge(range.len() / COMPARED_PER_BYTE);
            let hash = xxh3_128_with_seed(range, self.seed);
            if self.hashes.get(self.next) != Some(&hash) {
                out.step(PUT, (self.next * self.range_bytes) as u64, b"", range);
                self.hashes.resize(self.hashes.len().max(self.next + 1), 0);
                self.hashes[self.next] = hash;
            }
            self.next += 1;
            if out.is_full() && ranges.len() > 0 {
                return false;
            }
        }
        self.hashes.truncate(std::mem::take(&mut self.next));
        let len = bytes.len() as u64;
        match object {
            Object::Fenced(fenced) => out.step(END, len, FENCED, &fenced.token.to_le_bytes()),
            Object::SharedString(_) => out.step(END, len, SHARED, b""),
            _ => out.step(END, len, b"", b""),
        }
        true
    }
}

pub(super) fn is_valid(step: PatchStep<'_>) -> bool {
    match (step.action, step.name) {
        (PUT | RESERVE, b"") | (END, b"" | SHARED) => true,
        (END, FENCED) => step.value.len() == size_of::<u64>(),
        _ => false,
    }
}

/// Applies a valid step to a string; false if it does not fit.
pub(super) fn apply(object: &mut Object, step: PatchStep<'_>) -> bool {
    let mut bytes = match std::mem::replace(object, Object::String(Vec::new())) {
        Object::String(bytes) => bytes,
        Object::SharedString(bytes) => Vec::from(*bytes),
        Object::Fenced(fenced) => fenced.value.into_vec(),
        _ => unreachable!("the caller has checked"),
    };
    let at = step.position();
    let fits = step.action == RESERVE || at <= bytes.len();
    match step.action {
        RESERVE => bytes.reserve_exact(at.min(RESERVED_MAX_BYTES).saturating_sub(bytes.len())),
        PUT if fits => {
            let (over, behind) = step.value.split_at(step.value.len().min(bytes.len() - at));
            bytes[at..at + over.len()].copy_from_slice(over);
            bytes.extend_from_slice(behind);
        }
        END => bytes.truncate(at),
        _ => {}
    }
    *object = match (step.name, step.value.try_into()) {
        (FENCED, Ok(token)) => Object::Fenced(Box::new(Fenced {
            value: bytes.into(),
            token: u64::from_le_bytes(token),
        })),
        // A shorter one would count as another kind of string.
        (SHARED, _) if bytes.len() > INLINE_MAX_BYTES => {
            Object::SharedString(Box::new(Bytes::from(bytes.into_boxed_slice())))
        }
        _ => Object::String(bytes),
    };
    fits
}
