//! What a power cut can leave of a directory, on a file system that promises no more than POSIX.
//!
//! A sync of a file makes its content durable, and a sync of a directory the names in it. Of all
//! later changes, any may survive: single sectors, lengths, creations and removals. A rename within
//! a directory is atomic.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::thread::{self, JoinHandle};

use anyhow::{Context, Result};
use fastrand::Rng;
use tempfile::TempDir;

use crate::child::wait_until_stopped;
use crate::preload;

const SECTOR_BYTES: usize = 512;

/// The entries of a directory, with their inode numbers.
type Listing = BTreeMap<OsString, u64>;

/// The synced state of everything below a directory.
pub struct DiskModel {
    root: u64,
    /// Keeps removed files readable, and their inode numbers from being reused.
    handles: BTreeMap<u64, File>,
    contents: BTreeMap<u64, Vec<u8>>,
    listings: BTreeMap<u64, Listing>,
}

impl DiskModel {
    /// Starts with everything that `root` has now as durable.
    ///
    /// # Errors
    /// The files cannot be read.
    pub fn of(root: &Path) -> io::Result<Self> {
        let mut model = Self {
            root: root.metadata()?.ino(),
            handles: BTreeMap::new(),
            contents: BTreeMap::new(),
            listings: BTreeMap::new(),
        };
        let mut paths = vec![root.to_owned()];
        while let Some(path) = paths.pop() {
            model.sync(&path)?;
            paths.extend(
                path.read_dir()
                    .into_iter()
                    .flatten()
                    .flatten()
                    .map(|it| it.path()),
            );
        }
        Ok(model)
    }

    /// Records the sync of a file or directory.
    ///
    /// # Errors
    /// It cannot be read.
    pub fn sync(&mut self, path: &Path) -> io::Result<()> {
        let inode = self.hold(path)?;
        if path.is_dir() {
            let listing = self.list(path)?;
            self.listings.insert(inode, listing);
        } else {
            self.contents.insert(inode, fs::read(path)?);
        }
        Ok(())
    }

    /// Writes one of the possible results of a power cut at this moment to the new directory `to`.
    ///
    /// # Errors
    /// The file system refuses.
    pub fn cut(&mut self, rng: &mut Rng, to: &Path) -> io::Result<()> {
        self.write_survivor(self.root, rng, to)
    }

    fn write_survivor(&mut self, inode: u64, rng: &mut Rng, to: &Path) -> io::Result<()> {
        let path = PathBuf::from(format!(
            "/proc/self/fd/{}",
            self.handles[&inode].as_raw_fd()
        ));
        if !path.is_dir() {
            let synced = self.contents.entry(inode).or_default();
            return fs::write(to, mix_contents(synced, fs::read(path)?, rng));
        }
        fs::create_dir(to)?;
        let present = self.list(&path)?;
        for (name, inode) in mix_listings(self.listings.entry(inode).or_default(), &present, rng) {
            self.write_survivor(inode, rng, &to.join(name))?;
        }
        Ok(())
    }

    fn list(&mut self, directory: &Path) -> io::Result<Listing> {
        let entries = fs::read_dir(directory)?.flatten();
        entries
            .map(|entry| Ok((entry.file_name(), self.hold(&entry.path())?)))
            .collect()
    }

    fn hold(&mut self, path: &Path) -> io::Result<u64> {
        let file = File::open(path)?;
        let inode = file.metadata()?.ino();
        self.handles.entry(inode).or_insert(file);
        Ok(inode)
    }
}

fn mix_contents(synced: &[u8], present: Vec<u8>, rng: &mut Rng) -> Vec<u8> {
    let mut mixed = synced.to_vec();
    match rng.u8(..4) {
        0 | 1 => return mixed,
        2 => return present,
        _ => {}
    }
    let lengths = synced.len().min(present.len())..=synced.len().max(present.len());
    mixed.resize(rng.usize(lengths), 0);
    for (old, new) in mixed
        .chunks_mut(SECTOR_BYTES)
        .zip(present.chunks(SECTOR_BYTES))
    {
        let len = old.len().min(new.len());
        if rng.u8(..4) > 0 {
            old[..len].copy_from_slice(&new[..len]);
        }
    }
    mixed
}

fn mix_listings(synced: &Listing, present: &Listing, rng: &mut Rng) -> Listing {
    let inodes = |name: &OsString| [synced.get(name), present.get(name)].into_iter().flatten();
    let mut undecided: BTreeSet<&OsString> = synced.keys().chain(present.keys()).collect();
    let mut mixed = Listing::new();
    while let Some(first) = undecided.pop_first() {
        let chosen = if rng.bool() { synced } else { present };
        // Names that have had the same file share their fate.
        let mut linked = vec![first];
        while let Some(name) = linked.pop() {
            mixed.extend(chosen.get(name).map(|inode| (name.clone(), *inode)));
            let is_linked = |other: &&OsString| inodes(other).any(|a| inodes(name).any(|b| a == b));
            linked.extend(undecided.iter().copied().filter(is_linked));
            undecided.retain(|other| !is_linked(other));
        }
    }
    mixed
}

/// Follows the syncs of a node that is started [through](SyncWatch::through) it.
pub struct SyncWatch {
    library: TempDir,
    /// Apart from the library, because the path of a socket has to be short.
    socket_directory: TempDir,
    thread: JoinHandle<Result<()>>,
}

impl SyncWatch {
    /// Builds a library below `parent`, where programs must be allowed to run. `before_sync` gets
    /// the model of `root` before each sync, while the node is frozen.
    ///
    /// # Errors
    /// There is no C compiler, or the file system refuses.
    pub fn start(
        parent: &str,
        root: &Path,
        mut before_sync: impl FnMut(&mut DiskModel) + Send + 'static,
    ) -> Result<Self> {
        let library = preload::build(parent, include_str!("power_cut.c"))?;
        let socket_directory = TempDir::new()?;
        let listener = UnixListener::bind(socket_directory.path().join("syncs"))?;
        let mut model = DiskModel::of(root)?;
        let thread = thread::spawn(move || {
            loop {
                let (mut caller, mut line) = (BufReader::new(listener.accept()?.0), String::new());
                caller.read_line(&mut line)?;
                let Some((pid, descriptor)) = line.trim().split_once(' ') else {
                    return Ok(());
                };
                while_frozen(pid.parse()?, || {
                    before_sync(&mut model);
                    model.sync(Path::new(&format!("/proc/{pid}/fd/{descriptor}")))
                })?;
            }
        });
        Ok(Self {
            library,
            socket_directory,
            thread,
        })
    }

    /// The words to put before a program's own, so that its syncs are followed.
    #[must_use]
    pub fn through(&self) -> Vec<String> {
        let variable = format!(
            "SYNC_SOCKET={}/syncs",
            self.socket_directory.path().display()
        );
        preload::through(&self.library, [variable])
    }

    /// Ends the watch. The node exits at its next sync.
    ///
    /// # Errors
    /// A sync could not be followed.
    pub fn finish(self) -> Result<()> {
        // If nobody listens, the thread has the reason.
        drop(UnixStream::connect(
            self.socket_directory.path().join("syncs"),
        ));
        self.thread.join().ok().context("the watch has panicked")?
    }
}

fn while_frozen(pid: u32, act: impl FnOnce() -> io::Result<()>) -> Result<()> {
    // SAFETY: the call takes no pointer. The process is a child that waits for our answer.
    let signal = |signal| unsafe { libc::kill(pid as libc::pid_t, signal) };
    signal(libc::SIGSTOP);
    wait_until_stopped(pid)?;
    let outcome = act();
    signal(libc::SIGCONT);
    Ok(outcome?)
}
