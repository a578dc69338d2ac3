//! Children of a [`Family`](super::Family): how they get a home, move and disappear.
//!
//! A child is a domain, so it is served, locked and handed over like any prefix. The owner of the
//! parent decides every *change* of a child, one at a time, and gives it an epoch from a counter:
//!
//! | change | the parent's record | the home's step |
//! |---|---|---|
//! | founding | moving to its own group | [`Authority::adopt`] |
//! | move | moving to another group | a handoff |
//! | vacating | moving to its own group, with `drops` | [`Authority::release`] |
//!
//! *Invariant: a group accepts a child at an epoch only once.* It remembers the children that have
//! left, until its *floor* has passed them: the parent's word that all changes below that epoch are
//! over. Below the floor, every step is answered as one that has been done.

use std::collections::BTreeMap;

use bailiwick_ids::GroupId;
use bailiwick_keyspace::codec::{DecodeError, Reader};
use bailiwick_keyspace::injected_bug::{self, InjectedBug};
use bailiwick_keyspace::{Keyspace, PrefixMap, Sampler};

use super::family::{FamilyStage, is_child_epoch};
use super::spread::held;
use super::{Authority, Delegated, Departed, Domain, Effect, Moving, Owned, Phase, Refusal};

/// Maximum number of changes under way towards one group. Further ones wait.
const PENDING_MAX: u64 = 16_384;
/// See [`Authority::has_many_children`]. Digests and `RANDOMKEY` depend on it, so it is part of the
/// log's format.
const MANY_CHILDREN: u64 = 2048;

/// What a group keeps about children besides their domains.
#[derive(Clone, Debug, Default)]
pub(super) struct ChildRecords {
    /// Children that were served here, until a floor has passed them.
    pub(super) departed: PrefixMap<Departed>,
    /// Floors of the children that begin with a prefix.
    pub(super) floors: PrefixMap<u64>,
    /// Number of children that have come or gone with their keys.
    pub(super) moves: u64,
    /// The children that this group has delegated, by their homes. Follows from the domains.
    pub(super) tallies: BTreeMap<GroupId, ChildTally>,
    /// Number of children that it serves. Follows from the domains.
    pub(super) served: u64,
}

/// The children that a group has delegated to one group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ChildTally {
    /// Those that are there.
    pub homed: u64,
    /// Changes under way that end there.
    pub pending: u64,
}

/// What the owner of the parent says about a child.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChildHome {
    /// It has no home, so the owner of the parent serves its keys.
    None,
    /// This group serves it, or does so in a moment.
    At(GroupId),
    /// This group serves it once it has adopted it.
    Founded(GroupId, Adoption),
}

impl ChildHome {
    /// Parses the reply of `_HOMEOF` or `_CLAIM`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let group = |text: &str| text.parse().ok().map(GroupId);
        Some(match text.split_once(' ') {
            None if text == "none" => Self::None,
            None => Self::At(group(text)?),
            Some((home, terms)) => {
                let (epoch, policies) = terms.split_once(' ')?;
                let (epoch, policies) = (epoch.parse().ok()?, policies.parse().ok()?);
                Self::Founded(group(home)?, Adoption { epoch, policies })
            }
        })
    }
}

/// The terms on which a group adopts a child.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Adoption {
    pub epoch: u64,
    /// See [`Authority::binding_version`].
    pub policies: u64,
}

/// A child with its home, as the owner of its parent lists it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChildRecord {
    pub child: Vec<u8>,
    pub epoch: u64,
    pub group: GroupId,
}

impl ChildRecord {
    /// Parses the reply of `_CHILDREN`.
    pub fn decode_page(page: &[u8]) -> Result<Vec<Self>, DecodeError> {
        let (mut reader, mut records) = (Reader::new(page), Vec::new());
        while !reader.is_done() {
            let malformed = DecodeError::Malformed(reader.at());
            records.push(Self {
                child: reader.string()?.to_vec(),
                epoch: reader.varint()?,
                group: GroupId(reader.varint()?.try_into().map_err(|_| malformed)?),
            });
        }
        Ok(records)
    }
}

/// The kinds of changes of a child.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChildChange {
    Founding,
    Move,
    Vacating,
}

impl Delegated {
    /// The change of a child that is under way.
    #[must_use]
    pub fn child_change(&self) -> Option<(ChildChange, Moving)> {
        let moving = self.moving.filter(|it| is_child_epoch(it.epoch))?;
        let change = match (moving.to == self.group, moving.drops) {
            (false, _) => ChildChange::Move,
            (true, false) => ChildChange::Founding,
            (true, true) => ChildChange::Vacating,
        };
        Some((change, moving))
    }
}

impl ChildRecords {
    /// Adds a domain to the numbers that follow from the domains, or with -1 takes it out.
    pub(super) fn count(&mut self, domain: &Domain, sign: i64) {
        let is_served = domain.owned.is_some_and(|it| is_child_epoch(it.epoch));
        self.served = (self.served).wrapping_add_signed(sign * i64::from(is_served));
        let Some(delegated) = domain.delegated.filter(|it| is_child_epoch(it.epoch)) else {
            return;
        };
        let pending = delegated.moving.map(|it| (it.to, 0, sign));
        for (group, homed, pending) in pending.into_iter().chain([(delegated.group, sign, 0)]) {
            let tally = self.tallies.entry(group).or_default();
            tally.homed = tally.homed.wrapping_add_signed(homed);
            tally.pending = tally.pending.wrapping_add_signed(pending);
            if *tally == ChildTally::default() {
                self.tallies.remove(&group);
            }
        }
    }

    /// The epoch below which all changes of this child that concern the group are over.
    pub(super) fn floor_of(&self, child: &[u8]) -> u64 {
        let all = std::iter::successors(self.floors.longest(child), |it| self.floors.parent(it.0));
        all.map(|(_, floor)| *floor).max().unwrap_or(0)
    }
}

impl Authority {
    /// Returns the children that begin with `head` and do not sort before `first`, in byte order.
    pub fn children_from<'a>(
        &'a self,
        head: &'a [u8],
        first: &[u8],
    ) -> impl Iterator<Item = (&'a [u8], &'a Domain)> + use<'a> {
        let from = self.domains.children.iter_from(first.max(head));
        from.take_while(move |(child, _)| child.starts_with(head))
    }

    /// Returns how many children this group has delegated to each group.
    #[must_use]
    pub fn child_tallies(&self) -> &BTreeMap<GroupId, ChildTally> {
        &self.children.tallies
    }

    /// Returns the number of children that this group serves.
    #[must_use]
    pub fn served_children(&self) -> u64 {
        self.children.served
    }

    /// Whether it serves so many children that frequent work must not look at each.
    #[must_use]
    pub fn has_many_children(&self) -> bool {
        self.children.served > MANY_CHILDREN
    }

    /// Creates a sampler for a database of this group, at a cost that does not grow with its children.
    #[must_use]
    pub fn sampler<'k>(&self, keyspace: &'k Keyspace, database: usize) -> Sampler<'k> {
        match self.has_many_children() {
            true => keyspace.rough_sampler(database),
            false => keyspace.sampler(database),
        }
    }

    /// Returns the number of children that have come or gone with their keys.
    #[must_use]
    pub fn child_moves(&self) -> u64 {
        self.children.moves
    }

    /// Returns the children that have left and are still remembered, from `first` on in byte order.
    pub fn departed_children(&self, first: &[u8]) -> impl Iterator<Item = &[u8]> + use<'_> {
        self.children.departed.iter_from(first).map(|it| it.0)
    }

    /// Returns the number of [those](Authority::departed_children).
    #[must_use]
    pub fn remembered_children(&self) -> usize {
        self.children.departed.len()
    }

    /// Returns the version of the policies that whoever chooses or becomes the home of a child has to
    /// know; 0 if no rule `WITHIN` or `FEED` holds for it.
    #[must_use]
    pub fn binding_version(&self, child: &[u8]) -> u64 {
        let policies = &self.policies;
        let is_bound = policies.within(child).is_some()
            || policies.concerns_feed(child)
            || policies.under(child).any(|(_, it)| it.feed.is_some());
        if is_bound { policies.version() } else { 0 }
    }

    /// Returns where a child lives, if this group owns its parent.
    pub fn home_of(&self, child: &[u8]) -> Result<ChildHome, Refusal> {
        let Some(delegated) = self.domain_or_empty(child).delegated else {
            // A node with an outdated directory may have asked the home itself.
            let home = self
                .domain_or_empty(child)
                .owned
                .map(|_| ChildHome::At(self.group));
            return self
                .check_decides(child)
                .map(|()| home.unwrap_or(ChildHome::None));
        };
        Ok(match delegated.child_change() {
            Some((ChildChange::Founding, moving)) => {
                let (epoch, policies) = (moving.epoch, self.binding_version(child));
                ChildHome::Founded(moving.to, Adoption { epoch, policies })
            }
            _ => ChildHome::At(delegated.group),
        })
    }

    /// Decides that a child without a home begins in the group `to`. It begins here if it may have
    /// keys here already, or if that group is being dropped.
    pub fn claim(&mut self, child: &[u8], to: GroupId, epoch: u64) -> Result<Effect, Refusal> {
        if self.home_of(child)? != ChildHome::None || self.homeless_child(child) != Some(child) {
            return Ok(Effect::None);
        }
        let mut domain = self.domain_or_empty(child);
        // What is still frozen of an earlier child of this name departs in a moment.
        if domain.owned.is_some() || self.has_too_many_changes(to) {
            return Err(held(child));
        }
        let stage = self.families.longest(child).map(|(_, it)| it.stage);
        let is_empty = stage == Some(FamilyStage::Founding)
            || injected_bug::is_on(InjectedBug::ChildFoundedOverKeys);
        if to == self.group || !is_empty || self.is_cordoned(to) {
            self.begin_to_serve(child, epoch);
            self.set_delegated(child, epoch, self.group);
            return Ok(if is_empty {
                Effect::Found
            } else {
                Effect::Split
            });
        }
        domain.delegated = Some(Delegated {
            epoch: epoch - 1,
            group: to,
            moving: Some(Moving {
                to,
                epoch,
                drops: false,
            }),
        });
        self.put(child, domain);
        Ok(Effect::None)
    }

    /// Begins to serve a child that was founded for this group, unless that was done before.
    pub fn adopt(&mut self, child: &[u8], terms: Adoption) -> Result<Effect, Refusal> {
        let epoch = terms.epoch;
        if !is_child_epoch(epoch) {
            return Err(Refusal::Invalid("this is not the epoch of a child"));
        }
        if self.refuse_committed(child, epoch).is_err() {
            return Ok(Effect::None);
        }
        if self.domain_or_empty(child).owned.is_some() {
            return Err(held(child));
        }
        if self.policies.version() < terms.policies {
            return Err(Refusal::Phase(
                child.to_vec(),
                "has rules that are not known here yet",
            ));
        }
        self.refuse_leftovers(child, &super::Delegations::default())?;
        self.begin_to_serve(child, epoch);
        Ok(Effect::Found)
    }

    /// Decides to move a child. With `drops`, it is merged into its parent when it has arrived here.
    pub fn move_child(
        &mut self,
        child: &[u8],
        (to, drops): (GroupId, bool),
        epoch: u64,
    ) -> Result<Effect, Refusal> {
        let delegated = self.changeable_delegation(child)?;
        let stage = self.families.longest(child).map(|(_, it)| it.stage);
        if drops && stage != Some(FamilyStage::Gathering) {
            return Err(Refusal::Invalid(
                "a child of a prefix with EACH disappears by itself when its keys are deleted",
            ));
        }
        match delegated.child_change() {
            Some((ChildChange::Move, it)) if (it.to, it.drops) == (to, drops) => {}
            Some((ChildChange::Move, it)) => return Err(Refusal::Moving(child.to_vec(), it.to)),
            Some(_) => return Err(held(child)),
            None if delegated.group == to && drops => return Ok(self.end_child(child, epoch)),
            None if delegated.group == to => {}
            None => {
                self.begin_change(child, delegated, Moving { to, epoch, drops })?;
                if delegated.group == self.group {
                    return self.leave(child, epoch, to);
                }
            }
        }
        Ok(Effect::None)
    }

    /// Decides to end a child that its home has found empty at the epoch `seen`, if it still is.
    pub fn vacate(&mut self, child: &[u8], seen: u64, epoch: u64) -> Result<Effect, Refusal> {
        let delegated = self.changeable_delegation(child)?;
        if delegated.epoch == seen && is_child_epoch(seen) && delegated.moving.is_none() {
            let (to, drops) = (delegated.group, true);
            self.begin_change(child, delegated, Moving { to, epoch, drops })?;
        }
        Ok(Effect::None)
    }

    /// The home's step in vacating a child: it stops serving it if `is_unused`, and otherwise goes
    /// on at the new epoch. So a repeated step has the same outcome.
    pub fn release(&mut self, child: &[u8], epoch: u64, is_unused: bool) -> Effect {
        let mut domain = self.domain_or_empty(child);
        let is_due = |it: &Owned| is_child_epoch(it.epoch) && it.epoch < epoch;
        let Some(owned) = domain.owned.filter(is_due) else {
            return Effect::None;
        };
        if !is_unused || owned.phase != Phase::Serving {
            domain.owned = Some(Owned { epoch, ..owned });
            self.put(child, domain);
            return Effect::None;
        }
        domain.owned = None;
        self.put(child, domain);
        self.remember_end(child, epoch);
        Effect::Release
    }

    /// Gives up a child that was reclaimed while this group was away, if it still has it at `epoch`.
    pub fn yield_child(&mut self, child: &[u8], epoch: u64) -> Effect {
        if !self.has_child_at(child, epoch) {
            return Effect::None;
        }
        let mut domain = self.domain_or_empty(child);
        domain.owned = None;
        self.put(child, domain);
        self.remember_end(child, epoch);
        self.children.moves += 1;
        Effect::Release
    }

    /// Whether this group has the keys of a child at this epoch.
    #[must_use]
    pub fn has_child_at(&self, child: &[u8], epoch: u64) -> bool {
        let owned = self.domain_or_empty(child).owned;
        is_child_epoch(epoch) && owned.is_some_and(|it| it.epoch == epoch)
    }

    /// Returns the epoch below which all changes of the children that begin with `head` are over.
    #[must_use]
    pub fn floor(&self, head: &[u8]) -> u64 {
        self.children.floor_of(head)
    }

    /// Records that a change of a child is over. With `is_served`, its home serves it at `epoch`.
    pub fn settle_child(
        &mut self,
        child: &[u8],
        epoch: u64,
        is_served: bool,
    ) -> Result<Effect, Refusal> {
        let mut domain = self.domain_or_empty(child);
        let change = domain.delegated.and_then(|it| it.child_change());
        let Some((change, moving)) = change.filter(|(_, it)| it.epoch == epoch) else {
            return Ok(Effect::None);
        };
        self.changeable_delegation(child)?;
        let expected = (is_served && moving.to == self.group).then_some(epoch);
        if domain.owned.map(|it| it.epoch) != expected
            || !is_served && change != ChildChange::Vacating
        {
            return Err(Refusal::Phase(child.to_vec(), "has not changed hands yet"));
        }
        if is_served {
            // One that is dropped is merged by the next order: the parent may have moved meanwhile.
            self.set_delegated(child, epoch, moving.to);
        } else {
            domain.delegated = None;
            self.put(child, domain);
        }
        Ok(Effect::None)
    }

    /// Returns the floor for a group and the children that begin with `head`. `next` is not above
    /// the epoch of any later change.
    pub fn floor_for(&self, head: &[u8], group: GroupId, next: u64) -> Result<u64, Refusal> {
        self.check_decides(head)?;
        // Below another prefix, another group counts the epochs.
        let mut below = self.domains.ordinary.under(head);
        let is_in_child = self.governing(head).is_some_and(|it| it.1.is_child());
        if is_in_child || below.any(|(it, domain)| it != head && domain.delegated.is_some()) {
            return Ok(0);
        }
        let changes = self.unsettled().filter(|(it, _)| it.starts_with(head));
        let epochs = changes.filter_map(|(_, domain)| {
            let delegated = domain.delegated?;
            let (_, moving) = delegated.child_change()?;
            // The reclaim has replaced the record of a move that its source may still pursue. Below
            // the floor, the destination would confirm that move without having the keys.
            if delegated.is_being_reclaimed() {
                return Some(delegated.epoch + 1);
            }
            (moving.to == group).then_some(moving.epoch)
        });
        Ok(epochs.fold(next, u64::min))
    }

    /// Raises the floor of the children that begin with `head`, and forgets up to `limit` of those
    /// that have left below it. Returns their number.
    pub fn raise_floor(&mut self, head: &[u8], floor: u64, limit: usize) -> usize {
        if floor > self.children.floor_of(head) && !injected_bug::is_on(InjectedBug::FloorNotKept) {
            self.set_floor(head, floor);
        }
        let departed = self.children.departed.under(head);
        let passed = departed.filter(|(_, it)| it.epoch <= floor).take(limit);
        let passed = Vec::from_iter(passed.map(|(child, _)| child.to_vec()));
        for child in &passed {
            self.set_departed_child(child, None);
        }
        passed.len()
    }

    fn begin_change(&mut self, child: &[u8], of: Delegated, moving: Moving) -> Result<(), Refusal> {
        if moving.to != of.group {
            self.refuse_cordoned(moving.to)?;
        }
        if self.has_too_many_changes(moving.to) {
            return Err(held(child));
        }
        let (mut domain, moving) = (self.domain_or_empty(child), Some(moving));
        domain.delegated = Some(Delegated { moving, ..of });
        self.put(child, domain);
        Ok(())
    }

    fn has_too_many_changes(&self, to: GroupId) -> bool {
        (self.children.tallies.get(&to)).is_some_and(|it| it.pending >= PENDING_MAX)
    }

    /// Merges a child that is here into its parent.
    fn end_child(&mut self, child: &[u8], epoch: u64) -> Effect {
        self.put(child, Domain::default());
        self.remember_end(child, epoch);
        Effect::Merge
    }

    /// A child that has ended is remembered as if it had gone to this group.
    fn remember_end(&mut self, child: &[u8], epoch: u64) {
        let group = self.group;
        self.set_departed_child(child, Some(Departed { epoch, group }));
    }
}
