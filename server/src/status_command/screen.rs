//! The status as tables. The verdict and the problems come last, where a terminal shows them.

use super::table::{self, ROWS_MAX, TableRow};
use crate::status::plan::StepReport;
use crate::status::policies::{PolicyStatus, ReaderStatus};
use crate::status::problems::{Severity, Verdict, lacks_quorum};
use crate::status::report::{CopiesReport, DiskReport, MemoryReport, PrefixReport};
use crate::status::snapshot::{
    ClusterStatus, GroupStatus, NodeStatus, OpenPrefixStatus, PrefixStatus,
};
use crate::status::spread::{SlotRunStatus, SpreadStatus};
use crate::status::text::{list, printable, size};

const NODE_HEADINGS: &[&str] = &[
    "NODE",
    "REGION",
    "ZONE",
    "ADDRESS",
    "STATE",
    "VERSION",
    "GROUPS",
    "LEADS",
    "MEMORY",
    "FREE DISK",
];
const GROUP_HEADINGS: &[&str] = &["GROUP", "LEADER", "MEMBERS", "RULE", "KEYS", "SIZE"];
const PREFIX_HEADINGS: &[&str] = &["PREFIX", "HOME", "KEYS", "SIZE", "STATE"];
const SLOT_HEADINGS: &[&str] = &["SPREAD PREFIX", "SLOTS", "GROUP", "KEYS", "SIZE", "STATE"];
const POLICY_HEADINGS: &[&str] = &["KEYS UNDER", "RULES", "READERS", "USE"];
const STEP_HEADINGS: &[&str] = &["STEP", "STATE", "REASON"];

/// Returns the whole text.
pub(super) fn of(status: &ClusterStatus, shows_all: bool) -> String {
    let nodes: Vec<_> = status.nodes.iter().map(|it| node(status, it)).collect();
    let groups: Vec<_> = status.groups.iter().map(|it| group(status, it)).collect();
    let prefixes: Vec<_> = (status.prefixes.iter().map(|it| prefix(status, it))).collect();
    let mut prefix_lines = table::lines(PREFIX_HEADINGS, &prefixes, shows_all);
    let unlisted = status.prefix_count.saturating_sub(prefixes.len());
    if unlisted > 0 {
        prefix_lines.push(format!("... and {unlisted} more, which PREFIX LIST shows"));
    }
    let parts = [
        table::lines(NODE_HEADINGS, &nodes, shows_all),
        table::lines(GROUP_HEADINGS, &groups, shows_all),
        prefix_lines,
        slots(status, shows_all),
        policies(status, shows_all),
        plan(status, shows_all),
        progress(status),
        Vec::from_iter((status.backup.iter().chain(&status.tier).cloned()).chain(may_stop(status))),
        verdict(status, shows_all),
    ];
    let parts = parts.iter().map(|lines| lines.join("\n"));
    let parts: Vec<_> = parts.filter(|part| !part.is_empty()).collect();
    parts.join("\n\n") + "\n"
}

fn progress(status: &ClusterStatus) -> Vec<String> {
    let reports = status.nodes.iter().filter_map(|it| it.report.as_ref());
    let all = reports.flat_map(|it| &it.progress);
    all.map(|it| printable(it.to_string().as_bytes())).collect()
}

fn may_stop(status: &ClusterStatus) -> Option<String> {
    let nodes = |may| {
        let alike = status
            .nodes
            .iter()
            .filter(move |it| it.may_stop == Some(may));
        Vec::from_iter(alike.map(|it| it.id))
    };
    Some(match (&nodes(true)[..], &nodes(false)[..]) {
        ([], []) => return None,
        _ if status.nodes.len() == 1 => return None,
        ([], _) => "May stop: no node, since a majority would be lost".to_owned(),
        (_, []) => "May stop: any one node".to_owned(),
        ([only], needed) => format!("May stop: node {only}; not {}", list(needed)),
        (free, needed) => format!("May stop: one of {}; not {}", list(free), list(needed)),
    })
}

fn policies(status: &ClusterStatus, shows_all: bool) -> Vec<String> {
    let reader = |it: &ReaderStatus| match (&it.region, it.node, it.age_ms) {
        (region, None, _) => format!("{region}: none"),
        (region, Some(node), None) => format!("{region}: node {node}, copying"),
        (region, Some(node), Some(age)) => format!("{region}: node {node}, {age} ms old"),
    };
    let row = |it: &PolicyStatus| TableRow {
        cells: vec![
            it.name.clone(),
            it.policy.clone(),
            Vec::from_iter(it.readers.iter().map(reader)).join("; "),
            it.usage.clone(),
        ],
        has_trouble: it.limits.is_some_and(|it| it.full > 0)
            || it.readers.iter().any(|it| it.age_ms.is_none()),
    };
    match Vec::from_iter(status.policies.iter().map(row)) {
        rows if rows.is_empty() => Vec::new(),
        rows => table::lines(POLICY_HEADINGS, &rows, shows_all),
    }
}

fn plan(status: &ClusterStatus, shows_all: bool) -> Vec<String> {
    let Some(plan) = &status.plan else {
        let unknown = "Plan: unknown, since no leader of the root group has reported one";
        return Vec::from_iter(status.cluster.as_ref().map(|_| unknown.to_owned()));
    };
    let row = |step: &StepReport| TableRow {
        cells: [&step.command, &step.state, &step.reason]
            .map(String::clone)
            .into(),
        has_trouble: step.state == "running",
    };
    let mut lines = vec![format!("Plan: {}", printable(plan.state.as_bytes()))];
    if !plan.steps.is_empty() {
        let rows: Vec<_> = plan.steps.iter().map(row).collect();
        lines.extend(table::lines(STEP_HEADINGS, &rows, shows_all));
    }
    lines
}

fn verdict(status: &ClusterStatus, shows_all: bool) -> Vec<String> {
    let subject = match &status.cluster {
        Some(name) => format!("{name}, seen from node {}", status.node),
        None => "Single node".to_owned(),
    };
    let word = match status.health {
        Verdict::Healthy => "healthy",
        Verdict::Degraded => "degraded",
        Verdict::Outage => "outage",
    };
    let mut lines = vec![format!("{subject}: {word}")];
    let most = if shows_all { usize::MAX } else { ROWS_MAX };
    for problem in status.problems.iter().take(most) {
        let label = match problem.severity {
            Severity::Outage => "outage",
            Severity::Warning => "warning",
            Severity::Notice => "notice",
        };
        lines.push(format!("  {label:8} {}", problem.text));
    }
    lines.extend(table::left_out(status.problems.len().saturating_sub(most)));
    lines.extend(status.advice.iter().map(|it| format!("  advice   {it}")));
    lines.iter().map(|it| printable(it.as_bytes())).collect()
}

/// Returns the content of a cell, which is empty if it is unknown.
fn cell(value: Option<impl ToString>) -> String {
    value.map_or_else(String::new, |value| value.to_string())
}

fn node(status: &ClusterStatus, node: &NodeStatus) -> TableRow {
    let (groups, report) = (status.groups.iter(), node.report.as_ref());
    let own = groups.clone().filter(|it| it.members.contains(&node.id));
    let led = groups.filter(|it| it.leader == Some(node.id));
    let disk = report.and_then(|report| report.disk.as_ref());
    let state = match report {
        _ if !node.connected => "down",
        Some(report) if report.not_ready.is_some() => "not ready",
        _ if disk.is_some_and(|disk| disk.full) => "disk full",
        _ => "up",
    };
    let mut drains = status.plan.iter().flat_map(|plan| &plan.draining);
    let state = match drains.find(|it| it.node == node.id).map(|it| it.remaining) {
        Some(0) => format!("{state}, drained"),
        Some(_) => format!("{state}, draining"),
        None => state.to_owned(),
    };
    TableRow {
        has_trouble: state != "up",
        cells: vec![
            node.id.to_string(),
            node.region.clone(),
            cell(node.zone.as_ref()),
            cell(node.address.as_ref()),
            state,
            cell(node.version.as_ref()),
            own.count().to_string(),
            led.count().to_string(),
            cell(report.and_then(|it| it.memory.as_ref()).map(memory_use)),
            cell(disk.map(disk_use)),
        ],
    }
}

fn memory_use(memory: &MemoryReport) -> String {
    match memory.max_bytes {
        0 => size(memory.used_bytes),
        max_bytes => format!("{} of {}", size(memory.used_bytes), size(max_bytes)),
    }
}

fn disk_use(disk: &DiskReport) -> String {
    format!("{} of {}", size(disk.free_bytes), size(disk.size_bytes))
}

fn group(status: &ClusterStatus, group: &GroupStatus) -> TableRow {
    let report = status.report_on(group);
    let trouble = |id: u64| match report.and_then(|report| report.members.get(&id)) {
        _ if !status.is_connected(id) => "(down)",
        Some(member) if member.absent => "(absent)",
        Some(member) if member.disk_full => "(full)",
        Some(member) if member.catching_up => "(behind)",
        _ => "",
    };
    let members = group.members.iter();
    let members: Vec<_> = members.map(|id| format!("{id}{}", trouble(*id))).collect();
    let leader = group.leader.and_then(|id| status.find_node(id));
    let leader = leader.map(|node| format!("{} in {}", node.id, node.region));
    TableRow {
        has_trouble: leader.is_none() || group.members.iter().any(|id| !trouble(*id).is_empty()),
        cells: vec![
            group.name.clone(),
            leader.unwrap_or_else(|| "none".to_owned()),
            members.join(" "),
            match group.rule.as_deref() {
                Some(rule) => rule.trim_start_matches("REGIONS ").to_owned(),
                None => "unknown".to_owned(),
            },
            match report.and_then(|report| report.keys.zip(report.children)) {
                Some((keys, children)) => format!("{keys} (children: {children})"),
                None => cell(report.and_then(|report| report.keys)),
            },
            cell(report.and_then(|report| report.bytes).map(size)),
        ],
    }
}

fn has_leader(status: &ClusterStatus, group: &str) -> bool {
    (status.groups.iter()).any(|it| it.name == group && it.leader.is_some())
}

fn label(prefix: &PrefixStatus) -> String {
    match &*prefix.name {
        "" => "(all other keys)".to_owned(),
        name => name.to_owned(),
    }
}

/// Returns the table of the runs of slots of all spread prefixes.
fn slots(status: &ClusterStatus, shows_all: bool) -> Vec<String> {
    let row = |prefix: &PrefixStatus, run: &SlotRunStatus| {
        let state = match &run.moving_to {
            _ if !has_leader(status, &run.group) => "unavailable".to_owned(),
            Some(group) => format!("moving to {group}"),
            None => String::new(),
        };
        TableRow {
            has_trouble: !state.is_empty(),
            cells: vec![
                label(prefix),
                format!("{}-{}", run.first_slot, run.last_slot),
                run.group.clone(),
                cell(run.keys),
                cell(run.bytes.map(size)),
                state,
            ],
        }
    };
    let mut rows = Vec::new();
    for prefix in &status.prefixes {
        let runs = prefix.spread.iter().flat_map(|it| &it.ranges);
        rows.extend(runs.map(|run| row(prefix, run)));
    }
    match rows.is_empty() {
        true => Vec::new(),
        false => table::lines(SLOT_HEADINGS, &rows, shows_all),
    }
}

fn spread_prefix(status: &ClusterStatus, prefix: &PrefixStatus, spread: &SpreadStatus) -> TableRow {
    let (rule, lost) = (
        spread.rule.as_deref(),
        spread.slots_in(|it| !has_leader(status, it)),
    );
    let state = match rule {
        _ if lost > 0 => format!("{lost} slots unavailable"),
        Some("") => format!("gathering in {}", prefix.group),
        _ if spread.ranges.iter().any(|it| it.moving_to.is_some()) => "moving slots".to_owned(),
        _ => String::new(),
    };
    let home = match rule {
        None | Some("") => "spread".to_owned(),
        Some(rule) => format!("spread: {rule}"),
    };
    let (keys, bytes) = (cell(spread.keys), cell(spread.bytes.map(size)));
    TableRow {
        has_trouble: !state.is_empty(),
        cells: vec![label(prefix), home, keys, bytes, state],
    }
}

fn prefix(status: &ClusterStatus, prefix: &PrefixStatus) -> TableRow {
    if let Some(spread) = &prefix.spread {
        return spread_prefix(status, prefix, spread);
    }
    // Each of the groups concerned knows a part.
    let reports = status.nodes.iter().filter_map(|node| node.report.as_ref());
    let groups = reports.flat_map(|report| &report.groups);
    let facts: Vec<&PrefixReport> = groups
        .filter_map(|it| it.prefixes.get(&prefix.id))
        .collect();
    let (home, is_served, keys, bytes) = match prefix.served_open() {
        Some(open) => (
            format!(
                "open: copies {}, read {}, write {}",
                open.copies, open.read, open.write
            ),
            !lacks_quorum(status, prefix),
            per_copy(status, prefix, open, |it| it.keys),
            per_copy(status, prefix, open, |it| it.bytes),
        ),
        None => (
            prefix.group.clone(),
            has_leader(status, &prefix.group),
            facts.iter().find_map(|it| it.keys),
            facts.iter().find_map(|it| it.bytes),
        ),
    };
    let moving_to = facts.iter().find_map(|it| it.moving_to.as_ref());
    let state = match (&prefix.open, moving_to) {
        _ if !is_served => "unavailable".to_owned(),
        (Some(open), _) if open.stage != "open" => open.stage.clone(),
        (None, Some(group)) => format!("moving to {group}"),
        _ => String::new(),
    };
    let has_trouble = !state.is_empty();
    let (keys, bytes) = (cell(keys), cell(bytes.map(size)));
    TableRow {
        cells: vec![label(prefix), home, keys, bytes, state],
        has_trouble,
    }
}

/// Returns a figure of one copy of an open prefix, estimated from the nodes that have reported.
fn per_copy(
    status: &ClusterStatus,
    prefix: &PrefixStatus,
    open: &OpenPrefixStatus,
    figure: fn(&CopiesReport) -> u64,
) -> Option<u64> {
    let held_by = |id: &u64| status.find_node(*id)?.report.as_ref()?.open.get(&prefix.id);
    let held: Vec<&CopiesReport> = open.nodes.iter().filter_map(held_by).collect();
    let permille = match held.len() == open.nodes.len() {
        true => 1000 * open.copies as u64,
        false => held.iter().map(|it| it.share_permille).sum(),
    };
    let total: u64 = held.into_iter().map(figure).sum();
    (1000 * total + permille / 2).checked_div(permille)
}
