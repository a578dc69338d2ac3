//! [`ClusterStatus`], whose JSON is the reply of `CLUSTER STATUS` and of `/v1/cluster`. Fields may
//! be added, but not changed or removed: users' scripts read them.

use std::collections::BTreeMap;

use bailiwick_authority::authority::OpenStage;
use bailiwick_cluster::routing::topology::{GroupInfo, Topology};
use bailiwick_control::open::OpenSettings;
use bailiwick_control::upgrade::UpgradeStatus;
use bailiwick_directory::cluster_file::{Cluster, NodeEntry, Port};
use bailiwick_group::attention::Condition;
use bailiwick_replication::{Level, NodeId};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::plan::PlanReport;
use super::policies::{self, PolicyStatus};
use super::problems::{self, Problem, Verdict};
use super::report::{GroupReport, NodeReport, listed_prefixes};
use super::spread::SpreadStatus;
use super::text::{prefix_id, prefix_name};
use crate::node::Node;

/// The cluster as one node sees it.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct ClusterStatus {
    /// `None` for a node that runs alone.
    pub(crate) cluster: Option<String>,
    /// The node that was asked.
    pub(crate) node: u64,
    pub(crate) health: Verdict,
    /// The worst first.
    pub(crate) problems: Vec<Problem>,
    /// Apart from the problems, since each of those makes `bailiwick status --strict` fail.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) advice: Vec<String>,
    pub(crate) nodes: Vec<NodeStatus>,
    pub(crate) groups: Vec<GroupStatus>,
    /// The number of all prefixes, of which only the first are listed.
    pub(crate) prefix_count: usize,
    pub(crate) prefixes: Vec<PrefixStatus>,
    /// The first prefixes that have rules.
    #[serde(default)]
    pub(crate) policies: Vec<PolicyStatus>,
    /// `None` if no leader of the root group has reported one.
    pub(crate) plan: Option<PlanReport>,
    /// `None` unless the cluster is held at the level of an older version.
    pub(crate) upgrade: Option<HeldUpgrade>,
    /// A line about the continuous backup, if a node has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) backup: Option<String>,
    /// The same about values on disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) tier: Option<String>,
}

/// An upgrade that can still be taken back.
#[derive(Serialize, Deserialize)]
pub(crate) struct HeldUpgrade {
    pub(crate) level: u8,
    newest_level: u8,
    /// Seconds until it finishes by itself; `None` if it will not as things stand.
    pub(crate) finishes_in_s: Option<u64>,
}

/// A node.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct NodeStatus {
    pub(crate) id: u64,
    pub(crate) region: String,
    pub(crate) zone: Option<String>,
    pub(crate) address: Option<String>,
    pub(crate) connected: bool,
    /// Its build when it was last linked.
    pub(crate) version: Option<String>,
    pub(crate) level: Option<u8>,
    pub(crate) report: Option<NodeReport>,
    /// Whether all groups and open prefixes have a majority without it; `None` if it is down, or from earlier
    /// versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) may_stop: Option<bool>,
    /// The groups and open prefixes that would not.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) needed_by: Vec<String>,
}

/// A group.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct GroupStatus {
    pub(crate) name: String,
    pub(crate) members: Vec<u64>,
    /// The members that run with another data directory than the one that the group knows.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) without_data: Vec<u64>,
    /// `None` unless the leader and a majority are within reach.
    pub(crate) leader: Option<u64>,
    /// Empty without a rule; `None` if no member of the root group has reported the rules.
    pub(crate) rule: Option<String>,
}

/// A prefix.
#[derive(Serialize, Deserialize)]
pub(crate) struct PrefixStatus {
    /// Its bytes in base64.
    pub(crate) id: String,
    /// Its bytes for people.
    pub(crate) name: String,
    pub(crate) group: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) open: Option<OpenPrefixStatus>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) spread: Option<SpreadStatus>,
}

/// The settings of a prefix that is open, or is being opened.
#[derive(Serialize, Deserialize)]
pub(crate) struct OpenPrefixStatus {
    /// `opening`, `open` or `closing`.
    pub(crate) stage: String,
    pub(crate) nodes: Vec<u64>,
    pub(crate) copies: usize,
    pub(crate) read: usize,
    pub(crate) write: usize,
}

impl ClusterStatus {
    pub(crate) fn to_json(&self) -> String {
        serde_json::to_string(self).expect("a status has only text and numbers")
    }

    pub(crate) fn find_node(&self, id: u64) -> Option<&NodeStatus> {
        self.nodes.iter().find(|node| node.id == id)
    }

    pub(crate) fn is_connected(&self, id: u64) -> bool {
        self.find_node(id).is_some_and(|node| node.connected)
    }

    /// Whether most members of a group are within reach.
    pub(crate) fn has_majority(&self, group: &GroupStatus) -> bool {
        let reached = group.members.iter().filter(|id| self.is_connected(**id));
        reached.count() > group.members.len() / 2
    }

    /// Returns what the leader of a group has reported of it.
    pub(crate) fn report_on(&self, group: &GroupStatus) -> Option<&GroupReport> {
        self.find_node(group.leader?)?.report_on(group)
    }
}

impl NodeStatus {
    fn report_on(&self, group: &GroupStatus) -> Option<&GroupReport> {
        let mut led = self.report.as_ref()?.groups.iter();
        led.find(|report| report.name == group.name)
    }
}

impl PrefixStatus {
    pub(crate) fn new(prefix: &[u8], group: String, open: Option<OpenPrefixStatus>) -> Self {
        Self {
            id: prefix_id(prefix),
            name: prefix_name(prefix),
            group,
            open,
            spread: None,
        }
    }

    /// Returns its settings if it is served as an open prefix. Until then its group serves it.
    pub(crate) fn served_open(&self) -> Option<&OpenPrefixStatus> {
        self.open.as_ref().filter(|open| open.stage != "opening")
    }
}

/// Describes the cluster from this node's knowledge and the reports of all.
pub(super) fn of(node: &Node, reports: &[(NodeId, Bytes)]) -> ClusterStatus {
    let mut status = match node.settings.cluster().zip(node.topology()) {
        Some(((cluster, _), topology)) => of_cluster(&cluster, &topology),
        None => of_single_node(node),
    };
    status.node = node.id().0;
    status.nodes.sort_by_key(|entry| entry.id);
    add_reports(node, &mut status, reports);
    add_reported_leaders(&mut status);
    add_zones(node, &mut status);
    move_plan_and_rules(&mut status);
    status.upgrade = held_upgrade(node);
    let cluster_node = node.core.cluster_node();
    status.prefix_count = cluster_node.map_or(1, |it| it.directory.view().prefix_count());
    add_prefixes(node, &mut status);
    status.policies = policies::of(node, &status);
    let gaps = problems::missing_reports(&status);
    problems::judge(&mut status, gaps);
    status
}

/// Lists the prefixes, and moves what concerns their ranges out of the reports.
fn add_prefixes(node: &Node, status: &mut ClusterStatus) {
    let leader = status.groups.first().and_then(|root| root.leader);
    let (mut rules, mut ranges) = (None, BTreeMap::<_, BTreeMap<_, _>>::new());
    for entry in &mut status.nodes {
        let Some(report) = &mut entry.report else {
            continue;
        };
        let known = report.spread_rules.take();
        if rules.is_none() || known.is_some() && Some(entry.id) == leader {
            rules = known;
        }
        for group in &mut report.groups {
            for (id, known) in std::mem::take(&mut group.ranges) {
                ranges
                    .entry(id)
                    .or_default()
                    .insert(group.name.clone(), known);
            }
        }
    }
    for (prefix, group) in listed_prefixes(node) {
        let (group, open) = (node.core.group_name(group), of_open_prefix(node, &prefix));
        let mut entry = PrefixStatus::new(&prefix, group, open);
        let rule = rules
            .as_mut()
            .map(|it| it.remove(&entry.id).unwrap_or_default());
        let reports = ranges.remove(&entry.id).unwrap_or_default();
        entry.spread = SpreadStatus::of(node, &prefix, rule, &reports);
        status.prefixes.push(entry);
    }
}

fn add_reports(node: &Node, status: &mut ClusterStatus, reports: &[(NodeId, Bytes)]) {
    let links = node.core.host().map(|host| host.link_status());
    let links = links.into_iter().flatten();
    let builds: BTreeMap<_, _> = links
        .filter_map(|link| Some((link.node.0, link.build?)))
        .collect();
    for entry in &mut status.nodes {
        let json = reports.iter().find(|(id, _)| id.0 == entry.id);
        entry.report = json.and_then(|(_, json)| serde_json::from_slice(json).ok());
        if entry.id == status.node {
            entry.version = Some(env!("CARGO_PKG_VERSION").to_owned());
            entry.level = Some(Level::CURRENT.0);
        } else if let Some((version, level)) = builds.get(&entry.id) {
            (entry.version, entry.level) = (Some(version.to_string()), Some(level.0));
        }
    }
}

/// Believes a member that reports leading a group: gossip may not have told this node yet.
fn add_reported_leaders(status: &mut ClusterStatus) {
    let mut groups = std::mem::take(&mut status.groups);
    for group in &mut groups {
        if status.report_on(group).is_none() && status.has_majority(group) {
            let mut members = group.members.iter().filter_map(|id| status.find_node(*id));
            let has_majority = |report: &GroupReport| {
                let absent = report.members.values().filter(|it| it.absent).count();
                absent == 0 || 2 * absent < report.members.len()
            };
            let leader = members
                .find(|node| node.connected && node.report_on(group).is_some_and(has_majority));
            group.leader = leader.map(|node| node.id).or(group.leader);
        }
    }
    status.groups = groups;
}

/// Takes the zones from gossip, which also remembers those of nodes that are down.
fn add_zones(node: &Node, status: &mut ClusterStatus) {
    let cluster_node = node.core.cluster_node();
    let heard = cluster_node.map(|it| it.cluster_members.members());
    for member in heard.into_iter().flatten() {
        if let Some(entry) = status.nodes.iter_mut().find(|it| it.id == member.node.0) {
            entry.zone = Some(member.facts.zone).filter(|zone| !zone.is_empty());
        }
    }
}

/// Moves them out of the reports, to where readers look for them.
fn move_plan_and_rules(status: &mut ClusterStatus) {
    // The root group is the first. A leader that has lost its majority still has its last plan.
    let leader = status.groups.first().and_then(|root| root.leader);
    let mut rules = None;
    for entry in &mut status.nodes {
        let Some(report) = &mut entry.report else {
            continue;
        };
        let (plan, known) = (report.plan.take(), report.rules.take());
        if Some(entry.id) == leader {
            (status.plan, rules) = (plan, known.or(rules));
        } else {
            rules = rules.or(known);
        }
    }
    if let Some(mut rules) = rules {
        for group in &mut status.groups {
            group.rule = Some(rules.remove(&group.name).unwrap_or_default());
        }
    }
}

fn held_upgrade(node: &Node) -> Option<HeldUpgrade> {
    // The level is unknown until the data is loaded.
    if node.core.group().is_none() || node.attention.has(Condition::Loading) {
        return None;
    }
    let known = UpgradeStatus::known_to(&node.core);
    (known.level.is_outdated()).then(|| HeldUpgrade {
        level: known.level.0,
        newest_level: Level::CURRENT.0,
        finishes_in_s: known.finishes_in.map(|left| left.as_secs()),
    })
}

fn of_open_prefix(node: &Node, prefix: &[u8]) -> Option<OpenPrefixStatus> {
    let view = node.core.cluster_node()?.directory.view();
    let record = view.open().record(prefix)?;
    let stage = match record.stage {
        OpenStage::Closed => return None,
        OpenStage::Open => "open",
        OpenStage::Filling | OpenStage::Frozen => "opening",
        OpenStage::Draining | OpenStage::Sealed => "closing",
    };
    let settings = OpenSettings::of(record)?;
    let nodes = settings.nodes.iter().filter(|node| node.weight > 0);
    Some(OpenPrefixStatus {
        stage: stage.to_owned(),
        nodes: nodes.map(|node| node.id.0).collect(),
        copies: settings.copies,
        read: settings.read,
        write: settings.write,
    })
}

fn of_cluster(cluster: &Cluster, topology: &Topology) -> ClusterStatus {
    let node = |entry: &NodeEntry| NodeStatus {
        id: entry.id.0,
        region: entry.region.clone(),
        address: Some(entry.client.to_string()),
        connected: (topology.nodes.get(&entry.id)).is_some_and(|known| known.is_connected),
        ..NodeStatus::default()
    };
    let group = |group: &GroupInfo| GroupStatus {
        name: group.name.clone(),
        members: group.members.iter().map(|id| id.0).collect(),
        without_data: group.strangers.iter().map(|id| id.0).collect(),
        leader: topology.working_leader(group).map(|id| id.0),
        rule: None,
    };
    ClusterStatus {
        cluster: Some(cluster.name.clone()),
        nodes: cluster.nodes.iter().map(node).collect(),
        groups: topology.groups.values().map(group).collect(),
        ..ClusterStatus::default()
    }
}

fn of_single_node(node: &Node) -> ClusterStatus {
    let mut addresses = node
        .addresses(Port::Plain)
        .iter()
        .chain(node.addresses(Port::Tls));
    let address = addresses.next().map(ToString::to_string);
    alone(
        address,
        node.core.root_name().to_owned(),
        node.core.group().is_some(),
    )
}

/// Describes a node without a cluster, and its group.
pub(crate) fn alone(address: Option<String>, group: String, is_loaded: bool) -> ClusterStatus {
    ClusterStatus {
        node: 1,
        nodes: vec![NodeStatus {
            id: 1,
            region: "local".to_owned(),
            address,
            connected: true,
            ..NodeStatus::default()
        }],
        groups: vec![GroupStatus {
            name: group,
            members: vec![1],
            leader: is_loaded.then_some(1),
            rule: Some(String::new()),
            ..GroupStatus::default()
        }],
        ..ClusterStatus::default()
    }
}
