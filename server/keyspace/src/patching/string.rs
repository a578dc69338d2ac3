//! Steps between versions of a long string: ranges of bytes.

use bailiwick_tree::Gap;
use bytes::Bytes;

use crate::patch::{COMPARED_PER_BYTE, COMPARISON_BYTES, END, OWN_ACTIONS, PUT};
use crate::patch::{DiffProgress, PatchStep, PatchWriter, each_gap};
use crate::{Fenced, INLINE_MAX_BYTES, Object, StringMut};

/// Announces the size of the string, so that the receiver's buffer is not copied as it grows.
const RESERVE: u8 = OWN_ACTIONS;
/// No more than this is reserved in advance.
const RESERVED_MAX_BYTES: usize = 1 << 30;

const RANGES_PER_PATCH: usize = 32;
const RANGE_MIN_BYTES: usize = COMPARED_PER_BYTE;

/// The names of the last step for strings that are not edited in place. Its number is the length,
/// and its value the fencing token.
const SHARED: &[u8] = b"s";
const FENCED: &[u8] = b"f";

/// Writes further steps between two strings; true after the last one, which is [`END`].
/// A string that is compared with itself needs none.
pub(super) fn diff(
    versions: [&Object; 2],
    patch_bytes: usize,
    progress: &mut DiffProgress,
    out: &mut PatchWriter,
) -> bool {
    // Only the name or the expiry has changed. Any step would make the receiver edit the string.
    if std::ptr::eq(versions[0], versions[1]) {
        return true;
    }
    let [old, new] = versions.map(|it| it.view().as_string().expect("the caller has checked"));
    let len = new.len() as u64;
    if progress.walk == 0 {
        progress.begin_walk(1);
        let capacity = match versions[1] {
            Object::SharedString(_) | Object::Fenced(_) => len,
            // A receiver that keeps it in one buffer would copy that after each APPEND.
            _ => len.next_multiple_of(len.next_power_of_two().div_ceil(16)),
        };
        out.step(RESERVE, capacity, b"", b"");
    }
    let range_bytes = (patch_bytes / RANGES_PER_PATCH).max(RANGE_MIN_BYTES);
    // These gaps, and the places in them, count bytes.
    let find = || {
        let ranges = new.changed_ranges(old).into_iter();
        ranges
            .map(|new| Gap {
                old: new.clone(),
                new,
            })
            .collect()
    };
    let is_done = each_gap(progress, find, |gap, _, place| {
        while place.leaf < gap.new.end {
            if out.is_full() {
                return false;
            }
            out.charge(COMPARISON_BYTES);
            let at = place.leaf;
            let mut after = new.first_slice(at..gap.new.end.min(at + range_bytes));
            let before = old.first_slice(at..at + after.len());
            if !before.is_empty() {
                after = &after[..before.len()];
            }
            if !std::ptr::eq(before, after) && !out.is_same(before, after) {
                out.step(PUT, at as u64, b"", after);
            }
            place.leaf += after.len();
        }
        true
    });
    if is_done {
        match versions[1] {
            Object::Fenced(fenced) => out.step(END, len, FENCED, &fenced.token.to_le_bytes()),
            Object::SharedString(_) => out.step(END, len, SHARED, b""),
            _ => out.step(END, len, b"", b""),
        }
    }
    is_done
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
    let mut string = StringMut::of(object).expect("the caller has checked");
    let (at, len) = (step.position(), string.view().len());
    let fits = step.action == RESERVE || at <= len;
    match step.action {
        RESERVE => string.reserve(at.min(RESERVED_MAX_BYTES)),
        PUT if fits => string.write(at, step.value),
        // Editing gives neither a shorter string nor one of these kinds.
        END if at < len || !step.name.is_empty() => *object = finished(string.take(), step),
        _ => {}
    }
    fits
}

/// Creates the string that a last step describes.
fn finished(mut bytes: Vec<u8>, step: PatchStep<'_>) -> Object {
    bytes.truncate(step.position());
    match (step.name, step.value.try_into()) {
        (FENCED, Ok(token)) => Object::Fenced(Box::new(Fenced {
            value: bytes.into(),
            token: u64::from_le_bytes(token),
        })),
        // A shorter one would count as another kind of string.
        (SHARED, _) if bytes.len() > INLINE_MAX_BYTES => {
            Object::SharedString(Box::new(Bytes::from(bytes.into_boxed_slice())))
        }
        _ => Object::raw_string(bytes),
    }
}
