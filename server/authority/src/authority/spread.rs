//! Spread prefixes: their keys are divided by hash slot into ranges, each of which changes hands like
//! a prefix below the spread one.
//!
//! The owner of a spread prefix, its *home*, has delegated its ranges, and has no keys of it. The
//! group that serves a range, a *holder*, has to know the prefixes directly below the spread one,
//! because their keys are not in the range. These *holes* travel with every range.
//!
//! *Invariant: at each of its epochs, a range has one holder and one set of holes.* Holes change only
//! together with the epochs of all ranges of the prefix (`reshape`).

use bailiwick_keyspace::slot_range::{NAME_SUFFIX_MAX_BYTES, RANGES, is_in_the_way};
use bailiwick_keyspace::{PrefixMap, SlotRange};

use super::{
    Authority, Delegated, Delegations, Domain, MAX_PREFIX_BYTES, NotServed, Owned, Phase, Place,
    Refusal, Repartition, Reshape,
};

/// What a group has to do with a range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RangeRole {
    Served,
    Frozen,
    /// The group is its home, and another one serves it.
    Delegated,
    /// The group has served it, or is about to.
    Known,
}

impl RangeRole {
    fn is_owned(self) -> bool {
        matches!(self, Self::Served | Self::Frozen)
    }
}

impl Authority {
    /// Divides a prefix of this group into ranges, all of which stay here for now. A prefix that is
    /// yet to be created below a spread one begins with its ranges where those are.
    pub fn spread(&mut self, prefix: &[u8]) -> Result<Vec<Repartition>, Refusal> {
        let domain = self.domain_or_empty(prefix);
        let Some(owned) = domain.owned else {
            if let Some(not_served) = NotServed::of(self.place_of_prefix(prefix)) {
                return Err(Refusal::NotServed(not_served));
            }
            if !self.has_spread_parent(prefix) {
                return Err(Refusal::NoPrefix(prefix.to_vec()));
            }
            self.refuse_parted_feed(prefix)?;
            return self.begin_carve(prefix, None).map(|()| Vec::new());
        };
        self.refuse_in_family(prefix)?;
        if self.refuse_open(prefix).is_err() {
            return Err(Refusal::Invalid(
                "an open prefix is on all of its nodes already; PREFIX MOVE it to a group first",
            ));
        }
        if owned.is_frozen() || self.reshapes.contains_key(prefix) {
            return Err(held(prefix));
        }
        self.refuse_spread_feed(prefix, prefix)?;
        self.delegate_ranges(prefix)
    }

    /// Begins to bring the ranges of a prefix back into it.
    pub fn gather(&mut self, prefix: &[u8]) -> Result<(), Refusal> {
        let place = self.place_of_prefix(prefix);
        if let Some(not_served) = NotServed::of(place) {
            return Err(Refusal::NotServed(not_served));
        }
        if self.domain_or_empty(prefix).owned.is_none() {
            return Err(Refusal::NoPrefix(prefix.to_vec()));
        }
        if self.tells_holders_of(prefix) {
            return Err(held(prefix));
        }
        if self.is_spread(prefix) && !self.reshapes.contains_key(prefix) {
            self.set_reshape(prefix, Some(Reshape::Gather));
        }
        Ok(())
    }

    /// Returns the ranges that this group has delegated as the home of a prefix, in ascending order.
    pub fn ranges_of<'a>(
        &'a self,
        prefix: &'a [u8],
    ) -> impl Iterator<Item = (SlotRange, Delegated)> + 'a {
        let known = self.ranges.of(prefix);
        let known = known.filter(|(_, role)| *role != RangeRole::Known);
        known.filter_map(|(range, _)| Some((range, self.domain(&range.name(prefix))?.delegated?)))
    }

    /// Returns the ranges of a prefix that this group serves, frozen ones included.
    pub fn held_ranges(&self, prefix: &[u8]) -> impl Iterator<Item = SlotRange> + use<'_> {
        let owned = self.ranges.of(prefix).filter(|(_, role)| role.is_owned());
        owned.map(|(range, _)| range)
    }

    /// Returns the prefixes of whose ranges this group knows anything.
    pub fn spread_prefixes(&self) -> impl Iterator<Item = &[u8]> {
        self.ranges.prefixes()
    }

    /// Whether this group is the home of a prefix that has ranges.
    #[must_use]
    pub fn is_spread(&self, prefix: &[u8]) -> bool {
        self.ranges_of(prefix).next().is_some()
    }

    pub(super) fn has_spread_parent(&self, prefix: &[u8]) -> bool {
        let parent = self.governing_parent(prefix);
        parent.is_some_and(|(parent, _)| self.is_spread(parent))
    }

    /// The place of a key if a range decides about it. `whole` is the governing prefix of the key.
    #[inline]
    pub(super) fn place_in_range<'a>(&'a self, key: &'a [u8], whole: &[u8]) -> Option<Place<'a>> {
        let decides = |role| role != RangeRole::Known;
        let (prefix, range, role) = self.ranges.find(key, whole.len(), decides)?;
        let hole = self.hole_of(prefix, key).filter(|_| role.is_owned());
        Some(match (hole, role) {
            (Some(prefix), _) => Place::Gone {
                prefix,
                group: None,
                epoch: 0,
            },
            (None, RangeRole::Served) => Place::Here,
            (None, RangeRole::Frozen) => Place::Held {
                prefix: self
                    .domains
                    .ordinary
                    .iter_from(&range.name(prefix))
                    .next()?
                    .0,
            },
            (None, _) => self.hint_of_range(prefix, range)?,
        })
    }

    /// Where the range of a key has gone, if the group knows of one below `above`.
    pub(super) fn range_hint<'a>(&'a self, key: &[u8], above: &[u8]) -> Option<Place<'a>> {
        let (prefix, range, _) = self.ranges.find(key, above.len(), |_| true)?;
        self.hint_of_range(prefix, range)
    }

    fn hint_of_range(&self, prefix: &[u8], range: SlotRange) -> Option<Place<'_>> {
        let name = range.name(prefix);
        let domain = self.domains.ordinary.iter_from(&name).next();
        let departed = self.departed.iter_from(&name).next();
        let hints = [
            domain.and_then(|(name, domain)| Some((name, domain.elsewhere()?))),
            departed.map(|(name, departed)| (name, *departed)),
        ];
        let hints = hints.into_iter().flatten().filter(|(it, _)| *it == name);
        let (prefix, hint) = hints.max_by_key(|(_, hint)| hint.epoch)?;
        Some(Place::Gone {
            prefix,
            group: Some(hint.group),
            epoch: hint.epoch,
        })
    }

    /// The hole in this group's ranges of a prefix into which a key falls.
    #[inline]
    pub(super) fn hole_of<'k>(&self, prefix: &[u8], key: &'k [u8]) -> Option<&'k [u8]> {
        Some(self.holes.get(prefix)?.longest(key)?.0)
    }

    pub(super) fn holes_of(&self, prefix: &[u8]) -> Vec<Box<[u8]>> {
        let holes = self.holes.get(prefix).into_iter().flat_map(PrefixMap::iter);
        holes.map(|(hole, ())| hole.into()).collect()
    }

    /// The prefixes directly below one that this group owns.
    pub(super) fn children_of(&self, prefix: &[u8]) -> Vec<Box<[u8]>> {
        let below = self.delegations_of(prefix).live.into_iter();
        let below = below.map(|(below, _)| below);
        below.filter(|it| SlotRange::parse(it).is_none()).collect()
    }

    /// Keeps the index of ranges up to date after a record of this name has changed.
    pub(super) fn index_range(&mut self, name: &[u8]) {
        let Some((prefix, range)) = SlotRange::parse(name) else {
            return;
        };
        let domain = self.domain_or_empty(name);
        let role = match (domain.owned, domain.delegated) {
            (Some(owned), _) if owned.is_frozen() => Some(RangeRole::Frozen),
            (Some(_), _) => Some(RangeRole::Served),
            (None, Some(_)) => Some(RangeRole::Delegated),
            _ if domain.is_empty() && self.departed(name).is_none() => None,
            _ => Some(RangeRole::Known),
        };
        self.ranges.set(prefix, range, role);
        if self.held_ranges(prefix).next().is_none() {
            self.set_holes(prefix, Vec::new());
        }
    }

    /// Creates the ranges that a prefix of this group lacks.
    pub(super) fn delegate_ranges(&mut self, prefix: &[u8]) -> Result<Vec<Repartition>, Refusal> {
        if self.ranges_of(prefix).count() == RANGES {
            return Ok(Vec::new());
        }
        let children = self.children_of(prefix);
        check_spreadable(prefix, &children)?;
        let names = SlotRange::all().map(|range| range.name(prefix));
        let names = Vec::from_iter(names.filter(|it| self.domain_or_empty(it).delegated.is_none()));
        if names.iter().any(|it| self.frozen.contains(&it[..])) {
            return Err(held(prefix));
        }
        for name in &names {
            let epoch = self.first_epoch(name);
            self.set_retired(name, None);
            self.begin_to_serve(name, epoch);
            self.set_delegated(name, epoch, self.group);
        }
        self.set_holes(prefix, children);
        let split = |name| Repartition::Split(name, prefix.to_vec());
        Ok(names.into_iter().map(split).collect())
    }

    /// The epoch with which a prefix or range begins that this group creates.
    pub(super) fn first_epoch(&self, name: &[u8]) -> u64 {
        self.retired.get(name).copied().unwrap_or(0) + 1
    }

    /// Serves a prefix or range whose keys have been here, at this epoch.
    pub(super) fn begin_to_serve(&mut self, name: &[u8], epoch: u64) {
        let phase = Phase::Serving;
        let domain = Domain {
            owned: Some(Owned { epoch, phase }),
            arriving: None,
            ..self.domain_or_empty(name)
        };
        self.put(name, domain);
        if !super::is_child_epoch(epoch) {
            self.set_departed(name, None);
        }
    }

    /// Refuses the arrival of keys of which a frozen partition here still has old copies, or whose
    /// place it takes. It has arrived elsewhere already, and will be gone in a moment.
    pub(super) fn refuse_leftovers(&self, name: &[u8], with: &Delegations) -> Result<(), Refusal> {
        let is_below = |prefix: &[u8], holes: &[Box<[u8]>], below: &[u8]| {
            below.starts_with(prefix) && !holes.iter().any(|hole| below.starts_with(hole))
        };
        let overlaps = |frozen: &[u8]| match (SlotRange::parse(name), SlotRange::parse(frozen)) {
            (Some((new, _)), Some((old, _))) if new == old => self.holes_of(old) != with.holes,
            (Some((new, range)), Some((old, other))) => {
                range == other
                    && (is_below(old, &self.holes_of(old), new) || is_below(new, &with.holes, old))
            }
            (Some((new, _)), None) => {
                let is_above = self.governing(name).is_some_and(|(it, _)| it == frozen);
                is_above || frozen != new && is_below(new, &with.holes, frozen)
            }
            (None, Some((old, _))) if old.starts_with(name) => {
                !with.live.iter().any(|(it, _)| frozen.starts_with(it))
            }
            (None, Some((old, _))) => is_below(old, &self.holes_of(old), name),
            // The keys of a child may have returned to its parent.
            (None, None) => frozen.starts_with(name) && self.domain_or_empty(frozen).is_child(),
        };
        match self.frozen.iter().find(|frozen| overlaps(frozen)) {
            Some(frozen) => Err(Refusal::Phase(frozen.to_vec(), "has yet to depart")),
            None => Ok(()),
        }
    }
}

/// Refuses a prefix whose ranges could not be named.
pub(super) fn check_spreadable(prefix: &[u8], children: &[Box<[u8]>]) -> Result<(), Refusal> {
    if prefix.len() + NAME_SUFFIX_MAX_BYTES > MAX_PREFIX_BYTES {
        return Err(Refusal::Invalid(
            "a spread prefix, and one directly below it, has at most 494 bytes",
        ));
    }
    match children.iter().any(|child| is_in_the_way(prefix, child)) {
        true => Err(Refusal::Invalid(
            "a prefix below a spread one cannot continue it with just the byte \\xff, or with \\xffslots",
        )),
        false => Ok(()),
    }
}

/// The refusal after which the asking node waits a moment, and asks again.
pub(super) fn held(prefix: &[u8]) -> Refusal {
    let prefix = prefix.to_vec();
    Refusal::NotServed(NotServed::Held { prefix })
}

#[cfg(test)]
mod tests;
