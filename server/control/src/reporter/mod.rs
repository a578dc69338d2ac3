//! The reporter: tells the root group what the leaders of groups have to report.
//!
//! The root group records the members of all groups, so that all nodes can be told; if a group's
//! members have changed, its leader reports them. Failed reports are repeated in the next turn. The
//! reporter also drives the comparison of the cluster's file with the cluster's decisions
//! (`review`), and the end of an upgrade (`upgrade`).

mod review;

use std::sync::Arc;
use std::time::Duration;

use bailiwick_cluster::node_core::NodeCore;
use bailiwick_cluster::routing::internal_request;
use bailiwick_directory::directory::{ROOT_GROUP, View};
use bailiwick_group::group::Group;
use bailiwick_replication::GroupId;
use bailiwick_replication::consensus::Configuration;
use bailiwick_runtime::threads::JoinHandle;
use bailiwick_runtime::{Task, Wait};

use crate::upgrade::UpgradeWatch;
use review::Review;

/// Time between two turns.
const TICK: Duration = Duration::from_millis(200);

/// Starts the thread. To be called once on a node of a cluster.
pub fn start(node: &Arc<NodeCore>) -> JoinHandle<()> {
    let (node, mut review, mut upgrade) = (node.clone(), Review::new(), UpgradeWatch::default());
    Task::new("reporter").spawn_early(Wait::unlimited(), move || {
        let mut led = Vec::from_iter(node.group_replicas.all().values().cloned());
        led.retain(|group| group.standing().leads());
        let mut outcome = Ok(node.pace(TICK));
        for group in led {
            outcome = report_members(&node, &group).and(outcome);
        }
        review.turn(&node);
        upgrade.turn(&node);
        outcome
    })
}

/// Reports a group's members to the root group, if the directory does not know them yet.
fn report_members(node: &NodeCore, group: &Group) -> Result<(), String> {
    let (Some(cluster_node), Some(group_replica)) = (node.cluster_node(), group.group_replica())
    else {
        return Ok(());
    };
    // Asking the replica would cost a quiet group a turn.
    let number = u64::from(group.standing().configuration().0);
    if cluster_node
        .directory
        .view()
        .group(group.id())
        .is_some_and(|it| it.configuration >= number)
    {
        return Ok(());
    }
    let Some(present) = group_replica.configuration() else {
        return Ok(());
    };
    let Some(words) = report(&cluster_node.directory.view(), group.id(), &present) else {
        return Ok(());
    };
    let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
    internal_request::run(node, ROOT_GROUP, &words)
        .map(drop)
        .map_err(|failure| {
            format!(
                "the root group has not recorded the members of group {}: {failure}",
                group.name()
            )
        })
}

/// The command that reports a group's members to the root group; `None` if the directory knows
/// them.
#[must_use]
pub fn report(view: &View, group: GroupId, present: &Configuration) -> Option<Vec<Vec<u8>>> {
    let known = view.group(group).map(|known| known.configuration);
    let number = u64::from(present.id.0);
    // A dropped group has no members, and is in no view.
    if number == 0 || present.members.is_empty() || known.is_some_and(|known| known >= number) {
        return None;
    }
    let mut words = vec![
        "_MEMBERS".to_owned(),
        group.0.to_string(),
        number.to_string(),
    ];
    let members = present.members.iter();
    words.extend(members.map(|member| format!("{}:{}", member.node.0, member.disk)));
    Some(words.into_iter().map(String::into_bytes).collect())
}
