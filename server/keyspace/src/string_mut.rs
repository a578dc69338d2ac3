//! [`StringMut`]: editing a string, in the representation that suits its length.

use bytes::Bytes;

use crate::chunked_string::FLAT_MAX_BYTES;
use crate::{ChunkedString, Entry, Object, ObjectRef, RawString, ValueRef};

/// An [`Object::String`] or [`Object::ChunkedString`] for editing.
pub struct StringMut<'a>(&'a mut Object);

impl<'a> StringMut<'a> {
    /// Makes a string editable, which removes its fencing token; `None` for other types.
    #[inline]
    pub fn of(object: &'a mut Object) -> Option<Self> {
        match object {
            Object::String(_) | Object::ChunkedString(_) => {}
            Object::SharedString(bytes) => *object = sharing(std::mem::take(&mut **bytes)),
            Object::Fenced(it) => {
                *object = Object::raw_string(std::mem::take(&mut it.value).into())
            }
            _ => return None,
        }
        Some(Self(object))
    }

    /// Returns the string for reading.
    #[must_use]
    #[inline]
    pub fn view(&self) -> RawString<'_> {
        match &*self.0 {
            Object::String(bytes) => RawString::Flat(bytes),
            Object::ChunkedString(string) => RawString::Chunked(string),
            _ => unreachable!("it was made editable"),
        }
    }

    /// Adds zeros up to this length. Returns whether the string was shorter.
    #[inline]
    pub fn grow(&mut self, len: usize) -> bool {
        let old_len = self.view().len();
        let is_shorter = old_len < len;
        if is_shorter {
            match self.0 {
                Object::String(bytes) if len <= FLAT_MAX_BYTES => bytes.resize(len, 0),
                // A bitmap is often sized in advance, so that later writes need not allocate. The
                // copy costs less than the zeros.
                _ if old_len <= len / 2 => self.edit_flat(|bytes| {
                    bytes.reserve_exact(len - old_len);
                    bytes.resize(len, 0);
                }),
                _ => self.chunked().grow(len),
            }
        }
        is_shorter
    }

    /// Overwrites or adds bytes, behind zeros if the string ends before `at`.
    #[inline]
    pub fn write(&mut self, at: usize, bytes: &[u8]) {
        let end = at + bytes.len();
        match self.0 {
            Object::String(flat) if end <= flat.len() => flat[at..end].copy_from_slice(bytes),
            Object::String(flat) if end <= FLAT_MAX_BYTES => {
                flat.reserve(end - flat.len());
                flat.resize(at, 0);
                flat.extend_from_slice(bytes);
            }
            _ => self.chunked().write(at, bytes),
        }
    }

    /// Edits the string as one buffer, which may take a copy of a long one.
    pub fn edit_flat<R>(&mut self, change: impl FnOnce(&mut Vec<u8>) -> R) -> R {
        let mut bytes = self.take();
        let result = change(&mut bytes);
        *self.0 = Object::raw_string(bytes);
        result
    }

    /// Returns the bytes, and leaves an empty string.
    #[inline]
    pub(crate) fn take(&mut self) -> Vec<u8> {
        match std::mem::replace(self.0, Object::String(Vec::new())) {
            Object::String(bytes) => bytes,
            Object::ChunkedString(string) => string.into_vec(),
            _ => unreachable!("it was made editable"),
        }
    }

    /// Makes room for `len` bytes in the buffer of a short string, which will become its base.
    pub(crate) fn reserve(&mut self, len: usize) {
        if let Object::String(bytes) = self.0 {
            bytes.reserve_exact(len.saturating_sub(bytes.len()));
        }
    }

    fn chunked(&mut self) -> &mut ChunkedString {
        if let Object::String(bytes) = self.0 {
            let string = ChunkedString::from_vec(std::mem::take(bytes));
            *self.0 = Object::ChunkedString(Box::new(string));
        }
        match self.0 {
            Object::ChunkedString(string) => string,
            _ => unreachable!("it was made editable"),
        }
    }
}

impl Entry {
    /// Returns the value as an edited string, without a copy of a long one; `None` for other types.
    #[must_use]
    pub fn to_edited_string(&self) -> Option<Object> {
        if let Some(bytes) = self.shared_string() {
            return Some(sharing(bytes.clone()));
        }
        Some(match self.value() {
            ValueRef::Int(number) => Object::String(number.to_string().into_bytes()),
            ValueRef::String(bytes) => Object::raw_string(bytes.to_vec()),
            ValueRef::Object(ObjectRef::String(_)) => self.separate_object()?.clone(),
            ValueRef::Object(ObjectRef::Fenced(_)) => {
                sharing(Bytes::from_owner(FencedBytes(self.holder().clone())))
            }
            ValueRef::Object(_) => return None,
        })
    }
}

/// Shares the string of a fenced entry. A [`Bytes`] in each of those would make all locks larger.
struct FencedBytes(Entry);

impl AsRef<[u8]> for FencedBytes {
    fn as_ref(&self) -> &[u8] {
        match self.0.value() {
            ValueRef::Object(ObjectRef::Fenced(fenced)) => &fenced.value,
            _ => unreachable!("a clone of an entry keeps its value"),
        }
    }
}

/// Creates an edited string, which shares the buffer if it is long.
fn sharing(bytes: Bytes) -> Object {
    match bytes.len() {
        ..=FLAT_MAX_BYTES => Object::String(bytes.to_vec()),
        len => Object::ChunkedString(Box::new(ChunkedString::new(bytes, len))),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::chunked_string::CHUNK_BYTES;
    use crate::{Fenced, NewValue, Stamp};

    fn view(object: &Object) -> RawString<'_> {
        object.view().as_string().unwrap()
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn edits_agree_with_a_vector_and_leave_clones_alone(
            len in prop_oneof![0..40_000usize, 0..200_000usize],
            span in prop::sample::select(vec![30_000usize, 200_000, 2_500_000]),
            steps in prop::collection::vec((0..8u8, any::<usize>(), 0..9000usize, 0..3u8), 1..40),
        ) {
            let mut model: Vec<u8> = (0..251).cycle().take(len).collect();
            let (mut object, mut clones) = (Object::raw_string(model.clone()), Vec::new());
            for (action, at, len, byte) in steps {
                match action {
                    0 => clones.push((object.clone(), model.clone())),
                    1 => drop(clones.pop()),
                    _ => {}
                }
                let at = if action == 2 { model.len() } else { at % span };
                model.extend_from_slice(&vec![0; (at + len).saturating_sub(model.len())]);
                let mut string = StringMut::of(&mut object).unwrap();
                if action == 3 {
                    string.grow(at + len);
                } else {
                    model[at..at + len].fill(byte);
                    string.write(at, &model[at..at + len]);
                }
                prop_assert!(string.view() == RawString::Flat(&model));
                prop_assert!(*string.view().window(at..at + len) == model[at..at + len]);
                prop_assert_eq!(string.view().byte(model.len()), 0);
                prop_assert!(object.memory_bytes() >= model.len());
            }
            for (clone, mut bytes) in clones {
                prop_assert!(view(&clone).to_vec() == bytes);
                bytes.extend_from_slice(&vec![9; model.len() - bytes.len()]);
                for range in view(&object).changed_ranges(view(&clone)) {
                    bytes[range.clone()].copy_from_slice(&model[range]);
                }
                prop_assert!(bytes == model);
            }
            prop_assert!(StringMut::of(&mut object).unwrap().take() == model);
        }
    }

    #[test]
    fn the_first_edit_of_a_stored_string_copies_at_most_a_chunk() {
        let bytes = vec![7; 200_000];
        let (value, token) = (bytes.clone().into(), 1);
        for value in [
            NewValue::String(&bytes),
            NewValue::Object(Object::String(bytes.clone())),
            NewValue::Object(Object::Fenced(Box::new(Fenced { value, token }))),
        ] {
            let entry = Entry::new(b"k", value, None, Stamp::default());
            let mut object = entry.to_edited_string().unwrap();
            StringMut::of(&mut object).unwrap().write(5, b"x");
            let old = view(entry.separate_object().unwrap());
            let changed = view(&object).changed_ranges(old);
            assert_eq!(changed.into_iter().flatten().count(), CHUNK_BYTES);
            assert_eq!((old.byte(5), view(&object).byte(5)), (7, b'x'));
        }
    }

    #[test]
    fn a_string_that_is_overwritten_is_not_held_twice() {
        const LEN: usize = 400_000;
        for (is_shared, most_bytes) in [(false, LEN + 500), (true, LEN * 21 / 20)] {
            let mut object = Object::raw_string(vec![7; LEN]);
            let _clone = is_shared.then(|| object.clone());
            for at in (0..LEN).step_by(CHUNK_BYTES) {
                StringMut::of(&mut object).unwrap().write(at, b"x");
                assert!(object.memory_bytes() < most_bytes);
            }
            assert!(object.memory_bytes() < LEN * 21 / 20);
        }
    }
}
