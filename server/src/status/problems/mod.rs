//! What an operator should know about a status. The console's alerts and the exit code of
//! `bailiwick status` both come from here.

mod backup;
mod clocks;
mod leaders;
mod limits;
mod maintenance;
mod majority;
mod network;
mod reachability;
mod readers;
mod redundancy;
mod review;
mod security;
mod tasks;
mod tier;

use std::collections::BTreeMap;

use bailiwick_keyspace::hash_slot::SLOTS;
use bailiwick_replication::{Feature, Level};
use serde::{Deserialize, Serialize};

use super::report::{MemberReport, NodeReport};
use super::snapshot::{ClusterStatus, GroupStatus, NodeStatus, OpenPrefixStatus, PrefixStatus};
use super::text::{list, size};
use crate::node::readiness::FILES_GONE;

/// Maximum number of problems that are spelled out.
const PROBLEMS_MAX: usize = 100;
/// Share of `maxmemory` from which a node that evicts nothing needs attention, in percent.
const MEMORY_PERCENT: u64 = 90;
/// Free space that is enough on a disk of any size, beside room for two copies of the data.
const AMPLE_DISK_BYTES: u64 = 1 << 30;

/// The condition of a cluster: that of its worst problem.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    /// There are at most notices.
    #[default]
    Healthy,
    /// Everything is served, but something needs attention.
    Degraded,
    /// Some requests are not served.
    Outage,
}

/// The weight of a problem, the worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Severity {
    Outage,
    Warning,
    /// Advice, or a state that is usual during maintenance.
    Notice,
}

/// A sentence or two for the operator.
#[derive(Serialize, Deserialize)]
pub(crate) struct Problem {
    pub(crate) severity: Severity,
    pub(crate) text: String,
}

impl Severity {
    pub(crate) fn says(self, text: String) -> Problem {
        Problem {
            severity: self,
            text,
        }
    }
}

/// Fills in `problems`, `advice` and `health`. `gaps` say what could not be learned.
pub(crate) fn judge(status: &mut ClusterStatus, gaps: Vec<Problem>) {
    let mut found = reachability::problems(status);
    found.extend(without_leader(status));
    found.extend(without_room(status));
    found.extend(without_quorum(status));
    found.extend(status.groups.iter().filter_map(|it| in_doubt(status, it)));
    for node in status.nodes.iter().filter(|node| node.connected) {
        found.extend(of_member(status, node));
        if let Some(report) = &node.report {
            found.extend(of_missing_prefixes(report));
            found.extend(of_memory(node.id, report));
            found.extend(of_migration(node.id, report));
            found.extend(of_open_obstacle(node.id, report));
            found.extend(of_disk(node.id, report));
            found.extend(tasks::problems(node.id, report));
            let advice = report.timing_advice.iter();
            found.extend(advice.map(|it| Severity::Notice.says(it.clone())));
            found.extend(
                report
                    .breaches
                    .iter()
                    .map(|it| Severity::Warning.says(it.clone())),
            );
        }
    }
    found.extend(readers::problems(status));
    found.extend(backup::problems(status));
    status.backup = backup::summary(status);
    status.tier = tier::summary(status);
    found.extend(tier::problems(status));
    found.extend(gaps);
    found.extend(limits::problems(status));
    found.extend(maintenance::problems(status));
    found.extend(redundancy::problems(status));
    found.extend(network::problems(status));
    found.extend(review::problems(status));
    found.extend(security::problems(status));
    found.sort_by_key(|problem| problem.severity);
    if let Some(next) = found.get(PROBLEMS_MAX) {
        let more = format!("There are {} more problems.", found.len() - PROBLEMS_MAX);
        let more = next.severity.says(more);
        found.truncate(PROBLEMS_MAX);
        found.push(more);
    }
    status.health = match found.first().map(|problem| problem.severity) {
        Some(Severity::Outage) => Verdict::Outage,
        Some(Severity::Warning) => Verdict::Degraded,
        Some(Severity::Notice) | None => Verdict::Healthy,
    };
    status.problems = found;
    let clock_advice = [clocks::disagreement(status), clocks::advice(status)];
    status.advice = majority::explanations(status);
    status.advice.extend(differing_views(status));
    let differing = super::settings::take_differences(status);
    status.advice.extend(differing);
    majority::note_who_may_stop(status);
    status.advice.extend(clock_advice.into_iter().flatten());
    status.advice.extend(leaders::advice(status));
}

fn differing_views(status: &ClusterStatus) -> Option<String> {
    let [member, standalone] = [false, true].map(|view| {
        let has_view = |node: &&NodeStatus| {
            node.report
                .as_ref()
                .is_some_and(|it| it.standalone_view == view)
        };
        Vec::from_iter(status.nodes.iter().filter(has_view).map(|it| it.id))
    });
    (!member.is_empty() && !standalone.is_empty()).then(|| {
        format!(
            "Nodes differ in client-view: it is member on {}, and standalone or unified on {}. A library may \
             work with only some of them. Choose one view with CONFIG CLUSTER SET client-view.",
            list(&member),
            list(&standalone)
        )
    })
}

/// Names the nodes that are within reach, but have not reported.
pub(super) fn missing_reports(status: &ClusterStatus) -> Vec<Problem> {
    let nodes = status.nodes.iter();
    let silent = nodes.filter(|node| node.connected && node.report.is_none());
    let problem = |node: &NodeStatus| {
        let is_old = |level| Level(level).lacks(Feature::STATUS_REPORTS);
        let (severity, reason) = match node.level.is_some_and(is_old) {
            true => (Severity::Notice, "is too old to report"),
            false => (Severity::Warning, "has not reported in time"),
        };
        let id = node.id;
        severity.says(format!(
            "Node {id} {reason}, so its memory, its disk and the groups that it leads are unknown."
        ))
    };
    silent.map(problem).collect()
}

/// Names nodes as `node 1`, or as `nodes 1, 2`.
fn nodes_named(ids: &[u64]) -> String {
    format!(
        "node{} {}",
        if ids.len() == 1 { "" } else { "s" },
        list(ids)
    )
}

/// Names groups as `Group a has`, or as `Groups a, b have`.
fn groups_have(groups: &[&GroupStatus]) -> String {
    let names: Vec<&String> = groups.iter().map(|group| &group.name).collect();
    match names[..] {
        [name] => format!("Group {name} has"),
        _ => format!("Groups {} have", list(&names)),
    }
}

fn name_of(prefix: &PrefixStatus) -> &str {
    match &*prefix.name {
        "" => "all other keys",
        name => name,
    }
}

fn without_leader(status: &ClusterStatus) -> Option<Problem> {
    if status.groups.is_empty() {
        let text = format!("Node {} knows no group yet.", status.node);
        return Some(Severity::Outage.says(text));
    }
    let groups = status.groups.iter();
    let lost: Vec<_> = groups.filter(|group| group.leader.is_none()).collect();
    let is_lost = |name: &str| lost.iter().any(|group| group.name == name);
    let affected = |prefix: &PrefixStatus| {
        let name = name_of(prefix).to_owned();
        match prefix.spread.as_ref().map(|it| it.slots_in(is_lost)) {
            None => (prefix.served_open().is_none() && is_lost(&prefix.group)).then_some(name),
            Some(0) => None,
            Some(SLOTS) => Some(name),
            Some(slots) => Some(format!("{name} ({slots} of {SLOTS} slots)")),
        }
    };
    let prefixes: Vec<_> = status.prefixes.iter().filter_map(affected).collect();
    let effect = match prefixes.is_empty() {
        true => String::new(),
        false => format!(" Requests wait or fail for {}", list(&prefixes)),
    };
    let text = format!("{} no leader within reach.{effect}", groups_have(&lost));
    (!lost.is_empty()).then(|| Severity::Outage.says(text))
}

fn member<'s>(status: &'s ClusterStatus, group: &GroupStatus, id: u64) -> Option<&'s MemberReport> {
    status.report_on(group)?.members.get(&id)
}

/// Whether the disk of a member is full, by its own word or by the leader's.
fn is_full(status: &ClusterStatus, group: &GroupStatus, id: u64) -> bool {
    let report = status.find_node(id).and_then(|node| node.report.as_ref());
    let disk = report.and_then(|report| report.disk.as_ref());
    disk.is_some_and(|disk| disk.full) || member(status, group, id).is_some_and(|it| it.disk_full)
}

/// Such a node refuses writes like one with a full disk, so its groups report it as full.
fn lacks_files(status: &ClusterStatus, id: u64) -> bool {
    let report = status.find_node(id).and_then(|node| node.report.as_ref());
    report.is_some_and(|it| it.not_ready.as_deref() == Some(FILES_GONE))
}

fn without_room(status: &ClusterStatus) -> Option<Problem> {
    let is_stuck = |group: &&GroupStatus| {
        let writes = |id: &&u64| status.is_connected(**id) && !is_full(status, group, **id);
        let writers = group.members.iter().filter(writes).count();
        group.leader.is_some() && writers <= group.members.len() / 2
    };
    let stuck: Vec<_> = status.groups.iter().filter(is_stuck).collect();
    let groups = groups_have(&stuck);
    let mut members = stuck.iter().flat_map(|group| &group.members);
    let lacking = match members.any(|id| lacks_files(status, *id)) {
        true => "that can write to its log",
        false => "with room on its disks",
    };
    let text = format!("{groups} no majority {lacking}, so writes are refused.");
    (!stuck.is_empty()).then(|| Severity::Outage.says(text))
}

fn without_quorum(status: &ClusterStatus) -> Option<Problem> {
    let is_short = |prefix: &&PrefixStatus| lacks_quorum(status, prefix);
    let short: Vec<_> = (status.prefixes.iter().filter(is_short).map(name_of)).collect();
    let text = "Too few copies are within reach. Requests fail for keys of";
    (!short.is_empty()).then(|| Severity::Outage.says(format!("{text} {}", list(&short))))
}

fn in_doubt(status: &ClusterStatus, group: &GroupStatus) -> Option<Problem> {
    let by_decider = &status.report_on(group)?.in_doubt;
    let transactions = match by_decider.values().sum() {
        0 => return None,
        1u64 => "1 transaction".to_owned(),
        count => format!("{count} transactions"),
    };
    Some(Severity::Outage.says(format!(
        "Group {} has {transactions} in doubt, whose keys stay locked until there is an answer \
         from {}; see CLUSTER TRANSACTIONS.",
        group.name,
        list(&Vec::from_iter(by_decider.keys()))
    )))
}

/// Whether some keys of an open prefix cannot be read or written.
pub(crate) fn lacks_quorum(status: &ClusterStatus, prefix: &PrefixStatus) -> bool {
    let open = prefix.served_open();
    open.is_some_and(|open| {
        copies_left(status, open, |id| status.is_connected(id)) < open.read.max(open.write)
    })
}

/// Returns the number of copies within reach, of the key that has the fewest.
fn copies_left(
    status: &ClusterStatus,
    open: &OpenPrefixStatus,
    is_there: impl Fn(u64) -> bool,
) -> usize {
    // The nodes of each region, and those of them that are away.
    let mut regions = BTreeMap::<Option<&str>, (usize, usize)>::new();
    for id in &open.nodes {
        let region = status.find_node(*id).map(|node| &*node.region);
        let (nodes, away) = regions.entry(region).or_default();
        *nodes += 1;
        *away += usize::from(!is_there(*id));
    }
    // Each region gets a copy before any gets a second one.
    let placed = |rounds: usize| regions.values().map(|it| it.0.min(rounds)).sum::<usize>();
    let rounds = (1..open.copies).find(|rounds| placed(*rounds) >= open.copies);
    let rounds = rounds.unwrap_or(open.copies);
    let lost = regions.values().map(|(_, away)| rounds.min(*away)).sum();
    open.copies.saturating_sub(lost)
}

fn of_member(status: &ClusterStatus, node: &NodeStatus) -> Vec<Problem> {
    let id = node.id;
    let own = status.groups.iter().filter(|it| it.members.contains(&id));
    let groups_where = |is_so: fn(&MemberReport) -> bool| {
        let is_meant = |group: &&GroupStatus| member(status, group, id).is_some_and(is_so);
        let meant = own.clone().filter(is_meant);
        meant.map(|group| &group.name).collect::<Vec<_>>()
    };
    let mut texts = Vec::new();
    for (verb, groups) in [
        ("does not participate in", groups_where(|it| it.absent)),
        (
            "is catching up with",
            groups_where(|it| it.catching_up && !it.absent),
        ),
    ] {
        let noun = if groups.len() == 1 { "group" } else { "groups" };
        if !groups.is_empty() {
            texts.push(format!("Node {id} {verb} {noun} {}.", list(&groups)));
        }
    }
    // A group without a leader makes all of its members unready, and has been named.
    let is_explained = !texts.is_empty() || own.clone().any(|group| group.leader.is_none());
    let reason = node.report.as_ref().and_then(|it| it.not_ready.as_ref());
    let lacks_files = lacks_files(status, id);
    if let Some(reason) = reason.filter(|_| lacks_files || !is_explained) {
        texts.push(format!("Node {id} is not ready: {reason}."));
    }
    // A node without a group needs its disk too, for open prefixes and to join one.
    let disk = node.report.as_ref().and_then(|it| it.disk.as_ref());
    let has_full_disk =
        disk.is_some_and(|it| it.full) || !groups_where(|it| it.disk_full).is_empty();
    if !lacks_files && has_full_disk {
        texts.push(format!("The disk of node {id} is full."));
    }
    let warn = |text| Severity::Warning.says(text);
    texts.into_iter().map(warn).collect()
}

fn of_missing_prefixes(report: &NodeReport) -> impl Iterator<Item = Problem> {
    report.missing_prefixes.iter().map(|(prefix, group)| {
        Severity::Outage.says(format!(
            "Prefix '{prefix}', or a range of its slots, is assigned to group {group}, which does not \
             have it, so requests may fail; see PREFIX RECLAIM \"{prefix}\"."
        ))
    })
}

fn of_migration(id: u64, report: &NodeReport) -> Option<Problem> {
    let master = report.incomplete_masters.first()?;
    Some(Severity::Notice.says(format!(
        "The copy of {master} is incomplete, so the switch will be refused; see INFO replication on node {id}."
    )))
}

fn of_open_obstacle(id: u64, report: &NodeReport) -> Option<Problem> {
    let obstacle = report.open_obstacle.as_ref()?;
    Some(Severity::Warning.says(format!("Node {id} cannot use {obstacle}.")))
}

fn of_memory(id: u64, report: &NodeReport) -> Option<Problem> {
    let memory = report
        .memory
        .as_ref()
        .filter(|memory| !memory.evicts && !memory.spills)?;
    let percent = (memory.used_bytes.saturating_mul(100)).checked_div(memory.max_bytes)?;
    let limit = size(memory.max_bytes);
    let lacks_disk = report.tier.as_ref().is_some_and(|it| it.failure.is_some());
    match percent {
        100.. if lacks_disk => Some(Severity::Outage.says(format!(
            "The disk tier of node {id} is full or failing, so writes that need memory are refused there."
        ))),
        // The problem of the tier names the cause.
        _ if lacks_disk => None,
        100.. => Some(Severity::Outage.says(format!(
            "Node {id} has reached its maxmemory of {limit}, so writes that need memory are refused \
             there."
        ))),
        MEMORY_PERCENT.. => Some(Severity::Warning.says(format!(
            "Node {id} uses {percent} % of its maxmemory of {limit}, and evicts nothing."
        ))),
        _ => None,
    }
}

fn of_disk(id: u64, report: &NodeReport) -> Option<Problem> {
    let disk = report.disk.as_ref().filter(|disk| !disk.full)?;
    let data_bytes = report.memory.as_ref().map_or(0, |it| it.used_bytes);
    let enough = (disk.size_bytes / 10).min(AMPLE_DISK_BYTES + 2 * data_bytes);
    let text = if disk.stalled {
        format!("The disk of node {id} is stalled, so recent writes are not on it.")
    } else if disk.checkpoint_failed {
        format!(
            "The last checkpoint of node {id} failed, so its write-ahead log grows; the server \
            log says why."
        )
    } else if disk.free_bytes.saturating_sub(disk.reserve_bytes) < enough {
        let (free, all) = (size(disk.free_bytes), size(disk.size_bytes));
        format!("The disk of node {id} has only {free} of {all} free.")
    } else {
        return None;
    };
    Some(Severity::Warning.says(text))
}

#[cfg(test)]
mod tests;
