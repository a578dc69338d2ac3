//! The groups that this node cannot reach. Only members export the other figures of a group, so
//! these end with its last member.

use super::exposition::Exposition;
use crate::node::Node;

pub(super) fn write(node: &Node, out: &mut Exposition) {
    let Some(topology) = node.topology() else {
        return;
    };
    out.family(
        "bailiwick_group_unreachable",
        "1 for each group of the cluster whose majority this node cannot reach; absent for others.",
    );
    for group in topology.groups.values() {
        if !topology.reaches_majority(group) {
            out.sample(&[("group", &group.name)], 1.0);
        }
    }
}
