//! The part of `PREFIX RECLAIM` that ends the transactions of lost groups ([`Survivors`]).

use std::collections::BTreeSet;

use bailiwick_cluster::NodeCore;
use bailiwick_cluster::routing::internal_request::Failure;
use bailiwick_control::handoff::{ReclaimPlan, Survivors, order};
use bailiwick_replication::{Feature, GroupId};
use bailiwick_state_machine::commands::{CommandError, Outcome};

/// The groups whose transactions an order ends.
pub(super) struct LostDeciders<'a> {
    core: &'a NodeCore,
    pub(super) lost: BTreeSet<GroupId>,
    survivors: Vec<GroupId>,
}

/// Whether this node knows that a group has no prefix or range.
pub(super) fn is_bare(core: &NodeCore, group: GroupId) -> bool {
    let cluster_node = core.cluster_node().filter(|it| !it.overlay.is_partial());
    let view = cluster_node.map(|it| it.directory.snapshot());
    view.is_some_and(|view| view.owners_with(b"").all(|it| it.1.group != group))
}

impl<'a> LostDeciders<'a> {
    /// The groups that a plan takes prefixes from. If there are none, the silent groups without a
    /// prefix, which no other order could name.
    pub(super) fn of(core: &'a NodeCore, plan: &ReclaimPlan) -> Self {
        let is_meant = |group: &GroupId| plan.takeovers.is_empty() && is_bare(core, *group);
        let bare = plan.silent.iter().copied().filter(is_meant);
        let mut survivors = Vec::from_iter(core.known_groups());
        survivors.retain(|it| !plan.lost.contains(it) && !plan.silent.contains(it));
        // Below that level there are no transactions, and nodes that do not know these commands.
        if !core.has(Feature::TRANSACTIONS_ACROSS_GROUPS) {
            survivors.clear();
        }
        Self {
            core,
            lost: plan.lost.iter().copied().chain(bare).collect(),
            survivors,
        }
    }

    /// Says what [`LostDeciders::settle`] would do; nothing if no transaction waits.
    pub(super) fn describe(&self) -> Result<Vec<String>, CommandError> {
        let lists = self.with_survivors(|it| it.in_doubt(&self.lost))?;
        let mut lines = Vec::new();
        for (group, list) in &lists {
            let deciders = list.attempts.iter().map(|it| it.decider).collect();
            lines.push(format!(
                "Transactions in doubt that have locked keys of group '{}' and wait for {}: {}. See \
                 CLUSTER TRANSACTIONS",
                self.core.group_name(*group),
                super::reclaim::names(self.core, &deciders),
                list.total
            ));
        }
        if !lines.is_empty() {
            lines.push(
                "Each would be committed in all groups that answer if one of them has applied it, and \
                 else be aborted in all, even if its client got a reply or a group that does not answer \
                 has applied it. One that brings more than 256 KiB of values back to other groups may be \
                 aborted where it has not been applied yet"
                    .to_owned(),
            );
        }
        Ok(lines)
    }

    /// Ends the locks that wait for the lost groups.
    pub(super) fn settle(&self) -> Outcome {
        self.with_survivors(|survivors| {
            survivors.settle(&self.lost, |id, is_committed| {
                tracing::warn!(
                    transaction = %id,
                    is_committed,
                    "a transaction in doubt was ended without its decider"
                );
            })
        })
    }

    /// Drops the verdicts for those of them that have no prefix left.
    pub(super) fn write_off(&self) -> Outcome {
        let mut bare = self.lost.iter().filter(|it| is_bare(self.core, **it));
        self.with_survivors(|survivors| bare.try_for_each(|it| survivors.write_off(*it)))
    }

    fn with_survivors<T>(
        &self,
        work: impl FnOnce(&mut Survivors<'_>) -> Result<T, Failure>,
    ) -> Result<T, CommandError> {
        let done = work(&mut Survivors {
            ask: &mut |groups, command| order::run_in_all(self.core, groups, command),
            groups: self.survivors.clone(),
        });
        done.map_err(|failure| order::explain(self.core, &failure))
    }
}
