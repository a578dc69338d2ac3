//! [`ClusterPolicies`]: gives a node the rules of prefixes, which are a `cluster_table`.

use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bailiwick_authority::cluster_table::ClusterTable;
use bailiwick_authority::policy::Policies;
use bailiwick_cluster::routing::internal_request::{self, Reply};
use bailiwick_control::handoff::order;
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_group::service::Service;
use bailiwick_replication::Feature;
use bailiwick_services::cluster_table::{self, CopyState, TableCopy, TableKeeper, TableKind};
use bailiwick_state_machine::commands::{CommandError, Outcome};

use super::Node;

static KIND: TableKind = TableKind {
    noun: "policies",
    task: "policies-file",
    file: "POLICIES",
    service: Service::Policies,
    feature: Feature::PREFIX_POLICIES,
    command: b"_SETPOLICIES",
    of_root: |state| state.authority.policies().table(),
};

pub(crate) const RULES_NEED_UPGRADE: CommandError = CommandError::text(
    "ERR Rules of prefixes need level 7; upgrade all nodes, and run CLUSTER UPGRADE FINISH",
);

/// A node's part in the policies of its cluster.
pub struct ClusterPolicies {
    node: Weak<Node>,
    copy: TableCopy<()>,
}

impl TableKeeper for ClusterPolicies {
    type Local = ();

    fn copy(&self) -> &TableCopy<()> {
        &self.copy
    }

    fn adopt(&self, state: &mut CopyState<()>, table: ClusterTable) {
        let version = table.version;
        let Ok(policies) = Policies::decode(table.clone()) else {
            return tracing::error!(version, "ignoring a malformed table of policies");
        };
        let Some(node) = self.node.upgrade() else {
            return;
        };
        let prefixes = policies.iter().count();
        tracing::info!(version, prefixes, "the rules of prefixes are in force");
        node.core.policies.install(policies);
        node.handoffs.call();
        node.replicas.review(&node.core, &node.settings.load());
        state.exchange.set_table(table);
    }

    fn tick(self: &Arc<Self>, state: &mut CopyState<Self::Local>) {
        if let Some(node) = self.node.upgrade() {
            node.core.policies.set_unconfirmed(!state.is_confirmed);
        }
    }
}

impl Node {
    /// Makes this node one that has the policies of a cluster, beginning with the copy in its data
    /// directory.
    pub fn keep_cluster_policies(self: &Arc<Self>, data: &Path) {
        let keeper = self.cluster_policies.get_or_init(|| {
            Arc::new(ClusterPolicies {
                node: Arc::downgrade(self),
                copy: TableCopy::new(&KIND, self.core.clone(), data),
            })
        });
        let mut state = keeper.copy.state.lock();
        if let Some((table, _)) = keeper.copy.read(&mut state) {
            keeper.install(&mut state, table);
        }
    }

    /// Changes the policies on all nodes, and waits for those that are linked. `edit` is called for
    /// each attempt, with the present ones.
    ///
    /// # Errors
    /// `edit` refuses, or the root group does not answer.
    pub fn change_policies(
        &self,
        mut edit: impl FnMut(&Policies) -> Result<Policies, CommandError>,
    ) -> Outcome {
        let Some(keeper) = self.cluster_policies.get() else {
            return self.change_own_policies(edit);
        };
        let timeout = Duration::from_millis(self.settings.load().request_timeout_ms);
        let is_stored = cluster_table::update(&**keeper, Instant::now() + timeout, || {
            let present = self.core.policies().clone();
            Ok((present.version(), edit(&present)?.table().content.clone()))
        })?;
        is_stored.then_some(()).ok_or(RULES_NEED_UPGRADE)
    }

    /// Puts the policies in force that the group of a node without a cluster has logged.
    pub fn load_own_policies(&self) {
        if let Some(group) = self.core.group() {
            let policies = Policies::clone(group.state().authority.policies());
            self.core.policies.install(policies);
        }
    }

    fn change_own_policies(
        &self,
        mut edit: impl FnMut(&Policies) -> Result<Policies, CommandError>,
    ) -> Outcome {
        loop {
            let next = edit(&self.core.policies().clone())?;
            let base = next.version().to_string();
            let request = [KIND.command, base.as_bytes(), &next.table().content];
            let reply = internal_request::run(&self.core, ROOT_GROUP, &request);
            let reply = reply.map_err(|failure| order::explain(&self.core, &failure))?;
            self.load_own_policies();
            // Any other reply says that the change of another client came first.
            if matches!(reply, Reply::Integer(_)) {
                return Ok(());
            }
        }
    }
}
