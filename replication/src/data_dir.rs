//! A node's data directory: its lock, its identity, and the paths in it.
//!
//! Owns LOCK, IDENTITY, INCARNATION and PLACE, and the names of the sub-directories, but not their
//! content. Every failure refuses the start and names the file: for a directory in use the error
//! names the process that holds it, and a damaged or foreign identity is never replaced by a new
//! one.
//!
//! The lock is the operating system's (flock), so it ends with the process that holds it; the
//! number written into LOCK is only used in the error message. It is held until the directory and
//! every log opened from it are dropped, or until it is released.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::durable;
use crate::identity::{self, Identity, Membership, Reason};
use crate::log_file_name::{FileName, FileQueue};
use crate::log_manifest::{LOG_MANIFEST, LogManifest, SharedManifest};
use crate::memory_dir::MemoryDir;
use crate::{Error, GroupId, checkpoint, place, spare, sys};

const LOCK: &str = "LOCK";
pub(crate) const IDENTITY: &str = "IDENTITY";
/// The engine's lock file in the log's directory.
const ENGINE_LOCK: &str = "LOCK";
const INCARNATION: &str = "INCARNATION";
const GROUP_PREFIX: &str = "group-";
const ADVICE: &str = "restore this file from a copy, or remove the whole data directory to start \
                      a new node";

/// The lock of a data directory, shared by everything that uses the directory.
pub(crate) type Lock = Arc<File>;

/// An exclusively locked data directory.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    identity: Identity,
    lock: Lock,
    memory: Option<MemoryDir>,
    pub(crate) manifest: SharedManifest,
}

impl DataDir {
    /// Calls [`open_for`](Self::open_for) for a node that runs alone.
    ///
    /// # Errors
    /// The errors of `open_for`.
    pub fn open(path: &Path) -> Result<DataDir, Error> {
        DataDir::open_for(path, None)
    }

    /// Opens an existing directory, whichever node it belongs to. For tools that only read it.
    ///
    /// # Errors
    /// The errors of `open_for`, or there is no such directory.
    pub fn open_existing(path: &Path) -> Result<DataDir, Error> {
        let identity = read_identity(path)?.ok_or_else(|| {
            let text = "it is not a node's data directory";
            Error::io("cannot use", path)(io::Error::new(io::ErrorKind::NotFound, text))
        })?;
        DataDir::open_for(path, identity.membership())
    }

    /// Locks a data directory and reads its identity, creating both in a new directory. Removes
    /// unfinished checkpoints.
    ///
    /// `membership` is the node's place in a cluster, `None` for a node that runs alone. A new
    /// directory is assigned to it; an existing one must belong to it.
    ///
    /// # Errors
    /// The directory is in use, belongs to another node, is damaged, or cannot be read or written.
    /// Nothing in it has been changed, but it may have been created.
    pub fn open_for(path: &Path, membership: Option<Membership>) -> Result<DataDir, Error> {
        durable::create_directory(path).map_err(Error::io("cannot create", path))?;
        let lock = lock(path)?;
        let identity = match read_identity(path)? {
            Some(identity) => identity,
            None => create_identity(path, membership)?,
        };
        if identity.membership() != membership {
            return Err(Error::WrongMember {
                path: path.to_owned(),
                found: identity.membership(),
                asked: membership,
            });
        }
        // A damaged file is reported when the start is counted.
        let manifest = LogManifest::read(path, last_incarnation(path).unwrap_or(0))?;
        let dir = DataDir {
            path: path.to_owned(),
            identity,
            lock,
            memory: None,
            manifest: Arc::new(manifest.into()),
        };
        let new_log = (!dir.has_had_log()).then(|| dir.log_path());
        for sub in new_log.into_iter().chain([dir.checkpoint_path()]) {
            fs::create_dir_all(&sub).map_err(Error::io("cannot create", &sub))?;
        }
        sys::sync_dir(path).map_err(Error::io("cannot sync", path))?;
        remove_leftovers(&dir.checkpoint_path())?;
        Ok(dir)
    }

    /// Creates a directory with a new identity in `parent`, on a file system in memory. It is
    /// removed when it is released, and never opened again.
    ///
    /// # Errors
    /// `parent` cannot be written, or has less than `needed_bytes` free.
    pub fn in_memory(
        parent: &Path,
        needed_bytes: u64,
        membership: Option<Membership>,
    ) -> Result<DataDir, Error> {
        let memory = MemoryDir::create(parent, needed_bytes);
        let memory = memory.map_err(Error::io("cannot keep files in", parent))?;
        let mut dir = DataDir::open_for(memory.path(), membership)?;
        dir.memory = Some(memory);
        Ok(dir)
    }

    /// Whether it was made by [`in_memory`](Self::in_memory).
    pub fn is_in_memory(&self) -> bool {
        self.memory.is_some()
    }

    /// The directory itself.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Directory of the write-ahead log.
    pub fn log_path(&self) -> PathBuf {
        self.path.join("log")
    }

    /// Directory of the checkpoints, with a sub-directory for each group.
    pub fn checkpoint_path(&self) -> PathBuf {
        self.path.join("checkpoint")
    }

    /// The directory for one group's checkpoints; [`CheckpointWriter`](crate::CheckpointWriter)
    /// creates it when needed.
    pub fn group_checkpoint_path(&self, group: GroupId) -> PathBuf {
        self.checkpoint_path()
            .join(format!("{GROUP_PREFIX}{group}"))
    }

    /// The groups that have a checkpoint of at least one entry.
    pub fn checkpointed_groups(&self) -> Result<Vec<GroupId>, Error> {
        let mut groups = Vec::new();
        for (group, path) in group_directories(&self.checkpoint_path())? {
            if checkpoint::list(&path)?.iter().any(|it| it.index.0 > 0) {
                groups.push(group);
            }
        }
        Ok(groups)
    }

    /// Moves the checkpoints of a group to another directory and returns its path; `None` if there
    /// are none.
    pub fn set_aside(&self, group: GroupId) -> Result<Option<PathBuf>, Error> {
        let from = self.group_checkpoint_path(group);
        if !from.is_dir() {
            return Ok(None);
        }
        let to = self.set_aside_path(&format!("{GROUP_PREFIX}{group}"))?;
        durable::relocate(&from, &to).map_err(Error::io("cannot move", &from))?;
        Ok(Some(to))
    }

    /// An unused path in `set-aside` whose name begins with `name`.
    pub(crate) fn set_aside_path(&self, name: &str) -> Result<PathBuf, Error> {
        let parent = self.path.join("set-aside");
        durable::create_directory(&parent).map_err(Error::io("cannot create", &parent))?;
        let mut paths = (1..).map(|number: u32| parent.join(format!("{name}-{number}")));
        let unused = paths.find(|path| !path.exists());
        Ok(unused.expect("there is always a higher number"))
    }

    /// Whether a node has run here with a log. A directory that a restore has created has had none.
    pub fn has_had_log(&self) -> bool {
        let traces = [INCARNATION, LOG_MANIFEST];
        traces.iter().any(|name| self.path.join(name).exists())
    }

    /// The files that hold the records of the log.
    pub fn log_files(&self) -> Result<Vec<PathBuf>, Error> {
        let dir = self.log_path();
        let names = FileName::all_in(&dir)?;
        Ok(names.iter().map(|name| name.path_in(&dir)).collect())
    }

    /// Creates a data directory at `path` whose log ends at an offset in one of this log's files.
    /// `None` unless that is a file of appended records.
    pub fn copy_log_before(
        &self,
        file: &Path,
        offset: u64,
        path: &Path,
    ) -> Result<Option<DataDir>, Error> {
        let Some(last) = FileName::parse(file).filter(|it| it.queue == FileQueue::Append) else {
            return Ok(None);
        };
        write_durably(path, IDENTITY, &self.identity.encode())?;
        let copy = DataDir::open_existing(path)?;
        for name in FileName::all_in(&self.log_path())? {
            if name.queue == FileQueue::Append && name.seq > last.seq {
                continue;
            }
            let [from, to] = [self, &copy].map(|it| name.path_in(&it.log_path()));
            let len = if name == last { offset } else { u64::MAX };
            let copied = File::open(from)
                .and_then(|it| io::copy(&mut it.take(len), &mut File::create(&to)?));
            copied.map_err(Error::io("cannot copy the log to", &to))?;
        }
        Ok(Some(copy))
    }

    /// Deletes the log, which must not be open, as if no node had run here.
    pub fn discard_log(&self) -> Result<(), Error> {
        let traces = [LOG_MANIFEST, INCARNATION].map(|name| self.path.join(name));
        let paths = traces.into_iter().chain(self.log_files()?);
        for path in paths.filter(|path| path.exists()) {
            fs::remove_file(&path).map_err(Error::io("cannot remove", &path))?;
        }
        *self.manifest.lock() = LogManifest::read(&self.path, 0)?;
        Ok(())
    }

    /// Whether a node has used the directory at `path`, or may have.
    pub fn exists(path: &Path) -> bool {
        let is_there = |name| path.join(name).try_exists().unwrap_or(true);
        is_there(IDENTITY) || is_there(INCARNATION)
    }

    /// The place in a cluster of the directory at `path`, without locking it. `None` also if its
    /// identity cannot be read, which opening it reports.
    pub fn membership_at(path: &Path) -> Option<Membership> {
        read_identity(path).ok()??.membership()
    }

    /// Gives the directory of a node that runs alone a place in a cluster, for good.
    pub fn assign(&self, membership: Membership) -> Result<(), Error> {
        assert_eq!(self.identity.membership(), None);
        self.replace_with_spare(
            IDENTITY,
            &self.identity.with_membership(membership).encode(),
        )
    }

    /// Replaces a small file: after a crash it has either the old content or the new.
    pub fn replace(&self, name: &str, bytes: &[u8]) -> Result<(), Error> {
        write_durably(&self.path, name, bytes)
    }

    /// Like [`replace`](Self::replace), for a file with a [spare copy](spare).
    pub fn replace_with_spare(&self, name: &str, bytes: &[u8]) -> Result<(), Error> {
        let path = self.path.join(name);
        spare::write_both(&path, bytes, durable::SHARED).map_err(Error::io("cannot write", &path))
    }

    /// Writes the identity and its spare copy again, unless they are intact. Returns
    /// whether the original was missing or damaged.
    pub fn repair_identity(&self) -> Result<bool, Error> {
        let original = read(&self.path.join(IDENTITY), Identity::decode);
        self.replace_with_spare(IDENTITY, &self.identity.encode())?;
        Ok(!matches!(original, Ok(Some(_))))
    }

    /// The identity of this node when the directory was opened.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Counts this start. Returns a number above all earlier ones of this directory, and at least
    /// `at_least`; it is durable before it is returned.
    pub fn next_incarnation(&self, at_least: u64) -> Result<u64, Error> {
        let mut manifest = self.manifest.lock();
        let last = match last_incarnation(&self.path) {
            // Other nodes tell a member if its number is too low.
            Err(Error::Damaged { .. }) if self.identity.membership().is_some() => 0,
            last => last?,
        };
        let next = at_least.max(last + 1);
        let bytes = identity::encode_incarnation(next);
        write_durably(&self.path, INCARNATION, &bytes)?;
        manifest.incarnation = next;
        let path = self.path.join(LOG_MANIFEST);
        let written = manifest.write_or_void();
        written.map_err(Error::io("cannot write", &path))?;
        Ok(next)
    }

    /// Whether the directory was copied or restored since the node last started in it, so that it
    /// may lack writes and votes that the node had confirmed.
    ///
    /// # Errors
    /// The file that tells cannot be read.
    pub fn is_copied(&self) -> Result<bool, Error> {
        let path = self.path.join(place::PLACE);
        place::is_copied(&self.path).map_err(Error::io("cannot read", &path))
    }

    /// Records that whatever follows from [`is_copied`](Self::is_copied) is on disk. To be called
    /// at each start.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn settle(&self) -> Result<(), Error> {
        let path = self.path.join(place::PLACE);
        place::settle(&self.path).map_err(Error::io("cannot write", &path))
    }

    /// Releases the lock although this value, or a log that was opened from it, still exists.
    /// Nothing may be written through them any more.
    pub fn release(&self) {
        // The log's engine holds a lock of its own for as long as it exists, and the next engine
        // creates a new file. If this one cannot be removed, that engine reports it.
        let _ = fs::remove_file(self.log_path().join(ENGINE_LOCK));
        sys::unlock(&self.lock);
        self.memory.iter().for_each(MemoryDir::remove);
    }

    /// A share of the lock, for values that must not outlive it.
    pub(crate) fn lock(&self) -> Lock {
        self.lock.clone()
    }
}

fn lock(dir: &Path) -> Result<Lock, Error> {
    #[cfg(test)]
    drop(sys::STARTING_A_PROCESS.read());
    let path = dir.join(LOCK);
    let mut file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(&path)
        .map_err(Error::io("cannot open", &path))?;
    if !sys::try_lock(&file).map_err(Error::io("cannot lock", &path))? {
        let text = fs::read_to_string(&path).unwrap_or_default();
        return Err(Error::InUse {
            path: dir.to_owned(),
            pid: text.trim().parse().ok(),
        });
    }
    file.set_len(0)
        .and_then(|()| writeln!(file, "{}", std::process::id()))
        .map_err(Error::io("cannot write", &path))?;
    Ok(Arc::new(file))
}

/// Creates an identity, unless the directory already holds a log, which would then belong to no
/// node.
fn create_identity(dir: &Path, membership: Option<Membership>) -> Result<Identity, Error> {
    let path = dir.join(IDENTITY);
    if !FileName::all_in(&dir.join("log"))?.is_empty() {
        return Err(Error::IdentityLost { path });
    }
    spare::remove_all(dir).map_err(Error::io("cannot remove old files from", dir))?;
    let identity =
        Identity::random(membership).map_err(Error::io("cannot read random bytes for", &path))?;
    write_durably(dir, IDENTITY, &identity.encode())?;
    Ok(identity)
}

fn read_identity(dir: &Path) -> Result<Option<Identity>, Error> {
    let path = dir.join(IDENTITY);
    let original = read(&path, Identity::decode);
    // If the directory was emptied name by name, the node has forgotten its votes, and must be new.
    let is_emptied = matches!(original, Ok(None)) && !dir.join(INCARNATION).exists();
    if is_emptied || matches!(original, Ok(Some(_))) {
        return original;
    }
    let spare = spare::read(&path).and_then(|it| Identity::decode(&it).ok());
    // An earlier version may have made the node a member without updating the copy.
    let spare = spare.filter(|it| it.membership().is_some() || !dir.join(place::PLACE).exists());
    spare.map_or(original, |it| Ok(Some(it)))
}

fn last_incarnation(dir: &Path) -> Result<u64, Error> {
    Ok(read(&dir.join(INCARNATION), identity::decode_incarnation)?.unwrap_or(0))
}

/// Reads and decodes a small file; `None` if it does not exist.
fn read<T>(path: &Path, decode: impl Fn(&[u8]) -> Result<T, Reason>) -> Result<Option<T>, Error> {
    let bytes = match fs::read(path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(Error::io("cannot read", path)(error)),
    };
    decode(&bytes).map(Some).map_err(|reason| match reason {
        Reason::Version { found, supported } => Error::Version {
            path: path.to_owned(),
            found,
            supported,
        },
        Reason::Damaged(offset, reason) => Error::Damaged {
            path: path.to_owned(),
            offset,
            reason,
            advice: ADVICE,
        },
    })
}

/// Replaces a file atomically: after a crash it has either the old content or the new.
fn write_durably(dir: &Path, name: &str, bytes: &[u8]) -> Result<(), Error> {
    let path = dir.join(name);
    let temporary = dir.join(format!("{name}.tmp"));
    durable::replace(&path, &temporary, durable::SHARED, |file| {
        file.write_all(bytes)
    })
    .map_err(Error::io("cannot write", &path))
}

fn remove_leftovers(checkpoints: &Path) -> Result<(), Error> {
    checkpoint::remove_leftovers(checkpoints)?;
    for path in group_directories(checkpoints)?.values() {
        checkpoint::remove_leftovers(path)?;
    }
    Ok(())
}

fn group_directories(checkpoints: &Path) -> Result<BTreeMap<GroupId, PathBuf>, Error> {
    let mut directories = BTreeMap::new();
    let entries = fs::read_dir(checkpoints).map_err(Error::io("cannot list", checkpoints))?;
    for entry in entries {
        let path = entry.map_err(Error::io("cannot list", checkpoints))?.path();
        // The directories of a volume itself, such as `lost+found`, may not be readable.
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let number = name
            .strip_prefix(GROUP_PREFIX)
            .and_then(|it| it.parse().ok());
        if let Some(number) = number.filter(|_| path.is_dir()) {
            directories.insert(GroupId(number), path);
        }
    }
    Ok(directories)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ClusterId, NodeId};

    #[test]
    fn an_identity_is_created_once_and_kept() {
        let temp = tempfile::tempdir().unwrap();
        let path = temp.path().join("a/b");
        let first = *DataDir::open(&path).unwrap().identity();
        assert_eq!(*DataDir::open(&path).unwrap().identity(), first);
        let other = tempfile::tempdir().unwrap();
        assert_ne!(*DataDir::open(other.path()).unwrap().identity(), first);
    }

    #[test]
    fn a_directory_opens_only_for_the_node_that_it_was_created_for() {
        let place = |cluster: u8, node: u64| {
            let cluster_id = ClusterId([cluster; 16]);
            let node_id = NodeId(node);
            Some(Membership {
                cluster_id,
                node_id,
            })
        };
        let (ours, theirs) = ("01".repeat(16), "02".repeat(16));
        let refusals = [
            (
                place(1, 3),
                format!(
                    "holds the data of node 2, not of node 3, in cluster {ours}; start it as node \
                     2, or choose another data directory"
                ),
            ),
            (
                place(2, 2),
                format!(
                    "holds the data of node 2 of cluster {ours}, not of node 2 of cluster \
                     {theirs}; the id follows from the cluster's name: if that was changed, change \
                     it back, or choose another data directory"
                ),
            ),
            (
                None,
                format!(
                    "holds the data of node 2 of cluster {ours}; start it with that cluster's file \
                     and as that node, or choose another data directory. If the node has joined \
                     without a cluster file, create the empty file JOINED there and give its flags again"
                ),
            ),
        ];
        let temp = tempfile::tempdir().unwrap();
        let first = *DataDir::open_for(temp.path(), place(1, 2))
            .unwrap()
            .identity();
        for (asked, text) in refusals {
            let refused = DataDir::open_for(temp.path(), asked).unwrap_err();
            let expected = format!("{} {text}", temp.path().display());
            assert_eq!(refused.to_string(), expected);
        }
        let again = DataDir::open_for(temp.path(), place(1, 2)).unwrap();
        assert_eq!(*again.identity(), first);
    }

    #[test]
    fn the_directory_of_a_node_that_runs_alone_joins_no_cluster() {
        let temp = tempfile::tempdir().unwrap();
        drop(DataDir::open(temp.path()).unwrap());
        let asked = Membership {
            cluster_id: ClusterId([1; 16]),
            node_id: NodeId(5),
        };
        let refused = DataDir::open_for(temp.path(), Some(asked)).unwrap_err();
        let expected = format!(
            "{} holds the data of a node that runs alone, not of node 5 of cluster {}",
            temp.path().display(),
            "01".repeat(16)
        );
        let told = refused.to_string();
        assert!(told.starts_with(&expected), "{told}");
        // Include the two commands that bring their data along.
        let commands = [
            format!(
                "bailiwick export data.rdb --from-data {}",
                temp.path().display()
            ),
            "bailiwick import data.rdb".to_owned(),
        ];
        assert!(
            commands.iter().all(|command| told.contains(command)),
            "{told}"
        );
    }

    #[test]
    fn an_emptied_directory_is_another_disk() {
        let temp = tempfile::tempdir().unwrap();
        let path = temp.path().join("node");
        let place = Membership {
            cluster_id: ClusterId([1; 16]),
            node_id: NodeId(5),
        };
        let disk_id = || {
            let dir = DataDir::open_for(&path, Some(place)).unwrap();
            dir.identity().disk_id()
        };
        let first = disk_id();
        assert_eq!(disk_id(), first);
        fs::remove_dir_all(&path).unwrap();
        assert_ne!(disk_id(), first);
    }

    #[test]
    fn a_second_handle_is_refused_with_the_process_that_holds_it() {
        let temp = tempfile::tempdir().unwrap();
        let dir = DataDir::open(temp.path()).unwrap();
        let error = DataDir::open(temp.path()).unwrap_err();
        let pid = std::process::id();
        assert!(matches!(error, Error::InUse { pid: Some(p), .. } if p == pid));
        assert!(error.to_string().contains(&pid.to_string()));
        drop(dir);
        DataDir::open(temp.path()).unwrap();
    }

    #[test]
    fn a_second_process_is_refused() {
        let temp = tempfile::tempdir().unwrap();
        let dir = DataDir::open(temp.path()).unwrap();
        let lock = temp.path().join(LOCK);
        let taken_by_another = || {
            let _starting = sys::STARTING_A_PROCESS.write();
            let status = std::process::Command::new("flock")
                .args(["--nonblock", lock.to_str().unwrap(), "true"])
                .status();
            status.map(|status| status.success())
        };
        match taken_by_another() {
            Ok(taken) => assert!(!taken),
            Err(error) => return eprintln!("skipped: cannot run flock: {error}"),
        }
        drop(dir);
        assert!(taken_by_another().unwrap());
    }

    #[test]
    fn incarnations_count_up_across_starts() {
        let temp = tempfile::tempdir().unwrap();
        for expected in 1..4 {
            let dir = DataDir::open(temp.path()).unwrap();
            assert_eq!(dir.next_incarnation(0).unwrap(), expected);
        }
    }

    #[test]
    fn a_damaged_or_future_file_is_refused_by_name() {
        let temp = tempfile::tempdir().unwrap();
        DataDir::open(temp.path())
            .unwrap()
            .next_incarnation(0)
            .unwrap();
        for name in [IDENTITY, INCARNATION] {
            let path = temp.path().join(name);
            let good = fs::read(&path).unwrap();
            let mut bad = good.clone();
            *bad.last_mut().unwrap() ^= 1;
            fs::write(&path, &bad).unwrap();
            let start = || DataDir::open(temp.path())?.next_incarnation(0);
            let error = start().unwrap_err();
            assert!(matches!(error, Error::Damaged { .. }));
            assert!(error.to_string().contains(name), "{error}");
            bad[8] = 7;
            fs::write(&path, &bad).unwrap();
            assert!(matches!(start(), Err(Error::Damaged { .. })));
            let (content, checksum) = bad.split_last_chunk_mut().unwrap();
            *checksum = crc32fast::hash(content).to_le_bytes();
            fs::write(&path, &bad).unwrap();
            assert!(matches!(
                start(),
                Err(Error::Version { found: 7, path: p, .. }) if p == path
            ));
            fs::write(&path, &good).unwrap();
        }
    }

    #[test]
    fn a_log_without_its_identity_is_not_adopted() {
        let temp = tempfile::tempdir().unwrap();
        let dir = DataDir::open(temp.path()).unwrap();
        fs::write(dir.log_path().join("0000000000000001.raftlog"), b"x").unwrap();
        drop(dir);
        fs::remove_file(temp.path().join(IDENTITY)).unwrap();
        assert!(matches!(
            DataDir::open(temp.path()),
            Err(Error::IdentityLost { .. })
        ));
    }

    #[test]
    fn checkpoints_that_are_set_aside_take_the_place_of_none_before() {
        let temp = tempfile::tempdir().unwrap();
        let dir = DataDir::open(temp.path()).unwrap();
        let group = dir.group_checkpoint_path(GroupId(3));
        for number in 1..3 {
            fs::create_dir_all(&group).unwrap();
            fs::write(group.join("file"), number.to_string()).unwrap();
            let kept = dir.set_aside(GroupId(3)).unwrap().unwrap();
            assert_eq!(
                kept,
                temp.path().join(format!("set-aside/group-3-{number}"))
            );
            assert_eq!(
                fs::read_to_string(kept.join("file")).unwrap(),
                number.to_string()
            );
            assert_eq!(dir.set_aside(GroupId(3)).unwrap(), None);
        }
    }

    #[test]
    fn unfinished_checkpoints_are_removed_at_open() {
        let temp = tempfile::tempdir().unwrap();
        let dir = DataDir::open(temp.path()).unwrap();
        let group = dir.group_checkpoint_path(GroupId(3));
        fs::create_dir_all(&group).unwrap();
        let leftover = group.join(format!("checkpoint-{:020}.tmp", 5));
        let other = group.join("notes.txt");
        fs::write(&leftover, b"half").unwrap();
        fs::write(&other, b"mine").unwrap();
        drop(dir);
        DataDir::open(temp.path()).unwrap();
        assert!(!leftover.exists());
        assert!(other.exists());
    }
}
