//! [`MemoryFiles`]: a disk for tests and simulators.

use std::collections::BTreeMap;
use std::io;

use bailiwick_keyspace::{Entry, PageName, Unreadable};
use parking_lot::Mutex;

use super::{Damage, ValueFiles};

/// Values in memory.
#[derive(Default)]
pub struct MemoryFiles(pub Mutex<BTreeMap<u32, Vec<u8>>>);

impl ValueFiles for MemoryFiles {
    fn put(&self, id: u32, value: &[u8]) -> io::Result<()> {
        self.0.lock().insert(id, value.to_vec());
        Ok(())
    }

    fn get(&self, id: u32) -> io::Result<Option<Vec<u8>>> {
        Ok(self.0.lock().get(&id).cloned())
    }

    fn remove(&self, id: u32) -> io::Result<()> {
        self.0.lock().remove(&id);
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }

    fn fetch_copy(&self, _: &Entry) -> Option<Vec<u8>> {
        None
    }

    fn fetch_page(&self, _: &PageName) -> Option<Vec<u8>> {
        None
    }

    fn note_damage(&self, _: &Damage) {}

    fn note_page_repair(&self, _: u32, _: Option<&Unreadable>) {}

    fn give_up(&self, error: &Unreadable) -> ! {
        panic!("{error}")
    }
}
