//! Restores groups and their rules.
//!
//! A backup does not have the regions of nodes, so a group without a rule returns to the same node ids.

use std::collections::BTreeSet;

use bailiwick_backup::restore::Image;
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_services::node_client::{NodeClient, NodeError};
use serde_json::Value;

use super::orders::{ShapeOrder, await_none, query, text};
use crate::progress::Progress;

pub(super) const HAS_KEYS: &str = "this cluster has keys, or refuses DBSIZE";
pub(super) const LACKS_NODES: &str = "this cluster lacks the nodes, or they are down";

/// The nodes and groups of the destination.
#[derive(Default)]
pub(super) struct PresentShape(Value);

impl PresentShape {
    /// Takes a round of reports, of which a node makes only a few in a second.
    pub(super) fn ask(client: &mut NodeClient) -> Result<Self, NodeError> {
        let reply = query(client, &[b"CLUSTER", b"STATUS"])?;
        let status = text(&reply).and_then(|it| serde_json::from_slice(it).ok());
        Ok(Self(status.unwrap_or_default()))
    }

    pub(super) fn is_cluster(&self) -> bool {
        self.0["cluster"].is_string()
    }

    pub(super) fn is_paused(&self) -> bool {
        self.0["plan"]["state"] == "paused"
    }

    pub(super) fn group(&self, name: &str) -> Option<&Value> {
        list(&self.0["groups"]).find(|it| it["name"] == name)
    }

    pub(super) fn region_of(&self, node: u64) -> Option<&str> {
        let node = list(&self.0["nodes"]).find(|it| it["id"] == node)?;
        Some(node["region"].as_str().unwrap_or_default())
    }

    /// The nodes that are up, or those that are down. An order that needs one of these waits in vain.
    pub(super) fn nodes(&self, is_up: bool) -> impl Iterator<Item = u64> {
        list(&self.0["nodes"])
            .filter(move |it| it["connected"] == is_up)
            .filter_map(|it| it["id"].as_u64())
    }

    /// The number of members that a rule asks for, and that are not among these nodes.
    fn shortfall(&self, rule: &str, nodes: &BTreeSet<u64>) -> usize {
        let lacking = |word: &str| {
            let (region, count) = word.rsplit_once(':')?;
            let there = nodes
                .iter()
                .filter(|it| self.region_of(**it) == Some(region));
            Some(count.parse::<usize>().ok()?.saturating_sub(there.count()))
        };
        rule.split(' ').filter_map(lacking).sum()
    }
}

/// Whether the planner creates this group for a rule `SPREAD REGION`. It drops one that comes earlier.
pub(super) fn is_planned(image: &Image, name: &str) -> bool {
    let spreads = image.root().authority.placement().spreads.values();
    let mut regions = spreads.filter_map(|it| it.rule.strip_prefix("REGION "));
    regions.any(|it| is_of_region(name, it))
}

pub(super) fn is_of_region(name: &str, region: &str) -> bool {
    name.starts_with(&format!("spread-{region}-"))
}

/// A cluster that is not new only gets a list of the differences.
pub(super) fn restore(
    client: &mut NodeClient,
    image: &Image,
    shape: &PresentShape,
    is_new: bool,
    progress: &mut Progress,
) -> Result<(), NodeError> {
    let root = &image.root().authority;
    let nodes = BTreeSet::from_iter(shape.nodes(true));
    let old_nodes = root.groups().flat_map(|it| &it.1.members).map(|it| it.node);
    let was_alone = BTreeSet::from_iter(old_nodes).len() == 1;
    let mut ruled = Vec::<(String, &String)>::new();
    for (id, record) in root.groups() {
        let name = String::from_utf8_lossy(&record.name);
        // The setting `shards` of the destination decides about its shards.
        if is_planned(image, &name) || was_alone && name.starts_with("shard-") {
            continue;
        }
        // The root group hears of a change later than the group itself.
        let state = image.states().find(|it| it.authority.group() == id);
        let sealed = state.and_then(|it| it.configuration.as_ref());
        let members = sealed.map_or(&record.members, |it| &it.members);
        let members = BTreeSet::from_iter(members.iter().map(|it| it.node.0));
        let (rule, present) = (root.placement().rules.get(&id), shape.group(&name));
        let present_members = members_of(present);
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
            .filter(|_| rule.is_none() && !was_alone)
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
        let shape = PresentShape::ask(client)?;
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

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}
