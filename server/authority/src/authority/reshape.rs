//! Changes of spread prefixes that take many steps. Their home keeps a [`Reshape`] for each, and its
//! leader asks for [the next step](Authority::reshape_step) until the record is gone.
//!
//! A prefix that is created below a spread one is *carved* out of each range where that is, so it
//! begins spread, and is *gathered* then. One that is dropped there takes the way back: it is
//! spread, each of its ranges moves to the holder of the parent's, and they are *folded* into these.
//! So keys only ever change groups by a handoff.
//!
//! Invariants: while holders are told to carve or fold, no range of the parent moves, and the home
//! does not freeze. A prefix that has only some of its ranges is being gathered or dissolved.

use std::collections::BTreeMap;

use bailiwick_ids::{Feature, GroupId, Level};
use bailiwick_keyspace::SlotRange;
use bailiwick_keyspace::injected_bug::{self, InjectedBug};
use bailiwick_keyspace::slot_range::{RANGES, is_in_the_way};

use super::spread::{check_spreadable, held};
use super::{Authority, Delegated, Departed, Phase, Refusal, served_hash};

/// Number of moving ranges of a prefix at which a reshape waits. From level 8, a step moves all
/// ranges, so that small ones fill batches; their sources let the large ones take turns.
const MOVING_MAX: usize = 8;

/// What a home is doing with a prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reshape {
    /// Its ranges return to it. This record travels with the prefix.
    Gather,
    /// It is being created below a spread prefix: for this group, or to stay spread.
    Carve(Option<GroupId>),
    /// It was dropped, and it or its parent is spread.
    Dissolve,
    /// It is gone, and its ranges are yet to become part of its parent's.
    Fold,
}

/// What becomes of partitions of the keyspace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Repartition {
    /// The first is new, and gets its keys from the second.
    Split(Vec<u8>, Vec<u8>),
    /// The keys of the first go to the second.
    Merge(Vec<u8>, Vec<u8>),
    /// It is new, and has no keys.
    Add(Vec<u8>),
    /// It has no keys, and goes.
    Remove(Vec<u8>),
}

/// A range of the parent, its present epoch, and the first epoch of the same range of the new prefix.
pub type HeldRange = (SlotRange, u64, u64);

/// The next step of a [`Reshape`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReshapeStep {
    /// Ranges are on their way, or another change comes first.
    Wait,
    /// [`Authority::advance`] in the home's log.
    Advance,
    /// [`Authority::carve`] or [`Authority::fold`] in the log of each holder, and then
    /// [`Authority::finish_reshape`] in the home's.
    Tell {
        parent: Vec<u8>,
        folds: bool,
        holders: BTreeMap<GroupId, Vec<HeldRange>>,
        stamp: u64,
    },
}

/// What [`Authority::advance`] does.
enum Advance {
    EndGathering,
    Spread,
    /// Moves ranges to these groups; or, without one, into their prefix.
    Move(Vec<(SlotRange, Delegated, Option<GroupId>)>),
    Retire,
    BeginFold,
}

impl Authority {
    /// Returns the prefixes that are being reshaped, in byte order.
    pub fn reshapes(&self) -> impl Iterator<Item = (&[u8], Reshape)> {
        self.reshapes.iter().map(|(prefix, it)| (&**prefix, *it))
    }

    /// Whether a prefix has to stay in this group until something is done with it or below it.
    #[must_use]
    pub fn is_reshaping(&self, prefix: &[u8]) -> bool {
        self.reshapes.get(prefix) == Some(&Reshape::Dissolve)
            || self.reshapes_below(prefix).next().is_some()
    }

    /// Returns the next step for a prefix; `None` if it is not being reshaped.
    #[must_use]
    pub fn reshape_step(&self, prefix: &[u8]) -> Option<ReshapeStep> {
        let reshape = *self.reshapes.get(prefix)?;
        if matches!(reshape, Reshape::Gather | Reshape::Dissolve) {
            let advance = self.next_advance(prefix, 1, MOVING_MAX);
            return Some(advance.map_or(ReshapeStep::Wait, |_| ReshapeStep::Advance));
        }
        let (parent, _) = self.governing_parent(prefix)?;
        let (mut holders, mut stamp) = (BTreeMap::<_, Vec<_>>::new(), 0u64);
        for (range, delegated) in self.ranges_of(parent) {
            // Only a range that is reclaimed moves now.
            if delegated.moving.is_some() {
                return Some(ReshapeStep::Wait);
            }
            let held = (
                range,
                delegated.epoch,
                self.first_epoch(&range.name(prefix)),
            );
            holders.entry(delegated.group).or_default().push(held);
            stamp = stamp.wrapping_add(served_hash(&range.name(parent), delegated.epoch));
        }
        Some(ReshapeStep::Tell {
            parent: parent.to_vec(),
            folds: reshape == Reshape::Fold,
            holders,
            stamp,
        })
    }

    /// Takes the next step of gathering or dissolving a prefix, if one is due. It merges at most
    /// `merged_max` ranges into the prefix.
    pub fn advance(
        &mut self,
        prefix: &[u8],
        merged_max: usize,
        level: Level,
    ) -> Result<Vec<Repartition>, Refusal> {
        let mut changes = Vec::new();
        let epoch = self.domain_or_empty(prefix).owned.map_or(0, |it| it.epoch);
        let moving_max = if level.lacks(Feature::HANDOFF_BATCHES) {
            MOVING_MAX
        } else {
            RANGES
        };
        match self.next_advance(prefix, merged_max.max(1), moving_max) {
            None => {}
            Some(Advance::EndGathering) => self.set_reshape(prefix, None),
            Some(Advance::Spread) => return self.delegate_ranges(prefix),
            Some(Advance::Move(moves)) => {
                for (_, _, to) in &moves {
                    self.refuse_cordoned(to.unwrap_or(self.group))?;
                }
                for (range, delegated, to) in moves {
                    let name = range.name(prefix);
                    if to.is_none() && delegated.group == self.group {
                        self.retire(&name, delegated.epoch);
                        changes.push(Repartition::Merge(name, prefix.to_vec()));
                    } else {
                        self.begin_move(&name, delegated, to.unwrap_or(self.group), to.is_none())?;
                    }
                }
            }
            Some(Advance::Retire) => {
                self.set_reshape(prefix, None);
                self.retire(prefix, epoch);
                let parent = self.governing_parent(prefix).map(|(it, _)| it.to_vec());
                changes.push(Repartition::Merge(
                    prefix.to_vec(),
                    parent.unwrap_or_default(),
                ));
            }
            Some(Advance::BeginFold) => {
                for (range, delegated) in Vec::from_iter(self.ranges_of(prefix)) {
                    let name = range.name(prefix);
                    let mut domain = self.domain_or_empty(&name);
                    domain.delegated = None;
                    self.put(&name, domain);
                    self.set_retired(&name, Some(delegated.epoch + 1));
                }
                self.retire(prefix, epoch);
                self.set_reshape(prefix, Some(Reshape::Fold));
                changes.push(Repartition::Remove(prefix.to_vec()));
            }
        }
        Ok(changes)
    }

    /// Gives the keys of `prefix` in these ranges of `parent` ranges of their own.
    pub fn carve(
        &mut self,
        (parent, prefix): (&[u8], &[u8]),
        ranges: &[HeldRange],
    ) -> Result<Vec<Repartition>, Refusal> {
        let due = self.due_ranges(parent, prefix, ranges)?;
        let is_taken = |it: &HeldRange| self.held_ranges(prefix).any(|held| held == it.0);
        if due.iter().any(is_taken) {
            return Err(Refusal::Exists(prefix.to_vec(), self.group));
        }
        let mut changes = Vec::new();
        for &(range, epoch, first_epoch) in &due {
            self.begin_to_serve(&range.name(parent), epoch + 1);
            self.begin_to_serve(&range.name(prefix), first_epoch);
            changes.push(Repartition::Split(range.name(prefix), range.name(parent)));
        }
        let holes = self.holes_of(parent);
        if !due.is_empty() && !holes.iter().any(|hole| **hole == *prefix) {
            let (below, mut beside): (Vec<_>, Vec<_>) =
                holes.into_iter().partition(|it| it.starts_with(prefix));
            if !injected_bug::is_on(InjectedBug::HoleNotCut) {
                beside.push(prefix.into());
            }
            self.set_holes(parent, beside);
            self.set_holes(prefix, below);
        }
        Ok(changes)
    }

    /// Makes the ranges of `prefix` a part of these ranges of `parent`.
    pub fn fold(
        &mut self,
        (parent, prefix): (&[u8], &[u8]),
        ranges: &[HeldRange],
    ) -> Result<Vec<Repartition>, Refusal> {
        let due = self.due_ranges(parent, prefix, ranges)?;
        if due.is_empty() {
            return Ok(Vec::new());
        }
        let mut holes = self.holes_of(parent);
        holes.retain(|hole| **hole != *prefix);
        holes.extend(self.holes_of(prefix));
        let mut changes = Vec::new();
        for (range, epoch, _) in due {
            self.begin_to_serve(&range.name(parent), epoch + 1);
            let name = range.name(prefix);
            let mut domain = self.domain_or_empty(&name);
            // It is missing if the range was reclaimed.
            if let Some(owned) = domain.owned.take() {
                self.put(&name, domain);
                let (epoch, group) = (owned.epoch + 1, self.group);
                self.set_departed(&name, Some(Departed { epoch, group }));
                changes.push(Repartition::Merge(name, range.name(parent)));
            }
        }
        self.set_holes(parent, holes);
        Ok(changes)
    }

    /// Records that all holders have done the step with this stamp.
    pub fn finish_reshape(
        &mut self,
        prefix: &[u8],
        done: u64,
    ) -> Result<Vec<Repartition>, Refusal> {
        let Some(ReshapeStep::Tell {
            parent,
            holders,
            stamp,
            ..
        }) = self.reshape_step(prefix)
        else {
            return Ok(Vec::new());
        };
        if stamp != done {
            return Err(Refusal::Changed(prefix.to_vec()));
        }
        if self.domain_or_empty(prefix).owned.is_some() {
            return Err(Refusal::Phase(prefix.to_vec(), "has yet to depart"));
        }
        let reshape = self.reshapes.get(prefix).copied();
        self.set_reshape(prefix, None);
        let ranges = holders.iter();
        let ranges = ranges.flat_map(|(group, ranges)| ranges.iter().map(move |it| (*group, *it)));
        for (group, (range, epoch, _)) in ranges.clone() {
            self.set_delegated(&range.name(&parent), epoch + 1, group);
        }
        let Some(Reshape::Carve(to)) = reshape else {
            return Ok(Vec::new());
        };
        let epoch = self.first_epoch(prefix);
        self.set_retired(prefix, None);
        self.begin_to_serve(prefix, epoch);
        let delegated = self.set_delegated(prefix, epoch, self.group);
        for (group, (range, _, epoch)) in ranges {
            self.set_retired(&range.name(prefix), None);
            self.set_delegated(&range.name(prefix), epoch, group);
        }
        self.set_reshape(prefix, to.map(|_| Reshape::Gather));
        if let Some(to) = to.filter(|to| *to != self.group) {
            // The use of that group was on record all along, so a cordon does not count.
            self.decide_move(prefix, delegated, to, false);
        }
        Ok(vec![Repartition::Add(prefix.to_vec())])
    }

    /// Begins to create a prefix below a spread one.
    pub(super) fn begin_carve(
        &mut self,
        prefix: &[u8],
        to: Option<GroupId>,
    ) -> Result<(), Refusal> {
        let Some((parent, domain)) = self.governing_parent(prefix) else {
            return Err(Refusal::NoPrefix(prefix.to_vec()));
        };
        let mut children = self.children_of(parent);
        children.retain(|child| is_in_the_way(prefix, child));
        check_spreadable(prefix, &children)?;
        check_spreadable(parent, &[prefix.into()])?;
        if domain.owned.is_none_or(|it| it.phase != Phase::Serving) || !self.rests(parent) {
            return Err(held(parent));
        }
        self.set_reshape(prefix, Some(Reshape::Carve(to)));
        Ok(())
    }

    /// Refuses to move a range, or a prefix, that a reshape needs where it is.
    pub(super) fn refuse_reshaped(&self, name: &[u8]) -> Result<(), Refusal> {
        match SlotRange::parse(name) {
            Some((it, _)) if self.reshapes.contains_key(it) || self.is_reshaping(it) => {
                Err(held(it))
            }
            None if self.reshapes.get(name) == Some(&Reshape::Dissolve) => {
                Err(Refusal::Moving(name.to_vec(), self.group))
            }
            _ => Ok(()),
        }
    }

    /// Forgets what was being done with a prefix that this group gives up, and below it.
    pub(super) fn forget_reshapes(&mut self, prefix: &[u8]) {
        let below = self.reshapes_below(prefix).map(|(it, _)| it.to_vec());
        for below in Vec::from_iter(below) {
            self.set_reshape(&below, None);
        }
        self.set_reshape(prefix, None);
    }

    pub(super) fn tells_holders_of(&self, prefix: &[u8]) -> bool {
        let mut below = self.reshapes_below(prefix);
        below.any(|(_, reshape)| reshape != Reshape::Dissolve)
    }

    /// The prefixes that are being created or dropped directly below this one.
    fn reshapes_below<'a>(&'a self, prefix: &'a [u8]) -> impl Iterator<Item = (&'a [u8], Reshape)> {
        self.reshapes().filter(move |(below, reshape)| {
            let parent = || self.governing_parent(below).map(|(parent, _)| parent);
            *reshape != Reshape::Gather && parent() == Some(prefix)
        })
    }

    /// Whether nothing is being done with the ranges of a prefix.
    fn rests(&self, prefix: &[u8]) -> bool {
        !self.reshapes.contains_key(prefix)
            && !self.tells_holders_of(prefix)
            && self.ranges_of(prefix).all(|(_, it)| it.moving.is_none())
    }

    fn next_advance(&self, prefix: &[u8], merged_max: usize, moving_max: usize) -> Option<Advance> {
        let reshape = *self.reshapes.get(prefix)?;
        let owned = self.domain(prefix)?.owned?;
        if owned.is_frozen() || self.tells_holders_of(prefix) {
            return None;
        }
        let ranges = Vec::from_iter(self.ranges_of(prefix));
        let holders = match reshape {
            Reshape::Gather if ranges.is_empty() => return Some(Advance::EndGathering),
            // The ranges are to go to the next home, and not by way of this one.
            Reshape::Gather if owned.phase != Phase::Serving && !self.is_reshaping(prefix) => {
                return None;
            }
            Reshape::Gather => Vec::new(),
            Reshape::Dissolve => {
                let parent = self.governing_parent(prefix)?.0;
                let holders = self.rests(parent).then(|| self.ranges_of(parent))?;
                Vec::from_iter(holders.map(|(_, it)| it.group))
            }
            Reshape::Carve(_) | Reshape::Fold => return None,
        };
        match (ranges.len(), holders.len()) {
            (0, 0) => return Some(Advance::Retire),
            (..RANGES, 1..) => return Some(Advance::Spread),
            _ => {}
        }
        let moving = ranges.iter().filter(|(_, it)| it.moving.is_some()).count();
        let to = |range: SlotRange| holders.get(range.index()).copied();
        let due = ranges.into_iter().map(|(range, it)| (range, it, to(range)));
        let due = due.filter(|(_, it, to)| it.moving.is_none() && *to != Some(it.group));
        let merges = |it: &(_, Delegated, Option<_>)| it.2.is_none() && it.1.group == self.group;
        let (merged, moved): (Vec<_>, Vec<_>) = due.partition(merges);
        let moved = moved.into_iter().take(moving_max.saturating_sub(moving));
        match Vec::from_iter(merged.into_iter().take(merged_max).chain(moved)) {
            moves if !moves.is_empty() => Some(Advance::Move(moves)),
            _ => (moving == 0).then_some(Advance::BeginFold),
        }
    }

    /// Those of the ranges that have yet to go through a carve or a fold.
    fn due_ranges(
        &self,
        parent: &[u8],
        prefix: &[u8],
        ranges: &[HeldRange],
    ) -> Result<Vec<HeldRange>, Refusal> {
        if prefix.len() <= parent.len() || !prefix.starts_with(parent) {
            return Err(Refusal::Invalid("a prefix is not below its parent"));
        }
        check_spreadable(prefix, &[])?;
        let mut due = BTreeMap::new();
        for &(range, epoch, first_epoch) in ranges {
            let name = range.name(parent);
            match self.domain_or_empty(&name).owned {
                Some(owned) if owned.epoch == epoch && owned.phase == Phase::Serving => {
                    due.insert(range, (range, epoch, first_epoch));
                }
                Some(owned) if owned.epoch > epoch => {}
                owned => return Err(Refusal::Epoch(name, owned.map_or(0, |it| it.epoch))),
            }
        }
        // What has arrived elsewhere and has yet to depart here would be mixed up with the rest.
        match self.frozen.iter().find(|it| it.starts_with(parent)) {
            Some(it) if !due.is_empty() => Err(Refusal::Phase(it.to_vec(), "has yet to depart")),
            _ => Ok(due.into_values().collect()),
        }
    }
}
