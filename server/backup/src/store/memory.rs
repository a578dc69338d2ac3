//! Objects in memory, for an export that must leave nothing on a disk but its file.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use parking_lot::Mutex;

use super::Store;

#[derive(Default)]
pub(crate) struct MemoryStore(pub(crate) Mutex<BTreeMap<String, Vec<u8>>>);

impl Store for MemoryStore {
    fn put(&self, name: &str, mut bytes: Vec<u8>) -> io::Result<()> {
        bytes.shrink_to_fit();
        self.0.lock().insert(name.to_owned(), bytes);
        Ok(())
    }

    fn get(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        Ok(self.0.lock().get(name).cloned())
    }

    fn list(&self, folder: &str) -> io::Result<Vec<String>> {
        let (objects, start) = (self.0.lock(), format!("{folder}/"));
        let start = start.trim_start_matches('/');
        let names = (objects.keys()).filter_map(|it| it.strip_prefix(start)?.split('/').next());
        Ok(BTreeSet::from_iter(names)
            .into_iter()
            .map(Into::into)
            .collect())
    }

    fn delete(&self, names: &[String]) -> io::Result<()> {
        self.0.lock().retain(|name, _| !names.contains(name));
        Ok(())
    }
}
