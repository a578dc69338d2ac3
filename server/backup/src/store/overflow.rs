//! Objects in memory up to a size, and the others in one temporary file.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;

use super::{MemoryStore, Store};

/// No space is used twice.
pub(crate) struct OverflowStore {
    /// Has an empty object for each one that is in the file.
    memory: MemoryStore,
    memory_bytes: u64,
    file: File,
    /// The offsets and lengths of the objects in the file.
    places: Mutex<BTreeMap<String, (u64, usize)>>,
    written_bytes: AtomicU64,
}

impl OverflowStore {
    pub(crate) fn new(memory_bytes: u64, file: File) -> Self {
        Self {
            memory: MemoryStore::default(),
            memory_bytes,
            file,
            places: Mutex::default(),
            written_bytes: AtomicU64::new(0),
        }
    }
}

impl Store for OverflowStore {
    fn put(&self, name: &str, mut bytes: Vec<u8>) -> io::Result<()> {
        let before = self.written_bytes.fetch_add(bytes.len() as u64, Relaxed);
        if let Some(offset) = before.checked_sub(self.memory_bytes) {
            self.file.write_all_at(&bytes, offset)?;
            self.places
                .lock()
                .insert(name.to_owned(), (offset, bytes.len()));
            bytes.clear();
        }
        self.memory.put(name, bytes)
    }

    fn get(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        let (mut object, place) = (
            self.memory.get(name)?,
            self.places.lock().get(name).copied(),
        );
        if let Some((bytes, (offset, len))) = object.as_mut().zip(place) {
            bytes.resize(len, 0);
            self.file.read_exact_at(bytes, offset)?;
        }
        Ok(object)
    }

    fn list(&self, folder: &str) -> io::Result<Vec<String>> {
        self.memory.list(folder)
    }

    fn delete(&self, names: &[String]) -> io::Result<()> {
        self.memory.delete(names)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objects_beyond_the_limit_take_no_memory() {
        let store = OverflowStore::new(150, tempfile::tempfile().unwrap());
        for (name, byte) in [("a", 1), ("b", 2), ("c", 3), ("a", 4)] {
            store.put(name, vec![byte; 100]).unwrap();
        }
        for (name, byte) in [("a", 4), ("b", 2), ("c", 3)] {
            assert_eq!(store.get(name).unwrap(), Some(vec![byte; 100]));
        }
        assert_eq!(store.memory.0.lock().values().flatten().count(), 100);
    }
}
