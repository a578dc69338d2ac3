//! Checks of operators' orders against the rule `WITHIN`, so that they are refused before they begin.
//!
//! They go by the directory, which may be out of date. What keeps the keys safe are the checks of each
//! group's own members (`group::order::member::residency`).

use std::collections::BTreeMap;

use bailiwick_authority::policy::{Policies, Within};
use bailiwick_directory::cluster_file::{GroupRule, SpreadRule};
use bailiwick_directory::directory::View;
use bailiwick_group::group::Outsider;
use bailiwick_replication::consensus::Member as MemberId;
use bailiwick_replication::{GroupId, NodeId};
use bailiwick_state_machine::commands::{CommandError, Outcome};

use crate::NodeCore;

/// Returns one of these nodes that is outside a rule.
pub fn outsider(
    node: &NodeCore,
    rule: Within<'_>,
    nodes: impl IntoIterator<Item = NodeId>,
) -> Option<Outsider> {
    let (host, regions) = (node.host()?, node.group_replicas.regions());
    regions.set_listed(host.cluster());
    let with_disk = |node| MemberId {
        node,
        disk: host.linked(node).map_or(0, |hello| hello.disk),
    };
    regions.outsider(rule, nodes.into_iter().map(with_disk))
}

/// Returns a member of a group that is outside a rule.
#[must_use]
pub fn outsider_of(node: &NodeCore, rule: Within<'_>, group: GroupId) -> Option<Outsider> {
    let record = node.cluster_node()?.directory.view().group(group)?.clone();
    outsider(node, rule, record.members.iter().map(|it| it.node))
}

/// Returns the rule that keeps a key off this node.
#[must_use]
pub fn excluding<'a>(node: &NodeCore, policies: &'a Policies, key: &'a [u8]) -> Option<Within<'a>> {
    Within::of(policies, key).filter(|rule| !rule.allows(node.region()))
}

/// Refuses to give a group the keys of a prefix.
///
/// # Errors
/// It has a member outside the prefix's rule.
pub fn check_group(node: &NodeCore, policies: &Policies, prefix: &[u8], to: GroupId) -> Outcome {
    let Some(rule) = Within::of(policies, prefix) else {
        return Ok(());
    };
    outsider_of(node, rule, to).map_or(Ok(()), |outsider| {
        Err(CommandError::composed(format!(
            "ERR group '{}' has {outsider}, which is outside {rule}; choose a group of those regions",
            node.group_name(to)
        )))
    })
}

/// Refuses to give nodes the keys of a prefix.
///
/// # Errors
/// One is outside the prefix's rule.
pub fn check_nodes(
    node: &NodeCore,
    policies: &Policies,
    prefix: &[u8],
    nodes: impl IntoIterator<Item = NodeId>,
) -> Outcome {
    let Some(rule) = Within::of(policies, prefix) else {
        return Ok(());
    };
    outsider(node, rule, nodes).map_or(Ok(()), |outsider| {
        Err(CommandError::composed(format!(
            "ERR {outsider} is outside {rule}; choose nodes of those regions"
        )))
    })
}

/// Refuses to spread a prefix.
///
/// # Errors
/// The region, or a member of one of the groups, is outside the prefix's rule.
pub fn check_spread(
    node: &NodeCore,
    policies: &Policies,
    prefix: &[u8],
    over: &SpreadRule<GroupId>,
) -> Outcome {
    match over {
        SpreadRule::Groups(groups) => {
            (groups.iter()).try_for_each(|group| check_group(node, policies, prefix, *group))
        }
        SpreadRule::Region(region) => {
            Within::of(policies, prefix).map_or(Ok(()), |rule| check_region(rule, region))
        }
    }
}

/// Refuses to have the planner keep a group in these regions.
///
/// # Errors
/// The group has keys that must not be in one of them.
pub fn check_group_rule(node: &NodeCore, group: GroupId, wanted: &GroupRule) -> Outcome {
    let Some(cluster_node) = node.cluster_node() else {
        return Ok(());
    };
    let policies = node.policies().clone();
    let bound = bound_groups(&cluster_node.directory.snapshot(), &policies).remove(&group);
    let mut rules = bound
        .iter()
        .flatten()
        .filter_map(|it| Within::of(&policies, it));
    rules.try_for_each(|rule| {
        wanted
            .regions()
            .try_for_each(|(it, _)| check_region(rule, it))
    })
}

/// Refuses to follow Redis, all of whose commands the root group would log.
///
/// # Errors
/// A rule excludes a node of the cluster.
pub fn check_replicaof(node: &NodeCore, policies: &Policies) -> Outcome {
    let Some(cluster) = node.host().map(|host| host.cluster()) else {
        return Ok(());
    };
    let excludes = |rule: &Within<'_>| !cluster.nodes.iter().all(|it| rule.allows(&it.region));
    Within::all(policies).find(excludes).map_or(Ok(()), |rule| {
        Err(CommandError::composed(format!(
            "ERR following Redis and {rule} do not go together; set the rule after the switch, and \
             then run PREFIX PURGE"
        )))
    })
}

/// Returns the groups that have keys under rules, each with the prefixes of these.
#[must_use]
pub fn bound_groups(view: &View, policies: &Policies) -> BTreeMap<GroupId, Vec<Vec<u8>>> {
    let mut bound = BTreeMap::<_, Vec<Vec<u8>>>::new();
    for rule in Within::all(policies) {
        // A partial directory would name the owner of a shorter prefix.
        let owners = view.owners_with(rule.prefix);
        for (_, owner) in owners.filter(|(prefix, _)| prefix.starts_with(rule.prefix)) {
            let rules = bound.entry(owner.group).or_default();
            if rules.last().is_none_or(|last| last != rule.prefix) {
                rules.push(rule.prefix.to_vec());
            }
        }
    }
    bound
}

fn check_region(rule: Within<'_>, region: &str) -> Outcome {
    rule.allows(region).then_some(()).ok_or_else(|| {
        CommandError::composed(format!(
            "ERR region '{region}' is outside {rule}; name regions of that rule, or change it first"
        ))
    })
}
