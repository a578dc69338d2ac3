//! Carries copies of damaged values between the members of a group.

use bailiwick_frame::Protocol;
use bailiwick_replication::GroupId;
use bailiwick_state_machine::state::tier::ValueName;
use std::sync::{Arc, Weak};

use crate::group_replicas::GroupReplicas;
use crate::node_core::NodeCore;
use crate::remote::{RemoteCalls, RemoteRequest};
use crate::routing::internal_request::{Reply, parse};

/// Lets the disk tier of a node ask other nodes.
pub fn attach(node: &NodeCore) {
    let (replicas, remote) = (Arc::downgrade(&node.group_replicas), node.remote.clone());
    node.group_replicas
        .tier()
        .repair_from(Box::new(move |id, name| ask(&replicas, &remote, id, name)));
}

/// This node's copy of a value. Blocks.
#[must_use]
pub fn copy(node: &NodeCore, group: GroupId, name: &ValueName) -> Option<Vec<u8>> {
    let group = node
        .group_replicas
        .get(group)
        .filter(|it| it.standing().serves())?;
    let encode = group.state_unless_held()?.copy_of(name)?;
    encode()
}

/// The caller may hold the lock of the group's state, or be its member.
fn ask(
    replicas: &Weak<GroupReplicas>,
    remote: &RemoteCalls,
    id: GroupId,
    name: &ValueName,
) -> Option<Vec<u8>> {
    let others = replicas.upgrade()?.get(id)?.linked_members();
    others.into_iter().find_map(|member| {
        let reply = remote.ask(
            member,
            RemoteRequest::Value(id, name.clone()),
            Protocol::Resp2,
        );
        match parse(&reply.ok()?) {
            Ok(Reply::Bulk(copy)) => copy,
            _ => None,
        }
    })
}
