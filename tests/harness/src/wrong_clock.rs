//! A clock that is off, by a library that is preloaded into a node.

use std::fs::{self, File};
use std::io::Write as _;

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
        let library = preload::build(parent, include_str!("wrong_clock.c"))?;
        fs::write(library.path().join("step"), 0_i64.to_ne_bytes())?;
        Ok(Self(library))
    }

    /// The words to put before a program's own, so that its clock is ahead by this much.
    #[must_use]
    pub fn through(&self, shift_ms: i64) -> Vec<String> {
        preload::through(&self.0, [format!("CLOCK_SHIFT_MS={shift_ms}")])
    }

    /// The same for a clock that is right until it is [set](Self::set_ahead).
    #[must_use]
    pub fn settable(&self) -> Vec<String> {
        preload::through(
            &self.0,
            [format!("CLOCK_STEP_FILE={}/step", self.0.path().display())],
        )
    }

    /// Sets the error of the [settable](Self::settable) clock, also in running programs.
    ///
    /// # Errors
    /// The file system refuses.
    pub fn set_ahead(&self, seconds: i64) -> Result<()> {
        // Programs have mapped the file, so it must never be truncated.
        let mut file = File::options()
            .write(true)
            .open(self.0.path().join("step"))?;
        Ok(file.write_all(&seconds.to_ne_bytes())?)
    }

    /// The words for a monotonic clock that runs fast, as it does while a time service corrects it.
    #[must_use]
    pub fn running_fast(&self, percent: u32) -> Vec<String> {
        preload::through(&self.0, [format!("CLOCK_FAST_PERCENT={percent}")])
    }
}
