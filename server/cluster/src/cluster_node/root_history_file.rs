//! [`RootHistoryFile`]: keeps the [`RootHistory`] in the data directory.
//!
//! Each write has a thread of its own, since the directory must not wait for a disk. One that fails
//! is repeated.

use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, TryRecvError};
use std::{fs, io};

use bailiwick_directory::directory::Directory;
use bailiwick_group::group::Host;
use bailiwick_runtime::{Task, threads};

use super::root_history::RootHistory;

/// Name of the file in the data directory.
const FILE: &str = "ROOTHISTORY";
/// Pause after a write has failed, in nanoseconds.
const RETRY_NS: u64 = 10_000_000_000;

/// A node's history of the root group, with its file.
pub(super) struct RootHistoryFile {
    host: Arc<Host>,
    history: RootHistory,
    /// The newest content of the file.
    content: Vec<u8>,
    /// Time at which it is to be written; `None` if that is done or under way.
    writes_at_ns: Option<u64>,
    /// Gets a message if the write under way succeeds, and is closed otherwise.
    writing: Option<Receiver<()>>,
}

impl RootHistoryFile {
    pub(super) fn open(host: &Arc<Host>, now_ns: u64) -> Self {
        let content = fs::read(host.data().path().join(FILE)).unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(%error, "cannot read {FILE}; other nodes have it as well");
            }
            Vec::new()
        });
        Self {
            host: host.clone(),
            history: RootHistory::new(host.me().node, &content, now_ns),
            content,
            writes_at_ns: None,
            writing: None,
        }
    }

    pub(super) fn turn(&mut self, directory: &Directory, now_ns: u64) {
        if let Some(content) = self.history.turn(directory, now_ns) {
            (self.content, self.writes_at_ns) = (content, Some(now_ns));
        }
        match self.writing.as_ref().map(Receiver::try_recv) {
            Some(Err(TryRecvError::Empty)) => return,
            Some(Err(TryRecvError::Disconnected)) => {
                self.writes_at_ns.get_or_insert(now_ns + RETRY_NS);
            }
            Some(Ok(())) | None => {}
        }
        let is_due = self.writes_at_ns.take_if(|at| now_ns >= *at).is_some();
        self.writing = is_due.then(|| self.write());
    }

    fn write(&self) -> Receiver<()> {
        let (host, content) = (self.host.clone(), self.content.clone());
        let (done, writing) = mpsc::channel();
        let write = move || match Task::shared("root-history")
            .record(host.data().replace(FILE, &content))
        {
            // The node may have stopped.
            Ok(()) => done.send(()).unwrap_or_default(),
            Err(error) => tracing::warn!(%error, "cannot write {FILE}; the node keeps trying"),
        };
        // Without room for a thread, the channel is closed as by any other failure.
        drop(threads::spawn("root-history", write));
        writing
    }
}
