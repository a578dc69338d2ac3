//! [`PacedStore`]: a reader that waits for its turn before each request.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::Receiver;

use parking_lot::Mutex;

use super::{ObjectSizes, Store};

/// One failed request must not waste all turns before it.
const ATTEMPTS: usize = 5;

pub(crate) struct PacedStore {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) turns: Mutex<Receiver<()>>,
}

impl PacedStore {
    fn in_turn<T>(&self, request: impl Fn() -> io::Result<T>) -> io::Result<T> {
        let attempt = || -> io::Result<T> {
            self.turns.lock().recv().map_err(io::Error::other)?;
            request()
        };
        let answer = (1..ATTEMPTS).find_map(|_| attempt().ok());
        answer.map_or_else(attempt, Ok)
    }
}

impl Store for PacedStore {
    fn put(&self, _: &str, _: Vec<u8>) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn get(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        self.in_turn(|| self.store.get(name))
    }

    fn list(&self, folder: &str) -> io::Result<Vec<String>> {
        self.in_turn(|| self.store.list(folder))
    }

    fn list_after(&self, folder: &str, after: &str) -> io::Result<Vec<String>> {
        self.in_turn(|| self.store.list_after(folder, after))
    }

    fn list_sizes(&self, after: &str, wanted: &[String]) -> io::Result<ObjectSizes> {
        self.in_turn(|| self.store.list_sizes(after, wanted))
    }

    fn delete(&self, _: &[String]) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn is_remote(&self) -> bool {
        self.store.is_remote()
    }
}
