//! [`DirectoryFiles`]: keeps the directory's records and the [`RootHistory`] in the data directory.
//!
//! Each write has a thread of its own, since the directory must not wait for a disk. A failed write
//! is retried. Both files are only caches: a node starts without them.

use std::sync::Arc;
use std::{fs, io};

use bailiwick_directory::directory::{Directory, Store};
use bailiwick_group::group::Host;
use bailiwick_runtime::threads::JoinHandle;
use bailiwick_runtime::{Task, threads};

use super::root_history::RootHistory;

const RECORDS_FILE: &str = "DIRECTORY";
const HISTORY_FILE: &str = "ROOTHISTORY";
/// Pause after a write has failed, in nanoseconds.
const RETRY_NS: u64 = 10_000_000_000;
/// Interval for checking that the file of the records exists, in nanoseconds.
const CHECK_NS: u64 = 3_000_000_000;
/// Minimum time between two writes of the records, in nanoseconds.
const PAUSE_NS: u64 = 50_000_000;
/// Time that each record adds to it, so that constant changes cost about 0.5 MB/s at any size.
const PAUSE_PER_RECORD_NS: u64 = 200_000;

/// The files of a node's directory.
pub(super) struct DirectoryFiles {
    host: Arc<Host>,
    directory: Arc<Directory>,
    history: RootHistory,
    history_content: Vec<u8>,
    history_file: BackgroundFile,
    /// The digest of the records at the last turn.
    digest: u64,
    records_file: BackgroundFile,
    /// Time of the next check that this file still exists.
    checks_at_ns: u64,
}

/// A file that is replaced by one thread at a time.
#[derive(Default)]
struct BackgroundFile {
    name: &'static str,
    task: &'static str,
    is_outdated: bool,
    pauses_until_ns: u64,
    /// Returns whether it has succeeded.
    writer: Option<JoinHandle<bool>>,
}

/// Fills a new directory with the records of the node's last run.
pub(super) fn restore(host: &Host, directory: &Directory) {
    if has_peers(host)
        && let Some(content) = read(host, RECORDS_FILE).filter(|it| !it.is_empty())
        && let Err(error) = directory.restore(&content, host.key().public())
    {
        tracing::warn!(%error, "cannot use all of {RECORDS_FILE}; other nodes have the records as well");
    }
}

impl DirectoryFiles {
    pub(super) fn open(host: &Arc<Host>, directory: &Arc<Directory>, now_ns: u64) -> Self {
        let history_content = read(host, HISTORY_FILE).unwrap_or_default();
        let file = |name, task| BackgroundFile {
            name,
            task,
            ..BackgroundFile::default()
        };
        Self {
            host: host.clone(),
            directory: directory.clone(),
            history: RootHistory::new(host.me().node, &history_content, now_ns),
            history_content,
            history_file: file(HISTORY_FILE, "root-history"),
            digest: 0,
            checks_at_ns: now_ns + CHECK_NS,
            records_file: file(RECORDS_FILE, "directory-file"),
        }
    }

    /// Starts the writes that are due.
    pub(super) fn turn(&mut self, now_ns: u64) {
        if let Some(content) = self.history.turn(&self.directory, now_ns) {
            self.history_content = content;
            self.history_file.is_outdated = true;
        }
        if self.history_file.is_due(now_ns) {
            let content = self.history_content.clone();
            self.history_file.write(&self.host, move || content);
        }
        let digest = self.directory.with_store(|store| store.digest().root());
        self.records_file.is_outdated |= std::mem::replace(&mut self.digest, digest) != digest;
        if now_ns >= self.checks_at_ns {
            self.checks_at_ns = now_ns + CHECK_NS;
            self.records_file.is_outdated |= !self.host.data().path().join(RECORDS_FILE).exists();
        }
        if self.records_file.is_due(now_ns) && has_peers(&self.host) {
            let records = self.directory.with_store(Store::len) as u64;
            self.records_file.pauses_until_ns = now_ns + PAUSE_NS + records * PAUSE_PER_RECORD_NS;
            let (directory, key) = (self.directory.clone(), self.host.key().public());
            // A node in no group asks the members instead. Nobody needs to empty its data directory
            // when a cluster is rebuilt, and it must not bring the former records into the new one.
            let own = self.host.me().node;
            let is_member = directory
                .view()
                .groups()
                .any(|group| group.members.iter().any(|it| it.node == own));
            self.records_file
                .write(&self.host, move || match is_member {
                    true => directory.save(key),
                    false => Vec::new(),
                });
        }
    }

    /// Writes the last changes, and waits for that.
    pub(super) fn close(mut self, now_ns: u64) {
        for file in [&mut self.history_file, &mut self.records_file] {
            file.finish(now_ns);
            file.pauses_until_ns = 0;
        }
        self.checks_at_ns = 0;
        self.turn(now_ns);
        self.history_file.finish(now_ns);
        self.records_file.finish(now_ns);
    }
}

impl BackgroundFile {
    fn is_due(&mut self, now_ns: u64) -> bool {
        if self.writer.as_ref().is_some_and(JoinHandle::is_finished) {
            self.finish(now_ns);
        }
        self.is_outdated && self.writer.is_none() && now_ns >= self.pauses_until_ns
    }

    /// Waits for the write under way.
    fn finish(&mut self, now_ns: u64) {
        if self
            .writer
            .take()
            .is_some_and(|it| !it.join().unwrap_or(false))
        {
            self.is_outdated = true;
            self.pauses_until_ns = now_ns + RETRY_NS;
        }
    }

    fn write(&mut self, host: &Arc<Host>, content: impl FnOnce() -> Vec<u8> + Send + 'static) {
        let (host, name, task) = (host.clone(), self.name, Task::shared(self.task));
        let write = move || {
            let _attempt = task.begin();
            let written = host.data().replace(name, &content());
            match &written {
                Ok(()) => task.succeed(),
                Err(error) if task.fail(error) => {
                    tracing::warn!(%error, "cannot write {name}; the node keeps trying");
                }
                Err(_) => {}
            }
            written.is_ok()
        };
        self.writer = threads::spawn_with_result(self.task, write).ok();
        self.is_outdated = self.writer.is_none();
    }
}

/// The only node of a cluster has all groups, so their logs tell it everything.
fn has_peers(host: &Host) -> bool {
    host.cluster().nodes.len() > 1
}

fn read(host: &Host, name: &str) -> Option<Vec<u8>> {
    let content = fs::read(host.data().path().join(name));
    if let Err(error) = &content
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(%error, "cannot read {name}; other nodes have it as well");
    }
    content.ok()
}
