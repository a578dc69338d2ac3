//! Asks the members of a destination whether the keys of a move fit. These functions block.
//!
//! An order is checked so that it can be refused. The source checks the disks again before each
//! attempt: they may have filled since, and the size of a new prefix is known only then.

use std::collections::BTreeSet;

use bailiwick_authority::authority::Status;
use bailiwick_cluster::cluster_node::ClusterNode;
use bailiwick_cluster::node_core::NodeCore;
use bailiwick_cluster::remote::RemoteRequest;
use bailiwick_cluster::routing::internal_request::{self, Reply};
use bailiwick_directory::directory::membership::Liveness;
use bailiwick_frame::Protocol;
use bailiwick_replication::{GroupId, NodeId};
use bailiwick_runtime::threads;
use bailiwick_state_machine::commands::{CommandError, Outcome};

use super::order::{cluster_node, parent_owner};

/// What has to have room.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RoomScope {
    Disks,
    DisksAndMemory,
}

/// Refuses to move a prefix to a group, or with `None` to its parent's, if it would fill the disks
/// there. The ranges of a spread prefix do not count.
///
/// # Errors
/// A member has no room.
pub fn check_prefix(node: &NodeCore, prefix: &[u8], to: Option<GroupId>) -> Outcome {
    let view = cluster_node(node)?.directory.snapshot();
    let to = to.unwrap_or_else(|| parent_owner(&view, prefix));
    let from = view.owner_of_prefix(prefix).map(|owner| owner.group);
    check_above(node, prefix, (from, to), 0)
}

/// The same for a child with this home. Small ones move by the thousand, and are left to their source.
///
/// # Errors
/// A member has no room.
pub fn check_child(node: &NodeCore, child: &[u8], home: Option<GroupId>, to: GroupId) -> Outcome {
    check_above(
        node,
        child,
        (home, to),
        super::source::SMALL_CHILD_BYTES as u64,
    )
}

fn check_above(
    node: &NodeCore,
    prefix: &[u8],
    (from, to): (Option<GroupId>, GroupId),
    least_bytes: u64,
) -> Outcome {
    // The order itself finds what is wrong with an unknown prefix or a lost group.
    let Some(from) = from.filter(|from| *from != to && !node.seems_lost(*from)) else {
        return Ok(());
    };
    let status = match internal_request::run(node, from, &[b"_STATUS", prefix]) {
        Ok(Reply::Bulk(Some(text))) => Status::parse(&String::from_utf8_lossy(&text)),
        _ => None,
    };
    let bytes = status
        .filter(|it| it.keys > 0 && it.bytes > least_bytes)
        .map_or(0, |it| it.bytes);
    check(node, &[(from, bytes)], to, RoomScope::Disks)
}

/// Refuses to bring so many bytes from each source to a group one of whose members has no room: it
/// would make all its groups refuse writes. Who does not answer is left to the move to find.
///
/// A member that has the keys already needs no memory for them, but has to log them again. Its disk
/// counts only if the group cannot do without it, so that a full node can be relieved.
pub(super) fn check(
    node: &NodeCore,
    sources: &[(GroupId, u64)],
    to: GroupId,
    scope: RoomScope,
) -> Outcome {
    let disk_bytes: u64 = sources.iter().map(|(_, bytes)| bytes).sum();
    if disk_bytes == 0 {
        return Ok(());
    }
    let cluster_node = cluster_node(node)?;
    let view = cluster_node.directory.snapshot();
    let members = |group| {
        let members = view.group(group).into_iter().flat_map(|it| &it.members);
        BTreeSet::from_iter(members.map(|member| member.node))
    };
    let receivers = members(to);
    let mut dispensable = receivers.len().saturating_sub(1) / 2;
    let new_bytes = |receiver: NodeId| -> u64 {
        let new = sources
            .iter()
            .filter(|(from, _)| !members(*from).contains(&receiver));
        new.map(|(_, bytes)| bytes).sum()
    };
    let refusal_of = |receiver| {
        let request = RemoteRequest::Room {
            memory_bytes: match scope {
                RoomScope::Disks => 0,
                RoomScope::DisksAndMemory => new_bytes(receiver),
            },
            disk_bytes,
        };
        let reply = node.remote.ask(receiver, request, Protocol::Resp2);
        internal_request::parse(&reply.ok()?).err()
    };
    let asked = Vec::from_iter(
        receivers
            .into_iter()
            .filter(|it| !is_silent(cluster_node, *it)),
    );
    // All are asked concurrently, so that a distant group costs one round trip.
    let refusals = std::thread::scope(|threads| {
        let calls = Vec::from_iter(asked.iter().map(|receiver| {
            threads::spawn_scoped(threads, "room", || refusal_of(*receiver)).map_err(|_| *receiver)
        }));
        Vec::from_iter(calls.into_iter().map(|call| match call {
            Ok(thread) => thread.join().expect("a remote call does not panic"),
            Err(receiver) => refusal_of(receiver),
        }))
    });
    for (receiver, refusal) in asked.into_iter().zip(refusals) {
        if let Some(refusal) = refusal {
            if new_bytes(receiver) > 0 || dispensable == 0 {
                return Err(CommandError::composed(refusal.to_string()));
            }
            dispensable -= 1;
        }
    }
    Ok(())
}

/// In a large cluster, each question to such a node would wait for a link.
fn is_silent(cluster_node: &ClusterNode, id: NodeId) -> bool {
    let host = cluster_node.host();
    id != host.me().node && host.linked(id).is_none() && {
        let heard = cluster_node.cluster_members.members();
        (heard.iter()).any(|it| it.node == id && it.liveness != Liveness::Alive)
    }
}
