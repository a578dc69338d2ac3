//! A disk that can be made slow, or stalled, by a library that is preloaded into a node.

use std::fs;

use anyhow::Result;
use tempfile::TempDir;

use crate::preload;

/// The disk of the nodes that are started [through](SlowDisk::through) it.
pub struct SlowDisk(TempDir);

impl SlowDisk {
    /// Builds the library below `parent`, where programs must be allowed to run.
    ///
    /// # Errors
    /// There is no C compiler.
    pub fn new(parent: &str) -> Result<Self> {
        preload::build(parent, include_str!("slow_disk.c")).map(Self)
    }

    /// The words to put before a program's own, so that it uses the disk.
    #[must_use]
    pub fn through(&self) -> Vec<String> {
        let directory = self.0.path().display();
        preload::through(
            &self.0,
            [
                format!("SLOW_DISK={directory}/slow"),
                format!("STALLED_DISK={directory}/stalled"),
                format!("STALLED_READS={directory}/reads"),
                format!("STALLED_TABLES={directory}/tables"),
                format!("STALLED_SPILLS={directory}/spills"),
            ],
        )
    }

    /// Does something while each sync takes at least 300 ms.
    pub fn while_slow<T>(&self, act: impl FnOnce() -> T) -> T {
        self.while_marked("slow", act)
    }

    /// Does something while no sync ends.
    pub fn while_stalled<T>(&self, act: impl FnOnce() -> T) -> T {
        self.while_marked("stalled", act)
    }

    /// Does something while the users, settings, policies and roster of a cluster cannot be synced.
    pub fn while_tables_stall(&self, act: impl FnOnce()) {
        self.while_marked("tables", act);
    }

    /// Does something while no value of the disk tier can be read.
    pub fn while_reads_stall(&self, act: impl FnOnce()) {
        self.while_marked("reads", act);
    }

    /// Does something while no file of the disk tier can be completed.
    pub fn while_spills_stall<T>(&self, act: impl FnOnce() -> T) -> T {
        self.while_marked("spills", act)
    }

    /// Whether such a file waits meanwhile.
    #[must_use]
    pub fn has_stalled_spill(&self) -> bool {
        fs::metadata(self.0.path().join("spills")).is_ok_and(|it| it.len() > 0)
    }

    /// The number of reads that wait meanwhile.
    #[must_use]
    pub fn stalled_reads(&self) -> u64 {
        fs::metadata(self.0.path().join("reads")).map_or(0, |it| it.len())
    }

    fn while_marked<T>(&self, name: &str, act: impl FnOnce() -> T) -> T {
        let mark = self.0.path().join(name);
        fs::write(&mark, "").expect("the directory is this test's own");
        let outcome = act();
        fs::remove_file(&mark).expect("it was just written");
        outcome
    }
}
