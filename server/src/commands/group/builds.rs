//! The version and level of each node, for CLUSTER MEMBERS and GROUP INFO.

use std::collections::BTreeMap;

use bailiwick_replication::{Level, NodeId, Version};

use super::overview::ONLY_NODE;
use crate::node::Node;

/// The builds of the nodes: of this one, and of the others when they were last linked.
pub(in crate::commands) struct Builds(pub(super) BTreeMap<NodeId, (Version, Level)>);

impl Builds {
    pub(in crate::commands) fn known_to(node: &Node) -> Self {
        let own = node.settings.cluster().map_or(ONLY_NODE, |(_, id)| id);
        let links = node.core.host().map(|host| host.link_status());
        let others = links.into_iter().flatten();
        let others = others.filter_map(|link| Some((link.node, link.build?)));
        Self(
            others
                .chain([(own, (Version::current(), Level::CURRENT))])
                .collect(),
        )
    }

    /// Returns version and level of a node; `unknown` and 0 if it was never linked.
    pub(in crate::commands) fn of(&self, node: NodeId) -> (String, u8) {
        match self.0.get(&node) {
            Some((version, level)) => (version.to_string(), level.0),
            None => ("unknown".to_owned(), 0),
        }
    }
}
