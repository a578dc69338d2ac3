//! Host names that a test controls, by a library that is preloaded into a node.

use std::fs;

use anyhow::Result;
use tempfile::TempDir;

use crate::preload;

/// The library and its answers. Names without an answer are unknown.
pub struct NameServer(TempDir);

impl NameServer {
    /// The answer with which lookups fail as if no name server could be reached.
    pub const DOWN: &str = "down";
    /// The answer with which lookups block until there is another.
    pub const SILENT: &str = "silent";

    /// Builds it below `parent`, where programs must be allowed to run.
    ///
    /// # Errors
    /// There is no C compiler.
    pub fn new(parent: &str) -> Result<Self> {
        preload::build(parent, include_str!("name_server.c")).map(Self)
    }

    /// The words to put before a program's own, so that it gets these answers.
    #[must_use]
    pub fn through(&self) -> Vec<String> {
        preload::through(
            &self.0,
            [format!("NAME_DIRECTORY={}", self.0.path().display())],
        )
    }

    /// Sets the answer for a name: one of the constants, or IP addresses separated by spaces.
    ///
    /// # Errors
    /// The file system refuses.
    pub fn set(&self, name: &str, answer: &str) -> Result<()> {
        let draft = self.0.path().join("draft");
        fs::write(&draft, answer)?;
        Ok(fs::rename(draft, self.0.path().join(name))?)
    }
}
