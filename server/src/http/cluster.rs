//! `/v1/cluster`: what the console shows. It never waits for a group, so it still answers when
//! regions are lost.

use std::collections::BTreeMap;

use bailiwick_cluster::cluster_file::{Cluster, NodeEntry, Port};
use bailiwick_cluster::open::OpenSettings;
use bailiwick_cluster::routing::topology::{GroupInfo, Topology};
use bailiwick_replication::{GroupId, NodeId};
use bailiwick_state_machine::acl::User;
use bailiwick_state_machine::authority::OpenStage;
use serde_json::{Value, json};

use super::auth::check_permission;
use super::peer::HttpPeer;
use super::request::HttpRequest;
use super::response::{self, HttpResult, JSON, check_method};
use crate::node::Node;
use crate::status::{listed_prefixes, own_id, prefix_id};

/// The commands that show the same, and that a user must therefore be allowed.
const COMMANDS: [&str; 4] = ["INFO", "CLUSTER MEMBERS", "GROUP INFO", "PREFIX LIST"];

/// Describes nodes, groups and prefixes.
pub(super) async fn respond(peer: &HttpPeer, user: &User, request: &HttpRequest) -> HttpResult {
    check_method(request.method(), "GET, HEAD")?;
    COMMANDS
        .iter()
        .try_for_each(|line| check_permission(user, line))?;
    let (node, reports) = (peer.node(), peer.status.collect().await);
    let mut body = match node.settings.cluster().zip(node.topology()) {
        Some(((cluster, _), topology)) => of_cluster(&cluster, &topology, &reports),
        None => of_single_node(node, &reports),
    };
    let prefix = |(prefix, group): &(Vec<u8>, GroupId)| {
        let mut entry = json!({ "id": prefix_id(prefix), "group": node.core.group_name(*group) });
        if let Some(open) = of_open_prefix(node, prefix) {
            entry["open"] = open;
        }
        entry
    };
    let cluster_node = node.core.cluster_node();
    let count = cluster_node.map_or(1, |it| it.directory.view().prefix_count());
    body["node"] = own_id(node).0.into();
    body["prefix_count"] = count.into();
    body["prefixes"] = listed_prefixes(node).iter().map(prefix).collect();
    Ok(response::ok(JSON, body.to_string()))
}

/// Describes the settings of a prefix that is open, or is being opened.
fn of_open_prefix(node: &Node, prefix: &[u8]) -> Option<Value> {
    let view = node.core.cluster_node()?.directory.view();
    let record = view.open().record(prefix)?;
    let stage = match record.stage {
        OpenStage::Closed => return None,
        OpenStage::Open => "open",
        OpenStage::Filling | OpenStage::Frozen => "opening",
        OpenStage::Draining | OpenStage::Sealed => "closing",
    };
    let settings = OpenSettings::of(record)?;
    let nodes = settings.nodes.iter().filter(|node| node.weight > 0);
    Some(json!({
        "stage": stage,
        "nodes": nodes.map(|node| node.id.0).collect::<Value>(),
        "copies": settings.copies,
        "read": settings.read,
        "write": settings.write,
    }))
}

fn of_cluster(cluster: &Cluster, topology: &Topology, reports: &BTreeMap<NodeId, Value>) -> Value {
    let node = |entry: &NodeEntry| {
        let known = topology.nodes.get(&entry.id);
        json!({
            "id": entry.id.0,
            "region": entry.region,
            "address": entry.client.to_string(),
            "connected": known.is_some_and(|known| known.is_connected),
            "report": reports.get(&entry.id),
        })
    };
    let group = |group: &GroupInfo| {
        json!({
            "name": group.name,
            "members": group.members.iter().map(|id| id.0).collect::<Value>(),
            "leader": topology.working_leader(group).map(|id| id.0),
        })
    };
    json!({
        "cluster": cluster.name,
        "nodes": cluster.nodes.iter().map(node).collect::<Value>(),
        "groups": topology.groups.values().map(group).collect::<Value>(),
    })
}

fn of_single_node(node: &Node, reports: &BTreeMap<NodeId, Value>) -> Value {
    let id = own_id(node);
    let mut addresses = node
        .addresses(Port::Plain)
        .iter()
        .chain(node.addresses(Port::Tls));
    json!({
        "cluster": null,
        "nodes": [{
            "id": id.0,
            "region": "local",
            "address": addresses.next().map(ToString::to_string),
            "connected": true,
            "report": reports.get(&id),
        }],
        "groups": [{
            "name": node.core.root_name(),
            "members": [id.0],
            "leader": node.core.group().map(|_| id.0),
        }],
    })
}
