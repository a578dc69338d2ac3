//! A small disk that a test can fill, for nodes that are started on it.
//!
//! Owns a file system in memory, mounted in its own mount namespace, which a sleeping process keeps
//! while nodes on it come and go; the kernel removes both when the test ends, in whatever way.
//! Mounting needs root: without it there is no disk, and the test has to do without.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result};

use crate::child::die_with_this_thread;

/// A mounted disk.
pub struct Disk {
    keeper: Child,
    mount: PathBuf,
}

impl Disk {
    /// Mounts a disk over an existing directory; `None` if this process may not mount.
    ///
    /// # Errors
    /// The process that keeps the disk cannot be started.
    pub fn mount(directory: &Path, size_mb: u32) -> Result<Option<Self>> {
        let script = "mount -t tmpfs -o size=\"$1\"m tmpfs \"$0\" && echo mounted && \
                      exec sleep infinity";
        let mut command = Command::new("unshare");
        command
            .args(["--mount", "sh", "-c", script])
            .arg(directory)
            .arg(size_mb.to_string())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::null());
        die_with_this_thread(&mut command);
        let mut keeper = command.spawn().context("cannot start unshare")?;
        let output = keeper.stdout.take().context("its output is piped")?;
        let disk = Self {
            keeper,
            mount: directory.to_owned(),
        };
        let mut line = String::new();
        BufReader::new(output).read_line(&mut line)?;
        Ok((line == "mounted\n").then_some(disk))
    }

    /// The words to put before a program's own, so that it sees the disk.
    #[must_use]
    pub fn through(&self) -> Vec<String> {
        let namespace = format!("--mount=/proc/{}/ns/mnt", self.keeper.id());
        vec!["nsenter".to_owned(), namespace, "--".to_owned()]
    }

    /// Takes up all free space.
    ///
    /// # Errors
    /// The disk is gone.
    pub fn fill(&self) -> Result<()> {
        let mut filler = File::create(self.filler())?;
        let zeros = vec![0; 64 * 1024];
        while filler.write_all(&zeros).is_ok() {}
        Ok(())
    }

    /// Takes up the free space except for this many bytes.
    ///
    /// # Errors
    /// The disk is gone.
    pub fn fill_except(&self, bytes: u64) -> Result<()> {
        let free = Command::new("stat")
            .args(["--file-system", "--format=%a %S"])
            .arg(self.seen_from_here(&self.mount))
            .output()?;
        let free = String::from_utf8(free.stdout)?;
        let (blocks, size) = free.trim().split_once(' ').context("the disk is gone")?;
        let free = blocks.parse::<u64>()? * size.parse::<u64>()?;
        let mut zeros = std::io::repeat(0).take(free.saturating_sub(bytes));
        std::io::copy(&mut zeros, &mut File::create(self.filler())?)?;
        Ok(())
    }

    /// Frees that space again.
    ///
    /// # Errors
    /// The disk is gone.
    pub fn empty(&self) -> Result<()> {
        match fs::remove_file(self.filler()) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
            other => other.context("the disk is gone"),
        }
    }

    /// The path by which this process reaches a file or directory of the disk, given its path on
    /// the mount.
    #[must_use]
    pub fn seen_from_here(&self, path: &Path) -> PathBuf {
        // The mount is reached through the process that keeps it.
        let inside = PathBuf::from(format!("/proc/{}/root", self.keeper.id()));
        inside.join(path.strip_prefix("/").unwrap_or(path))
    }

    fn filler(&self) -> PathBuf {
        self.seen_from_here(&self.mount).join("filler")
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = self.keeper.kill();
        let _ = self.keeper.wait();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_filled_and_emptied_and_seen_only_through_its_keeper() {
        let directory = tempfile::tempdir().unwrap();
        let Some(disk) = Disk::mount(directory.path(), 4).unwrap() else {
            println!("skipped: this needs the right to mount a file system (root)");
            return;
        };
        let file = directory.path().join("file");
        let write = || {
            let through = disk.through();
            let script = "head -c 1000000 /dev/zero > \"$0\"";
            let mut command = Command::new(&through[0]);
            command.args(&through[1..]).args(["sh", "-c", script]);
            command.arg(&file).stderr(Stdio::null()).status().unwrap()
        };
        disk.fill().unwrap();
        assert!(!write().success());
        disk.empty().unwrap();
        assert!(write().success());
        assert!(!file.exists());
    }
}
