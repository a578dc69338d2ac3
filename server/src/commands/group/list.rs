//! `GROUP LIST`: a map for each group of the cluster.
//!
//! A member knows its group best; the others come from directory and gossip.

use std::collections::BTreeMap;

use bailiwick_control::planner;
use bailiwick_directory::cluster_file::DEFAULT_REGION;
use bailiwick_frame::Encoder;
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_replication::{GroupId, NodeId};

use super::number;
use super::overview::Overview;
use crate::commands::{Flow, NodeContext, NodeOutcome};
use crate::node::Node;

struct GroupRow {
    name: String,
    configuration: u64,
    leader: Option<NodeId>,
    members: Vec<NodeId>,
}

impl GroupRow {
    fn of(overview: Overview<'_>) -> Self {
        let description = overview.description;
        Self {
            name: overview.group,
            configuration: description.configuration.0.into(),
            leader: description.leader,
            members: description.members.iter().map(|it| it.node).collect(),
        }
    }
}

pub(crate) fn list(context: &mut NodeContext<'_>) -> NodeOutcome {
    let node = context.node.clone();
    if Overview::blocks(&node) {
        return context.blocking(move |out| {
            let rules = planner::order::placement(&node.core).map(|it| it.rules);
            write(&node, &rows(&node), rules.as_ref(), out);
            Ok(())
        });
    }
    let rules = match node.settings.cluster() {
        Some(_) => None,
        // Without a cluster, the node's data is unknown before it is loaded.
        None => Some(context.group().map(|_| BTreeMap::new())?),
    };
    let rows = BTreeMap::from([(ROOT_GROUP, GroupRow::of(Overview::of(&node)))]);
    write(&node, &rows, rules.as_ref(), &mut context.encoder());
    Ok(Flow::Continue)
}

fn rows(node: &Node) -> BTreeMap<GroupId, GroupRow> {
    let mut rows = BTreeMap::new();
    if let Some(cluster_node) = node.core.cluster_node() {
        let leaders = cluster_node.cluster_members.members_snapshot();
        for record in cluster_node.directory.snapshot().groups() {
            let row = GroupRow {
                name: cluster_node.group_name(record.id),
                configuration: record.configuration,
                leader: leaders.leader(record.id).map(|claim| claim.node),
                members: record.members.iter().map(|member| member.node).collect(),
            };
            rows.insert(record.id, row);
        }
    }
    for group in Vec::from_iter(node.core.group_replicas.all().values().cloned()) {
        let overview = Overview::of_group(node, Some(&group));
        let known = rows.get(&group.id()).map_or(0, |row| row.configuration);
        let own = u64::from(overview.description.configuration.0);
        // The directory may not have heard yet that this node has left.
        if own > known || own == known && overview.own().is_some() {
            rows.insert(group.id(), GroupRow::of(overview));
        }
    }
    rows
}

/// `rules` is `None` if the root group cannot be asked.
fn write(
    node: &Node,
    rows: &BTreeMap<GroupId, GroupRow>,
    rules: Option<&BTreeMap<GroupId, String>>,
    out: &mut Encoder<'_>,
) {
    let (cluster, settings) = (node.settings.cluster(), node.settings.load());
    let region_of = |id: NodeId| match (&cluster, &*settings.joining.region) {
        (Some((cluster, _)), _) => cluster.node(id).map_or("?", |it| &it.region),
        (None, "") => DEFAULT_REGION,
        (None, region) => region,
    };
    out.array(rows.len());
    for (id, row) in rows {
        out.map(6);
        out.bulk(b"group");
        out.bulk(row.name.as_bytes());
        out.bulk(b"configuration");
        out.integer(row.configuration as i64);
        out.bulk(b"leader");
        out.integer(number(row.leader.unwrap_or_default()));
        out.bulk(b"members");
        out.array(row.members.len());
        let mut counts = BTreeMap::<&str, usize>::new();
        for member in &row.members {
            out.integer(number(*member));
            *counts.entry(region_of(*member)).or_default() += 1;
        }
        let regions = counts
            .iter()
            .map(|(region, count)| format!("{region}:{count}"));
        out.bulk(b"regions");
        out.bulk(Vec::from_iter(regions).join(" ").as_bytes());
        out.bulk(b"rule");
        let rule = rules.map_or("unknown", |rules| rules.get(id).map_or("", |it| it));
        out.bulk(rule.as_bytes());
    }
}
