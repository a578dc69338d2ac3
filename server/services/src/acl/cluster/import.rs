//! The `aclfile` of a node in a cluster.
//!
//! At a start and on SIGHUP, only the lines that were edited since the node last read or wrote the
//! file are imported. So editing the file works as it does without a cluster, but a nightly SIGHUP or
//! a node with an old file does not undo `ACL SETUSER` and `ACL DELUSER`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bailiwick_runtime::{NextTurn, Task};
use bailiwick_state_machine::acl::Rules;

use super::{ClusterUsers, UsersState};
use crate::acl::change::apply_edits;
use crate::acl::definitions::{self, Definitions};
use crate::cluster_table::TableKeeper as _;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

impl ClusterUsers {
    /// Takes note of the file's present content. Its edits are imported in the background; if the
    /// cluster has no users, it replaces those of this node.
    pub fn read_file(&self, file: &BTreeMap<String, Rules>) {
        let mut state = self.copy.state.lock();
        state.local.file = definitions::of(file);
        if state.exchange.table().exists() {
            self.enforce(&mut state, false);
        } else {
            state.local.imported = state.local.file.clone();
            self.users.replace(file);
            self.announce_own_users(&mut state);
        }
    }

    /// Begins with the users that a node has while it enters a cluster, and this content of its file.
    pub fn take_over(&self, file: &BTreeMap<String, Rules>) {
        self.note_imported(definitions::of(file));
        self.announce_own_users(&mut self.copy.state.lock());
    }

    /// Whether this node has users to offer to a cluster that has none yet.
    #[must_use]
    pub fn has_own_users(&self) -> bool {
        !self.copy.state.lock().local.own.is_empty()
    }

    /// Records that the file has this content, and no edits to import: after `ACL LOAD` or `ACL SAVE`.
    pub fn note_imported(&self, file: Definitions) {
        let mut state = self.copy.state.lock();
        state.local.imported = file.clone();
        state.local.file = file;
        if state.exchange.table().exists() {
            self.enforce(&mut state, false);
        }
        self.save(&state);
    }

    /// Whether edits of the file wait for the root group.
    #[must_use]
    pub fn has_pending_edits(&self) -> bool {
        let state = self.copy.state.lock();
        state.local.file != state.local.imported
    }

    /// Starts a thread for edits that wait: it may take long, and tables must be passed on meanwhile.
    pub(super) fn start_import(self: &Arc<Self>, state: &mut UsersState) {
        if !state.local.is_importing && state.local.file != state.local.imported {
            let this = self.clone();
            state.local.is_importing = Task::new("users-import")
                .spawn(move || this.import())
                .is_ok();
        }
    }

    fn import(&self) -> Result<NextTurn, String> {
        let mut state = self.copy.state.lock();
        if state.local.file == state.local.imported {
            state.local.is_importing = false;
            return Ok(NextTurn::Never);
        }
        let (before, after) = (state.local.imported.clone(), state.local.file.clone());
        drop(state);
        let edit = |users: &mut Definitions| {
            apply_edits(users, &before, &after);
            Ok(0)
        };
        self.update(&edit, Instant::now() + RETRY_INTERVAL)
            .map_err(|error| {
                format!("the edits of the aclfile hold on this node only so far: {error}")
            })?;
        let mut state = self.copy.state.lock();
        if state.local.imported == before {
            state.local.imported = after;
            self.enforce(&mut state, false);
            self.save(&state);
        }
        tracing::info!("the edits of the aclfile were imported into the cluster's users");
        // The file may have been edited again meanwhile.
        Ok(NextTurn::After(Duration::ZERO))
    }
}
