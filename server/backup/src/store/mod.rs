//! [`Store`]: objects by name, in a directory, in a bucket or in memory.

mod directory;
mod memory;
mod s3;

use std::io;

pub(crate) use directory::DirectoryStore;
pub(crate) use memory::MemoryStore;
pub(crate) use s3::S3Store;

/// Names have folders, separated by slashes. All calls block.
pub(crate) trait Store: Send + Sync {
    /// Writes an object durably, as a whole or not at all.
    fn put(&self, name: &str, bytes: Vec<u8>) -> io::Result<()>;

    fn get(&self, name: &str) -> io::Result<Option<Vec<u8>>>;

    /// The names of the objects and folders in a folder, without its own, in any order.
    fn list(&self, folder: &str) -> io::Result<Vec<String>>;

    /// The same for a folder that has only objects. It may leave out the names up to `_after`.
    fn list_after(&self, folder: &str, _after: &str) -> io::Result<Vec<String>> {
        self.list(folder)
    }

    /// Removes objects, as far as they exist.
    fn delete(&self, names: &[String]) -> io::Result<()>;

    /// Whether requests mostly wait for a network.
    fn is_remote(&self) -> bool {
        false
    }
}
