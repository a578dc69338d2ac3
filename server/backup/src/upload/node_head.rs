//! [`NodeHeadWriter`]: writes the heads of a node's uploads with one request, like a group commit.
//!
//! *Invariant: a generation stays in the node head until it is removed, or has a later head elsewhere.*

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};

use crate::catalog::Catalog;
use crate::error::Error;
use crate::layout::{HEADS, Head, NodeHead, StreamId};
use crate::repository::{Repository, to_json};

/// How an upload shares the head of its next round.
#[derive(Clone)]
pub struct HeadSharing {
    pub writer: Arc<NodeHeadWriter>,
    /// How long it waits for the other uploads.
    pub patience: Duration,
    /// The pause that it announces because the cluster is idle, or zero.
    pub rest: Duration,
}

/// The head of one node in one target.
pub struct NodeHeadWriter {
    repository: Repository,
    pub(super) name: String,
    batch: Mutex<HeadBatch>,
    written: Condvar,
}

#[derive(Default)]
struct HeadBatch {
    heads: NodeHead,
    /// True once `heads` includes what earlier processes have written.
    is_loaded: bool,
    arrived: BTreeSet<StreamId>,
    expected: BTreeSet<StreamId>,
    outcome: Arc<OnceLock<Result<(), Error>>>,
    is_writing: bool,
}

impl NodeHeadWriter {
    /// `directory` identifies the uploader. `target` keeps apart two targets that name one place.
    #[must_use]
    pub fn new(repository: Repository, directory: u64, target: usize) -> Self {
        Self {
            repository,
            name: format!("{HEADS}/{directory:020}-{target}"),
            batch: Mutex::default(),
            written: Condvar::new(),
        }
    }

    /// Leaves out of later writes what no reader needs.
    pub fn prune(&self, catalog: &Catalog) {
        // A head that the catalog has not seen may be that of a generation that it has not seen.
        let stored = catalog
            .node_heads
            .iter()
            .filter_map(|it| it.get(&self.name)?.as_ref().ok());
        for (folder, head) in stored.flatten().filter(|it| !catalog.needs(it.0, it.1)) {
            let heads = &mut self.batch.lock().heads;
            if heads.get(folder).is_some_and(|it| it.sealed == head.sealed) {
                heads.remove(folder);
            }
        }
    }

    fn put(&self, batch: &mut MutexGuard<'_, HeadBatch>) -> Result<(), Error> {
        if !batch.is_loaded {
            let read = || self.repository.find_json::<NodeHead>(&self.name);
            let mut all = match MutexGuard::unlocked(batch, read) {
                Err(error) if error.is_damage() => NodeHead::new(),
                found => found?.unwrap_or_default(),
            };
            all.append(&mut batch.heads);
            batch.heads = all;
            batch.is_loaded = true;
        }
        let content = to_json(&batch.heads);
        MutexGuard::unlocked(batch, || self.repository.put(&self.name, &content))
    }
}

impl HeadSharing {
    /// Returns once the target has this head.
    pub(super) fn put(&self, stream: StreamId, folder: &str, head: &Head) -> Result<(), Error> {
        let (writer, deadline) = (&self.writer, Instant::now() + self.patience);
        let mut batch = writer.batch.lock();
        batch.heads.insert(folder.to_owned(), head.clone());
        batch.arrived.insert(stream);
        batch.expected.insert(stream);
        let outcome = batch.outcome.clone();
        loop {
            if let Some(outcome) = outcome.get() {
                return outcome.clone();
            }
            if batch.is_writing {
                writer.written.wait(&mut batch);
            } else if batch.arrived != batch.expected && Instant::now() < deadline {
                writer.written.wait_until(&mut batch, deadline);
            } else {
                break;
            }
        }
        let arrived = std::mem::take(&mut batch.arrived);
        // An upload that has failed or ended holds up the others only once. One that rests returns.
        if self.rest.is_zero() {
            batch.expected = arrived;
        }
        batch.outcome = Arc::default();
        batch.is_writing = true;
        let result = writer.put(&mut batch);
        outcome.get_or_init(|| result.clone());
        batch.is_writing = false;
        writer.written.notify_all();
        result
    }
}
