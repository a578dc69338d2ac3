//! A clock that is off, by a library that is preloaded into a node.

use anyhow::Result;
use tempfile::TempDir;

use crate::preload;

/// The library.
pub struct WrongClock(TempDir);

impl WrongClock {
    /// Builds it below `parent`, where programs must be allowed to run.
    ///
    /// # Errors
    /// There is no C compiler.
    pub fn new(parent: &str) -> Result<Self> {
        preload::build(parent, include_str!("wrong_clock.c")).map(Self)
    }

    /// The words to put before a program's own, so that its clock is ahead by this much.
    #[must_use]
    pub fn through(&self, shift_ms: i64) -> Vec<String> {
        preload::through(&self.0, [format!("CLOCK_SHIFT_MS={shift_ms}")])
    }

    /// The same for a monotonic clock that runs fast, as it does while a time service corrects it.
    #[must_use]
    pub fn running_fast(&self, percent: u32) -> Vec<String> {
        preload::through(&self.0, [format!("CLOCK_FAST_PERCENT={percent}")])
    }
}
