//! The content of a node's status report. Fields may be added, but not changed or removed: the
//! console of another version reads them.

use std::sync::atomic::Ordering;

use bailiwick_cluster::group::{Group, MemberDescription, ROOT_GROUP};
use bailiwick_replication::link::LinkState;
use bailiwick_replication::{GroupId, NodeId};
use bailiwick_state_machine::state::State;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::node::{Node, system};

/// Maximum number of prefixes that reports cover.
const PREFIXES_MAX: usize = 1000;

/// Returns the id of this node; 1 without a cluster.
pub(crate) fn own_id(node: &Node) -> NodeId {
    node.settings.cluster().map_or(NodeId(1), |(_, id)| id)
}

/// Returns a prefix in a form that JSON can carry.
pub(crate) fn prefix_id(prefix: &[u8]) -> String {
    STANDARD.encode(prefix)
}

/// Returns the prefixes that reports cover, with their groups.
pub(crate) fn listed_prefixes(node: &Node) -> Vec<(Vec<u8>, GroupId)> {
    let Some(cluster_node) = node.core.cluster_node() else {
        return vec![(Vec::new(), ROOT_GROUP)];
    };
    let view = cluster_node.directory.view();
    let first = view.under(b"").take(PREFIXES_MAX);
    first
        .map(|(prefix, owner)| (prefix.to_vec(), owner.group))
        .collect()
}

/// Writes the report. Blocks.
pub(super) fn of(node: &Node) -> Value {
    let prefixes = listed_prefixes(node);
    let mut led: Vec<_> = node.core.group_replicas.all().values().cloned().collect();
    led.retain(|group| group.standing().leads());
    let groups: Value = led.iter().map(|it| of_group(node, it, &prefixes)).collect();
    let workers = node.workers();
    let commands = workers
        .iter()
        .map(|it| it.processed.load(Ordering::Relaxed));
    json!({
        "version": env!("CARGO_PKG_VERSION"),
        "uptime_ms": node.started.elapsed().as_millis() as u64,
        "resident_bytes": system::resident_bytes(),
        "clients": node.clients.len(),
        "commands": commands.sum::<u64>(),
        "round_trip_us": round_trips(node),
        "traffic": traffic(node, &prefixes),
        "groups": groups,
        "open": of_open_prefixes(node),
    })
}

/// Returns this node's copies of each open prefix.
fn of_open_prefixes(node: &Node) -> Value {
    let mut all = json!({});
    for (prefix, report) in node.core.open_prefixes.own_reports() {
        all[prefix_id(&prefix)] = json!({
            "keys": report.figure("keys"),
            "bytes": report.figure("memory_bytes"),
            "share_permille": report.figure("share_permille"),
        });
    }
    all
}

fn round_trips(node: &Node) -> Value {
    let mut all = json!({});
    for link in node.core.host().iter().flat_map(|host| host.link_status()) {
        if let Some(time) = link.round_trip.filter(|_| link.state == LinkState::Up) {
            all[link.node.to_string()] = (time.as_micros() as u64).into();
        }
    }
    all
}

fn traffic(node: &Node, prefixes: &[(Vec<u8>, GroupId)]) -> Value {
    let (counted, mut all) = (node.prefix_traffic(), json!({}));
    for (prefix, _) in prefixes {
        if let Some(traffic) = counted.get(prefix) {
            let bytes = traffic.bytes_in + traffic.bytes_out;
            all[prefix_id(prefix)] = json!({ "requests": traffic.requests, "bytes": bytes });
        }
    }
    all
}

fn of_group(node: &Node, group: &Group, prefixes: &[(Vec<u8>, GroupId)]) -> Value {
    let described = group.group_replica().and_then(|replica| replica.describe());
    let members = described.map_or_else(Vec::new, |described| described.members);
    let mut report = json!({
        "name": node.core.group_name(group.id()),
        "members": of_members(&members),
        "prefixes": {},
    });
    // The state is locked for one prefix at a time, since writes wait meanwhile.
    for (prefix, _) in prefixes {
        let Some(state) = group.glance() else {
            return report;
        };
        if let Some(facts) = of_prefix(node, &state, prefix) {
            report["prefixes"][prefix_id(prefix)] = facts;
        }
    }
    if let Some(state) = group.glance() {
        report["keys"] = state.keyspace.len().into();
        report["bytes"] = state.keyspace.memory_bytes().into();
    }
    report
}

fn of_members(members: &[MemberDescription]) -> Value {
    let decided = members.iter().map(|member| member.decided.0).max();
    let mut all = json!({});
    for member in members {
        all[member.node.to_string()] = json!({
            "lag": decided.unwrap_or(0).saturating_sub(member.applied.0),
            "catching_up": member.is_catching_up,
            "disk_full": member.is_full,
        });
    }
    all
}

/// Returns what a group knows of a prefix: as its owner, as the owner of its parent, or as the
/// destination of its move.
fn of_prefix(node: &Node, state: &State, prefix: &[u8]) -> Option<Value> {
    let domain = state.authority.domain(prefix)?;
    let mut facts = json!({});
    if domain.owned.is_some() {
        facts["keys"] = state.keyspace.partition_len(prefix).into();
        facts["bytes"] = state.keyspace.partition_bytes(prefix).into();
    }
    if let Some(moving) = domain.delegated.and_then(|delegated| delegated.moving) {
        facts["moving_to"] = node.core.group_name(moving.to).into();
    }
    if let Some(staged) = domain.arriving.and_then(|arriving| arriving.staged) {
        facts["arrived_keys"] = staged.count.into();
    }
    Some(facts)
}
