//! A disk whose syncs can be made slow, or stalled, by a library that is preloaded into a node.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;

/// The disk of the nodes that are started [through](SlowDisk::through) it.
pub struct SlowDisk(TempDir);

impl SlowDisk {
    /// Builds the library below `parent`, where programs must be allowed to run.
    ///
    /// # Errors
    /// There is no C compiler.
    pub fn new(parent: &str) -> Result<Self> {
        let directory = TempDir::new_in(parent)?;
        let source = directory.path().join("slow_disk.c");
        fs::write(&source, include_str!("slow_disk.c"))?;
        let mut compiler = Command::new("cc");
        compiler.args(["-shared", "-fPIC", "-o"]);
        compiler.arg(source.with_extension("so")).arg(source);
        let status = compiler.status().context("cannot run cc")?;
        ensure!(status.success(), "cc has failed");
        Ok(Self(directory))
    }

    /// The words to put before a program's own, so that it uses the disk.
    #[must_use]
    pub fn through(&self) -> Vec<String> {
        let directory = self.0.path().display();
        vec![
            "env".to_owned(),
            // The path may have spaces, which LD_PRELOAD does not allow.
            format!("LD_LIBRARY_PATH={directory}"),
            "LD_PRELOAD=slow_disk.so".to_owned(),
            format!("SLOW_DISK={directory}/slow"),
            format!("STALLED_DISK={directory}/stalled"),
        ]
    }

    /// Does something while each sync takes at least 300 ms.
    pub fn while_slow(&self, act: impl FnOnce()) {
        self.while_marked("slow", act);
    }

    /// Does something while no sync ends.
    pub fn while_stalled(&self, act: impl FnOnce()) {
        self.while_marked("stalled", act);
    }

    fn while_marked(&self, name: &str, act: impl FnOnce()) {
        let mark = self.0.path().join(name);
        fs::write(&mark, "").expect("the directory is this test's own");
        act();
        fs::remove_file(&mark).expect("it was just written");
    }
}
