//! Raises the number of databases, which each group keeps in its state.
//!
//! The root group comes last, and then publishes the number in the directory, from which nodes and new
//! groups take it. Its leader also passes it on to groups that were unreachable (`handoff::supplies`),
//! and so does each group's own leader.
//!
//! **Invariant: the number never falls, and no key changes its database while groups differ in it.** A
//! group that is behind adds a database when an entry names it, and refuses moves that use other
//! numbers than its own.

use bailiwick_cluster::node_core::NodeCore;
use bailiwick_cluster::routing::internal_request::{self, Failure, Reply, SentRequest};
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_replication::{Feature, GroupId};
use bailiwick_state_machine::commands::FINISH_UPGRADE;

/// The number of databases that clients of this node can select; 0 if it is not known yet.
#[must_use]
pub fn in_force(node: &NodeCore) -> usize {
    let own = node.group().and_then(|group| group.databases());
    own.unwrap_or(0).max(node.published_databases())
}

/// Raises the number in all groups. Blocks.
///
/// # Errors
/// An upgrade is not finished, or the root group does not take the number.
pub fn raise(node: &NodeCore, databases: usize) -> Result<(), Failure> {
    if !node.has(Feature::GROWING_DATABASES) {
        return Err(Failure::Refused(format!(
            "ERR adding databases needs level 8; {FINISH_UPGRADE}"
        )));
    }
    let mut others = node.known_groups();
    others.retain(|it| *it != ROOT_GROUP && !node.seems_lost(*it));
    let sent = others.into_iter().map(|it| (it, send(node, it, databases)));
    for (group, sent) in Vec::from_iter(sent) {
        if let Err(failure) = sent.wait() {
            let group = node.group_name(group);
            tracing::warn!(group, %failure, "a group gets the new number of databases later");
        }
    }
    send(node, ROOT_GROUP, databases).wait()?;
    if let Some(group) = node.group() {
        group.refresh_databases();
    }
    Ok(())
}

/// Raises the number in one group, if it is lower there. Blocks.
pub(crate) fn align(node: &NodeCore, group: GroupId, databases: usize) -> Result<(), Failure> {
    if !node.has(Feature::GROWING_DATABASES) {
        return Ok(());
    }
    match internal_request::run(node, group, &[b"_DATABASES"])? {
        Reply::Integer(present) if present >= databases as i64 => Ok(()),
        _ => send(node, group, databases).wait().map(drop),
    }
}

fn send(node: &NodeCore, group: GroupId, databases: usize) -> SentRequest {
    internal_request::send(
        node,
        group,
        &[b"_RAISEDATABASES", databases.to_string().as_bytes()],
    )
}
