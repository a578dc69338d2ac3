//! `/healthz` and `/readyz`. Anybody may ask, so they name nothing of the cluster.

use bailiwick_cluster::attention::Condition;
use bailiwick_cluster::routing::topology::Topology;
use hyper::StatusCode;

use super::response::{self, HttpError, HttpResponse, HttpResult, TEXT};
use crate::node::Node;

/// Says that the process answers.
pub(super) fn alive() -> HttpResponse {
    response::ok(TEXT, "ok\n")
}

/// Says whether clients should be sent to this node.
pub(super) fn ready(node: &Node) -> HttpResult {
    let reason = if node.attention.has(Condition::Closing) {
        "ERR the node is shutting down"
    } else if node.attention.has(Condition::Loading) {
        "LOADING the node is loading its data, or waits for the other nodes of a new cluster"
    } else if node.topology().is_some_and(|all| !has_leaders(&all)) {
        "CLUSTERDOWN a group of this node has no leader within reach; see GROUP LIST and the log"
    } else {
        return Ok(alive());
    };
    Err(HttpError::fixed(StatusCode::SERVICE_UNAVAILABLE, reason))
}

/// Whether all groups of this node have a leader; for a node without groups, whether any has. The
/// loss of a distant region must not take all other nodes out of service.
fn has_leaders(topology: &Topology) -> bool {
    let is_led = |group| topology.working_leader(group).is_some();
    let groups = || topology.groups.values();
    let mut own = groups().filter(|group| group.members.contains(&topology.me));
    own.all(is_led) && groups().any(is_led)
}
