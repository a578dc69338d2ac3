//! GROUP: the members of groups and their progress, and orders to change them.
//!
//! Any node answers: what only a member can do is passed on to one. A change may take as long as a
//! joining node needs to catch up; meanwhile the client waits on a thread that may block.

pub(super) mod builds;
pub(super) mod change;
pub(super) mod drop;
pub(super) mod info;
pub(super) mod list;
pub(super) mod overview;
pub(super) mod recover;
pub(super) mod rule;

use std::sync::Arc;

use bailiwick_directory::cluster_file::DEFAULT_GROUP;
use bailiwick_group::group::{Group, GroupReplica, ROOT_GROUP};
use bailiwick_keyspace::parse_canonical_int;
use bailiwick_replication::{GroupId, NodeId};
use bailiwick_state_machine::commands::CommandError;

use super::SHOWN_MAX_BYTES;
use crate::node::Node;

pub(super) const NO_CLUSTER: CommandError = CommandError::text(
    "ERR this node runs without a cluster, so its group has no other members; start nodes with \
     --join or with --cluster and --node to replicate",
);

/// A group that a command names.
pub(super) struct NamedGroup {
    id: GroupId,
    name: String,
    /// This node's replica, which it may have without being a member.
    local: Option<Arc<Group>>,
}

impl NamedGroup {
    /// Finds a group among this node's replicas, or in the directory.
    fn find(node: &Node, name: &[u8]) -> Result<Self, CommandError> {
        let core = &node.core;
        let name_of = |group: &Arc<Group>| {
            let group_replica = group.group_replica();
            group_replica.map_or(DEFAULT_GROUP.to_owned(), GroupReplica::group_name)
        };
        let own = || {
            let group_replicas = core.group_replicas.all();
            let mut groups = group_replicas.values();
            Some(groups.find(|group| name_of(group).as_bytes() == name)?.id())
        };
        let published = || {
            let view = core.cluster_node()?.directory.view();
            Some(view.group_named(std::str::from_utf8(name).ok()?)?.id)
        };
        let root = (name == core.root_name().as_bytes()).then_some(ROOT_GROUP);
        let shown = String::from_utf8_lossy(&name[..name.len().min(SHOWN_MAX_BYTES)]);
        let id = root.or_else(published).or_else(own).ok_or_else(|| {
            let advice = match core.place() {
                Some(_) => "see GROUP LIST",
                None => "this node has root",
            };
            CommandError::composed(format!("ERR unknown group '{shown}'; {advice}"))
        })?;
        Ok(Self {
            id,
            name: shown.into_owned(),
            local: core.group_replicas.get(id),
        })
    }

    /// This node's replica, if the node is a member.
    fn as_member(&self) -> Option<&Arc<Group>> {
        self.local.as_ref().filter(|it| it.standing().takes_part())
    }

    /// The error for a request that no member has answered.
    fn unanswered(&self, node: &Node) -> CommandError {
        let Some(cluster_node) = node.core.cluster_node() else {
            return CommandError::Loading;
        };
        let mut members = cluster_node.members_to_ask(self.id);
        members.sort_unstable();
        CommandError::composed(format!(
            "ERR Node {} is not a member of group '{}' and could not pass the order on; give it to \
             one of the members {}",
            cluster_node.host().me().node,
            self.name,
            recover::list(&members)
        ))
    }
}

pub(super) fn node_id(text: &[u8]) -> Result<NodeId, CommandError> {
    let number = parse_canonical_int(text).and_then(|number| u64::try_from(number).ok());
    number.map(NodeId).ok_or(CommandError::text(
        "ERR a node is named by its id, the number that it has in the cluster file",
    ))
}

/// Converts an id for a reply; ids in a cluster's file have at most 32 bits.
fn number(node: NodeId) -> i64 {
    i64::try_from(node.0).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_named_by_a_number() {
        assert_eq!(node_id(b"3"), Ok(NodeId(3)));
        for text in ["", "-1", "03", "three", "99999999999999999999"] {
            assert!(node_id(text.as_bytes()).is_err(), "{text}");
        }
    }
}
