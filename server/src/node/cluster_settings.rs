//! [`ClusterSettings`]: gives a node the settings of its cluster, which are a `cluster_table`.

use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bailiwick_authority::cluster_table::ClusterTable;
use bailiwick_frame::RequestBuf;
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_group::service::Service;
use bailiwick_replication::Feature;
use bailiwick_runtime::{NextTurn, Task, Wait};
use bailiwick_services::cluster_table::{self, CopyState, TableCopy, TableKeeper, TableKind};
use bailiwick_settings::clock;
use bailiwick_settings::config::{self, ClusterValues};
use bailiwick_state_machine::commands::{CommandError, Outcome};
use parking_lot::Mutex;

use super::Node;

static KIND: TableKind = TableKind {
    noun: "settings",
    task: "settings-file",
    file: "SETTINGS",
    service: Service::Settings,
    feature: Feature::CLUSTER_SETTINGS,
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
const SUPERSEDED: CommandError = CommandError::text("ERR The cluster has a later value");

/// The parameter that applications set over one connection, and rely on over another.
pub(crate) const EVENT_CLASSES: &str = "notify-keyspace-events";
/// Maximum wait of a `CONFIG SET` for the cluster to have it, and the pause between two checks.
const SHARING_TIMEOUT: Duration = Duration::from_secs(1);
const SHARING_PAUSE: Duration = Duration::from_millis(2);

/// How far this node's last `CONFIG SET` of [`EVENT_CLASSES`] has come on its way to the cluster.
#[derive(Default)]
struct UnsharedEvents {
    /// Kept until a table has this change or a later one. Earlier changes must not undo it.
    change: Option<EventsChange>,
    has_task: bool,
}

#[derive(Clone)]
struct EventsChange {
    classes: String,
    revision: u64,
}

/// A node's part in the settings of its cluster.
pub struct ClusterSettings {
    node: Weak<Node>,
    copy: TableCopy<()>,
    unshared: Mutex<UnsharedEvents>,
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
        let mut unshared = self.unshared.lock();
        let revision = values.revision(EVENT_CLASSES);
        if revision != node.settings.cluster_values().revision(EVENT_CLASSES) {
            // UNSET and earlier releases record no time, but versions follow the log's milliseconds.
            let recorded_us = revision.filter(|it| *it > version);
            let changed_us = recorded_us.unwrap_or(version.saturating_mul(1000));
            unshared.change.take_if(|it| it.revision <= changed_us);
        }
        let kept = unshared.change.as_ref().map(|_| EVENT_CLASSES);
        for (setting, reason) in node.settings.set_cluster_values(values, kept) {
            tracing::error!(
                setting,
                reason,
                "this node cannot apply a setting of the cluster, and keeps its own value"
            );
        }
        drop(unshared);
        tracing::info!(version, settings, "the cluster's settings are in force");
        node.apply_settings();
        state.exchange.set_table(table);
    }
}

impl ClusterSettings {
    fn propose_event_classes(&self) -> Result<NextTurn, String> {
        let mut unshared = self.unshared.lock();
        let Some(node) = self.node.upgrade().filter(|_| unshared.change.is_some()) else {
            unshared.has_task = false;
            return Ok(NextTurn::Never);
        };
        drop(unshared);
        let outcome = node.change_cluster_settings(|values, _| {
            let change = self.unshared.lock().change.clone().ok_or(SUPERSEDED)?;
            let words = RequestBuf::of([EVENT_CLASSES.as_bytes(), change.classes.as_bytes()]);
            values.set(words.get(0), &node.settings.load_full(), change.revision)
        });
        match outcome {
            Err(error) if self.unshared.lock().change.is_some() => Err(format!(
                "{EVENT_CLASSES} is in force only on this node: {error}"
            )),
            _ => Ok(NextTurn::After(Duration::ZERO)),
        }
    }
}

impl Node {
    /// Changes `notify-keyspace-events` on this node, and then on all others in the background, so that an
    /// application can start while the root group is out of reach. Blocks briefly.
    ///
    /// # Errors
    /// Those of `change`.
    pub fn share_event_classes(&self, change: impl FnOnce() -> Outcome) -> Outcome {
        let has_peers = self
            .settings
            .cluster()
            .is_some_and(|it| it.0.nodes.len() > 1);
        let Some(keeper) = self.cluster_settings.get().filter(|_| has_peers) else {
            return change();
        };
        let mut unshared = keeper.unshared.lock();
        change()?;
        let revision = self
            .settings
            .cluster_values()
            .next_revision(clock::now_us());
        let previous = unshared.change.as_ref().map_or(0, |it| it.revision);
        unshared.change = config::find(EVENT_CLASSES).map(|(row, _)| EventsChange {
            classes: row.value(&self.settings.load()),
            revision: revision.max(previous + 1),
        });
        if !unshared.has_task {
            let keeper = keeper.clone();
            let task = Task::new("event-classes").spawn(move || keeper.propose_event_classes());
            if let Err(error) = task {
                unshared.change = None;
                return Err(CommandError::composed(format!(
                    "ERR {EVENT_CLASSES} is in force only on this node: {error}"
                )));
            }
            unshared.has_task = true;
        }
        drop(unshared);
        // The client may rely on another node next, and clocks need not order its changes.
        let wait = Wait::at_most(SHARING_TIMEOUT).every(SHARING_PAUSE);
        while keeper.unshared.lock().has_task && !self.core.seems_lost(ROOT_GROUP) && wait.again() {
        }
        Ok(())
    }

    /// Makes this node one that has the settings of a cluster, beginning with the copy in its data
    /// directory.
    pub fn keep_cluster_settings(self: &Arc<Self>, data: &Path) {
        let keeper = self.cluster_settings.get_or_init(|| {
            Arc::new(ClusterSettings {
                node: Arc::downgrade(self),
                copy: TableCopy::new(&KIND, self.core.clone(), data),
                unshared: Mutex::default(),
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
            let revision = values.next_revision(clock::now_us());
            edit(&mut values, revision)?;
            Ok((base, values.encode()))
        })?;
        is_stored.then_some(()).ok_or(OUTDATED)
    }
}
