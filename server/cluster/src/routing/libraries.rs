//! Gives groups the function libraries of the root group.
//!
//! `FUNCTION LOAD` and its kind change the root group, which puts them in order. **Invariant: every
//! other group that can be reached comes to have the same libraries.** Three parties see to that,
//! all with [`copy_to`]: the client's node before it replies, a group before it hands over a prefix,
//! and the root group's leader for groups that are new or were away.
//!
//! They may do so at the same time, and one may be slow. So a copy replaces only the libraries that
//! were seen before the root group was read, and is checked afterwards.

use std::collections::BTreeSet;
use std::time::Duration;

use bailiwick_replication::link::LinkState;
use bailiwick_replication::{GroupId, Level, NodeId};
use bailiwick_state_machine::commands::digest_of_dump;

use super::internal_request::{self, Failure, Reply, SentRequest};
use crate::group::ROOT_GROUP;
use crate::node_core::NodeCore;

/// Maximum number of comparisons; more than two are needed only while libraries keep changing.
const ROUNDS_MAX: usize = 8;

/// Makes the libraries of these groups equal to the root group's, in all at once. Blocks.
///
/// # Errors
/// The first reason why that is not known of one of them. The others are served all the same.
pub fn copy_to(node: &NodeCore, groups: impl IntoIterator<Item = GroupId>) -> Result<(), Failure> {
    let mut groups: Vec<_> = groups.into_iter().filter(|it| *it != ROOT_GROUP).collect();
    let mut outcome = Ok(());
    for _ in 0..ROUNDS_MAX {
        let asked: Vec<_> = groups
            .drain(..)
            .map(|it| (it, ask_for_dump(node, it)))
            .collect();
        let mut seen = Vec::new();
        for (group, sent) in asked {
            match dump_in(sent) {
                Ok(dump) => seen.push((group, digest_of_dump(&dump))),
                Err(failure) => outcome = outcome.and(Err(failure)),
            }
        }
        if seen.is_empty() {
            return outcome;
        }
        let dump = dump_in(ask_for_dump(node, ROOT_GROUP))?;
        let wanted = digest_of_dump(&dump);
        seen.retain(|(_, digest)| *digest != wanted);
        let sent = seen
            .iter()
            .map(|(group, digest)| (*group, replace(node, *group, digest, &dump)));
        for (group, sent) in Vec::from_iter(sent) {
            let answer = sent
                .wait()
                .or_else(|failure| match failure.is_unsupported() {
                    true => restore(node, group, &dump).wait(),
                    false => Err(failure),
                });
            match answer {
                Ok(_) => groups.push(group),
                Err(failure) => outcome = outcome.and(Err(failure)),
            }
        }
    }
    Err(Failure::Refused(
        "TRYAGAIN the libraries keep changing".to_owned(),
    ))
}

fn ask_for_dump(node: &NodeCore, group: GroupId) -> SentRequest {
    internal_request::send(node, group, &[b"FUNCTION", b"DUMP"])
}

fn dump_in(sent: SentRequest) -> Result<Vec<u8>, Failure> {
    match sent.wait()? {
        Reply::Bulk(Some(dump)) => Ok(dump),
        _ => Err(Failure::Refused(
            "ERR unexpected reply from a group".to_owned(),
        )),
    }
}

fn replace(node: &NodeCore, group: GroupId, seen: &[u8], dump: &[u8]) -> SentRequest {
    // A member's request shares its fate with those of clients, so it must not be refused.
    let replica = node.group_replicas.get(group);
    if replica.is_some_and(|it| it.standing().serves() && it.state().level < Level::V7) {
        return restore(node, group, dump);
    }
    internal_request::send(node, group, &[b"_SETLIBRARIES", seen, dump, b"FLUSH"])
}

/// The way for a group whose log cannot take a comparison yet.
fn restore(node: &NodeCore, group: GroupId, dump: &[u8]) -> SentRequest {
    internal_request::send(node, group, &[b"FUNCTION", b"RESTORE", dump, b"FLUSH"])
}

impl NodeCore {
    /// All groups that this node knows, whether they own a prefix or not.
    #[must_use]
    pub fn known_groups(&self) -> BTreeSet<GroupId> {
        let view = self.cluster_node().map(|it| it.directory.snapshot());
        let known = view.iter().flat_map(|view| view.groups().map(|it| it.id));
        known.chain([ROOT_GROUP]).collect()
    }

    /// The round trip to the nearest majority of a group; `None` if there are no links to one.
    #[must_use]
    pub fn round_trip(&self, group: GroupId) -> Option<Duration> {
        let cluster_node = self.cluster_node()?;
        let (host, view) = (cluster_node.host(), cluster_node.directory.snapshot());
        let to_node = |node: NodeId| match node == host.me().node {
            true => Some(Duration::ZERO),
            false => {
                let link = host.links().status_of(node)?;
                (link.state == LinkState::Up).then(|| link.round_trip.unwrap_or_default())
            }
        };
        let members = &view.group(group)?.members;
        let mut times: Vec<_> = members.iter().filter_map(|it| to_node(it.node)).collect();
        times.sort_unstable();
        times.get(members.len() / 2).copied()
    }

    /// Whether a request for this group would most likely wait in vain. Where links are opened on
    /// demand, only asking can tell.
    #[must_use]
    pub fn seems_lost(&self, group: GroupId) -> bool {
        self.host().is_some_and(|host| host.links().is_mesh()) && self.round_trip(group).is_none()
    }
}
