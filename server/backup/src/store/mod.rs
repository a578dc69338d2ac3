//! [`Store`]: objects by name, in a directory, in a bucket or in memory.

mod directory;
mod memory;
mod overflow;
mod paced;
mod s3;

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use bailiwick_runtime::wait;

pub(crate) use directory::DirectoryStore;
pub(crate) use memory::MemoryStore;
pub(crate) use overflow::OverflowStore;
pub(crate) use paced::PacedStore;
pub(crate) use s3::S3Store;
pub use s3::client_threads::start_token_thread;

/// Time in which another writer that has found a name free is expected to have written it.
const RIVAL_DELAY: Duration = Duration::from_secs(2);
/// Number of names that a bucket lists in one request.
pub(crate) const PAGE_NAMES: usize = 1000;

/// Sizes by the whole names of objects.
pub(crate) type ObjectSizes = BTreeMap<String, u64>;

/// Names have folders, separated by slashes. All calls block.
///
/// Errors that tend to pass have the kinds `ResourceBusy` (throttling) and `Interrupted` (network).
pub(crate) trait Store: Send + Sync {
    /// Writes an object durably, as a whole or not at all.
    fn put(&self, name: &str, bytes: Vec<u8>) -> io::Result<()>;

    /// Writes an object that was just found missing. Of several callers, all then read the content of
    /// the same one. The default suits only a store with a single writer.
    fn create(&self, name: &str, bytes: Vec<u8>) -> io::Result<()> {
        self.put(name, bytes)
    }

    fn get(&self, name: &str) -> io::Result<Option<Vec<u8>>>;

    /// The names of the objects and folders in a folder, without its own, in any order.
    fn list(&self, folder: &str) -> io::Result<Vec<String>>;

    /// The same for a folder that has only objects. It may leave out the names up to `_after`.
    fn list_after(&self, folder: &str, _after: &str) -> io::Result<Vec<String>> {
        self.list(folder)
    }

    /// Likewise, but it may leave out the names from `_before` on.
    fn list_before(&self, folder: &str, _before: &str) -> io::Result<Vec<String>> {
        self.list(folder)
    }

    /// The objects among `wanted`, which all come after `_after`. A remote store returns the first
    /// [`PAGE_NAMES`] objects from there instead, wanted or not.
    fn list_sizes(&self, _after: &str, wanted: &[String]) -> io::Result<ObjectSizes> {
        let mut sizes = ObjectSizes::new();
        for name in wanted {
            sizes.extend(self.size(name)?.map(|it| (name.clone(), it)));
        }
        Ok(sizes)
    }

    fn size(&self, name: &str) -> io::Result<Option<u64>> {
        Ok(self.get(name)?.map(|it| it.len() as u64))
    }

    /// Removes objects, as far as they exist.
    fn delete(&self, names: &[String]) -> io::Result<()>;

    /// Whether requests mostly wait for a network.
    fn is_remote(&self) -> bool {
        false
    }
}

/// [`Store::create`] where writes cannot be conditional: the last writer wins.
fn create_unconditionally(store: &dyn Store, name: &str, bytes: Vec<u8>) -> io::Result<()> {
    if store.get(name)?.is_none() {
        store.put(name, bytes)?;
    }
    await_rivals()
}

fn await_rivals() -> io::Result<()> {
    match wait::pause(RIVAL_DELAY) {
        true => Ok(()),
        false => Err(io::Error::other("the node is shutting down")),
    }
}
