//! Where a serialized value goes: into one buffer, or piece by piece into a file.

use super::output::{put_bytes, put_length, put_string};
use crate::RawString;

/// A file's buffer is handed over whenever it has about this size.
const PIECE_BYTES: usize = 256 << 10;

/// Takes bytes piece by piece.
pub(super) type PieceSink<'a> = &'a mut dyn FnMut(&[u8]);

/// The receiver of a value's serialization.
pub(super) trait Sink {
    /// Returns the buffer for the next bytes, which may be a few kilobytes.
    fn buffer(&mut self) -> &mut Vec<u8>;

    /// Writes the type, which comes first.
    fn kind(&mut self, kind: u8) {
        self.buffer().push(kind);
    }

    /// Writes a string of any length.
    fn string(&mut self, bytes: &[u8]) {
        if bytes.len() <= PIECE_BYTES {
            return put_string(bytes, self.buffer());
        }
        self.raw_string(RawString::Flat(bytes));
    }

    /// The same for a string in any representation.
    fn raw_string(&mut self, string: RawString<'_>) {
        let len = string.len();
        if len <= PIECE_BYTES {
            return put_string(&string.window(0..len), self.buffer());
        }
        put_length(len as u64, self.buffer());
        for piece in string.slices(0..len).flat_map(|it| it.chunks(PIECE_BYTES)) {
            self.buffer().extend_from_slice(piece);
        }
    }
}

impl Sink for Vec<u8> {
    fn buffer(&mut self) -> &mut Vec<u8> {
        self
    }
}

/// A buffer that is emptied while a value is written.
pub(super) struct FlushingSink<'a> {
    /// In a file, it stands between the type and the value.
    pub(super) key: Option<&'a [u8]>,
    pub(super) out: &'a mut Vec<u8>,
    /// Empties the buffer.
    pub(super) flush: &'a mut dyn FnMut(&mut Vec<u8>),
}

impl Sink for FlushingSink<'_> {
    fn buffer(&mut self) -> &mut Vec<u8> {
        if self.out.len() >= PIECE_BYTES {
            (self.flush)(self.out);
        }
        self.out
    }

    fn kind(&mut self, kind: u8) {
        self.out.push(kind);
        if let Some(key) = self.key {
            put_bytes(key, self.out);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering::Relaxed;

    use super::super::file::put;
    use super::super::portable::Recipient;
    use super::super::{ListpackForm, WRITE_VERSION, dump, dump_in_pieces, portable, write};
    use super::*;
    use crate::samples::{objects, spill};
    use crate::{Entry, MemoryStore, NewValue, Object, Stamp};

    #[test]
    fn a_large_value_is_written_without_being_held_as_a_whole() {
        let string = Object::String(vec![b'x'; 3 << 20]);
        for object in objects(40_000).into_iter().chain([string]) {
            let entry = Entry::new(b"key", NewValue::Object(object), Some(5), Stamp::default());
            let (mut value, mut expected) = (Vec::new(), Vec::new());
            write::put_value(entry.value(), &mut value);
            put::entry(b"key", &value, Some(5), &mut expected);
            assert!(expected.len() > 4 * PIECE_BYTES);

            let (mut out, mut file) = (Vec::new(), Vec::new());
            let recipient = Recipient {
                version: WRITE_VERSION,
                form: None,
            };
            put::entry_in_pieces(recipient, &entry, &mut out, &mut |out| file.append(out));
            assert!(out.capacity() <= 4 * PIECE_BYTES, "{}", out.capacity());
            file.append(&mut out);
            assert!(file == expected, "{}", entry.value().type_name());
        }
    }

    #[test]
    fn a_paged_value_has_the_same_dumps_and_is_read_page_by_page() {
        for object in objects(10_000) {
            let mut entry = Entry::new(b"key", NewValue::Object(object), None, Stamp::default());
            let (store, form) = (MemoryStore::new(8 << 10), ListpackForm::New);
            let dumps = [
                (None, dump(&entry)),
                (Some(form), portable::dump(&entry, form)),
            ];
            spill(&mut entry, &store.handle());
            store.peak_loaded_bytes.store(0, Relaxed);
            for (form, expected) in dumps {
                let mut pieces = Vec::new();
                dump_in_pieces(&entry, form, &mut |piece| pieces.extend_from_slice(piece));
                assert!(pieces == expected, "{}", entry.type_name());
            }
            assert_eq!(entry.verify(), Ok(()));
            assert!(
                store.peak_loaded_bytes.load(Relaxed) < 100_000,
                "{}",
                entry.type_name()
            );
            store.pages.lock().clear();
            assert!(entry.verify().is_err(), "{}", entry.type_name());
        }
    }
}
