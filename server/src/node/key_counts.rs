//! The number of keys by database: those that this node holds, or those of the whole cluster.
//!
//! The cluster's count has each group once. This node counts its own groups on the spot, and keeps the
//! figures that the leaders of the others have last reported, so a count waits for nobody.

use std::collections::BTreeMap;
use std::ops::AddAssign;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bailiwick_control::open::OpenSettings;
use bailiwick_group::group::Group;
use bailiwick_replication::GroupId;
use bailiwick_runtime::blocking;
use bailiwick_state_machine::commands::CommandError;
use serde::{Deserialize, Serialize};

use super::Node;
use super::all_nodes::{self, Question};

/// Time after a count for which the figures are kept up to date, where that takes links of their own.
const WANTED_FOR: Duration = Duration::from_mins(10);

/// The databases that have keys.
pub(crate) type Databases = BTreeMap<usize, DatabaseSize>;

/// The keys of one database.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct DatabaseSize {
    pub(crate) keys: u64,
    pub(crate) expiring: u64,
    /// The sum of the remaining times of the expiring keys.
    pub(crate) ttl_sum_ms: u128,
    pub(crate) expiring_hashes: usize,
    /// Memory that is not keys and values; 0 without [`Detail::Structure`].
    pub(crate) structure_bytes: u64,
}

/// Whether to add up the memory of tables, which takes time in proportion to their size.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Detail {
    Counts,
    Structure,
}

/// The keys of a cluster.
pub(crate) struct ClusterCount {
    pub(crate) databases: Databases,
    /// The number of groups of which nothing is known yet.
    pub(crate) uncounted: usize,
}

/// What other nodes have reported.
#[derive(Default)]
pub(crate) struct RemoteCounts {
    groups: BTreeMap<u32, Databases>,
    /// By the numbers of the nodes.
    open_shares: BTreeMap<u64, OpenShare>,
    counted_at: Option<Instant>,
    is_refreshing: bool,
}

/// A node's keys of open prefixes by database, each divided by the number of its copies.
type OpenShare = BTreeMap<usize, f64>;

/// Asks for the keys that a node has to report.
#[derive(Serialize, Deserialize)]
pub(crate) struct CountKeys;

/// The keys of the groups that a node leads, and its share of the open prefixes.
#[derive(Serialize, Deserialize)]
pub(crate) struct LeaderCounts {
    groups: BTreeMap<u32, Databases>,
    open: OpenShare,
}

impl AddAssign for DatabaseSize {
    fn add_assign(&mut self, more: Self) {
        self.keys += more.keys;
        self.expiring += more.expiring;
        self.ttl_sum_ms += more.ttl_sum_ms;
        self.expiring_hashes += more.expiring_hashes;
        self.structure_bytes += more.structure_bytes;
    }
}

impl Question for CountKeys {
    const NAME: &str = "count-keys";
    type Answer = LeaderCounts;

    fn answer(&self, node: &Arc<Node>) -> Result<LeaderCounts, CommandError> {
        let groups = node.core.group_replicas.all();
        let led = groups.values().filter(|it| it.standing().leads());
        let counts = led.filter_map(|it| Some((it.id().0, of_group(it, Detail::Counts)?)));
        Ok(LeaderCounts {
            groups: counts.collect(),
            open: open_share(node),
        })
    }
}

/// Counts the keys of this node's groups and open prefixes. A group is left out while a script keeps it busy.
pub(crate) fn of_node(node: &Node, detail: Detail) -> Databases {
    let mut sizes = Databases::new();
    for group in node.core.group_replicas.all().values() {
        add(&mut sizes, &of_group(group, detail).unwrap_or_default());
    }
    for (number, keys) in node.core.open_prefixes.keys_by_database() {
        sizes.entry(number as usize).or_default().keys += keys;
    }
    sizes
}

/// Counts the keys of all groups and open prefixes.
pub(crate) fn of_cluster(node: &Node) -> ClusterCount {
    let (mut databases, mut foreign) = (Databases::new(), Vec::new());
    for id in all_groups(node) {
        match own_replica(node, id).and_then(|it| of_group(&it, Detail::Counts)) {
            Some(sizes) => add(&mut databases, &sizes),
            None => foreign.push(id),
        }
    }
    let mut open = open_share(node);
    let mut remote = node.remote_key_counts.lock();
    remote.counted_at = Some(Instant::now());
    foreign.retain(|id| {
        let known = remote.groups.get(&id.0);
        known.inspect(|sizes| add(&mut databases, sizes)).is_none()
    });
    for (number, keys) in remote.open_shares.values().flatten() {
        *open.entry(*number).or_default() += keys;
    }
    for (number, keys) in open {
        databases.entry(number).or_default().keys += keys.round() as u64;
    }
    databases.retain(|_, size| size.keys > 0);
    ClusterCount {
        databases,
        uncounted: foreign.len(),
    }
}

/// Has the figures of other nodes renewed in the background, if they may be needed.
pub(super) fn refresh(node: &Arc<Node>) {
    let Some(cluster_node) = node.core.cluster_node() else {
        return;
    };
    let mut remote = node.remote_key_counts.lock();
    let is_wanted = remote
        .counted_at
        .is_some_and(|at| at.elapsed() < WANTED_FOR)
        || node.has_unified_view() && cluster_node.host().links().is_mesh();
    if !is_wanted || remote.is_refreshing {
        return;
    }
    let has_open_prefixes = cluster_node
        .directory
        .view()
        .open()
        .records()
        .next()
        .is_some();
    let is_own = |id: &GroupId| own_replica(node, *id).is_some();
    if !has_open_prefixes && all_groups(node).iter().all(is_own) {
        remote.groups.clear();
        return remote.open_shares.clear();
    }
    let node = node.clone();
    remote.is_refreshing = blocking::try_start(move || fetch(&node)).is_ok();
}

/// The last figures of a group or node that does not answer are kept.
fn fetch(node: &Node) {
    let answers = all_nodes::ask_others(node, &CountKeys);
    let (groups, nodes) = (all_groups(node), node.other_nodes());
    let mut remote = node.remote_key_counts.lock();
    for (id, counts) in answers.given {
        remote.groups.extend(counts.groups);
        remote.open_shares.insert(id.0, counts.open);
    }
    remote.groups.retain(|id, _| groups.contains(&GroupId(*id)));
    remote
        .open_shares
        .retain(|id, _| nodes.iter().any(|it| it.0 == *id));
    remote.is_refreshing = false;
}

fn all_groups(node: &Node) -> Vec<GroupId> {
    match node.core.cluster_node() {
        Some(it) => it.directory.view().groups().map(|it| it.id).collect(),
        None => node.core.group_replicas.all().keys().copied().collect(),
    }
}

fn own_replica(node: &Node, id: GroupId) -> Option<Arc<Group>> {
    let group = node.core.group_replicas.get(id);
    group.filter(|it| it.standing().takes_part())
}

fn of_group(group: &Group, detail: Detail) -> Option<Databases> {
    let state = group.glance()?;
    let (keyspace, now_ms) = (&state.keyspace, group.time_ms(&state));
    let size = |number| {
        let expiring = keyspace.expiring_len_of(number) as u64;
        let mean_ttl_ms = keyspace.mean_ttl_ms_of(number, now_ms).unsigned_abs();
        DatabaseSize {
            keys: keyspace.len_of(number) as u64,
            expiring,
            ttl_sum_ms: u128::from(expiring) * u128::from(mean_ttl_ms),
            expiring_hashes: keyspace.expiring_hashes_of(number),
            structure_bytes: match detail {
                Detail::Counts => 0,
                Detail::Structure => keyspace.structure_bytes_of(number) as u64,
            },
        }
    };
    let used = (0..keyspace.databases()).filter(|it| keyspace.len_of(*it) > 0);
    Some(used.map(|number| (number, size(number))).collect())
}

fn open_share(node: &Node) -> OpenShare {
    let mut share = OpenShare::new();
    let Some(view) = node.core.cluster_node().map(|it| it.directory.snapshot()) else {
        return share;
    };
    for (prefix, counts) in node.core.open_prefixes.keys_by_prefix() {
        let settings = view
            .open()
            .record(&prefix)
            .and_then(|it| OpenSettings::of(it));
        let copies = settings.map_or(1, |it| it.copies.max(1));
        for (number, keys) in counts {
            *share.entry(number as usize).or_default() += keys as f64 / copies as f64;
        }
    }
    share
}

fn add(sum: &mut Databases, more: &Databases) {
    for (number, size) in more {
        *sum.entry(*number).or_default() += *size;
    }
}
