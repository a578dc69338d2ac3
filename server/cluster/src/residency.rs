//! Checks of operators' orders against the rule `WITHIN`, so that they are refused before they begin.
//!
//! They go by the directory, which may be out of date. What keeps the keys safe are the checks of each
//! group's own members (`group::order::member::residency`).

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bailiwick_authority::policy::{Policies, Within};
use bailiwick_directory::cluster_file::{GroupRule, SpreadRule};
use bailiwick_directory::directory::View;
use bailiwick_group::group::Outsider;
use bailiwick_replication::consensus::Member as MemberId;
use bailiwick_replication::{Feature, GroupId, NodeId};
use bailiwick_runtime::Wait;
use bailiwick_state_machine::commands::{CommandError, Outcome};

use crate::NodeCore;

/// Pause between two checks for what a node has yet to hear.
const CATCH_UP_PAUSE: Duration = Duration::from_millis(10);

/// Waits until a node that has just started has the rules of its peers, and the records by which they are
/// checked. `adds_rule` is true for an order that brings its own. Blocks.
pub fn await_rules_and_records(node: &NodeCore, adds_rule: bool) {
    let Some(cluster_node) = node.cluster_node().filter(|it| !it.host().is_lone()) else {
        return;
    };
    // A node that stays cut off goes by its own copy, so that its groups need no others.
    let is_recent = |since: Instant| since.elapsed() < node.group_replicas.request_timeout();
    // Below level 7 there are no rules, and no node to confirm that.
    let lacks_rules = || {
        node.policies.unconfirmed_since().is_some_and(is_recent)
            && cluster_node.host().all_know(Feature::PREFIX_POLICIES)
    };
    let has_rules = || adds_rule || Within::all(&node.policies()).next().is_some();
    wait_while(node, || {
        lacks_rules() || !cluster_node.directory.is_informed() && has_rules()
    });
}

/// Waits until the directory has the members of a group that may have just been created. Blocks.
pub fn await_members(node: &NodeCore, group: GroupId) {
    wait_while(node, || {
        lacks_members(node, group) && !node.is_dropped(group)
    });
}

fn lacks_members(node: &NodeCore, group: GroupId) -> bool {
    let directory = node.cluster_node().map(|it| &it.directory);
    directory.is_some_and(|it| it.view().group(group).is_none())
}

fn wait_while(node: &NodeCore, holds: impl Fn() -> bool) {
    let wait = Wait::at_most(node.group_replicas.request_timeout()).every(CATCH_UP_PAUSE);
    while holds() && wait.again() {}
}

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
/// It has a member outside the prefix's rule, or this node does not know its members.
pub fn check_group(node: &NodeCore, policies: &Policies, prefix: &[u8], to: GroupId) -> Outcome {
    let Some(rule) = Within::of(policies, prefix) else {
        return Ok(());
    };
    if lacks_members(node, to) {
        return Err(CommandError::composed(format!(
            "TRYAGAIN This node does not know the members of group '{}' yet, so it cannot check {rule}",
            node.group_name(to)
        )));
    }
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

/// Fetches the records that [`check_group_rule`] needs, and that a partial directory may lack. Blocks.
pub fn fetch_bound_prefixes(node: &NodeCore, wanted: &GroupRule) {
    let policies = node.policies().clone();
    let excludes = |rule: &Within<'_>| !wanted.regions().all(|(it, _)| rule.allows(it));
    // A lost region must not prevent the repair of other groups. The planner obeys the rules anyway.
    let _ = (Within::all(&policies).filter(excludes))
        .try_for_each(|rule| node.complete_directory(rule.prefix));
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
