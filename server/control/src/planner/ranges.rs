//! The steps that even out the ranges of spread prefixes among their groups.
//!
//! Ranges go from the heaviest group to the lightest, neighbours together, so that cluster clients
//! see few runs of slots. *Invariant: with unchanged weights, each move between two groups of a rule
//! lowers the sum of the squares of their weights.* So none is taken back, and the moves come to an end.

use std::collections::{BTreeMap, BTreeSet};

use bailiwick_authority::policy::Within;
use bailiwick_directory::cluster_file::SpreadRule;
use bailiwick_keyspace::SlotRange;
use bailiwick_replication::GroupId;

use super::layout::Layout;
use super::plan::{PlannerStep, Subject};
use super::repair::spare_members;
use super::state::SpreadState;
use super::weights::RangeWeights;

/// Nothing moves while all groups are within this part of the mean.
const TOLERANCE: f64 = 0.03;
/// A range moves only if it weighs less than this part of the difference between the two groups.
const GAIN: f64 = 0.75;
/// Maximum number of ranges in a step, besides the small ones.
pub(super) const STEP_RANGES: usize = 32;

/// Ranges that change their group.
struct RangeMove {
    first: usize,
    last: usize,
    from: GroupId,
    to: GroupId,
}

/// Proposes the next step of each prefix. `of_regions` are the groups of the regions that have theirs.
pub(super) fn propose(layout: &mut Layout<'_>, of_regions: &BTreeMap<String, Vec<GroupId>>) {
    let state = layout.state;
    let group = |id: GroupId| state.groups.iter().find(|it| it.id == id);
    for prefix in &state.gathered {
        let reason = "its slots are being gathered; see PREFIX INFO";
        layout.note(&subject_of(prefix), reason.to_owned());
    }
    for spread in &state.spreads {
        let subject = subject_of(&spread.prefix);
        if spread.prefix.is_empty() {
            check_cluster_ports(layout, spread);
        }
        let groups = match &spread.rule {
            SpreadRule::Region(region) => of_regions.get(region),
            SpreadRule::Groups(groups) => Some(groups),
        };
        let (Some(groups), Some(loads)) = (groups, &spread.loads) else {
            layout.awaits_news |= spread.loads.is_none();
            continue;
        };
        let groups = Vec::from_iter(groups.iter().copied().filter(|id| group(*id).is_some()));
        let groups = keep_within(layout, spread, groups);
        if groups.is_empty() {
            layout.note_unmet(
                &subject,
                "it has no group to be spread over; see PREFIX SET".to_owned(),
            );
            continue;
        }
        let weights = RangeWeights::new(loads, groups.len());
        for reason in &weights.notes {
            layout.note(&subject, reason.clone());
        }
        let is_busy = layout
            .memory
            .running
            .contains_key(&Subject::SpreadPrefix(spread.prefix.clone()));
        let is_dissolved = |id: GroupId| layout.dissolving.contains(&id);
        let next = next(spread, &groups, &weights, is_dissolved);
        if is_busy || next.is_some() {
            let share = misplaced_share(spread, &groups, &weights);
            layout.misplaced.insert(subject.clone(), share);
        }
        let Some(next) = next.filter(|_| !is_busy) else {
            continue;
        };
        let name = |id| group(id).map_or_else(|| format!("#{id}"), |it| it.name.clone());
        let (from, to) = (name(next.from), name(next.to));
        let reason = match groups.contains(&next.from) {
            false => format!("group {from} is not to have a share"),
            true if weights.is_hot[next.last] => {
                format!("these slots are hot, and group {to} has less to do than {from}")
            }
            true => format!("group {from} has more than its share, group {to} less"),
        };
        let is_down = |id: &GroupId| {
            group(*id).is_none_or(|it| it.leader.is_none() || spare_members(layout, it).is_none())
        };
        let down = [next.from, next.to].into_iter().find(is_down);
        let is_full = group(next.to).is_some_and(|it| layout.is_full(it));
        let full = is_full.then(|| format!("the disks of group {to} are full; make room there"));
        let step = PlannerStep::Ranges {
            prefix: spread.prefix.clone(),
            ranges: next.first as u8..=next.last as u8,
            to: next.to,
            name: to,
        };
        layout.push(step, subject, reason).waits_for = down
            .map(|id| format!("group {} has no leader", name(id)))
            .or(full);
    }
}

/// The share of a prefix's weight that would have to move for an exact balance.
fn misplaced_share(spread: &SpreadState, groups: &[GroupId], weights: &RangeWeights) -> f64 {
    let of_owners = || spread.owners.iter().zip(&weights.of);
    let total: f64 = of_owners().map(|it| it.1).sum();
    let lacking = |id: &GroupId| {
        let own: f64 = of_owners().filter(|it| it.0 == id).map(|it| it.1).sum();
        (total / groups.len() as f64 - own).max(0.0)
    };
    groups.iter().map(lacking).sum::<f64>() / total.max(f64::MIN_POSITIVE)
}

/// Leaves out the groups that have a member outside the rule `WITHIN` of a prefix.
fn keep_within(
    layout: &mut Layout<'_>,
    spread: &SpreadState,
    mut groups: Vec<GroupId>,
) -> Vec<GroupId> {
    let state = layout.state;
    let Some(rule) = Within::of(&state.policies, &spread.prefix) else {
        return groups;
    };
    for group in &state.groups {
        let outside = group.nodes().find(|id| !rule.allows(layout.region_of(*id)));
        if let Some(node) = outside.filter(|_| groups.contains(&group.id)) {
            groups.retain(|id| *id != group.id);
            let reason = format!(
                "group {} gets no slots: node {node} is outside {rule}",
                group.name
            );
            layout.note_unmet(&subject_of(&spread.prefix), reason);
        }
    }
    groups
}

fn subject_of(prefix: &[u8]) -> String {
    match prefix {
        [] => "\"\"".to_owned(),
        prefix => prefix.escape_ascii().to_string(),
    }
}

/// Reports masters that cluster clients reach on the plain port, where listings cover all groups.
fn check_cluster_ports(layout: &mut Layout<'_>, spread: &SpreadState) {
    let state = layout.state;
    let holders = (state.groups.iter()).filter(|it| spread.owners.contains(&it.id));
    let masters = BTreeSet::from_iter(holders.filter_map(|it| it.leader));
    for node in masters.intersection(&state.without_cluster_port) {
        let reason = format!(
            "node {node} has no cluster-port, so cluster clients count and list keys twice; give it one"
        );
        layout.note_unmet(&subject_of(&spread.prefix), reason);
    }
}

fn next(
    spread: &SpreadState,
    groups: &[GroupId],
    weights: &RangeWeights,
    is_dissolved: impl Fn(GroupId) -> bool,
) -> Option<RangeMove> {
    let owners = &spread.owners;
    let is_free =
        |at: usize| !spread.steered.contains(&SlotRange(at as u8)) || is_dissolved(owners[at]);
    let mut sums = BTreeMap::from_iter(groups.iter().map(|id| (*id, 0.0)));
    let mut strays = Vec::new();
    for (at, owner) in owners.iter().enumerate() {
        match sums.get_mut(owner) {
            Some(sum) => *sum += weights.of[at],
            None if is_free(at) => strays.push(at),
            None => {}
        }
    }
    let all = sums
        .values()
        .chain(strays.iter().map(|at| &weights.of[*at]));
    let mean = all.sum::<f64>() / groups.len() as f64;
    let mut sums = Vec::from_iter(sums);
    sums.sort_by(|a, b| a.1.total_cmp(&b.1));
    // Extends a move from one range to its neighbours, while they fit into `room`.
    let run = |start: usize, step: isize, to: GroupId, mut room: f64| {
        let (from, mut end) = (owners[start], start);
        let mut large = usize::from(!weights.is_small[start]);
        room -= weights.of[start];
        while let Some(at) = end.checked_add_signed(step).filter(|at| *at < owners.len())
            && large < STEP_RANGES
            && owners[at] == from
            && is_free(at)
            && !weights.is_huge[at]
            && !weights.is_hot[start]
            && weights.of[at] / 2.0 < room
        {
            (end, room) = (at, room - weights.of[at]);
            large += usize::from(!weights.is_small[at]);
        }
        RangeMove {
            first: start.min(end),
            last: start.max(end),
            from,
            to,
        }
    };
    let (lightest, least) = *sums.first()?;
    if let Some(&start) = strays.first() {
        // The group of the range before goes on while it has room.
        let before = start.checked_sub(1).map(|at| owners[at]);
        let has_room =
            |it: &&(GroupId, f64)| Some(it.0) == before && it.1 + weights.of[start] / 2.0 < mean;
        let (to, sum) = *sums.iter().find(has_room).unwrap_or(&(lightest, least));
        return Some(run(start, 1, to, mean - sum));
    }
    sums.iter().rev().find_map(|&(from, most)| {
        if most <= mean * (1.0 + TOLERANCE) && least >= mean * (1.0 - TOLERANCE) {
            return None;
        }
        let helps = |at: &usize| {
            owners[*at] == from && is_free(*at) && weights.of[*at] < GAIN * (most - least)
        };
        let hot_weight = |at: usize| {
            if weights.is_hot[at] {
                weights.of[at]
            } else {
                0.0
            }
        };
        let start = (0..owners.len()).filter(helps).max_by(|a, b| {
            let by_size = weights.is_huge[*b].cmp(&weights.is_huge[*a]);
            by_size.then(hot_weight(*a).total_cmp(&hot_weight(*b)))
        })?;
        let room = (most - mean).min(mean - least);
        Some(run(start, -1, lightest, room))
    })
}

#[cfg(test)]
mod tests {
    use bailiwick_keyspace::slot_range::{RANGES, runs};

    use super::*;
    use crate::planner::state::RangeLoad;
    use bailiwick_directory::directory::range_traffic::RangeSamples;

    fn even_loads() -> Vec<RangeLoad> {
        let mut rng = fastrand::Rng::with_seed(1);
        let load = |_| {
            let (keys, count) = (rng.u64(3900..4100), rng.u64(5..15));
            RangeLoad {
                keys,
                bytes: keys * 100,
                samples: RangeSamples {
                    count,
                    ..RangeSamples::default()
                },
            }
        };
        (0..RANGES).map(load).collect()
    }

    fn in_root() -> SpreadState {
        SpreadState {
            prefix: Vec::new(),
            rule: SpreadRule::Groups(Vec::new()),
            owners: vec![GroupId(0); RANGES],
            steered: [].into(),
            loads: None,
        }
    }

    /// Takes all steps for the groups 1 to `count`; returns the ranges that moved.
    fn settle(spread: &mut SpreadState, count: u32, loads: &[RangeLoad]) -> Vec<usize> {
        let groups = Vec::from_iter((1..=count).map(GroupId));
        let (weights, mut moved) = (RangeWeights::new(loads, groups.len()), Vec::new());
        while let Some(next) = next(spread, &groups, &weights, |_| false) {
            spread.owners[next.first..=next.last].fill(next.to);
            moved.extend(next.first..=next.last);
            assert!(moved.len() < 3 * RANGES, "the moves come to no end");
        }
        moved
    }

    fn sums(spread: &SpreadState, of: impl Fn(usize) -> u64) -> Vec<u64> {
        let mut sums = BTreeMap::<GroupId, u64>::new();
        for (at, owner) in spread.owners.iter().enumerate() {
            *sums.entry(*owner).or_default() += of(at);
        }
        sums.into_values().collect()
    }

    fn assert_even(sums: &[u64], count: u64, percent: u64) {
        let mean = sums.iter().sum::<u64>() / count;
        assert!(sums.len() as u64 == count, "{sums:?}");
        assert!(
            sums.iter()
                .all(|it| it.abs_diff(mean) * 100 <= mean * percent),
            "{sums:?}"
        );
    }

    #[test]
    fn growing_and_shrinking_move_little_more_than_they_must() {
        let (mut spread, mut loads) = (in_root(), even_loads());
        loads[250].bytes += 80 << 20;
        for (count, least) in [(3, 256), (6, 128), (3, 128), (4, 64), (10, 154), (1, 230)] {
            let moved = settle(&mut spread, count, &loads).len();
            assert!(
                moved * 10 <= least * 11,
                "{moved} ranges moved for {count} groups"
            );
            assert_even(&sums(&spread, |at| loads[at].keys), count.into(), 5);
            assert!(runs(SlotRange::all().zip(&spread.owners)).len() <= 4 * count as usize);
        }
    }

    #[test]
    fn only_large_ranges_limit_a_step() {
        let empty = vec![RangeLoad::default(); RANGES];
        for (loads, count) in [(empty, RANGES / 2), (even_loads(), STEP_RANGES)] {
            let (groups, weights) = ([GroupId(0), GroupId(1)], RangeWeights::new(&loads, 2));
            let step = next(&in_root(), &groups, &weights, |_| false).unwrap();
            assert_eq!(step.last + 1 - step.first, count);
        }
    }

    #[test]
    fn any_weights_come_to_rest() {
        let mut rng = fastrand::Rng::with_seed(2);
        for _ in 0..200 {
            let (mut spread, mut loads) = (in_root(), even_loads());
            for _ in 0..rng.usize(..80) {
                let load = &mut loads[rng.usize(..RANGES)];
                (load.bytes, load.samples.count) = (rng.u64(..20 << 20), rng.u64(..900));
            }
            settle(&mut spread, rng.u32(1..9), &loads);
            settle(&mut spread, rng.u32(1..40), &loads);
        }
    }

    #[test]
    fn hot_ranges_are_parted_and_a_hot_key_is_only_reported() {
        let (mut spread, mut loads) = (in_root(), even_loads());
        settle(&mut spread, 4, &loads);
        loads[9].samples.add(20_000, b"hot", 20_000);
        assert!(settle(&mut spread, 4, &loads).is_empty());
        assert!(RangeWeights::new(&loads, 4).notes[0].starts_with("key 'hot' gets about 8"));
        let mut loads = even_loads();
        loads[..12]
            .iter_mut()
            .for_each(|it| it.samples.count = 2000);
        settle(&mut spread, 4, &loads);
        assert_even(&sums(&spread, |at| loads[at].samples.count), 4, 10);
    }

    #[test]
    fn bytes_count_more_than_slots_and_steered_ranges_stay() {
        let (mut spread, mut loads) = (in_root(), even_loads());
        loads[..64].iter_mut().for_each(|it| it.bytes *= 20);
        spread.steered.insert(SlotRange(200));
        settle(&mut spread, 3, &loads);
        assert_eq!(spread.owners[200], GroupId(0));
        assert_even(&sums(&spread, |at| loads[at].bytes)[1..], 3, 8);
    }
}
