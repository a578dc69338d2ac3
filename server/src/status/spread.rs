//! The ranges of spread prefixes: what groups report of them, and the runs of slots in the status.

use std::collections::BTreeMap;

use bailiwick_authority::authority::Placement;
use bailiwick_directory::cluster_file::SpreadRule;
use bailiwick_group::group::Group;
use bailiwick_keyspace::SlotRange;
use bailiwick_keyspace::slot_range::runs;
use bailiwick_replication::GroupId;
use serde::{Deserialize, Serialize};

use super::text::prefix_id;
use crate::node::Node;

/// What a group knows of the ranges of one prefix, by their numbers.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct RangesReport {
    /// The keys and bytes of those that it serves.
    held: BTreeMap<u8, (u64, u64)>,
    /// As the home: the keys and bytes that are in no range, such as those that are gathered.
    rest: (u64, u64),
    /// As the home: the groups to which some are moving.
    moving_to: BTreeMap<u8, String>,
}

/// A prefix that has ranges.
#[derive(Serialize, Deserialize)]
pub(crate) struct SpreadStatus {
    /// Empty while the ranges are gathered; `None` if no member of the root group has reported.
    pub(crate) rule: Option<String>,
    /// `None` unless all groups with ranges have reported.
    pub(crate) keys: Option<u64>,
    pub(crate) bytes: Option<u64>,
    pub(crate) ranges: Vec<SlotRunStatus>,
}

/// Consecutive slots that are in one group and, if they move, go to one.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct SlotRunStatus {
    pub(crate) first_slot: u16,
    pub(crate) last_slot: u16,
    pub(crate) group: String,
    pub(crate) keys: Option<u64>,
    pub(crate) bytes: Option<u64>,
    pub(crate) moving_to: Option<String>,
}

impl SpreadStatus {
    /// The number of slots in the groups that are meant.
    pub(crate) fn slots_in(&self, is_meant: impl Fn(&str) -> bool) -> u16 {
        let meant = self.ranges.iter().filter(|run| is_meant(&run.group));
        meant.map(|run| run.last_slot - run.first_slot + 1).sum()
    }

    /// Describes a prefix from the reports of groups, by their names; `None` unless it is spread.
    pub(super) fn of(
        node: &Node,
        prefix: &[u8],
        rule: Option<String>,
        reports: &BTreeMap<String, RangesReport>,
    ) -> Option<Self> {
        let view = node.core.cluster_node()?.directory.snapshot();
        let owners = BTreeMap::from_iter(view.ranges_of(prefix));
        if owners.is_empty() {
            return None;
        }
        // Slots without a range are served by the home.
        let home = view.home(prefix).1;
        let places = SlotRange::all().map(|range| {
            let moving_to = reports.values().find_map(|it| it.moving_to.get(&range.0));
            (
                range,
                (owners.get(&range).unwrap_or(&home).group, moving_to),
            )
        });
        // The directory may be ahead of the reports, or behind them.
        let size = |group: &str, range: u8| {
            let mut all = reports.get(group).into_iter().chain(reports.values());
            all.find_map(|it| it.held.get(&range))
        };
        let run =
            |(first, last, (group, moving_to)): (SlotRange, SlotRange, (_, Option<&String>))| {
                let group = node.core.group_name(group);
                let sizes = || (first.0..=last.0).map(|range| size(&group, range));
                SlotRunStatus {
                    first_slot: first.first(),
                    last_slot: last.last(),
                    keys: sizes().map(|it| Some(it?.0)).sum(),
                    bytes: sizes().map(|it| Some(it?.1)).sum(),
                    moving_to: moving_to.filter(|to| **to != group).cloned(),
                    group: group.clone(),
                }
            };
        let ranges = Vec::from_iter(runs(places).into_iter().map(run));
        let parts = || {
            let held = owners.iter();
            let held = held.map(|(range, it)| size(&node.core.group_name(it.group), range.0));
            held.chain(reports.values().map(|it| Some(&it.rest)))
        };
        Some(Self {
            rule,
            keys: parts().map(|it| Some(it?.0)).sum(),
            bytes: parts().map(|it| Some(it?.1)).sum(),
            ranges,
        })
    }
}

/// Reports on the ranges that a group knows of, among the prefixes that are listed.
pub(super) fn ranges(
    node: &Node,
    group: &Group,
    listed: &[(Vec<u8>, GroupId)],
) -> BTreeMap<String, RangesReport> {
    let is_listed = |prefix: &&[u8]| listed.binary_search_by_key(prefix, |it| &it.0[..]).is_ok();
    let prefixes = group.glance().map_or_else(Vec::new, |state| {
        let known = state.authority.spread_prefixes().filter(is_listed);
        known.map(<[u8]>::to_vec).collect()
    });
    // The state is locked for one prefix at a time, since writes wait meanwhile.
    let report = |prefix: &Vec<u8>| {
        let (state, mut report) = (group.glance()?, RangesReport::default());
        let size = |name: &[u8]| {
            let keys = state.keyspace.partition_len(name);
            (keys as u64, state.keyspace.partition_bytes(name) as u64)
        };
        for range in state.authority.held_ranges(prefix) {
            report.held.insert(range.0, size(&range.name(prefix)));
        }
        if state.authority.is_spread(prefix) {
            report.rest = size(prefix);
        }
        for (range, delegated) in state.authority.ranges_of(prefix) {
            let to = delegated.moving.map(|it| node.core.group_name(it.to));
            report.moving_to.extend(to.map(|to| (range.0, to)));
        }
        Some((prefix_id(prefix), report))
    };
    prefixes.iter().map_while(report).collect()
}

/// The rules of spread prefixes with the names of their groups, by [`prefix_id`].
pub(super) fn rules(node: &Node, placement: &Placement) -> BTreeMap<String, String> {
    let named = placement.spreads.iter().filter_map(|(prefix, order)| {
        let rule = order.rule.parse::<SpreadRule<u32>>().ok()?;
        let rule = rule.map(|id| node.core.group_name(GroupId(id)));
        Some((prefix_id(prefix), rule.to_string()))
    });
    named.collect()
}
