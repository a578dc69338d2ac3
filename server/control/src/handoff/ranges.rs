//! Operators' orders about the ranges of spread prefixes, and what groups report of them. These
//! functions block. The planner decides where ranges should be.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bailiwick_cluster::node_core::NodeCore;
use bailiwick_cluster::residency;
use bailiwick_cluster::routing::internal_request::{self, Failure, Reply};
use bailiwick_cluster::routing::steps::{pack, unpack};
use bailiwick_directory::cluster_file::SpreadRule;
use bailiwick_directory::directory::{ROOT_GROUP, View};
use bailiwick_frame::ErrorCode;
use bailiwick_keyspace::SlotRange;
use bailiwick_keyspace::slot_range::RANGES;
use bailiwick_replication::{Feature, GroupId};
use bailiwick_runtime::Wait;
use bailiwick_state_machine::commands::{CommandError, Outcome};

use super::order::{self, Decision, ask_owner, cluster_node, deadline, explain};
use super::room::{self, RoomScope};
use super::source::SMALL_CHILD_BYTES;
use super::step::Order;

/// Interval between two looks at what is waited for.
const LOOK_AGAIN: Duration = Duration::from_millis(10);

/// What one group knows of the ranges of a prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RangeReport {
    /// The ranges that it serves, with their numbers of keys and bytes.
    pub held: BTreeMap<SlotRange, (u64, u64)>,
    /// As the home: the owner of each range, and the next one.
    pub delegated: BTreeMap<SlotRange, (GroupId, Option<GroupId>)>,
    /// As the home: `creating`, `gathering` or `dropping`.
    pub reshaping: Option<String>,
    /// True while keys of the prefix are in other partitions, so that its numbers are not final.
    pub is_sorting: bool,
}

impl RangeReport {
    /// Asks a group.
    ///
    /// # Errors
    /// It does not answer.
    pub fn ask(node: &NodeCore, group: GroupId, prefix: &[u8]) -> Result<Self, Failure> {
        if node.upgrade.level.get().lacks(Feature::SPREAD_PREFIXES) {
            return Ok(Self::default());
        }
        match internal_request::run(node, group, &[b"_RANGES", prefix]) {
            Ok(Reply::Bulk(Some(text))) => Ok(Self::parse(&String::from_utf8_lossy(&text))),
            Err(failure) if !failure.is_unsupported() => Err(failure),
            // A group of an earlier level has no ranges, and splits in one step.
            _ => Ok(Self::default()),
        }
    }

    /// Like [`RangeReport::ask`], once the keys are sorted or a client's timeout is over.
    ///
    /// # Errors
    /// The group does not answer.
    pub fn ask_sorted(node: &NodeCore, group: GroupId, prefix: &[u8]) -> Result<Self, Failure> {
        let wait = Wait::until(deadline(node)).every(LOOK_AGAIN);
        loop {
            let report = Self::ask(node, group, prefix)?;
            if !report.is_sorting || !wait.again() {
                return Ok(report);
            }
        }
    }

    pub(super) fn parse(text: &str) -> Self {
        let mut report = Self::default();
        for line in text.lines() {
            let (kind, rest) = line.split_once(' ').unwrap_or((line, ""));
            let numbers = Vec::from_iter(rest.split(' ').filter_map(|it| it.parse::<u64>().ok()));
            let group = |number: u64| GroupId(number as u32);
            match (kind, &numbers[..]) {
                ("held", &[range, keys, bytes]) => {
                    report.held.insert(SlotRange(range as u8), (keys, bytes));
                }
                ("delegated", &[range, owner, ref next @ ..]) => {
                    let groups = (group(owner), next.first().copied().map(group));
                    report.delegated.insert(SlotRange(range as u8), groups);
                }
                ("reshaping", _) => report.reshaping = Some(rest.to_owned()),
                ("sorting", _) => report.is_sorting = true,
                _ => {}
            }
        }
        report
    }
}

/// Spreads a prefix, and logs the rule by which the planner moves its ranges.
///
/// # Errors
/// A group does not exist, the prefix cannot be spread, or a group cannot be asked.
pub fn spread_by(node: &NodeCore, prefix: &[u8], rule: SpreadRule<String>) -> Outcome {
    let rule = numbered(node, rule)?;
    if let SpreadRule::Groups(groups) = &rule {
        refuse_dropped(node, groups)?;
    }
    residency::check_spread(node, &node.policies(), prefix, &rule.clone().map(GroupId))?;
    spread(node, prefix)?;
    let rule = rule.to_string();
    let logged =
        internal_request::run(node, ROOT_GROUP, &[b"_SPREADRULE", prefix, rule.as_bytes()]);
    logged.map(drop).map_err(|failure| explain(node, &failure))
}

/// Refuses groups that only an outdated directory knows. A rule keeps numbers, so it would not apply
/// to later groups of the same names.
fn refuse_dropped(node: &NodeCore, groups: &[u32]) -> Outcome {
    let existing = match order::existing_groups(node) {
        // Such a root group drops no groups, and the next step says what it lacks.
        Err(failure) if failure.is_unsupported() => return Ok(()),
        answer => answer.map_err(|failure| explain(node, &failure))?,
    };
    let mut groups = groups.iter().copied().map(GroupId);
    match groups.find(|it| !existing.contains(it)) {
        None => Ok(()),
        Some(dropped) => Err(CommandError::composed(format!(
            "ERR group '{}' was dropped; see GROUP LIST, or create it with GROUP CREATE",
            node.group_name(dropped)
        ))),
    }
}

/// Replaces the names of groups by their numbers.
///
/// # Errors
/// A group does not exist.
pub fn numbered(
    node: &NodeCore,
    rule: SpreadRule<String>,
) -> Result<SpreadRule<u32>, CommandError> {
    Ok(match rule {
        SpreadRule::Region(region) => SpreadRule::Region(region),
        SpreadRule::Groups(names) => {
            let number = |name: &String| order::group_named(node, name.as_bytes()).map(|id| id.0);
            SpreadRule::Groups(names.iter().map(number).collect::<Result<_, _>>()?)
        }
    })
}

/// Divides a prefix into ranges, which stay where its keys are. It is created if it does not exist.
/// Returns when this node's directory knows the prefix and its ranges.
///
/// # Errors
/// The prefix is open or is being changed, or its home cannot be asked.
pub fn spread(node: &NodeCore, prefix: &[u8]) -> Outcome {
    let directory = &cluster_node(node)?.directory;
    let home = |view: &View| view.home(prefix).1.group;
    let command = Order::new("_SPREAD", prefix).into_command();
    match ask_owner(node, &command, &home, &mut |_| Ok(())) {
        Err(error) if error.code() == ErrorCode::NoPrefix => {
            let parent = home(&directory.view());
            order::log_decision(node, prefix, Decision::Create(parent))?;
            ask_owner(node, &command, &home, &mut |_| Ok(()))?;
        }
        outcome => outcome?,
    }
    let wait = Wait::until(deadline(node)).on(directory.changes());
    // Below a spread prefix, the ranges of a new one exist before it does.
    let is_known = |view: &View| {
        view.ranges_of(prefix).count() == RANGES && view.owner_of_prefix(prefix).is_some()
    };
    while !is_known(&directory.view()) && wait.again() {}
    Ok(())
}

/// Refuses to bring ranges of a prefix to a group that lacks the memory or the disks for them.
///
/// # Errors
/// A member has no room.
pub fn check_room(node: &NodeCore, prefix: &[u8], ranges: &[SlotRange], to: GroupId) -> Outcome {
    let view = cluster_node(node)?.directory.snapshot();
    let moved = view.ranges_of(prefix).filter(|it| ranges.contains(&it.0));
    let holders = BTreeSet::from_iter(moved.map(|(_, owner)| owner.group));
    let sources = holders.into_iter().filter(|it| *it != to).map(|holder| {
        let report = RangeReport::ask(node, holder, prefix).unwrap_or_default();
        let sizes = ranges.iter().filter_map(|it| report.held.get(it));
        let bytes = sizes.filter_map(|(keys, bytes)| (*keys > 0).then_some(bytes));
        (holder, bytes.sum::<u64>())
    });
    room::check(
        node,
        &Vec::from_iter(sources),
        to,
        RoomScope::DisksAndMemory,
    )
}

/// Like [`check_room`], for all ranges of a prefix.
///
/// # Errors
/// A member has no room.
pub fn check_room_for_all(node: &NodeCore, prefix: &[u8], to: GroupId) -> Outcome {
    check_room(node, prefix, &Vec::from_iter(SlotRange::all()), to)
}

/// Has the ranges of a prefix return to its home.
///
/// # Errors
/// There is no such prefix, or its home has no room or cannot be asked.
pub fn gather(node: &NodeCore, prefix: &[u8]) -> Outcome {
    let home = cluster_node(node)?.directory.view().home(prefix).1.group;
    check_room_for_all(node, prefix, home)?;
    let command = Order::new("_GATHER", prefix).into_command();
    ask_owner(
        node,
        &command,
        &|view| view.home(prefix).1.group,
        &mut |_| Ok(()),
    )
}

/// Whether a range of this size can move in a batch.
pub(crate) fn fits_batch(bytes: u64) -> bool {
    bytes <= SMALL_CHILD_BYTES as u64
}

/// The ranges of a prefix in a group that are known to be small enough for a batch.
pub(crate) fn small_ranges(node: &NodeCore, prefix: &[u8], holder: GroupId) -> BTreeSet<SlotRange> {
    let report = node
        .has(Feature::HANDOFF_BATCHES)
        .then(|| RangeReport::ask_sorted(node, holder, prefix));
    let report = report.and_then(Result::ok).filter(|it| !it.is_sorting);
    let held = report.into_iter().flat_map(|it| it.held);
    held.filter_map(|(range, (_, bytes))| fits_batch(bytes).then_some(range))
        .collect()
}

/// Decides that ranges of a prefix move to a group. One that is on its way elsewhere is waited for.
///
/// # Errors
/// A group that has to take part cannot be reached, or the home refuses. Some ranges may move.
pub fn relocate(node: &NodeCore, prefix: &[u8], ranges: &[SlotRange], to: GroupId) -> Outcome {
    let directory = &cluster_node(node)?.directory;
    let view = directory.snapshot();
    let mut names = Vec::from_iter(ranges.iter().map(|range| range.name(prefix)));
    let owner = |name: &[u8]| view.owner_of_prefix(name).map(|it| it.group);
    for name in BTreeMap::from_iter(names.iter().map(|it| (owner(it), it))).values() {
        order::check_reachable(node, name, Decision::Move(to))?;
    }
    let wait = Wait::until(deadline(node)).every(LOOK_AGAIN);
    while !names.is_empty() {
        // Decided by one entry, they can leave in one batch.
        let orders = names.iter().map(|it| Order::new("_MOVE", it).group(to));
        let command = pack(orders.map(Order::into_command).collect());
        let words = Vec::from_iter(command.iter().map(Vec::as_slice));
        let home = directory.view().home(prefix).1.group;
        let answers = unpack(internal_request::run(node, home, &words), names.len());
        let mut refused = names.into_iter().zip(answers).filter(|it| it.1.is_err());
        // What holds up the first one usually holds up all.
        let Some((name, _)) = refused.next() else {
            break;
        };
        names = refused.map(|it| it.0).collect();
        while let Err(error) = order::decide(node, &name, Decision::Move(to)) {
            if error.code() != ErrorCode::Moving || !wait.again() {
                return Err(error);
            }
        }
    }
    Ok(())
}

/// Waits until all keys of a prefix are in one partition of its home.
///
/// # Errors
/// It is spread, or takes too long to gather.
pub fn await_whole(node: &NodeCore, prefix: &[u8], home: GroupId) -> Outcome {
    let shown = prefix.escape_ascii();
    let wait = Wait::until(deadline(node)).every(LOOK_AGAIN);
    loop {
        let report =
            RangeReport::ask_sorted(node, home, prefix).map_err(|it| explain(node, &it))?;
        match (&report.reshaping, report.delegated.is_empty()) {
            (None, true) => return Ok(()),
            (None, false) => {
                return Err(CommandError::composed(format!(
                    "ERR prefix '{shown}' is spread; end that first with PREFIX SET and SPREAD NO"
                )));
            }
            _ if wait.again() => {}
            _ => {
                return Err(CommandError::composed(format!(
                    "TRYAGAIN Prefix '{shown}' exists, but its keys are still being gathered; once \
                     PREFIX INFO shows no ranges, open it with PREFIX MOVE"
                )));
            }
        }
    }
}
