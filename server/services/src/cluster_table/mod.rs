//! Tables of which every node of a cluster has a copy: its users, settings and policies.
//!
//! The root group holds a table and puts its changes in order (`propose`). Nodes pass the newest
//! version on to each other (`exchange`, driven by `service`) and keep it in a file (`cache`), so
//! that using it never needs another node. A [`TableKeeper`] knows what the content means.
//!
//! Invariants:
//! * A node reports a version only when it is in force there, and never returns to an older one.
//! * A table takes effect before it is stored, and whether or not earlier ones have been.
//! * A node with a new data directory serves no data before it knows the cluster's tables and
//!   its level.

mod cache;
mod exchange;
mod propose;
mod service;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bailiwick_authority::cluster_table::ClusterTable;
use bailiwick_cluster::NodeCore;
use bailiwick_group::attention::Condition;
use bailiwick_group::service::Service;
use bailiwick_replication::Feature;
use bailiwick_runtime::{FileWriter, ticks};
use bailiwick_state_machine::state::State;
use bytes::Bytes;
use parking_lot::{Condvar, Mutex};

use exchange::TableExchange;
pub use propose::{SPREAD_TIMEOUT, contended, update};
pub use service::TableThread;

/// What distinguishes one table from another on its way.
pub struct TableKind {
    /// What it holds, in the plural, for messages.
    pub noun: &'static str,
    /// Name of its copy in the data directory.
    pub file: &'static str,
    pub service: Service,
    /// What a node needs to know it.
    pub feature: Feature,
    /// The internal command that stores it.
    pub command: &'static [u8],
    /// Finds it in the root group's state.
    pub of_root: fn(&State) -> &ClusterTable,
    /// The name of the task that writes the file.
    pub task: &'static str,
}

impl TableKind {
    /// Reads the copy in the data directory of a stopped node; `None` if it has none.
    pub fn stored_in(&self, data: &Path) -> std::io::Result<Option<ClusterTable>> {
        Ok(cache::read(&data.join(self.file))?.map(|(table, _)| table))
    }
}

/// Puts one of the cluster's tables in force on a node.
pub trait TableKeeper: Send + Sync + 'static {
    /// What it keeps under the same lock as the table.
    type Local: Send;

    /// This node's copy of the table.
    fn copy(&self) -> &TableCopy<Self::Local>;

    /// Puts a newer table in force and gives it to the exchange, unless it is malformed.
    fn adopt(&self, state: &mut CopyState<Self::Local>, table: ClusterTable);

    /// Returns what the file has beside the table.
    fn appendix(_: &Self::Local) -> Bytes {
        Bytes::new()
    }

    /// Called again and again once the node is sure of the table.
    fn tick(self: &Arc<Self>, _: &mut CopyState<Self::Local>) {}

    /// Puts a table in force and writes it to the file, if it is newer than the present one.
    fn install(&self, state: &mut CopyState<Self::Local>, table: ClusterTable) {
        let version = table.version;
        if version > state.exchange.table().version {
            self.adopt(state, table);
            ticks::note_activity();
            if state.exchange.table().version == version {
                self.save(state);
            }
        }
    }

    /// Has the table written to the data directory.
    fn save(&self, state: &CopyState<Self::Local>) {
        let (copy, table) = (self.copy(), state.exchange.table());
        if !table.exists() {
            return;
        }
        let (path, table) = (copy.path.clone(), table.clone());
        let appendix = Self::appendix(&state.local);
        copy.writer.write(move || {
            cache::write(&path, &table, &appendix)
                .map_err(|error| format!("cannot write {}: {error}", path.display()))
        });
    }
}

/// A node's copy of a table.
pub struct TableCopy<L> {
    kind: &'static TableKind,
    pub(crate) core: Arc<NodeCore>,
    path: PathBuf,
    writer: Arc<FileWriter>,
    pub state: Mutex<CopyState<L>>,
    pub(crate) state_changed: Condvar,
    /// Held during a change, so that the clients of one node do not compete for the next version.
    proposing: Mutex<()>,
}

/// The part of a [`TableCopy`] that its lock protects.
#[derive(Default)]
pub struct CopyState<L> {
    pub exchange: TableExchange,
    pub(crate) local: L,
    /// True once the node is as sure of the table as it can be.
    pub(crate) is_ready: bool,
    /// True once another node or the root group has confirmed it, since the start.
    pub is_confirmed: bool,
    cache_is_damaged: bool,
}

impl<L> TableCopy<L> {
    /// Creates the empty copy of a node with this data directory.
    pub fn new(kind: &'static TableKind, core: Arc<NodeCore>, data: &Path) -> Self
    where
        L: Default,
    {
        Self {
            kind,
            core,
            path: data.join(kind.file),
            writer: FileWriter::new(kind.task),
            state: Mutex::default(),
            state_changed: Condvar::new(),
            proposing: Mutex::default(),
        }
    }

    /// Returns the table in the file and its appendix, if there is a sound one.
    pub fn read(&self, state: &mut CopyState<L>) -> Option<(ClusterTable, Vec<u8>)> {
        cache::read(&self.path).unwrap_or_else(|error| {
            state.cache_is_damaged = true;
            tracing::warn!(
                file = %self.path.display(),
                %error,
                "cannot read the copy of the cluster's {}; clients wait until they have been \
                 fetched again",
                self.kind.noun
            );
            None
        })
    }

    /// Sends the messages that are due. Tables are only sent if `with_tables`.
    pub(crate) fn send(&self, state: &mut CopyState<L>, with_tables: bool) {
        let Some(host) = self.core.host() else {
            return;
        };
        for (to, payload) in state.exchange.take_messages(with_tables) {
            // This message can let a new node open for clients. It must know the cluster's level
            // by then, or it would refuse their requests as if an upgrade were held.
            if let Some(hello) = host.linked(to) {
                self.core.upgrade.tell(host, &hello, false);
            }
            // What a link loses is sent again in its next session.
            host.links().send(to, self.kind.service.frame(payload));
        }
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.core.attention.has(Condition::Closing)
    }
}
