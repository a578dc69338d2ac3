//! The rules of groups in the cluster's file, and the first members that follow from them.

use std::collections::BTreeMap;

use bailiwick_replication::NodeId;
use toml_edit::Item;

use crate::cluster_file::toml::{Entry, Toml, shown, start};
use crate::cluster_file::{GroupEntry, GroupRule, NodeEntry};

/// Reads `regions` and `leader`.
pub(super) fn read(toml: &mut Toml<'_>, entry: &Entry<'_>) -> Option<GroupRule> {
    let regions = words(toml, entry, "regions", r#"["eu:2", "us:1"]"#);
    let leader = match entry.table.contains_key("leader") {
        true => words(toml, entry, "leader", r#"["eu"]"#),
        false => Some(Vec::new()),
    };
    let (regions, leader) = (regions?, leader?);
    let [regions, leader] = [&regions, &leader].map(|it| Vec::from_iter(it.iter().map(|it| &**it)));
    for (key, leader) in [("regions", &[][..]), ("leader", &leader)] {
        if let Err(reason) = GroupRule::new(&regions, leader) {
            let message = format!("{key} of {}: {reason}", entry.called);
            toml.fault(start(entry.table, key, entry.at), message);
            return None;
        }
    }
    GroupRule::new(&regions, &leader).ok()
}

/// Reads words as a command has them, from a list, from one text, or from a table of numbers.
pub(super) fn words(
    toml: &mut Toml<'_>,
    entry: &Entry<'_>,
    key: &str,
    example: &str,
) -> Option<Vec<String>> {
    let item = toml.item(entry, key, example)?;
    let pair = |(name, count): (&str, &Item)| {
        let count = crate::cluster_file::toml::number(count.as_value()?)?;
        Some(format!("{name}:{count}"))
    };
    let words = if let Some(list) = item.as_array() {
        list.iter()
            .map(|it| it.as_str().map(str::to_owned))
            .collect()
    } else if let Some(table) = item.as_table_like() {
        table.iter().map(pair).collect()
    } else {
        let text = item.as_str();
        text.map(|text| text.split_whitespace().map(str::to_owned).collect())
    };
    if words.is_none() {
        let (shown, called) = (shown(item), &entry.called);
        let message = format!("{key} {shown} of {called}: expected a list such as {example}");
        toml.fault(start(entry.table, key, entry.at), message);
    }
    words
}

/// Chooses the first members of the groups that have a rule and no `nodes`. All nodes come to the
/// same result. The planner does the fine work later.
pub(super) fn complete(
    toml: &mut Toml<'_>,
    tables: &[Entry<'_>],
    groups: &mut [GroupEntry],
    nodes: &[NodeEntry],
) {
    let mut loads = BTreeMap::<NodeId, usize>::new();
    for (at, (table, group)) in tables.iter().zip(groups).enumerate() {
        let rule = group.rule.as_ref().filter(|_| group.nodes.is_empty());
        for (region, count) in rule.into_iter().flat_map(GroupRule::regions) {
            let mut free = Vec::from_iter(nodes.iter().filter(|node| node.region == region));
            if free.len() < count {
                let message = format!(
                    "regions of group {:?}: {region}:{count} needs as many nodes with region = \
                     {region:?}, but there are {}",
                    group.name,
                    free.len()
                );
                toml.fault(start(table.table, "regions", table.at), message);
            }
            let mut zones = Vec::new();
            for _ in 0..count.min(free.len()) {
                // The founders of the root group are whom nodes trust first, so they must stay the
                // same when nodes are added to the file.
                free.sort_by_key(|node| {
                    let mates = zones.iter().filter(|zone| **zone == &node.zone).count();
                    let mates = if at == 0 || node.zone.is_empty() {
                        0
                    } else {
                        mates
                    };
                    (mates, loads.get(&node.id).copied(), node.id)
                });
                let best = free.remove(0);
                zones.push(&best.zone);
                group.nodes.push(best.id);
            }
        }
        for node in &group.nodes {
            *loads.entry(*node).or_default() += 1;
        }
    }
}
