//! Puts together the [`ClusterState`] from what a node knows anyway: directory, gossip and roster.
//! No group is asked, so quiet ones stay quiet.

use std::collections::{BTreeMap, BTreeSet};

use bailiwick_authority::authority::{OpenStage, Placement};
use bailiwick_cluster::cluster_node::ClusterNode;
use bailiwick_directory::cluster_file::SpreadRule;
use bailiwick_directory::directory::View;
use bailiwick_directory::directory::membership::{Liveness, MemberStatus};
use bailiwick_group::group::Host;
use bailiwick_group::group::clock::boot_ns;
use bailiwick_keyspace::slot_range::RANGES;
use bailiwick_replication::{GroupId, NodeId};

use super::state::{ClusterState, GroupState, NodeState, OpenPrefixState, Presence, SpreadState};
use crate::open::OpenSettings;

/// Silence after which a node is down, however irregular its heartbeats were, in milliseconds. It is
/// below the shortest `replace-after`, so nodes that fail together are all down before one is gone.
const DOWN_AFTER_MS: u64 = 3_000;
/// The same without a link to it; others may still pass on its heartbeats.
const UNLINKED_DOWN_AFTER_MS: u64 = DOWN_AFTER_MS / 2;

/// The cluster as a node sees it now.
#[must_use]
pub fn state(node: &ClusterNode, placement: &Placement, replace_after_ms: u64) -> ClusterState {
    let (view, cluster) = (node.directory.snapshot(), node.host().cluster());
    let heard = node.cluster_members.members();
    let heard = BTreeMap::from_iter(heard.iter().map(|status| (status.node, status)));
    let own = heard.get(&node.host().me().node);
    let unheard = NodeState {
        region: String::new(),
        zone: String::new(),
        disk: 0,
        presence: Presence::Down {
            for_ms: own.map_or(0, |own| own.liveness_ms),
        },
        is_draining: false,
        is_full: false,
    };
    let mut nodes = BTreeMap::new();
    let mut newest_at = BTreeMap::new();
    for entry in &cluster.nodes {
        let mut state = heard
            .get(&entry.id)
            .map_or_else(|| unheard.clone(), |it| of_gossip(it, node.host()));
        state.region.clone_from(&entry.region);
        if state.is_up() {
            let newest = newest_at.entry(entry.peer.to_string()).or_insert(entry.id);
            *newest = entry.id.max(*newest);
        }
        nodes.insert(entry.id, state);
    }
    for entry in &cluster.nodes {
        let is_taken = newest_at.get(&entry.peer.to_string()) > Some(&entry.id);
        if let Some(state) = nodes
            .get_mut(&entry.id)
            .filter(|it| is_taken && !it.is_up())
        {
            state.presence = Presence::Superseded;
        }
    }
    let leaders = node.cluster_members.members_snapshot();
    let mut groups = groups(&view, placement);
    for group in &mut groups {
        group.name = node.group_name(group.id);
        if let Some(claim) = leaders.leader(group.id) {
            (group.leader, group.leadership) = (Some(claim.node), claim.leadership);
        }
    }
    let open_prefixes = open_prefixes(&view);
    let named = open_prefixes
        .iter()
        .flat_map(|it| it.weights.keys().copied());
    for id in named.chain(groups.iter().flat_map(GroupState::nodes)) {
        nodes.entry(id).or_insert_with(|| unheard.clone());
    }
    mark_draining(&mut nodes, placement);
    let own = groups
        .iter()
        .filter(|group| group.spread_region().is_some());
    let mut unused_groups = BTreeSet::from_iter(own.map(|group| group.id));
    let spreads = spreads(&view, placement);
    // Ranges come first, since there may be very many prefixes.
    let ranges = spreads.iter().flat_map(|it| it.owners.iter().copied());
    for used in ranges.chain(view.owners_with(b"").map(|(_, owner)| owner.group)) {
        if unused_groups.is_empty() {
            break;
        }
        unused_groups.remove(&used);
    }
    let gathered = view.spread_prefixes().map(<[u8]>::to_vec);
    let (with_port, without_port): (Vec<&MemberStatus>, Vec<_>) = (heard.values().copied())
        .partition(|it| !it.facts.cluster.is_empty() || !it.facts.cluster_tls.is_empty());
    let without_port = without_port.iter().filter(|_| !with_port.is_empty());
    ClusterState {
        gathered: Vec::from_iter(gathered.filter(|it| !placement.spreads.contains_key(it))),
        without_cluster_port: without_port.map(|it| it.node).collect(),
        spreads,
        unused_groups,
        now_ms: boot_ns() / 1_000_000,
        replace_after_ms,
        is_paused: placement.is_paused,
        nodes,
        groups,
        open_prefixes,
        ..ClusterState::default()
    }
}

fn of_gossip(status: &MemberStatus, host: &Host) -> NodeState {
    // A node that has just come is linked before its heartbeats can be judged.
    let link = host.linked(status.node);
    let is_up = match link {
        Some(_) => status.silent_ms < DOWN_AFTER_MS || !host.links().is_mesh(),
        None => status.liveness == Liveness::Alive && status.silent_ms < UNLINKED_DOWN_AFTER_MS,
    };
    let up_ms = match status.liveness {
        Liveness::Alive => status.liveness_ms,
        _ => 0,
    };
    NodeState {
        region: status.facts.region.clone(),
        zone: status.facts.zone.clone(),
        disk: link.map_or(status.facts.disk, |hello| hello.disk),
        presence: match is_up {
            true => Presence::Up { for_ms: up_ms },
            false => Presence::Down {
                for_ms: status.silent_ms,
            },
        },
        is_draining: false,
        is_full: status.facts.is_full,
    }
}

/// Marks the nodes that an operator has drained.
pub fn mark_draining(nodes: &mut BTreeMap<NodeId, NodeState>, placement: &Placement) {
    for (id, node) in nodes {
        node.is_draining = placement.draining.contains(id);
    }
}

/// The groups that have been founded, without their leaders.
#[must_use]
pub fn groups(view: &View, placement: &Placement) -> Vec<GroupState> {
    let founded = view.groups().filter(|record| record.configuration > 0);
    let groups = founded.map(|record| GroupState {
        id: record.id,
        name: record.name.clone(),
        configuration: u32::try_from(record.configuration).unwrap_or(u32::MAX),
        members: record.members.clone(),
        leader: None,
        leadership: 0,
        rule: placement
            .rules
            .get(&record.id)
            .and_then(|text| text.parse().ok()),
    });
    groups.collect()
}

/// The spread prefixes that have a rule, without their loads.
#[must_use]
pub fn spreads(view: &View, placement: &Placement) -> Vec<SpreadState> {
    let states = placement.spreads.iter().filter_map(|(prefix, order)| {
        let owners = Vec::from_iter(view.ranges_of(prefix).map(|(_, owner)| owner.group));
        let rule = order.rule.parse::<SpreadRule<u32>>().ok()?;
        (owners.len() == RANGES).then(|| SpreadState {
            prefix: prefix.clone(),
            rule: rule.map(GroupId),
            owners,
            steered: order.steered.clone(),
            loads: None,
        })
    });
    states.collect()
}

fn open_prefixes(view: &View) -> Vec<OpenPrefixState> {
    let records = view.open().records();
    let states = records.filter_map(|(_, record)| {
        let settings = OpenSettings::of(record)?;
        Some(OpenPrefixState {
            prefix: record.prefix.clone(),
            version: record.version,
            weights: settings.nodes.iter().map(|it| (it.id, it.weight)).collect(),
            copies: settings.copies,
            spans_regions: settings.spans_regions,
            is_moving: record.stage != OpenStage::Open,
        })
    });
    states.collect()
}
