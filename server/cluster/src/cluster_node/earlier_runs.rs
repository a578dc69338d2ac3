//! Finds nodes that are ignored because an earlier run of theirs had a higher incarnation, see
//! `group::host::incarnation`.
//!
//! A node finds that out itself from gossip and from its own groups. Groups that it only sends
//! requests to may be the last to remember, so their members tell it. The message is the highest
//! known incarnation as a little-endian u64, and goes to nodes of level 7 and above.

use bailiwick_group::group::Host;
use bailiwick_group::group_replicas::GroupReplicas;
use bailiwick_group::service::Service;
use bailiwick_replication::{Feature, NodeId};
use bailiwick_state_machine::state::{Origins, PROXIED};

use super::ClusterMembers;

/// Compares the incarnations of this node and of the linked ones with what is known of them here.
pub(super) fn check(host: &Host, members: &ClusterMembers, group_replicas: &GroupReplicas) {
    let linked = host.all_linked();
    let mut nodes: Vec<_> = linked.iter().map(|hello| (hello.node, 0)).collect();
    nodes.push((host.me().node, 0));
    for group in group_replicas.all().values() {
        if let Some(state) = group.state_unless_held() {
            for (node, known) in &mut nodes {
                *known = highest_of(&state.origins, *node).max(*known);
            }
        }
    }
    for (hello, (_, known)) in linked.iter().zip(&nodes) {
        if *known > hello.incarnation && hello.level.has(Feature::INCARNATION_NOTICES) {
            let frame = Service::Incarnation.frame(known.to_le_bytes().to_vec().into());
            host.links().send(hello.node, frame);
        }
    }
    let in_groups = nodes.last().map(|(_, known)| *known);
    let in_groups = in_groups.filter(|known| *known > host.incarnation());
    if let Some(earlier) = in_groups.max(members.earlier_run()).max(host.refused_for()) {
        host.outlive(earlier);
    }
}

/// Handles a message of another node.
pub(super) fn receive(host: &Host, payload: &[u8]) {
    // It may have been meant for the run before this one, and name this one.
    if let Ok(known) = payload.try_into().map(u64::from_le_bytes)
        && known > host.incarnation()
    {
        host.outlive(known);
    }
}

fn highest_of(origins: &Origins, node: NodeId) -> u64 {
    let node = node.0 as u32;
    let proxied = origins.incarnation_of(node | PROXIED);
    origins.incarnation_of(node).max(proxied)
}
