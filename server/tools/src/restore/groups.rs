//! Restores groups and their rules.
//!
//! A group without a rule returns to nodes of the same regions, or else to the same node ids.

use std::collections::{BTreeMap, BTreeSet};

use bailiwick_backup::restore::Image;
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_services::node_client::{NodeClient, NodeError};
use serde_json::Value;

use super::Restored;
use super::destination::{DestinationStatus, list};
use super::orders::{ShapeOrder, await_none};
use crate::progress::Progress;

pub(super) const HAS_KEYS: &str = "this cluster has keys, or refuses DBSIZE";
pub(super) const LACKS_NODES: &str = "this cluster lacks the nodes, or they are down";

/// Whether the planner creates this group for a rule `SPREAD REGION`. It drops one that comes earlier.
pub(super) fn is_planned(image: &Image, name: &str) -> bool {
    let spreads = image.root().authority.placement().spreads.values();
    let mut regions = spreads.filter_map(|it| it.rule.strip_prefix("REGION "));
    regions.any(|it| is_of_region(name, it))
}

/// Whether the setting `shards` has created this group. That of the destination decides about its own.
pub(super) fn is_shard(image: &Image, name: &str) -> bool {
    name.starts_with("shard-") && was_alone(image)
}

fn was_alone(image: &Image) -> bool {
    let members = image.root().authority.groups().flat_map(|it| &it.1.members);
    BTreeSet::from_iter(members.map(|it| it.node)).len() == 1
}

pub(super) fn is_of_region(name: &str, region: &str) -> bool {
    name.starts_with(&format!("spread-{region}-"))
}

/// A cluster that is not new only gets a list of the differences.
pub(super) fn restore(
    client: &mut NodeClient,
    Restored { image, regions, .. }: &Restored,
    shape: &DestinationStatus,
    is_new: bool,
    progress: &mut Progress,
) -> Result<(), NodeError> {
    let root = &image.root().authority;
    let nodes = BTreeSet::from_iter(shape.nodes(true));
    let successors = successors(regions, &shape.regions());
    let mut ruled = Vec::<(String, &String)>::new();
    for (id, record) in root.groups() {
        let name = String::from_utf8_lossy(&record.name);
        if is_planned(image, &name) || is_shard(image, &name) {
            continue;
        }
        // The root group hears of a change later than the group itself.
        let state = image.states().find(|it| it.authority.group() == id);
        let sealed = state.and_then(|it| it.configuration.as_ref());
        let members = sealed.map_or(&record.members, |it| &it.members);
        let members = BTreeSet::from_iter(members.iter().map(|it| it.node.0));
        let (rule, present) = (root.placement().rules.get(&id), shape.group(&name));
        let present_members = members_of(present);
        let moved: Option<BTreeSet<u64>> = members
            .iter()
            .map(|it| successors.get(it).copied())
            .collect();
        // A restore removes no member, so a group that has its former ids would only grow.
        let members = moved
            .filter(|it| present_members.is_subset(it) || !present_members.is_subset(&members))
            .unwrap_or(members);
        let present_rule = present
            .and_then(|it| it["rule"].as_str())
            .unwrap_or_default();
        let lines = match (present, rule) {
            (_, None) if members.is_empty() => {
                if is_new && present_members.len() == 1 && nodes.len() > 1 {
                    progress.say(&format!("note: the backup does not name the members of group {name}, which has only one here; see GROUP SET"));
                }
                continue;
            }
            (None, None) if id == ROOT_GROUP => continue,
            (None, Some(rule)) if id != ROOT_GROUP => vec![format!("GROUP CREATE {name} {rule}")],
            (None, None) => {
                let ids = Vec::from_iter(members.iter().map(u64::to_string)).join(" ");
                vec![format!("GROUP CREATE {name} NODES {ids}")]
            }
            (_, Some(rule)) if rule == present_rule => continue,
            (_, Some(rule)) => vec![format!("GROUP SET {name} {rule}")],
            (Some(_), None) => {
                let absent = members.difference(&present_members);
                absent.map(|it| format!("GROUP ADD {name} {it}")).collect()
            }
        };
        // Nodes that join a cluster do not join its root group, so one member is nobody's choice. Two of
        // the former ones are what an interrupted run leaves, and survive no failure either.
        let is_unfinished = present_members.len() == 1
            || present_members.len() == 2 && present_members.is_subset(&members);
        let may_grow = present.is_none() || id == ROOT_GROUP && is_unfinished;
        let obstacle = if !is_new {
            Some(HAS_KEYS)
        } else if !present_rule.is_empty() || rule.is_none() && !may_grow {
            Some("the group was set up differently here")
        } else if rule.map_or(!members.is_subset(&nodes), |it| {
            shape.shortfall(it, &nodes) > 0
        }) {
            Some(LACKS_NODES)
        } else {
            None
        };
        for order in lines.iter().map(|it| ShapeOrder::of_line(it)) {
            if let Some(reason) = obstacle {
                order.leave_out(reason, progress);
            } else if order.offer(client, progress)? {
                ruled.extend(rule.map(|it| (name.to_string(), it)));
            }
        }
        for node in present_members
            .difference(&members)
            .filter(|_| rule.is_none() && !was_alone(image))
        {
            ShapeOrder::of_line(&format!("GROUP REMOVE {name} {node}"))
                .leave_out("a restore removes no member", progress);
        }
    }
    if root.placement().is_paused && !shape.is_paused() {
        ShapeOrder::of_line("CLUSTER PLAN PAUSE")
            .leave_out("the new cluster needs its planner", progress);
    }
    if ruled.is_empty() || shape.is_paused() {
        return Ok(());
    }
    // A rule `WITHIN` is checked against the members.
    await_none("changes of members", progress, |_| {
        let shape = DestinationStatus::ask(client)?;
        let changes = ruled.iter().map(|(name, rule)| {
            let (members, size) = (
                members_of(shape.group(name)),
                shape.shortfall(rule, &BTreeSet::new()),
            );
            2 * shape.shortfall(rule, &members) + members.len() - size
        });
        Ok(changes.sum())
    })
}

fn members_of(group: Option<&Value>) -> BTreeSet<u64> {
    let members = group.into_iter().flat_map(|it| list(&it["members"]));
    members.filter_map(Value::as_u64).collect()
}

/// Pairs former nodes with present ones of the same region. Those that can, keep their ids.
fn successors(old: &BTreeMap<u64, String>, new: &BTreeMap<u64, String>) -> BTreeMap<u64, u64> {
    let mut free = Vec::from_iter(new.iter().filter(|it| old.get(it.0) != Some(it.1)));
    let pairs = old.iter().filter_map(|(id, region)| {
        if new.get(id) == Some(region) {
            return Some((*id, *id));
        }
        let index = free.iter().position(|it| it.1 == region)?;
        Some((*id, *free.remove(index).0))
    });
    pairs.collect()
}
