//! [`ClusterState`]: what the planner is told about the cluster. Any of it may be out of date.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bailiwick_authority::policy::{Policies, Within};
pub(super) use bailiwick_cluster::routing::topology::SPREAD_GROUP;
use bailiwick_directory::cluster_file::{GroupRule, SpreadRule};
use bailiwick_directory::directory::range_traffic::RangeSamples;
use bailiwick_directory::directory::record::DirectoryMember;
use bailiwick_keyspace::SlotRange;
use bailiwick_replication::{GroupId, NodeId};

/// The cluster at one moment.
///
/// Invariant: `nodes` has every node that a group or an open prefix names.
#[derive(Clone, Debug, Default)]
pub struct ClusterState {
    /// The time of a monotonic clock, in milliseconds.
    pub now_ms: u64,
    /// Time after which a silent node is replaced, in milliseconds.
    pub replace_after_ms: u64,
    pub is_paused: bool,
    pub nodes: BTreeMap<NodeId, NodeState>,
    pub groups: Vec<GroupState>,
    pub open_prefixes: Vec<OpenPrefixState>,
    pub spreads: Vec<SpreadState>,
    /// The prefixes that have ranges and no rule.
    pub gathered: Vec<Vec<u8>>,
    /// The nodes without a port for cluster clients, if others have one.
    pub without_cluster_port: BTreeSet<NodeId>,
    /// Those of the planner's own groups that have neither a prefix nor a range.
    pub unused_groups: BTreeSet<GroupId>,
    pub policies: Arc<Policies>,
    /// The groups that have keys under rules `WITHIN`, with the prefixes of these.
    pub bound_groups: BTreeMap<GroupId, Vec<Vec<u8>>>,
}

impl ClusterState {
    /// The rule that keeps a group's keys out of a region.
    pub(super) fn excluding(&self, group: GroupId, region: &str) -> Option<Within<'_>> {
        let prefixes = self.bound_groups.get(&group)?.iter();
        let mut rules = prefixes.filter_map(|prefix| Within::of(&self.policies, prefix));
        rules.find(|rule| !rule.allows(region))
    }
}

/// A spread prefix that has a rule, and all its ranges.
#[derive(Clone, Debug)]
pub struct SpreadState {
    pub prefix: Vec<u8>,
    pub rule: SpreadRule<GroupId>,
    /// The owner of each range.
    pub owners: Vec<GroupId>,
    /// The ranges that an operator has placed.
    pub steered: BTreeSet<SlotRange>,
    /// The load of each range; `None` until the nodes have reported.
    pub loads: Option<Arc<[RangeLoad]>>,
}

/// The size of a range, and its recent requests.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RangeLoad {
    pub keys: u64,
    pub bytes: u64,
    /// Samples of requests; older ones count less.
    pub samples: RangeSamples,
}

/// Whether a node is heard of, and for how long that has been so.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    Up {
        for_ms: u64,
    },
    Down {
        for_ms: u64,
    },
    /// It is silent, and a node with a later number has its address.
    Superseded,
}

/// A node.
#[derive(Clone, Debug)]
pub struct NodeState {
    pub region: String,
    /// Empty if it has none; then it shares a zone with no other node.
    pub zone: String,
    /// The id of its present data directory.
    pub disk: u64,
    pub presence: Presence,
    pub is_draining: bool,
    /// True while its disk takes no writes but removals.
    pub is_full: bool,
}

impl NodeState {
    pub(super) fn is_up(&self) -> bool {
        matches!(self.presence, Presence::Up { .. })
    }

    /// Whether it may be given members, leaders and copies.
    pub(super) fn is_usable(&self) -> bool {
        self.is_up() && !self.is_draining
    }
}

/// A group.
#[derive(Clone, Debug)]
pub struct GroupState {
    pub id: GroupId,
    pub name: String,
    /// The number of the configuration that `members` belong to.
    pub configuration: u32,
    pub members: Vec<DirectoryMember>,
    pub leader: Option<NodeId>,
    /// A number that changes with each election.
    pub leadership: u64,
    /// `None` if only operators change its members.
    pub rule: Option<GroupRule>,
}

impl GroupState {
    pub(super) fn nodes(&self) -> impl Iterator<Item = NodeId> + Clone {
        self.members.iter().map(|member| member.node)
    }

    /// The region for whose spread prefixes the planner has made it.
    pub(super) fn spread_region(&self) -> Option<&str> {
        let (region, number) = self.name.strip_prefix(SPREAD_GROUP)?.rsplit_once('-')?;
        let rule = self.rule.as_ref()?;
        (number.parse::<u32>().is_ok() && rule.count_in(region) > 0).then_some(region)
    }

    pub(super) fn has(&self, node: NodeId) -> bool {
        self.nodes().any(|member| member == node)
    }
}

/// An open prefix.
#[derive(Clone, Debug)]
pub struct OpenPrefixState {
    pub prefix: Vec<u8>,
    /// The version of its record.
    pub version: u64,
    /// Its nodes with their weights; 0 for those that are leaving.
    pub weights: BTreeMap<NodeId, u32>,
    pub copies: usize,
    /// True if it is meant to be on all nodes of its regions.
    pub spans_regions: bool,
    /// True while it is being opened or closed.
    pub is_moving: bool,
}
