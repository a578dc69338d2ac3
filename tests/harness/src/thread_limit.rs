//! A limit on threads that other processes have used up, by a library that is preloaded into a node.

use std::fs;

use anyhow::Result;
use tempfile::TempDir;

use crate::preload;

/// The limit of the nodes that are started [through](ThreadLimit::through) it.
pub struct ThreadLimit(TempDir);

impl ThreadLimit {
    /// Builds the library below `parent`, where programs must be allowed to run.
    ///
    /// # Errors
    /// There is no C compiler.
    pub fn new(parent: &str) -> Result<Self> {
        preload::build(parent, include_str!("thread_limit.c")).map(Self)
    }

    /// The words to put before a program's own, so that it has the limit.
    #[must_use]
    pub fn through(&self) -> Vec<String> {
        let mark = self.0.path().join("reached");
        preload::through(&self.0, [format!("THREAD_LIMIT={}", mark.display())])
    }

    /// Lets no thread start from now on, or lifts that.
    ///
    /// # Errors
    /// The file system refuses.
    pub fn set_reached(&self, is_reached: bool) -> Result<()> {
        let mark = self.0.path().join("reached");
        match is_reached {
            true => Ok(fs::write(mark, "")?),
            false => Ok(fs::remove_file(mark)?),
        }
    }
}
