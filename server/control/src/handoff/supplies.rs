//! [`Supplies`]: the groups that the root group's leader has yet to give its function libraries,
//! its number of databases and the latest `SCRIPT FLUSH`.
//!
//! Nothing of this is in a log. A new leader compares once with every group.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bailiwick_cluster::node_core::NodeCore;
use bailiwick_cluster::routing::{libraries, script_generations};
use bailiwick_frame::ErrorCode;
use bailiwick_group::group::{Group, ROOT_GROUP};
use bailiwick_replication::{Feature, GroupId};
use parking_lot::Mutex;

use super::End;
use crate::databases;

/// Time after which a group is compared again, where links stand anyway. A client's node may have
/// failed while it copied a change that was taken back before the leader looked.
const RECHECK: Duration = Duration::from_secs(60);
/// Number of groups for which that time holds; it grows with more, since a comparison may wake a group.
const RECHECKED_GROUPS: usize = 20;

/// What a comparison holds for.
#[derive(Clone, Copy, PartialEq, Eq)]
struct SupplyVersion {
    leadership: u64,
    /// The digest of the libraries; `None` while a followed master sends them to all groups.
    libraries: Option<u64>,
    databases: usize,
    script_generation: u64,
    /// The configuration of the supplied group.
    configuration: u32,
}

/// The groups that were found to have the libraries, and when.
#[derive(Default)]
pub(super) struct Supplies(Mutex<BTreeMap<GroupId, (SupplyVersion, Instant)>>);

impl Supplies {
    /// The groups that may have other libraries than `root`, which this node leads.
    pub(super) fn due(&self, node: &NodeCore, root: &Group) -> Vec<GroupId> {
        let mut versions = versions(root);
        let is_mesh = node.host().is_some_and(|host| host.links().is_mesh());
        let recheck = RECHECK * versions.len().div_ceil(RECHECKED_GROUPS) as u32;
        let mut supplied = self.0.lock();
        supplied.retain(|group, (version, at)| {
            versions.get(group) == Some(version) && !(is_mesh && at.elapsed() > recheck)
        });
        versions.retain(|group, _| !supplied.contains_key(group));
        // Earlier builds send each change to all groups themselves.
        let has_earlier = || node.host().is_none() || !node.has(Feature::ROOT_SCRIPTS);
        if versions.is_empty() || has_earlier() {
            return Vec::new();
        }
        versions.into_keys().collect()
    }

    /// Runs the job for one group.
    pub(super) fn supply(&self, node: &NodeCore, group: GroupId) -> End {
        let root = node.group_replicas.get(ROOT_GROUP);
        let Some(version) = root.and_then(|root| versions(&root).remove(&group)) else {
            return End::Done;
        };
        let root = (ROOT_GROUP, version.script_generation);
        if let Err(failure) = databases::align(node, group, version.databases)
            .and_then(|()| script_generations::align(node, root, group))
        {
            return End::Failed(failure.to_string());
        }
        if version.libraries.is_some()
            && let Err(failure) = libraries::copy_to(node, group)
        {
            if failure.code() == ErrorCode::Generic {
                let group = node.group_name(group);
                tracing::warn!(group, %failure, "a group does not accept the cluster's functions");
            }
            return End::Failed(failure.to_string());
        }
        self.0.lock().insert(group, (version, Instant::now()));
        End::Done
    }
}

fn versions(root: &Group) -> BTreeMap<GroupId, SupplyVersion> {
    let (leadership, state) = (root.standing().leadership().unwrap_or(0), root.state());
    let libraries = (!state.upstream.is_following()).then(|| state.scripts.libraries_digest());
    let databases = state.keyspace.databases();
    let script_generation = state.scripts.generation();
    let version = |configuration| SupplyVersion {
        leadership,
        libraries,
        databases,
        script_generation,
        configuration,
    };
    let others = state.authority.groups().filter(|(id, _)| *id != ROOT_GROUP);
    others
        .map(|(id, record)| (id, version(record.configuration)))
        .collect()
}
