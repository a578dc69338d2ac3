//! The services of a node that move prefixes and reach other groups.
//!
//! These are the real parts, which run in turns of their own (`cluster_node`, `drivers`).

use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::Arc;

use bailiwick_cluster::routing::Routes;
use bailiwick_cluster::routing::locator::Locator;
use bailiwick_directory::directory::keys::KeyPins;
use bailiwick_directory::directory::record::SignedRecord;
use bailiwick_directory::directory::record::{DirectoryMember, GroupRecord};
use bailiwick_directory::directory::{Directory, ROOT_GROUP};
use bailiwick_directory::node_key::NodeKey;
use bailiwick_directory::node_key::PublicKey;
use bailiwick_group::group::GroupHooks;
use bailiwick_group::group::wakeups::Wakeups;
use bailiwick_replication::NodeId;

use super::abandoned_waiters::AbandonedWaiters;
use super::cluster_node::SimClusterNode;
use super::drivers::Drivers;
use super::mail::Mail;
use crate::cluster::case::Services;
use crate::cluster::node::{Node, Process};
use crate::cluster::plan::Plan;
use crate::cluster::replica::Running;

/// The parts of a process that serve no single group.
pub(in crate::cluster) struct ClusterServices {
    pub(super) cluster_node: SimClusterNode,
    pub(super) drivers: Drivers,
    pub(super) mail: Mail,
    /// Wake-ups of the node's clients that wait for keys.
    pub(super) wakeups: Arc<Wakeups>,
    pub(super) abandoned_waiters: AbandonedWaiters,
    /// Searches for children that are about to begin.
    pub(super) searches: RefCell<Vec<Locator>>,
}

impl Services for ClusterServices {
    fn new(node: &Node<Self>, plan: &Plan, now: u64) -> Self {
        let directory =
            Arc::new(Directory::new(anchor(plan), KeyPins::new()).checking_with(is_signed_by));
        let key = Arc::new(node_key(node.disk));
        let (me, clock) = (node.member_id(), node.clocks.clock(now));
        let wakeups = Arc::<Wakeups>::default();
        wakeups.set_incarnation(node.id as u32, node.incarnation);
        Self {
            cluster_node: SimClusterNode::new(
                (me, node.incarnation),
                key,
                (directory, &node.root_history),
                clock,
            ),
            drivers: Drivers::default(),
            searches: RefCell::default(),
            mail: Mail::default(),
            wakeups,
            abandoned_waiters: AbandonedWaiters::default(),
        }
    }

    fn hooks(&self) -> GroupHooks {
        GroupHooks {
            wakeups: Some(self.wakeups.clone()),
            ..GroupHooks::default()
        }
    }
}

impl Process<ClusterServices> {
    /// The routes of requests, as far as this node knows; `None` if the root group is known to have
    /// all keys and is on this node.
    pub(super) fn routes(&self) -> Option<Routes> {
        let view = self.services.cluster_node.directory().view();
        let root = self.group_replicas.get(&ROOT_GROUP);
        let has_all =
            |root: &Running| root.shared.standing().takes_part() && root.shared.serves_all();
        let is_trivial = view.prefix_count() == 1 && root.is_some_and(has_all);
        (!is_trivial).then(|| Routes::new(view))
    }
}

/// The node key in the data directory with this number.
pub(super) fn node_key(disk: u64) -> NodeKey {
    let mut secret = [0; 32];
    secret[..8].copy_from_slice(&disk.to_le_bytes());
    NodeKey::from_secret(secret)
}

/// The record that directories trust initially.
fn anchor(plan: &Plan) -> GroupRecord {
    let any_disk = |node: &u64| DirectoryMember {
        node: NodeId(*node),
        disk: 0,
    };
    GroupRecord {
        id: ROOT_GROUP,
        name: "root".to_owned(),
        configuration: 0,
        members: plan.groups[0].iter().map(any_disk).collect(),
        hash_seed: 0,
        databases: 0,
    }
}

/// Checks each signature once for all nodes of a thread; a spread prefix has hundreds.
fn is_signed_by(record: &SignedRecord, key: &PublicKey) -> bool {
    const KEPT_MAX: usize = 1 << 16;
    thread_local! {
        static CHECKED: RefCell<HashMap<Vec<u8>, bool>> = RefCell::default();
    }
    CHECKED.with_borrow_mut(|checked| {
        if checked.len() == KEPT_MAX {
            checked.clear();
        }
        let entry = checked.entry([&record.bytes()[..], key.bytes()].concat());
        *entry.or_insert_with(|| record.is_signed_by(key))
    })
}
