//! [`ClusterSettings`]: gives a node the settings of its cluster, which are a `cluster_table`.

use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bailiwick_authority::cluster_table::ClusterTable;
use bailiwick_group::service::Service;
use bailiwick_replication::Level;
use bailiwick_services::cluster_table::{self, CopyState, TableCopy, TableKeeper, TableKind};
use bailiwick_settings::config::ClusterValues;
use bailiwick_state_machine::commands::{CommandError, Outcome};

use super::Node;

static KIND: TableKind = TableKind {
    noun: "settings",
    task: "settings-file",
    file: "SETTINGS",
    service: Service::Settings,
    level: Level::V7,
    command: b"_SETCONFIG",
    of_root: |state| &state.settings,
};

const ALONE: CommandError = CommandError::text(
    "ERR This node runs alone; use CONFIG SET, and CONFIG REWRITE to make that last",
);
const OUTDATED: CommandError = CommandError::text(
    "ERR Settings for the whole cluster need level 7; upgrade all nodes, and run CLUSTER \
     UPGRADE FINISH",
);

/// A node's part in the settings of its cluster.
pub struct ClusterSettings {
    node: Weak<Node>,
    copy: TableCopy<()>,
}

impl TableKeeper for ClusterSettings {
    type Local = ();

    fn copy(&self) -> &TableCopy<()> {
        &self.copy
    }

    fn adopt(&self, state: &mut CopyState<()>, table: ClusterTable) {
        let version = table.version;
        let Some(values) = ClusterValues::decode(&table.content) else {
            return tracing::error!(version, "ignoring a malformed table of settings");
        };
        let Some(node) = self.node.upgrade() else {
            return;
        };
        let settings = values.to_string();
        for (setting, reason) in node.settings.set_cluster_values(values) {
            tracing::error!(
                setting,
                reason,
                "this node cannot apply a setting of the cluster, and keeps its own value"
            );
        }
        tracing::info!(version, settings, "the cluster's settings are in force");
        node.apply_settings();
        state.exchange.set_table(table);
    }
}

impl Node {
    /// Makes this node one that has the settings of a cluster, beginning with the copy in its data
    /// directory.
    pub fn keep_cluster_settings(self: &Arc<Self>, data: &Path) {
        let keeper = self.cluster_settings.get_or_init(|| {
            Arc::new(ClusterSettings {
                node: Arc::downgrade(self),
                copy: TableCopy::new(&KIND, self.core.clone(), data),
            })
        });
        let mut state = keeper.copy.state.lock();
        if let Some((table, _)) = keeper.copy.read(&mut state) {
            keeper.install(&mut state, table);
        }
    }

    /// Changes the settings of all nodes, and waits for those that are linked. `edit` is called for
    /// each attempt, with the present values and a revision that none of them has.
    ///
    /// # Errors
    /// `edit` refuses, there is no cluster, or its root group does not answer.
    pub fn change_cluster_settings(
        &self,
        mut edit: impl FnMut(&mut ClusterValues, u64) -> Outcome,
    ) -> Outcome {
        let keeper = self.cluster_settings.get().ok_or(ALONE)?;
        let timeout = Duration::from_millis(self.settings.load().request_timeout_ms);
        let is_stored = cluster_table::update(&**keeper, Instant::now() + timeout, || {
            let state = keeper.copy.state.lock();
            let (base, mut values) = (
                state.exchange.table().version,
                self.settings.cluster_values(),
            );
            drop(state);
            edit(&mut values, base)?;
            Ok((base, values.encode()))
        })?;
        is_stored.then_some(()).ok_or(OUTDATED)
    }
}
