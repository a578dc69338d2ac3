//! [`NodeRegions`]: where the nodes are, for the rule `WITHIN`.
//!
//! Cluster files may differ for a while, so there are two sources: this node's list, and what each
//! node says of itself. A node is within a rule only if both are.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use arc_swap::{ArcSwap, ArcSwapOption};
use bailiwick_authority::policy::Within;
use bailiwick_directory::cluster_file::Cluster;
use bailiwick_replication::NodeId;
use bailiwick_replication::consensus::Member as MemberId;

/// The regions of all nodes, as one of them knows them.
#[derive(Default)]
pub struct NodeRegions {
    listed: ArcSwapOption<Cluster>,
    /// By node: its data directory, and the region that it names.
    claimed: ArcSwap<BTreeMap<NodeId, (u64, String)>>,
}

/// A node in a region that a rule does not allow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outsider {
    pub node: NodeId,
    pub region: String,
}

impl fmt::Display for Outsider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {} in '{}'", self.node, self.region)
    }
}

impl NodeRegions {
    /// Replaces the list of nodes.
    pub fn set_listed(&self, cluster: Arc<Cluster>) {
        self.listed.store(Some(cluster));
    }

    /// Replaces what the nodes say of themselves.
    pub fn set_claimed(&self, claims: impl Iterator<Item = (MemberId, String)>) {
        let claims = claims.map(|(it, region)| (it.node, (it.disk, region)));
        self.claimed.store(Arc::new(claims.collect()));
    }

    /// Whether a node with this data directory has said where it is.
    #[must_use]
    pub fn has_claimed(&self, member: MemberId) -> bool {
        (self.claimed.load().get(&member.node)).is_some_and(|(disk, _)| *disk == member.disk)
    }

    /// Returns the first of these nodes that is known to be outside a rule. What a node has said
    /// with another data directory does not count: it is a stranger, and gets no data.
    pub fn outsider(
        &self,
        rule: Within<'_>,
        members: impl IntoIterator<Item = MemberId>,
    ) -> Option<Outsider> {
        let (listed, claimed) = (self.listed.load(), self.claimed.load());
        members.into_iter().find_map(|MemberId { node, disk }| {
            let listed = listed.as_ref().and_then(|it| it.node(node));
            let claimed = claimed.get(&node).filter(|it| it.0 == disk);
            let mut regions = listed
                .map(|it| &it.region)
                .into_iter()
                .chain(claimed.map(|it| &it.1));
            let region = regions.find(|region| !rule.allows(region))?.clone();
            Some(Outsider { node, region })
        })
    }
}
