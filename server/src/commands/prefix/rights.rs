//! [`Rights`]: keeps PREFIX from doing indirectly what its user may not do directly.

use std::collections::BTreeSet;

use bailiwick_authority::policy::{Policies, Within};
use bailiwick_backup::target::{Target, choose};
use bailiwick_cluster::remote::RemoteRequest;
use bailiwick_cluster::residency::{bound_groups, outsider_of};
use bailiwick_cluster::routing::internal_request::{self, Reply};
use bailiwick_control::handoff::order;
use bailiwick_frame::{Protocol, RequestBuf};
use bailiwick_replication::{GroupId, NodeId};
use bailiwick_services::backup::BackupReport;
use bailiwick_state_machine::commands::{CommandError, Outcome, lookup};

use crate::commands::NodeContext;
use crate::node::Node;

/// The permissions of a user that reach beyond its own keys.
#[derive(Clone, Copy)]
pub(super) struct Rights {
    creates_groups: bool,
    changes_backups: bool,
}

/// The groups to which a command gives the keys of a prefix.
pub(super) enum Destination {
    /// Those that have them now.
    InPlace,
    Groups(Vec<GroupId>),
    /// Any that the rules allow.
    Anywhere,
}

impl Rights {
    pub(super) fn of(context: &NodeContext<'_>) -> Self {
        let may_run = |line: &str| {
            let request = RequestBuf::of(line.split(' ').map(str::as_bytes));
            let args = request.get(0);
            lookup(args).is_ok_and(|command| context.session.login.denies(command, args).is_none())
        };
        Self {
            creates_groups: may_run("GROUP CREATE name NODES 1"),
            changes_backups: may_run("CONFIG SET backup-to target")
                || may_run("CONFIG CLUSTER SET backup-to target"),
        }
    }

    /// Refuses an option that creates groups.
    pub(super) fn check_new_group(self, option: &str) -> Outcome {
        self.creates_groups.then_some(()).ok_or_else(|| {
            CommandError::composed(format!(
                "NOPERM {option} creates a group, which needs permission to run 'group|create'; name an \
                 existing group instead"
            ))
        })
    }

    /// Refuses to bring a group under the prefix's rule `WITHIN` if that would leave it without a backup
    /// target. `next` has the rules of the command. Blocks.
    pub(super) fn check_backups(
        self,
        node: &Node,
        next: &Policies,
        prefix: &[u8],
        to: &Destination,
    ) -> Outcome {
        let Some(rule) = Within::of(next, prefix).filter(|_| !self.changes_backups) else {
            return Ok(());
        };
        let (core, present) = (&node.core, node.core.policies().clone());
        let view = order::cluster_node(core)?.directory.snapshot();
        let has_children = next.under(prefix).any(|it| it.1.each.is_some());
        let mut groups = BTreeSet::from_iter(match to {
            Destination::InPlace if !has_children => vec![view.home(prefix).1.group],
            Destination::Groups(groups) if !has_children => groups.clone(),
            _ => Vec::from_iter(core.known_groups()),
        });
        // A new rule also binds the owners of ranges and longer prefixes.
        groups.extend(
            view.owners_with(prefix)
                .filter(|it| it.0.starts_with(prefix))
                .map(|it| it.1.group),
        );
        groups.retain(|it| outsider_of(core, rule, *it).is_none());
        let bound = bound_groups(&view, &present);
        for group in groups {
            let rules = bound
                .get(&group)
                .into_iter()
                .flatten()
                .filter_map(|it| present.within(it));
            let before = Vec::from_iter(rules.map(|it| it.1.to_vec()));
            let after = [&before[..], &[rule.regions.to_vec()]].concat();
            let loses_all = |targets: &[Target]| {
                choose(targets, &before).is_ok() && choose(targets, &after).is_err()
            };
            let record = view.group(group).filter(|_| !core.seems_lost(group));
            let members = record.into_iter().flat_map(|it| &it.members);
            if loses_all(&node.settings.load().backup.targets)
                || members
                    .filter_map(|it| targets_of(node, it.node))
                    .any(|it| loses_all(&it))
            {
                return Err(CommandError::composed(format!(
                    "NOPERM {rule} would stop the backup of group '{}', because no target is in those \
                     regions. That needs permission to run 'config|set'",
                    core.group_name(group)
                )));
            }
        }
        Ok(())
    }
}

/// Asks a node for its backup targets, which may differ from those of this node.
fn targets_of(node: &Node, member: NodeId) -> Option<Vec<Target>> {
    let reply = node
        .core
        .remote
        .ask(member, RemoteRequest::Backup, Protocol::Resp2)
        .ok()?;
    let Ok(Reply::Bulk(Some(json))) = internal_request::parse(&reply) else {
        return None;
    };
    Target::parse_list(&serde_json::from_slice::<BackupReport>(&json).ok()?.targets).ok()
}
