//! The reporter: tells the root group what the leaders of groups have to report.
//!
//! The root group records the members of all groups, so that all nodes can be told; if a group's
//! members have changed, its leader reports them. Failed reports are repeated in the next turn. The
//! reporter also drives the comparison of the cluster's file with the cluster's decisions
//! (`review`), and the end of an upgrade (`upgrade`).

mod review;

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use bailiwick_cluster::node_core::NodeCore;
use bailiwick_cluster::routing::internal_request;
use bailiwick_directory::directory::{ROOT_GROUP, View};
use bailiwick_group::group::Group;
use bailiwick_replication::GroupId;
use bailiwick_replication::consensus::Configuration;
use bailiwick_runtime::threads::spawn_early;
use parking_lot::{Condvar, Mutex};

use crate::upgrade::UpgradeWatch;
use review::Review;

/// Time between two turns.
const TICK: Duration = Duration::from_millis(200);

/// Signals the thread to end.
#[derive(Default)]
pub struct MembershipReporter {
    closed: Mutex<bool>,
    changed: Condvar,
}

impl MembershipReporter {
    /// Starts the thread. To be called once on a node of a cluster.
    pub fn start(self: &Arc<Self>, node: &Arc<NodeCore>) -> JoinHandle<()> {
        let (reporter, node) = (self.clone(), node.clone());
        spawn_early("reporter", move || reporter.run(&node))
    }

    /// Ends the thread.
    pub fn close(&self) {
        *self.closed.lock() = true;
        self.changed.notify_one();
    }

    fn run(&self, node: &NodeCore) {
        let mut review = Review::new();
        let mut upgrade = UpgradeWatch::default();
        loop {
            {
                let mut closed = self.closed.lock();
                if !*closed {
                    self.changed.wait_for(&mut closed, node.pace(TICK));
                }
                if *closed {
                    return;
                }
            }
            let group_replicas = node.group_replicas.all();
            let led = group_replicas
                .values()
                .filter(|group| group.standing().leads());
            for group in Vec::from_iter(led.cloned()) {
                report_members(node, &group);
            }
            drop(group_replicas);
            review.turn(node);
            upgrade.turn(node);
        }
    }
}

/// Reports a group's members to the root group, if the directory does not know them yet.
fn report_members(node: &NodeCore, group: &Group) {
    let (Some(cluster_node), Some(group_replica)) = (node.cluster_node(), group.group_replica())
    else {
        return;
    };
    // Asking the replica would cost a quiet group a turn.
    let number = u64::from(group.standing().configuration().0);
    if cluster_node
        .directory
        .view()
        .group(group.id())
        .is_some_and(|it| it.configuration >= number)
    {
        return;
    }
    let Some(present) = group_replica.configuration() else {
        return;
    };
    let Some(words) = report(&cluster_node.directory.view(), group.id(), &present) else {
        return;
    };
    let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
    if let Err(failure) = internal_request::run(node, ROOT_GROUP, &words) {
        tracing::debug!(group = group.name(), error = %failure, "cannot report members to the root group");
    }
}

/// The command that reports a group's members to the root group; `None` if the directory knows
/// them.
#[must_use]
pub fn report(view: &View, group: GroupId, present: &Configuration) -> Option<Vec<Vec<u8>>> {
    let known = view.group(group).map(|known| known.configuration);
    let number = u64::from(present.id.0);
    if number == 0 || known.is_some_and(|known| known >= number) {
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
