//! The size of a prefix with `EACH`, whose keys are in children that any group may serve.

use std::collections::BTreeMap;

use bailiwick_group::group::Group;
use serde::{Deserialize, Serialize};

use super::snapshot::ClusterStatus;
use super::text::prefix_id;
use crate::node::Node;

/// Number of children that are counted under one lock of the state, since writes wait meanwhile.
const STEP_CHILDREN: usize = 1024;

/// The sums over the children of one prefix.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct ChildSizes {
    keys: u64,
    bytes: u64,
}

/// Counts the children that a group serves, by the [`prefix_id`] of their parent.
pub(super) fn of_group(node: &Node, group: &Group) -> BTreeMap<String, ChildSizes> {
    let policies = node.core.policies().clone();
    let parents = policies.iter().filter(|it| it.1.each.is_some());
    parents
        .filter_map(|(parent, _)| Some((prefix_id(parent), count(group, parent)?)))
        .collect()
}

/// Moves the sizes of children into the report on their parent, where readers of the status look.
pub(super) fn add_to_parents(status: &mut ClusterStatus) {
    let reports = status.nodes.iter_mut().filter_map(|it| it.report.as_mut());
    let mut groups = Vec::from_iter(reports.flat_map(|it| &mut it.groups));
    // By name, because two nodes can report on a group just after an election.
    let sizes = groups
        .iter_mut()
        .map(|it| (it.name.clone(), std::mem::take(&mut it.child_sizes)));
    for (parent, sizes) in BTreeMap::from_iter(sizes).into_values().flatten() {
        for report in groups
            .iter_mut()
            .filter_map(|it| it.prefixes.get_mut(&parent))
        {
            report.keys = report.keys.map(|it| it + sizes.keys);
            report.bytes = report.bytes.map(|it| it + sizes.bytes);
        }
    }
}

/// `None` if they have no keys here, or a script holds the state.
fn count(group: &Group, parent: &[u8]) -> Option<ChildSizes> {
    let (mut sizes, mut next) = (ChildSizes::default(), Some(Vec::new()));
    while let Some(first) = next {
        let state = group
            .glance()
            .filter(|it| it.authority.served_children() > 0)?;
        let mut children = state.authority.children_from(parent, &first);
        for (child, _) in children
            .by_ref()
            .take(STEP_CHILDREN)
            .filter(|it| it.1.owned.is_some())
        {
            sizes.keys += state.keyspace.partition_len(child) as u64;
            sizes.bytes += state.keyspace.partition_bytes(child) as u64;
        }
        next = children.next().map(|it| it.0.to_vec());
    }
    (sizes.keys > 0).then_some(sizes)
}
