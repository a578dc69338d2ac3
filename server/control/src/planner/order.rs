//! Operators' orders for the planner: rules, draining and pausing. Each is an entry in the root
//! group's log. These functions block.

use std::time::Duration;

use bailiwick_authority::authority::Placement;
use bailiwick_cluster::node_core::NodeCore;
use bailiwick_cluster::remote::RemoteRequest;
use bailiwick_cluster::residency;
use bailiwick_cluster::routing::internal_request::{self, Reply};
use bailiwick_directory::cluster_file::{GroupRule, SpreadRule};
use bailiwick_directory::directory::ROOT_GROUP;
use bailiwick_frame::Protocol;
use bailiwick_keyspace::SlotRange;
use bailiwick_replication::{GroupId, NodeId};
use bailiwick_runtime::Wait;
use bailiwick_state_machine::commands::{CommandError, Outcome};

use super::{choose_members, observe};
use crate::handoff::order::{self, cluster_node, explain};
use crate::handoff::ranges;

/// Maximum wait for nodes that have just started to be heard of, and the interval between looks.
const GOSSIP_PATIENCE: Duration = Duration::from_secs(3);
const LOOK_AGAIN: Duration = Duration::from_millis(50);

/// The rules, according to a member of the root group; `None` if none answers.
#[must_use]
pub fn placement(node: &NodeCore) -> Option<Placement> {
    let reply = node.ask_member(ROOT_GROUP, RemoteRequest::Placement, Protocol::Resp2)?;
    match internal_request::parse(&reply) {
        Ok(Reply::Bulk(Some(bytes))) => Placement::decode(&bytes).ok(),
        _ => None,
    }
}

/// Creates a group on the nodes that suit its rule best, or finds the one with this name and rule.
///
/// # Errors
/// The name is taken, a region has too few nodes, or the root group cannot be asked.
pub fn create_group(node: &NodeCore, name: &str, rule: &GroupRule) -> Outcome {
    let cluster_node = cluster_node(node)?;
    let wait = Wait::at_most(GOSSIP_PATIENCE).every(LOOK_AGAIN);
    check_regions(node, rule)?;
    // If it is missing, the root group's answer will say why.
    let placement = placement(node).unwrap_or_default();
    let known = cluster_node
        .directory
        .view()
        .group_named(name)
        .map(|it| it.id);
    if known.is_some_and(|id| placement.rules.get(&id) == Some(&rule.to_string())) {
        return Ok(());
    }
    let nodes = loop {
        match choose_members(observe::state(cluster_node, &placement, 0), rule) {
            Ok(nodes) => break nodes,
            Err(_) if wait.again() => {}
            Err(reason) => return Err(CommandError::composed(format!("ERR {reason}"))),
        }
    };
    order::create_group(node, name, &nodes, Some(rule)).map(drop)
}

/// Gives a group a rule, or leaves its members to the operator.
///
/// # Errors
/// A region does not exist, or the root group cannot be asked.
pub fn set_rule(node: &NodeCore, group: GroupId, rule: Option<&GroupRule>) -> Outcome {
    rule.map_or(Ok(()), |rule| check_regions(node, rule))?;
    rule.map_or(Ok(()), |rule| {
        residency::check_group_rule(node, group, rule)
    })?;
    let rule = rule.map_or_else(String::new, ToString::to_string);
    log(node, &["_RULE", &group.0.to_string(), &rule])
}

/// Spreads a prefix by a rule, or gathers it. The ranges move afterwards.
///
/// # Errors
/// A group or the region does not exist, the prefix cannot be spread, or a group cannot be asked.
pub fn set_spread(node: &NodeCore, prefix: &[u8], rule: Option<SpreadRule<String>>) -> Outcome {
    // The root group logs the rule last, so without it the change would be half done.
    internal_request::run(node, ROOT_GROUP, &[b"_OWNS", b""])
        .map_err(|failure| explain(node, &failure))?;
    let Some(rule) = rule else {
        ranges::gather(node, prefix)?;
        return forget_spread(node, prefix);
    };
    if let SpreadRule::Region(region) = &rule {
        check_region(node, region)?;
    }
    ranges::spread_by(node, prefix, rule)
}

/// Removes the rule of a prefix that is gathered or dropped.
///
/// # Errors
/// The root group cannot be asked.
pub fn forget_spread(node: &NodeCore, prefix: &[u8]) -> Outcome {
    log_bytes(node, &[b"_SPREADRULE", prefix, b""])
}

/// Moves ranges of a spread prefix to a group, where the planner leaves them.
///
/// # Errors
/// A group has no room, cannot be asked, or refuses.
pub fn steer(
    node: &NodeCore,
    prefix: &[u8],
    (first, last): (SlotRange, SlotRange),
    to: GroupId,
) -> Outcome {
    let moved = Vec::from_iter((first.0..=last.0).map(SlotRange));
    residency::check_group(node, &node.policies(), prefix, to)?;
    ranges::check_room(node, prefix, &moved, to)?;
    let numbers = [first.0, last.0].map(|it| it.to_string());
    log_bytes(
        node,
        &[
            b"_STEER",
            prefix,
            numbers[0].as_bytes(),
            numbers[1].as_bytes(),
        ],
    )?;
    ranges::relocate(node, prefix, &moved, to)
}

/// Begins or ends the draining of a node.
///
/// # Errors
/// The root group cannot be asked.
pub fn set_draining(node: &NodeCore, drained: NodeId, is_on: bool) -> Outcome {
    log(node, &["_NODEDRAIN", &drained.to_string(), flag(is_on)])
}

/// Pauses or resumes the planner.
///
/// # Errors
/// The root group cannot be asked.
pub fn set_paused(node: &NodeCore, is_on: bool) -> Outcome {
    log(node, &["_PLANPAUSE", flag(is_on)])
}

fn flag(is_on: bool) -> &'static str {
    if is_on { "1" } else { "0" }
}

fn log(node: &NodeCore, words: &[&str]) -> Outcome {
    log_bytes(
        node,
        &Vec::from_iter(words.iter().map(|word| word.as_bytes())),
    )
}

fn log_bytes(node: &NodeCore, words: &[&[u8]]) -> Outcome {
    cluster_node(node)?;
    let logged = internal_request::run(node, ROOT_GROUP, words);
    logged.map(drop).map_err(|failure| explain(node, &failure))
}

/// A region without any node is most likely misspelt. One with too few may be about to get more.
fn check_regions(node: &NodeCore, rule: &GroupRule) -> Outcome {
    rule.regions()
        .try_for_each(|(region, _)| check_region(node, region))
}

/// Refuses a region without any node.
///
/// # Errors
/// There is none, or no cluster.
pub fn check_region(node: &NodeCore, region: &str) -> Outcome {
    const NAMED_MAX: usize = 16;
    let cluster = cluster_node(node)?.host().cluster();
    let known = cluster.regions();
    match known.contains(&region) {
        true => Ok(()),
        false => Err(CommandError::composed(format!(
            "ERR no node is in region '{region}'; the cluster has {}",
            Vec::from_iter(known.into_iter().take(NAMED_MAX)).join(", ")
        ))),
    }
}
