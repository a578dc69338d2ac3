//! Carries out, once, what the cluster's file says about groups and prefixes.
//!
//! The root group's leader does this when the cluster begins, and leaves a mark in the root group's
//! log when everything is done. From then on the file is ignored, so that operators' later changes
//! persist. Each step can be repeated, so a new leader simply starts over.

use bailiwick_cluster::node_core::NodeCore;
use bailiwick_cluster::residency;
use bailiwick_directory::cluster_file::Cluster;
use bailiwick_frame::ErrorCode;
use bailiwick_group::group::{Group, ROOT_GROUP};
use bailiwick_state_machine::commands::{CommandError, level_command};

use super::order::{self, Decision};
use super::ranges;
use super::step::End;

/// Whether this still has to be done by the leader of this group.
#[must_use]
pub fn is_due(node: &NodeCore, group: &Group) -> bool {
    let has_plan = |cluster: &Cluster| {
        cluster.groups.len() > 1 || !cluster.prefixes.is_empty() || cluster.root().rule.is_some()
    };
    let host = node.host();
    group.id() == ROOT_GROUP
        && host.is_some_and(|host| has_plan(&host.cluster()))
        // Before its genesis the group has no authority yet.
        && group.state().keyspace.databases() > 0
        && !group.state().authority.is_founded()
}

/// Carries it out, as far as possible.
pub(super) fn run(node: &NodeCore, group: &Group) -> End {
    let Some(host) = node.host() else {
        return End::Done;
    };
    let cluster = host.cluster();
    let done = found(node, group, &cluster);
    match done {
        Ok(()) => {
            let (groups, prefixes) = (cluster.groups.len(), cluster.prefixes.len());
            tracing::info!(
                group = group.name(),
                groups,
                prefixes,
                "the groups and prefixes of the cluster's file exist"
            );
            End::Done
        }
        Err(error) => {
            tracing::info!(
                %error,
                "the groups and prefixes of the cluster's file cannot be created yet; retrying"
            );
            End::Failed(error.to_string())
        }
    }
}

fn found(node: &NodeCore, root: &Group, cluster: &Cluster) -> Result<(), CommandError> {
    // First, so that no key is written before its rules hold. An operator's rules stay.
    let policies = cluster
        .policies()
        .map_err(|it| CommandError::composed(format!("ERR {it}")))?;
    if !policies.is_empty() {
        let level = order::run(
            node,
            ROOT_GROUP,
            &[level_command(policies.level()).to_vec()],
        );
        level.map_err(|failure| order::explain(node, &failure))?;
        let words = [&b"_SETPOLICIES"[..], b"0", &policies.table().content];
        let set = order::run(node, ROOT_GROUP, &words.map(Vec::from));
        set.map_err(|failure| order::explain(node, &failure))?;
    }
    for entry in &cluster.groups[1..] {
        match order::create_group(node, &entry.name, &entry.nodes, entry.rule.as_ref()) {
            Ok(_) => {}
            Err(error) if is_there(&error) => tracing::warn!(
                group = entry.name,
                %error,
                "the cluster's file describes a group differently from how it was created"
            ),
            Err(error) => return Err(error),
        }
    }
    let mut prefixes: Vec<_> = cluster.prefixes.iter().collect();
    prefixes.retain(|entry| !entry.prefix.is_empty());
    // The owner of the parent prefix decides about a prefix, so the parent comes first.
    prefixes.sort_by_key(|entry| entry.prefix.len());
    for entry in prefixes {
        let to = order::look_up_group(node, entry.group.as_bytes())?;
        match order::log_decision(node, entry.prefix.as_bytes(), Decision::Create(to)) {
            Ok(()) => {}
            Err(error) if is_there(&error) => {
                tracing::warn!(prefix = entry.prefix, %error, "a prefix already exists");
            }
            Err(error) => return Err(error),
        }
    }
    spread(node, root, cluster)?;
    // Last, since the planner may move the root group's leader.
    if let Some(rule) = &cluster.root().rule {
        // An operator may have set another one already.
        let words = ["_RULE", &ROOT_GROUP.0.to_string(), &rule.to_string(), "NX"];
        let set = order::run(node, ROOT_GROUP, &words.map(Vec::from));
        set.map_err(|failure| order::explain(node, &failure))?;
    }
    let mark = [b"_FOUNDED".to_vec()];
    let marked = order::run(node, ROOT_GROUP, &mark);
    marked
        .map(drop)
        .map_err(|failure| order::explain(node, &failure))
}

/// Spreads prefixes. This follows their creation, which below a spread prefix involves all of its
/// groups.
fn spread(node: &NodeCore, root: &Group, cluster: &Cluster) -> Result<(), CommandError> {
    for entry in &cluster.prefixes {
        let prefix = entry.prefix.as_bytes();
        // An operator may have set another rule already.
        let has_rule = root
            .state()
            .authority
            .placement()
            .spreads
            .contains_key(prefix);
        if let Some(rule) = entry.spread.clone().filter(|_| !has_rule) {
            // Ranges begin where the prefix is, so under `WITHIN` it has to arrive first.
            let home = order::cluster_node(node)?
                .directory
                .view()
                .home(prefix)
                .1
                .group;
            if home != order::look_up_group(node, entry.group.as_bytes())? {
                // The node's own copy of the rules may be behind the entry that has just set them.
                let policies = root.state().authority.policies().clone();
                residency::check_group(node, &policies, prefix, home)?;
            }
            ranges::spread_by(node, prefix, rule)?;
        }
    }
    Ok(())
}

fn is_there(error: &CommandError) -> bool {
    error.code() == ErrorCode::Exists
}
