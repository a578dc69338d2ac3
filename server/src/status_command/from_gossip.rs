//! The status from a node of version 0.1.0, which lacks `CLUSTER STATUS`. Its gossip tells which
//! nodes are alive and lead, but nothing of their memory and disks.

use std::collections::BTreeMap;

use bailiwick_frame::KnownError;
use bailiwick_frame::reply::Resp2Frame;
use bailiwick_services::node_client::{NodeClient, NodeError};

use crate::status::problems::{self, Severity};
use crate::status::report::PREFIXES_MAX;
use crate::status::snapshot::{self, ClusterStatus, GroupStatus, NodeStatus, PrefixStatus};

const GAP: &str = "The node that was asked runs version 0.1.0, so versions, memory, disks, sizes, \
                   rules and open prefixes are unknown. An upgraded node reports them.";

/// Puts the status together from the commands that such a node has.
pub(super) fn ask(node: &mut NodeClient, address: &str) -> Result<ClusterStatus, NodeError> {
    // Redis lacks this command, and is thereby told from a node.
    let own_groups = call(node, "GROUP LIST")?;
    let mut status = match call(node, "CLUSTER MEMBERS") {
        Ok(members) => of_cluster(elements(&members), &text(&call(node, "INFO")?)),
        Err(NodeError::Refused { reply, .. }) if KnownError::ClusterDisabled.matches(&reply) => {
            let group = elements(&own_groups).first();
            let name = group.map_or_else(String::new, |group| text(field(group, "group")));
            snapshot::alone(Some(address.to_owned()), name, true)
        }
        Err(error) => return Err(error),
    };
    let prefixes = call(node, "PREFIX LIST")?;
    let is_strong = |entry: &&Resp2Frame| text(field(entry, "kind")) != "open";
    let strong = elements(&prefixes).iter().filter(is_strong);
    let prefix = |entry| {
        let group = text(field(entry, "group"));
        PrefixStatus::new(bytes(field(entry, "prefix")), group, None)
    };
    status.prefix_count = elements(&prefixes).len();
    status.prefixes = strong.take(PREFIXES_MAX).map(prefix).collect();
    problems::judge(&mut status, vec![Severity::Notice.says(GAP.to_owned())]);
    Ok(status)
}

fn of_cluster(members: &[Resp2Frame], info: &str) -> ClusterStatus {
    let in_info = |name| info.lines().find_map(|line| line.strip_prefix(name));
    let mut status = ClusterStatus {
        cluster: Some(in_info("cluster_name:").unwrap_or("Cluster").to_owned()),
        node: in_info("node_id:").map_or(0, |id| id.parse().unwrap_or(0)),
        ..ClusterStatus::default()
    };
    let mut groups = BTreeMap::<String, GroupStatus>::new();
    for member in members {
        let id = match field(member, "node") {
            Resp2Frame::Integer(id) => id.cast_unsigned(),
            _ => continue,
        };
        let connected = text(field(member, "state")) == "alive";
        let known = |name| Some(text(field(member, name))).filter(|it| !it.is_empty());
        status.nodes.push(NodeStatus {
            id,
            region: known("region").unwrap_or_else(|| "?".to_owned()),
            address: known("client"),
            connected,
            ..NodeStatus::default()
        });
        for role in ["leads", "follows"] {
            for name in elements(field(member, role)).iter().map(text) {
                let group = groups.entry(name.clone()).or_default();
                group.name = name;
                group.members.push(id);
                group.leader = group
                    .leader
                    .or((role == "leads" && connected).then_some(id));
            }
        }
    }
    for mut group in groups.into_values() {
        group.leader = group.leader.filter(|_| status.has_majority(&group));
        status.groups.push(group);
    }
    status
}

fn call(node: &mut NodeClient, line: &str) -> Result<Resp2Frame, NodeError> {
    let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
    match node.call(&words)? {
        Resp2Frame::Error(reply) => Err(node.refused(line, reply)),
        reply => Ok(reply),
    }
}

fn elements(reply: &Resp2Frame) -> &[Resp2Frame] {
    match reply {
        Resp2Frame::Array(elements) => elements,
        _ => &[],
    }
}

fn field<'r>(map: &'r Resp2Frame, name: &str) -> &'r Resp2Frame {
    let mut pairs = elements(map).as_chunks::<2>().0.iter();
    let found = pairs.find(|pair| bytes(&pair[0]) == name.as_bytes());
    found.map_or(&Resp2Frame::Null, |pair| &pair[1])
}

fn bytes(reply: &Resp2Frame) -> &[u8] {
    match reply {
        Resp2Frame::BulkString(bytes) => bytes,
        _ => &[],
    }
}

fn text(reply: &Resp2Frame) -> String {
    String::from_utf8_lossy(bytes(reply)).into_owned()
}
