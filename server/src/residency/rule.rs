//! Whether a rule `WITHIN` can be set. These functions block.
//!
//! The nodes are asked before the rule is stored, and again once the groups have logged it. A move or
//! a change of members that has begun in between shows in the second answers, and a later one meets
//! the rule.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bailiwick_authority::policy::{Policies, Within};
use bailiwick_cluster::residency::{
    await_members, await_rules_and_records, check_replicaof, outsider, outsider_of,
};
use bailiwick_cluster::routing::internal_request;
use bailiwick_control::handoff::order;
use bailiwick_replication::{GroupId, NodeId};
use bailiwick_services::follow::FollowHost;
use bailiwick_state_machine::commands::{CommandError, Outcome};

use super::holding::GroupHolding;
use super::survey::{self, NodeHoldings};
use crate::node::Node;

/// Refuses the rule that these policies have for a prefix, unless it holds now.
///
/// # Errors
/// What is in the way, and what to do about it.
pub(crate) fn check(node: &Arc<Node>, policies: &Policies, prefix: &[u8]) -> Outcome {
    let Some(rule) = Within::of(policies, prefix) else {
        return Ok(());
    };
    if node
        .following
        .is_active(&(node.clone() as Arc<dyn FollowHost>))
    {
        check_replicaof(&node.core, policies)?;
    }
    await_rules_and_records(&node.core, true);
    // A move into the regions ends what is in the way. One out of them may be waiting for the rule.
    let is_final = |it: &NodeHoldings| {
        obstacle(node, rule, it).is_none()
            || latest_groups(it).any(|it| move_outside(node, rule, it).is_some())
    };
    let survey = survey::check_at_rest(node, prefix, is_final);
    obstacle(node, rule, &survey).map_or(Ok(()), |obstacle| {
        Err(CommandError::composed(format!(
            "ERR {rule} cannot be set: {obstacle}"
        )))
    })
}

/// Like [`check`], after the groups have logged the policies.
///
/// # Errors
/// The rule has to be taken back.
pub(crate) fn confirm(node: &Arc<Node>, policies: &Policies, prefix: &[u8]) -> Outcome {
    // A change of members that was proposed before the leader had applied the rule precedes this entry.
    let survey = survey::check(node, prefix);
    let holders = BTreeSet::from_iter(groups(&survey).filter(|it| it.has_keys).map(|it| it.id));
    let send = |id| internal_request::send(&node.core, GroupId(id), &[b"_LEVEL"]);
    for sent in Vec::from_iter(holders.into_iter().map(send)) {
        // A group that does not answer logs no keys, and checks its members when it does again.
        let _ = sent.wait();
    }
    check(node, policies, prefix)
}

fn groups(survey: &NodeHoldings) -> impl Iterator<Item = &GroupHolding> {
    survey.values().flatten().flat_map(|it| &it.groups)
}

/// Like [`groups`], without the answers of members that are behind another one. They may not know yet
/// that keys have left.
fn latest_groups(survey: &NodeHoldings) -> impl Iterator<Item = &GroupHolding> {
    let mut latest = BTreeMap::<u32, u64>::new();
    for (group, applied) in survey.values().flatten().flat_map(|it| &it.applied) {
        let index = latest.entry(*group).or_default();
        *index = (*index).max(*applied);
    }
    let answers = survey.values().flatten();
    answers
        .flat_map(|holding| {
            holding
                .groups
                .iter()
                .map(|it| (it, holding.applied.get(&it.id)))
        })
        .filter(move |(it, applied)| applied.is_none() || *applied == latest.get(&it.id))
        .map(|(it, _)| it)
}

fn obstacle(node: &Node, rule: Within<'_>, survey: &NodeHoldings) -> Option<String> {
    let core = &node.core;
    let view = order::cluster_node(core).ok()?.directory.snapshot();
    let is_prefix = groups(survey).filter_map(|it| it.is_prefix).min();
    if !is_prefix.unwrap_or_else(|| view.owner_of_prefix(rule.prefix).is_some()) {
        return Some(format!(
            "there is no such prefix; create it with PREFIX CREATE {} GROUP, and a group of those \
             regions",
            rule.prefix.escape_ascii()
        ));
    }
    let of_member = |group, outsider| {
        if view
            .open()
            .records()
            .any(|(_, it)| *it.prefix == *rule.prefix)
        {
            return format!(
                "the home of the open prefix is group '{}', which has {outsider}. PREFIX MOVE with \
                 GROUP closes it in a group of those regions; then open it again",
                core.group_name(group)
            );
        }
        format!(
            "group '{}' has keys of it, and {outsider}; move them with PREFIX MOVE, or change the \
             members, and try again",
            core.group_name(group)
        )
    };
    let answered = latest_groups(survey).find_map(|it| {
        let members = it.members.iter().filter(|_| it.has_keys).map(|id| NodeId(*id));
        if let Some(outsider) = outsider(core, rule, members) {
            return Some(of_member(GroupId(it.id), outsider));
        }
        if let Some(outsider) = outsider(core, rule, it.open_nodes.iter().map(|id| NodeId(*id))) {
            return Some(format!(
                "an open prefix has copies on {outsider}; give it other NODES or REGIONS with PREFIX \
                 SET, and try again"
            ));
        }
move_outside(node, rule, it)
    });
    // The directory speaks for the groups that have not answered.
    let has_answered = |group: GroupId| groups(survey).any(|it| it.id == group.0);
    let owners = view
        .owners_with(rule.prefix)
        .filter(|it| it.0.starts_with(rule.prefix));
    let mut silent = BTreeSet::from_iter(owners.map(|(_, owner)| owner.group));
    silent.retain(|group| !has_answered(*group) && core.seems_lost(*group));
    answered.or_else(|| {
        (silent.into_iter()).find_map(|it| Some(of_member(it, outsider_of(core, rule, it)?)))
    })
}

fn move_outside(node: &Node, rule: Within<'_>, group: &GroupHolding) -> Option<String> {
    let core = &node.core;
    group.destinations.iter().find_map(|to| {
        await_members(core, GroupId(*to));
        let outsider = outsider_of(core, rule, GroupId(*to))?;
        Some(format!(
            "keys of it are moving to group '{}', which has {outsider}; move them back \
                 afterwards, and try again",
            core.group_name(GroupId(*to))
        ))
    })
}
