//! Which items of a proposal may join a batch, and which batches those are.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use bailiwick_authority::policy::Policies;
use bailiwick_authority::transactions::Key;
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_group::proposal::{Item, ProposalRequest};
use bailiwick_replication::{Feature, GroupId};
use bailiwick_runtime::rare;
use bailiwick_state_machine::commands::{FanOut, Flag, Keys, SourceUse, Split};

use crate::access::{Distance, GroupAccess};
use crate::optimization::Optimization;
use crate::request::steps_of;
use crate::split::StepSplit;
use bailiwick_cluster::routing::Routes;

/// Maximum size of an item's arguments.
const MAX_ITEM_BYTES: usize = 1 << 20;
/// Limits of a batch, unless its first proposal exceeds them. No proposal has more scripts.
pub const MAX_BATCH_STEPS: usize = 4096;
pub(crate) const MAX_BATCH_SCRIPTS: usize = 128;
pub(crate) const MAX_BATCH_BYTES: usize = 4 << 20;
/// Number of keys that few requests exceed.
const USUAL_KEYS: usize = 16;

/// What the proposals of a batch have in common, so that none waits for a region that it does not
/// need, or is logged in one that its rules forbid.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct BatchClass {
    /// The far groups of the keys, in order.
    pub far: Vec<GroupId>,
    /// True if a step has to run in the decider.
    pub is_central: bool,
    /// True for single pops and moves, which must not get an element of the batch before its waiters.
    pub takes: bool,
    /// A hash of the regions to which all keys are confined. `None` if their rules differ, which central
    /// steps do not allow.
    pub within: Option<u64>,
}

/// The first items of a proposal, as far as they may join a batch.
#[derive(Clone, Debug, Default)]
pub struct BatchFit {
    /// Their number. The other fields describe only them.
    pub items: usize,
    pub class: BatchClass,
    pub steps: usize,
    pub scripts: usize,
    /// The size of their arguments.
    pub bytes: usize,
    /// The group of each key that their steps name, in order.
    pub key_groups: Vec<GroupId>,
}

/// Where a key is that a batch may use.
struct KeyPlace {
    group: GroupId,
    is_far: bool,
    /// True if its changes go to a feed.
    is_fed: bool,
    /// A hash of the regions of its rule `WITHIN`; 0 without one.
    within: u64,
}

/// Examines the items of one proposal, until one does not fit.
struct Fitter<'a, G> {
    groups: &'a G,
    routes: Option<Routes>,
    policies: Option<Arc<Policies>>,
    /// `None` for a group that seems lost.
    distances: BTreeMap<GroupId, Option<Distance>>,
    /// That of the first key.
    within: Option<u64>,
    has_mixed_rules: bool,
}

/// Returns the longest prefix of a proposal's items that may join a batch.
#[must_use]
pub fn fit(groups: &impl GroupAccess, request: &ProposalRequest) -> BatchFit {
    fit_routed(groups, request, &[])
}

/// Like [`fit()`], for a caller that has routed items already. `routed` has the group of all keys of each,
/// if it knows one.
#[must_use]
pub fn fit_routed(
    groups: &impl GroupAccess,
    request: &ProposalRequest,
    routed: &[Option<GroupId>],
) -> BatchFit {
    let (mut fitter, mut fit) = (Fitter::new(groups), BatchFit::default());
    if groups.level().lacks(Feature::TRANSACTION_BATCHES) || !groups.uses(Optimization::Batches) {
        return fit;
    }
    fit.key_groups.reserve(request.items.len().max(USUAL_KEYS));
    for (at, item) in request.items.iter().enumerate() {
        let (keys, group) = (fit.key_groups.len(), routed.get(at).copied().flatten());
        if fitter.add(request, item, group, &mut fit).is_none() {
            fit.key_groups.truncate(keys);
            break;
        }
    }
    fit.class.far.sort_unstable();
    fit
}

impl BatchClass {
    /// The class of the lane for such a proposal. One with a disputed key goes where the scripts are,
    /// unless that could cost it round trips between regions.
    pub(crate) fn of_lane(&self, is_disputed: impl FnOnce() -> bool) -> Self {
        let joins_scripts = self.far.is_empty() && self.within.is_some() && is_disputed();
        if joins_scripts && (self.takes || !self.is_central) {
            rare::mark("common-lane-joined");
        }
        let is_central = self.is_central || joins_scripts;
        Self {
            far: self.far.clone(),
            is_central,
            takes: self.takes && !joins_scripts,
            within: self.within.filter(|_| is_central),
        }
    }

    /// Whether the central steps of such a batch may also use these keys.
    pub(crate) fn admits<'k>(
        &self,
        groups: &impl GroupAccess,
        mut keys: impl Iterator<Item = &'k Key>,
    ) -> bool {
        let mut fitter = Fitter::new(groups);
        keys.all(|key| {
            fitter.place(key, None).is_some_and(|it| {
                Some(it.within) == self.within && (!it.is_far || self.far.contains(&it.group))
            })
        })
    }
}

impl<'a, G: GroupAccess> Fitter<'a, G> {
    fn new(groups: &'a G) -> Self {
        Self {
            groups,
            routes: groups.routes(),
            policies: groups.policies(),
            distances: BTreeMap::new(),
            within: None,
            has_mixed_rules: false,
        }
    }

    /// `None` if no batch may use the key.
    fn place(&mut self, key: &[u8], routed: Option<GroupId>) -> Option<KeyPlace> {
        let (groups, policies) = (self.groups, self.policies.as_deref());
        let is_fed = policies.is_some_and(|it| it.concerns_feed(key));
        if is_fed && policies?.needs_lone_item(key, groups.level().has(Feature::ITEMIZED_BATCHES)) {
            return None;
        }
        let group = match (routed, &self.routes) {
            (Some(group), _) => group,
            (None, Some(routes)) => routes.target_of(key).group()?,
            (None, None) => ROOT_GROUP,
        };
        let ask = || (!groups.seems_lost(group)).then(|| groups.distance(group));
        let distance = (*self.distances.entry(group).or_insert_with(ask))?;
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        let rule = policies.and_then(|it| it.within(key));
        Some(KeyPlace {
            group,
            is_far: distance == Distance::Far,
            is_fed,
            within: rule.map_or(0, |(_, regions)| hasher.hash_one(regions)),
        })
    }

    /// Adds the next item to `fit`, or returns `None` and changes only its `key_groups`.
    fn add(
        &mut self,
        request: &ProposalRequest,
        item: &Item,
        routed: Option<GroupId>,
        fit: &mut BatchFit,
    ) -> Option<()> {
        if matches!(item, Item::Transaction(it) if !it.watched.is_empty()) {
            return None;
        }
        let mut takes = request.recipient.is_some();
        let (first_key, mut has_fed_key) = (fit.key_groups.len(), false);
        let (mut steps, mut scripts, mut bytes) = (0, 0, 0);
        let (mut is_central, mut new_far) = (fit.class.is_central, Vec::new());
        for step in steps_of(request, item) {
            let command = step.command;
            let needs_certain_group =
                command.keys == Keys::None && command.fan_out != FanOut::Anywhere;
            // The one that wraps another gives a script the rights of its user.
            let is_internal =
                command.has(Flag::Internal) && !matches!(command.keys, Keys::Inner { .. });
            if needs_certain_group
                || command.concerns_all_keys()
                || is_internal
                || command.runs_script() && self.groups.hints().habit(&command, step.args).lists
            {
                return None;
            }
            let first_of_step = fit.key_groups.len();
            for key in step.keys() {
                let KeyPlace {
                    group,
                    is_far,
                    is_fed,
                    within,
                } = self.place(key, routed)?;
                has_fed_key |= is_fed;
                fit.key_groups.push(group);
                self.has_mixed_rules |= *self.within.get_or_insert(within) != within;
                if is_far && !fit.class.far.contains(&group) && !new_far.contains(&group) {
                    new_far.push(group);
                }
            }
            let groups = fit.key_groups[first_of_step..].iter().copied();
            let split = StepSplit::of(step, groups, false);
            let is_spread = !matches!(split, StepSplit::Whole(_));
            if is_spread
                && matches!(item, Item::Command { .. })
                && let Some(sources) = step.sources()
            {
                // Alone, a read of streams is split, and so avoids their loans.
                if matches!(sources.usage, SourceUse::Read | SourceUse::ReadGroup { .. }) {
                    return None;
                }
                takes |= request.items.len() == 1;
            }
            // Only a joint commit keeps the order, and it has no calls for such a command.
            if is_spread
                && command.split == Split::Never
                && !command.runs_script()
                && self.groups.shows_order()
            {
                return None;
            }
            is_central |= !matches!(split, StepSplit::Whole(_) | StepSplit::ByKeys);
            steps += 1;
            scripts += usize::from(command.runs_script());
            bytes += step.args.iter().map(<[u8]>::len).sum::<usize>();
        }
        // In a joint commit, only central steps have one name in the feeds of several shards.
        is_central |= has_fed_key
            && self.groups.feeds_jointly()
            && fit.key_groups[first_key..]
                .windows(2)
                .any(|it| it[0] != it[1]);
        let has_key = fit.key_groups.len() > first_key;
        let is_too_large = bytes > MAX_ITEM_BYTES || fit.scripts + scripts > MAX_BATCH_SCRIPTS;
        if !has_key || is_too_large || is_central && self.has_mixed_rules {
            return None;
        }
        fit.items += 1;
        fit.steps += steps;
        fit.scripts += scripts;
        fit.bytes += bytes;
        fit.class.far.append(&mut new_far);
        fit.class.is_central = is_central;
        fit.class.takes |= takes;
        fit.class.within = self.within.filter(|_| !self.has_mixed_rules);
        Some(())
    }
}
