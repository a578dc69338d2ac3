//! [`Holding`]: what this node has of the keys that begin with some bytes.
//!
//! Files are not searched. A node is free of leftovers only if it has purged its files, and its groups
//! have the same *history* as then: they never forget the epochs at which keys came or went.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use bailiwick_authority::authority::{
    AfterClosing, Authority, OpenStage, Phase, Place, Reshape, is_child_epoch,
};
use bailiwick_control::open::OpenSettings;
use bailiwick_group::group::Group;
use bailiwick_replication::{DataDir, GroupId};
use bailiwick_services::backup;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::feeds::FeedLeftover;
use super::marks;
use crate::node::Node;

/// A node's answer.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Holding {
    /// The region that the node itself names.
    pub(crate) region: String,
    /// The groups and open prefixes of which it has such keys, for people.
    pub(crate) keys: Vec<String>,
    /// The reason why its files may have others.
    pub(crate) leftovers: Option<String>,
    /// True while such keys are known to be on their way, so that a purge would come too early.
    pub(crate) is_moving: bool,
    /// What it knows as a member of groups that have, or have had, to do with such keys.
    pub(super) groups: Vec<GroupHolding>,
    /// The last entry that it has applied in each group of which it is a member; empty below version 0.4.0.
    pub(super) applied: BTreeMap<u32, u64>,
    /// After a purge, the streams that still have former values or deleted keys.
    pub(super) feeds: Vec<FeedLeftover>,
}

/// What a member knows of its group.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct GroupHolding {
    pub(super) id: u32,
    pub(super) members: Vec<u64>,
    pub(super) has_keys: bool,
    /// Whether exactly this prefix exists, if this node leads a group that knows.
    pub(super) is_prefix: Option<bool>,
    /// The groups to which such keys are moving, and the nodes of open prefixes with such keys.
    pub(super) destinations: BTreeSet<u32>,
    pub(super) open_nodes: BTreeSet<u64>,
    /// All residues of the group, with their stamps.
    pub(super) residues: Vec<(Vec<u8>, u64)>,
}

impl GroupHolding {
    fn of(group: &Group, authority: &Authority, head: &[u8]) -> Option<Self> {
        let moves = authority
            .unsettled()
            .filter(|(name, _)| name.starts_with(head));
        let moves = moves.filter_map(|(_, domain)| match domain.owned.map(|it| it.phase) {
            Some(Phase::Leaving { to } | Phase::Frozen { to, .. }) => Some(to),
            _ => Some(domain.delegated?.moving?.to),
        });
        let open = || {
            authority
                .open_records()
                .filter(|it| it.prefix.starts_with(head))
        };
        let open_nodes = open().filter_map(OpenSettings::of).flat_map(|it| it.nodes);
        let closing = open().filter_map(|it| match it.after {
            AfterClosing::Move(to) => Some(to),
            AfterClosing::Stay | AfterClosing::Drop => None,
        });
        let carved = authority
            .reshapes()
            .filter_map(|(name, reshape)| match reshape {
                Reshape::Carve(to) if name.starts_with(head) => to,
                _ => None,
            });
        let is_prefix = match authority.domain(head).and_then(|it| it.delegated) {
            Some(delegated) => Some(
                // A child that is still returning to its parent is about to end.
                !is_child_epoch(delegated.epoch)
                    && delegated.moving.is_none_or(|it| !it.drops)
                    && !authority
                        .reshapes()
                        .any(|it| it == (head, Reshape::Dissolve)),
            ),
            None => (authority.place_of_prefix(head) == Place::Here
                && authority.domain(head).is_none())
            .then_some(false),
        };
        let holding = Self {
            id: group.id().0,
            members: Vec::new(),
            has_keys: authority.has_keys_under(head),
            is_prefix: is_prefix.filter(|_| group.standing().leads()),
            destinations: moves.chain(closing).chain(carved).map(|it| it.0).collect(),
            open_nodes: open_nodes.map(|it| it.id.0).collect(),
            residues: authority
                .residues()
                .map(|(it, stamp)| (it.to_vec(), stamp))
                .collect(),
        };
        let is_concerned = holding.has_keys
            || holding.is_prefix.is_some()
            || !holding.destinations.is_empty()
            || !holding.residues.is_empty();
        is_concerned.then_some(holding)
    }
}

/// Looks at this node. Blocks.
pub(crate) fn of(node: &Node, head: &[u8]) -> Holding {
    let mut holding = Holding {
        region: node.core.region().to_owned(),
        ..Holding::default()
    };
    let (mut former, mut has_residue) = (None, false);
    for group in Vec::from_iter(node.core.group_replicas.all().values().cloned()) {
        let (name, takes_part) = (
            node.core.group_name(group.id()),
            group.standing().takes_part(),
        );
        let replica = group.group_replica().filter(|_| takes_part);
        // All of this is from one state, or a move could seem over while its keys are still here.
        let state = group.state();
        let found = replica.and_then(|_| GroupHolding::of(&group, &state.authority, head));
        holding
            .applied
            .extend(replica.map(|_| (group.id().0, state.applied.0)));
        if state.applied.0 > 0 {
            if state.authority.has_keys_under(head) {
                holding.keys.push(format!("group '{name}'"));
                holding.is_moving |= !takes_part;
            } else {
                let mut residues = state.authority.residues();
                let is_noted = residues.any(|(it, _)| it.starts_with(head) || head.starts_with(it));
                has_residue |= is_noted;
                if is_noted || state.authority.history_under(head).is_some() {
                    former = Some(name);
                }
            }
            holding.is_moving |= state.authority.is_moving_under(head);
        }
        // The replica's thread may be waiting for the state.
        drop(state);
        if let (Some(replica), Some(mut found)) = (replica, found) {
            let members = replica
                .configuration()
                .into_iter()
                .flat_map(|it| it.members);
            found.members = members.map(|it| it.node.0).collect();
            holding.groups.push(found);
        }
    }
    let reports = node.core.open_prefixes.own_reports();
    for (prefix, is_changing) in open_copies(node, head) {
        holding
            .keys
            .push(format!("open prefix '{}'", prefix.escape_ascii()));
        let report = reports.get(&prefix);
        holding.is_moving |= is_changing || report.is_some_and(|it| it.figure("hints") > 0);
    }
    let data = data_dir(node).filter(|data| {
        let is_purged = |(prefix, then)| history(node, prefix) == then;
        has_residue || !marks::above(data, head).into_iter().any(is_purged)
    });
    let has_logs = node
        .core
        .host()
        .is_none_or(|it| !it.known_groups().is_empty());
    let in_logs = data.filter(|_| has_logs).map(|_| match former {
        Some(group) => format!("group '{group}' has had such keys, or those of a shorter prefix"),
        None => "its files have not been purged of this prefix".to_owned(),
    });
    holding.leftovers = in_logs.or_else(|| kept_files(node));
    holding
}

/// The open prefixes with such keys of which this node has copies, and whether these are changing
/// their nodes or their kind.
pub(super) fn open_copies(node: &Node, head: &[u8]) -> Vec<(Vec<u8>, bool)> {
    let Some(cluster_node) = node.core.cluster_node() else {
        return Vec::new();
    };
    let (view, own) = (cluster_node.directory.view(), cluster_node.host().me().node);
    let records = view.open().records().map(|(_, record)| record);
    let related = records.filter(|it| it.prefix.starts_with(head) || head.starts_with(&it.prefix));
    let copies = related.filter_map(|record| {
        let is_leaving = OpenSettings::of(record)?.node(own)?.weight == 0;
        Some((
            record.prefix.clone(),
            is_leaving || record.stage != OpenStage::Open,
        ))
    });
    copies.collect()
}

/// A number that changes whenever such keys come to this node's groups or leave them.
pub(super) fn history(node: &Node, head: &[u8]) -> u64 {
    let groups = node.core.group_replicas.all();
    let of_replica = |group: &Group| {
        let state = group.state();
        match state.applied.0 {
            // A replica that has retired no longer knows what it had.
            0 => Some(group.standing().configuration().0.into()).filter(|it| *it > 0),
            _ => state.authority.history_under(head),
        }
    };
    let mut all = node
        .core
        .host()
        .map_or_else(Vec::new, |it| it.known_groups());
    all.retain(|id| !groups.contains_key(id));
    all.extend(groups.keys());
    let of_group = |id: GroupId| {
        let history = groups.get(&id).map_or(Some(0), |it| of_replica(it))?;
        Some(xxh3_64_with_seed(&id.0.to_le_bytes(), history))
    };
    all.into_iter()
        .filter_map(of_group)
        .fold(0, u64::wrapping_add)
}

pub(super) fn data_dir(node: &Node) -> Option<&DataDir> {
    let of_group = || {
        node.core
            .group()
            .filter(|it| it.has_files())
            .map(|it| &**it.data())
    };
    node.core.host().map(|host| host.data()).or_else(of_group)
}

/// Names the files that are kept for people. They may have the only copy of other keys, so no purge
/// removes them.
pub(super) fn kept_files(node: &Node) -> Option<String> {
    let settings = node.settings.load();
    let original = format!("{}.original", settings.dbfilename);
    let is_kept = |path: &PathBuf| match &*path.file_name().unwrap_or_default().to_string_lossy() {
        "set-aside" => !path.read_dir().is_ok_and(|mut it| it.next().is_none()),
        "appendonlydir" | "appendonly.aof" => true,
        name if name == settings.dbfilename => {
            !settings.rdb || backup::is_foreign(path).unwrap_or(true)
        }
        name => name.starts_with(&original),
    };
    let files = match settings.data.read_dir() {
        Ok(files) => files.flatten(),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return None,
        Err(error) => return Some(format!("cannot list {}: {error}", settings.data.display())),
    };
    let kept = files.map(|file| file.path()).filter(is_kept);
    let kept = Vec::from_iter(kept.map(|path| path.display().to_string()));
    (!kept.is_empty()).then(|| format!("only an operator removes {}", kept.join(", ")))
}
