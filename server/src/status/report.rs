//! What a node says of itself and of the groups that it leads. Fields may be added, but not changed
//! or removed: nodes of another version read them. So a missing field has its default.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::Ordering;

use bailiwick_authority::authority::Placement;
use bailiwick_directory::cluster_file::NodeEntry;
use bailiwick_frame::KnownError;
use bailiwick_group::group::{Group, MemberDescription, ROOT_GROUP};
use bailiwick_keyspace::slot_range::prefix_of;
use bailiwick_replication::link::LinkState;
use bailiwick_replication::{Feature, GroupId};
use bailiwick_services::backup::BackupReport;
use bailiwick_settings::config::{EvictionPolicy, Storage};
use bailiwick_settings::{clock, system};
use bailiwick_state_machine::state::State;
use serde::{Deserialize, Serialize};

use super::children::{self, ChildSizes};
use super::plan::PlanReport;
use super::progress::{self, ProgressReport};
use super::readers::{self, ReaderReport};
use super::security::{self, CertificateMismatch, ClientDemands};
use super::spread::{self, RangesReport};
use super::tasks::{self, FailingTask};
use super::text::prefix_id;
use crate::node::Node;
use crate::node::limit_figures::LimitFigures;
use crate::node::tier_report::TierReport;
use crate::residency::breaches;

/// Maximum number of prefixes that reports cover.
pub(crate) const PREFIXES_MAX: usize = 1000;

/// Values by the [`prefix_id`] of their prefix.
type ByPrefix<T> = BTreeMap<String, T>;

/// The report of a node.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NodeReport {
    pub(crate) version: String,
    uptime_ms: u64,
    /// The Unix time of its system clock; `None` from earlier versions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) clock_ms: Option<i64>,
    resident_bytes: u64,
    clients: usize,
    commands: u64,
    /// The reason why the node is not ready.
    pub(crate) not_ready: Option<String>,
    /// `None` from version 0.1.0.
    pub(crate) memory: Option<MemoryReport>,
    /// `None` from version 0.1.0, and without a disk.
    pub(crate) disk: Option<DiskReport>,
    round_trip_us: BTreeMap<u64, u64>,
    traffic: ByPrefix<TrafficReport>,
    pub(crate) groups: Vec<GroupReport>,
    /// This node's copies of each open prefix.
    pub(crate) open: ByPrefix<CopiesReport>,
    /// Of this node's clients, and the groups that it leads.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) limits: ByPrefix<LimitFigures>,
    /// Some prefixes and children that are full in those groups, with the names of their rules.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) full_prefixes: BTreeMap<String, String>,
    /// Sentences on rules `WITHIN` that are broken, or hold up a move.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) breaches: Vec<String>,
    /// Some prefixes that the groups that it leads lack, in whole or in part, with these groups.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) missing_prefixes: BTreeMap<String, String>,
    /// Why the node cannot load an open prefix or apply its settings.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) open_obstacle: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) failing_tasks: Vec<FailingTask>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) timing_advice: Vec<String>,
    /// The `election-period` that the operator has set, or 0; `None` from earlier versions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) fixed_election_period_ms: Option<u64>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) standalone_view: bool,
    /// The values of the settings that should be the same on all nodes. The status leaves them out.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) settings: BTreeMap<String, String>,
    /// True if it may be about to stop.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) intends_to_stop: bool,
    /// The moves that it copies, and on the planner's node the rebalancing.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) progress: Vec<ProgressReport>,
    /// The errors of linked nodes' new addresses, by the numbers of these nodes.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) address_errors: BTreeMap<u64, String>,
    /// The nodes that have no link to this one because their secrets differ.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) refused_for_secret: Vec<u64>,
    /// The nodes in whose place it finds a node of another cluster.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) of_other_clusters: Vec<u64>,
    /// The node that its certificate for clients is valid for, if that is not valid for itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) has_certificate_of: Option<u64>,
    /// Why clients with the files of `bailiwick init` refuse its certificate, apart from its dates.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) certificate_mismatch: Option<CertificateMismatch>,
    /// The seconds left to certificates that are due for renewal, by `clients` or `peers`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) expiring_certificates: BTreeMap<String, i64>,
    /// Those of `clients` and `peers` whose certificate is not valid yet.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) early_certificates: Vec<String>,
    /// `None` from earlier versions, and while it loads.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) client_demands: Option<ClientDemands>,
    /// The files that it has rejected when it last read them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) rejected_by_reload: Vec<String>,
    /// True if it keeps data on a disk, and has no `backup-to`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) lacks_backup: bool,
    /// The followed Redis masters with failed commands, skipped values or a refused snapshot.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) incomplete_masters: Vec<String>,
    /// The rules by the names of their groups; only from members of the root group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) rules: Option<BTreeMap<String, String>>,
    /// The rules of spread prefixes; only from members of the root group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) spread_rules: Option<ByPrefix<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) backup: Option<BackupReport>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) tier: Option<TierReport>,
    /// Only from the root group's leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) plan: Option<PlanReport>,
}

/// The memory of keys and values.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct MemoryReport {
    pub(crate) used_bytes: u64,
    /// `maxmemory`; 0 is no limit.
    pub(crate) max_bytes: u64,
    /// True if keys make room at the limit, so that reaching it is no problem.
    pub(crate) evicts: bool,
    /// True if values make room by going to disk.
    pub(crate) spills: bool,
}

/// The disk with the data directory.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct DiskReport {
    pub(crate) free_bytes: u64,
    pub(crate) size_bytes: u64,
    pub(crate) reserve_bytes: u64,
    /// True while a log takes no writes.
    pub(crate) full: bool,
    pub(crate) checkpoint_failed: bool,
    /// True while a write or a sync does not end.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) stalled: bool,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct TrafficReport {
    requests: u64,
    bytes: u64,
}

/// A node's part of an open prefix.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct CopiesReport {
    pub(crate) keys: u64,
    pub(crate) bytes: u64,
    pub(crate) share_permille: u64,
}

/// A group, as its leader sees it. Sizes are missing during a long script.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct GroupReport {
    pub(crate) name: String,
    pub(crate) members: BTreeMap<u64, MemberReport>,
    pub(crate) prefixes: ByPrefix<PrefixReport>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) ranges: ByPrefix<RangesReport>,
    pub(crate) keys: Option<u64>,
    pub(crate) bytes: Option<u64>,
    /// The number of children of prefixes with `EACH` that it serves, if there are any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) children: Option<u64>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) child_sizes: ByPrefix<ChildSizes>,
    /// The numbers of transactions in doubt, by the names of their deciders.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) in_doubt: BTreeMap<String, u64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) readers: Vec<ReaderReport>,
    /// Its visible time minus its steady time, unless they are equal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) clock_offset_ms: Option<i64>,
    /// Its visible time. `None` below level 8, where that does not follow a correction.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) time_ms: Option<i64>,
}

/// A member, as the leader sees it.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct MemberReport {
    lag: u64,
    /// True if it takes no part, such as a node that has lost its data directory.
    pub(crate) absent: bool,
    pub(crate) catching_up: bool,
    pub(crate) disk_full: bool,
    /// True if it is not handed the lead, because it keeps losing that or falling silent.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) unreliable: bool,
}

/// What a group knows of a prefix: as its owner, as the owner of its parent, or as the destination
/// of its move. Consoles merge these, so what it does not know is left out.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct PrefixReport {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) keys: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) moving_to: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    arrived_keys: Option<u64>,
}

/// Returns the prefixes that reports cover, with their groups, in byte order.
pub(super) fn listed_prefixes(node: &Node) -> Vec<(Vec<u8>, GroupId)> {
    let Some(cluster_node) = node.core.cluster_node() else {
        return vec![(Vec::new(), ROOT_GROUP)];
    };
    let view = cluster_node.directory.view();
    let first = view.under(b"").take(PREFIXES_MAX);
    first
        .map(|(prefix, owner)| (prefix.to_vec(), owner.group))
        .collect()
}

/// Writes the report. Blocks.
pub(super) fn of(node: &Node) -> NodeReport {
    let prefixes = listed_prefixes(node);
    let mut led: Vec<_> = node.core.group_replicas.all().values().cloned().collect();
    led.retain(|group| group.standing().leads());
    let groups = led.iter().map(|it| of_group(node, it, &prefixes)).collect();
    let (workers, settings) = (node.workers(), node.settings.load_full());
    let commands = workers
        .iter()
        .map(|it| it.processed.load(Ordering::Relaxed));
    let placement = placement(node);
    let limits = node.limit_figures(|group| group.standing().leads());
    NodeReport {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        uptime_ms: node.started.elapsed().as_millis() as u64,
        clock_ms: Some(clock::now_ms()),
        resident_bytes: system::resident_bytes(),
        clients: node.clients.len(),
        tier: node.tier_report(),
        backup: node.backups.report().as_deref().cloned(),
        commands: commands.sum(),
        not_ready: node.readiness().err().map(str::to_owned),
        memory: Some(MemoryReport {
            used_bytes: node.used_memory_bytes(),
            max_bytes: settings.maxmemory_bytes,
            spills: node
                .core
                .group_replicas
                .memory()
                .can_spill
                .load(Ordering::Relaxed),
            evicts: settings.maxmemory_policy != EvictionPolicy::NoEviction && !is_pinned(node),
        }),
        disk: of_disk(node),
        round_trip_us: round_trips(node),
        traffic: traffic(node, &prefixes),
        groups,
        open: of_open_prefixes(node),
        limits: limits.iter().map(|it| (prefix_id(&it.0), it.2)).collect(),
        full_prefixes: super::policies::full_prefixes(node),
        breaches: breaches::of(node),
        missing_prefixes: missing_prefixes(node),
        failing_tasks: tasks::failing(),
        timing_advice: super::timing::advice(node),
        fixed_election_period_ms: super::timing::fixed_election_period_ms(node),
        standalone_view: node.has_standalone_view(),
        settings: super::settings::of(node),
        intends_to_stop: node.intends_to_stop.load(Ordering::SeqCst),
        progress: progress::of(node),
        address_errors: (node.core.host().iter())
            .flat_map(|host| host.link_status())
            .filter_map(|link| Some((link.node.0, link.address_error?)))
            .collect(),
        refused_for_secret: refused_peers(node, KnownError::OtherSecret),
        of_other_clusters: refused_peers(node, KnownError::OtherCluster),
        has_certificate_of: other_owner_of_certificate(node),
        certificate_mismatch: CertificateMismatch::of(node),
        expiring_certificates: (node.certificate_expiries().into_iter())
            .filter(|(_, expiry)| expiry.needs_renewal())
            .map(|(audience, expiry)| (audience, expiry.seconds_left()))
            .collect(),
        early_certificates: security::early_certificates(node),
        client_demands: ClientDemands::of(node),
        rejected_by_reload: (node.rejected_by_reload.lock().iter())
            .map(ToString::to_string)
            .collect(),
        lacks_backup: settings.backup.targets.is_empty() && settings.storage != Storage::Memory,
        open_obstacle: node.core.open_prefixes.obstacle.lock().clone(),
        incomplete_masters: incomplete_masters(node),
        rules: placement.as_ref().map(|it| rules(node, it)),
        spread_rules: placement.as_ref().map(|it| spread::rules(node, it)),
        plan: node.planner.last_plan().map(|plan| PlanReport::of(&plan)),
    }
}

/// Whether the node is at its limit with keys that the policy spares, such as `FRESH` ones.
fn is_pinned(node: &Node) -> bool {
    (1..=node.used_memory_bytes()).contains(&node.settings.load().maxmemory_bytes)
        && node.core.open_prefixes.keys_by_database().is_empty()
        && !node
            .core
            .group_replicas
            .all()
            .values()
            .any(|it| it.has_victims())
}

/// A certificate that names no node at all may be meant for a load balancer, and a node that
/// announces an IP address may be reached by a name that the certificate has.
fn other_owner_of_certificate(node: &Node) -> Option<u64> {
    let (cluster, own) = node.settings.cluster()?;
    let is_named = |entry: &&NodeEntry| node.tls.is_valid_for(entry.client.host());
    let is_ip = |entry: &NodeEntry| entry.client.host().parse::<IpAddr>().is_ok();
    let own = cluster.node(own).filter(|it| !is_named(it))?;
    let alike = cluster.nodes.iter().filter(|it| is_ip(it) == is_ip(own));
    alike.filter(is_named).map(|it| it.id.0).next()
}

fn refused_peers(node: &Node, reason: KnownError) -> Vec<u64> {
    let links = node.core.host().map(|host| host.link_status());
    let down = links
        .into_iter()
        .flatten()
        .filter(|it| it.state != LinkState::Up);
    let refused = down.filter(|it| it.last_error.as_ref().is_some_and(|it| reason.matches(it)));
    refused.map(|it| it.node.0).collect()
}

fn missing_prefixes(node: &Node) -> BTreeMap<String, String> {
    let named = |(name, group): (Vec<u8>, GroupId)| {
        let prefix = prefix_of(&name).escape_ascii().to_string();
        (prefix, node.core.group_name(group))
    };
    let missing = node.handoffs.missing_prefixes(&node.core);
    missing.into_iter().map(named).collect()
}

fn incomplete_masters(node: &Node) -> Vec<String> {
    let masters = node.following.masters().into_iter();
    masters
        .filter(|it| it.is_abandoned || it.failed + it.skipped > 0)
        .map(|it| it.address.to_string())
        .collect()
}

fn placement(node: &Node) -> Option<Placement> {
    let root = node.core.group_replicas.get(ROOT_GROUP);
    let root = root.filter(|root| root.standing().takes_part())?;
    Some(root.glance()?.authority.placement().clone())
}

fn rules(node: &Node, placement: &Placement) -> BTreeMap<String, String> {
    let named = |(group, rule): (&GroupId, &String)| (node.core.group_name(*group), rule.clone());
    placement.rules.iter().map(named).collect()
}

fn of_disk(node: &Node) -> Option<DiskReport> {
    let (free_bytes, size_bytes) = node.core.group()?.disk_bytes()?;
    let groups = node.core.group_replicas.all();
    let any = |is_so: fn(&Group) -> bool| groups.values().any(|group| is_so(group));
    Some(DiskReport {
        free_bytes,
        size_bytes,
        reserve_bytes: node.settings.load().disk_reserve_bytes,
        full: any(|it| it.totals().refused_commits.load(Ordering::Relaxed) > 0),
        stalled: node.core.group_replicas.has_stalled_write(),
        // A node that has left a group writes no further checkpoint of it.
        checkpoint_failed: any(|it| {
            it.standing().takes_part() && it.checkpoints().status().last_failed
        }),
    })
}

fn of_open_prefixes(node: &Node) -> ByPrefix<CopiesReport> {
    let mut all = ByPrefix::new();
    for (prefix, report) in node.core.open_prefixes.own_reports() {
        let copies = CopiesReport {
            keys: report.figure("keys"),
            bytes: report.figure("memory_bytes"),
            share_permille: report.figure("share_permille"),
        };
        all.insert(prefix_id(&prefix), copies);
    }
    all
}

fn round_trips(node: &Node) -> BTreeMap<u64, u64> {
    let links = node.core.host().map(|host| host.link_status());
    let links = links.into_iter().flatten();
    links
        .filter(|link| link.state == LinkState::Up)
        .filter_map(|link| Some((link.node.0, link.round_trip?.as_micros() as u64)))
        .collect()
}

fn traffic(node: &Node, prefixes: &[(Vec<u8>, GroupId)]) -> ByPrefix<TrafficReport> {
    let (counted, mut all) = (node.prefix_traffic(), ByPrefix::new());
    for (prefix, _) in prefixes {
        if let Some(traffic) = counted.get(prefix) {
            let (requests, bytes) = (traffic.requests, traffic.bytes_in + traffic.bytes_out);
            all.insert(prefix_id(prefix), TrafficReport { requests, bytes });
        }
    }
    all
}

fn of_group(node: &Node, group: &Group, prefixes: &[(Vec<u8>, GroupId)]) -> GroupReport {
    let described = group.group_replica().and_then(|replica| replica.describe());
    let members = described.map_or_else(Vec::new, |described| described.members);
    let mut report = GroupReport {
        name: node.core.group_name(group.id()),
        members: of_members(&members),
        ranges: spread::ranges(node, group, prefixes),
        child_sizes: children::of_group(node, group),
        readers: readers::of_group(node, group.id()),
        ..GroupReport::default()
    };
    // The state is locked for one prefix at a time, since writes wait meanwhile.
    for prefix in known_to(group, prefixes) {
        let Some(state) = group.glance() else {
            return report;
        };
        if let Some(facts) = of_prefix(node, &state, prefix) {
            report.prefixes.insert(prefix_id(prefix), facts);
        }
    }
    if let Some(state) = group.glance() {
        report.keys = Some(state.keyspace.len() as u64);
        report.bytes = Some(state.keyspace.memory_bytes() as u64);
        report.children = Some(state.authority.served_children()).filter(|it| *it > 0);
        report.clock_offset_ms = Some(state.keyspace.clock_offset.0).filter(|it| *it != 0);
        let now_ms = group.time_ms(&state);
        let visible_ms = state.keyspace.clock_offset.visible(now_ms);
        report.time_ms = (state.level.has(Feature::STEADY_TIME)).then_some(visible_ms);
        for (_, part) in state.authority.transactions.prepared() {
            if part.is_in_doubt(now_ms) {
                let decider = node.core.group_name(part.decider);
                *report.in_doubt.entry(decider).or_default() += 1;
            }
        }
    }
    report
}

/// Returns those of the listed prefixes that a group knows of, which are few if there are many groups.
fn known_to<'p>(group: &Group, prefixes: &'p [(Vec<u8>, GroupId)]) -> Vec<&'p [u8]> {
    let (Some(state), Some((last, _))) = (group.glance(), prefixes.last()) else {
        return Vec::new();
    };
    let known = state
        .authority
        .published_domains()
        .map(|(prefix, _)| prefix);
    known
        .take_while(|prefix| *prefix <= last.as_slice())
        .filter_map(|prefix| {
            prefixes
                .binary_search_by_key(&prefix, |it| it.0.as_slice())
                .ok()
        })
        .map(|at| prefixes[at].0.as_slice())
        .collect()
}

fn of_members(members: &[MemberDescription]) -> BTreeMap<u64, MemberReport> {
    let decided = members.iter().map(|member| member.decided.0).max();
    let report = |member: &MemberDescription| MemberReport {
        lag: decided.unwrap_or(0).saturating_sub(member.applied.0),
        absent: !member.is_connected,
        catching_up: member.is_catching_up,
        disk_full: member.is_full,
        unreliable: member.is_unreliable,
    };
    members.iter().map(|it| (it.node.0, report(it))).collect()
}

fn of_prefix(node: &Node, state: &State, prefix: &[u8]) -> Option<PrefixReport> {
    let domain = state.authority.domain(prefix)?;
    let is_owned = domain.owned.is_some();
    let moving = domain.delegated.and_then(|delegated| delegated.moving);
    let staged = domain.arriving.and_then(|arriving| arriving.staged);
    Some(PrefixReport {
        keys: is_owned.then(|| state.keyspace.partition_len(prefix) as u64),
        bytes: is_owned.then(|| state.keyspace.partition_bytes(prefix) as u64),
        moving_to: moving.map(|moving| node.core.group_name(moving.to)),
        arrived_keys: staged.map(|staged| staged.count),
    })
}
