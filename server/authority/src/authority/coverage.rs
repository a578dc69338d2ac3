//! [`Coverage`]: the keys of a group that the readers of a region hold, and [`CopyFence`]: those of
//! them that a reader may show at the moment.

use std::collections::BTreeSet;
use std::sync::Arc;

use bailiwick_ids::GroupId;
use bailiwick_keyspace::codec::{DecodeError, Reader, put_bytes, put_varint};
use bailiwick_keyspace::slot_range::prefix_of;
use bailiwick_keyspace::{PrefixMap, SlotRange};

use super::spread::RangeRole;
use super::{Authority, Fence, Place};
use crate::policy::Feed;

/// Size of the names beyond which a [`KeySet`] stands for all keys.
const KEY_SET_BYTES: usize = 32 << 10;

/// The keys that a group serves and that have `READERS` in one region.
///
/// Invariant: no prefix in it has the same cover as the next shorter one. So two are equal if they
/// mean the same keys, however the group has divided these.
#[derive(Clone, Debug, Default)]
pub struct Coverage {
    covers: PrefixMap<Cover>,
    has_fresh: bool,
}

/// What is covered of the keys whose longest prefix this is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Cover {
    /// A bit for each range of slots.
    ranges: [u8; 32],
    is_fresh: bool,
}

/// Names of keys, in whichever database; or all keys, if there are too many.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeySet {
    is_all: bool,
    keys: BTreeSet<Box<[u8]>>,
    bytes: usize,
}

/// The keys that a copy answers for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyFence {
    pub coverage: Arc<Coverage>,
    /// True if only keys of `FRESH` prefixes count.
    pub only_fresh: bool,
    /// Keys that may have other values at their home.
    pub held: KeySet,
}

impl Coverage {
    fn new(covers: PrefixMap<Cover>) -> Self {
        let has_fresh = covers.iter().any(|(_, cover)| cover.is_fresh);
        Self { covers, has_fresh }
    }

    /// Whether no key is covered.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.covers.is_empty()
    }

    /// Whether any covered key is `FRESH`.
    #[must_use]
    pub fn has_fresh(&self) -> bool {
        self.has_fresh
    }

    /// Whether a key is covered.
    #[must_use]
    pub fn covers(&self, key: &[u8]) -> bool {
        self.cover_of(key).is_some()
    }

    /// Whether a key is covered, and `FRESH`.
    #[must_use]
    pub fn covers_fresh(&self, key: &[u8]) -> bool {
        self.cover_of(key).is_some_and(|cover| cover.is_fresh)
    }

    /// The prefixes with which all covered keys begin; none begins with another.
    pub fn roots(&self) -> impl Iterator<Item = &[u8]> {
        self.prefixes()
            .filter(|prefix| self.covers.parent(prefix).is_none())
    }

    /// The prefixes of which keys are covered.
    pub fn prefixes(&self) -> impl Iterator<Item = &[u8]> {
        let covered = self.covers.iter().filter(|it| *it.1 != Cover::default());
        covered.map(|(prefix, _)| prefix)
    }

    /// Encodes it.
    pub fn put(&self, out: &mut Vec<u8>) {
        put_varint(out, self.covers.len() as u64);
        for (prefix, cover) in self.covers.iter() {
            put_bytes(out, prefix);
            out.extend_from_slice(&cover.ranges);
            out.push(cover.is_fresh.into());
        }
    }

    /// Reads what [`Coverage::put`] wrote.
    ///
    /// # Errors
    /// It is malformed.
    pub fn take(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut covers = PrefixMap::new();
        for _ in 0..reader.length()? {
            let (prefix, ranges) = (reader.string()?, reader.array()?);
            let is_fresh = reader.array()? != [0];
            covers.insert(prefix, Cover { ranges, is_fresh });
        }
        Ok(Self::new(covers))
    }

    fn cover_of(&self, key: &[u8]) -> Option<&Cover> {
        let (_, cover) = self.covers.longest(key)?;
        let has_range = || {
            let range = SlotRange::of_key(key).index();
            cover.ranges[range / 8] & (1 << (range % 8)) != 0
        };
        (cover.ranges == [u8::MAX; 32] || has_range()).then_some(cover)
    }
}

impl PartialEq for Coverage {
    fn eq(&self, other: &Self) -> bool {
        self.covers.iter().eq(other.covers.iter())
    }
}

impl Eq for Coverage {}

impl KeySet {
    /// Whether it has no key.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        !self.is_all && self.keys.is_empty()
    }

    /// Whether it stands for all keys.
    #[must_use]
    pub fn is_all(&self) -> bool {
        self.is_all
    }

    /// The keys that it names; none if it stands for all.
    pub fn named(&self) -> impl Iterator<Item = &[u8]> {
        self.keys.iter().map(|key| &**key)
    }

    /// Whether it has a key.
    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        self.is_all || self.keys.contains(key)
    }

    /// Adds a key.
    pub fn insert(&mut self, key: &[u8]) {
        if self.contains(key) {
            return;
        }
        self.bytes += key.len() + 1;
        match self.bytes > KEY_SET_BYTES {
            true => self.insert_all(),
            false => drop(self.keys.insert(key.into())),
        }
    }

    /// Lets it stand for all keys.
    pub fn insert_all(&mut self) {
        *self = Self {
            is_all: true,
            ..Self::default()
        };
    }

    /// Adds those keys of another set that are meant.
    pub fn add(&mut self, other: &Self, is_meant: impl Fn(&[u8]) -> bool) {
        if other.is_all {
            self.insert_all();
        }
        let meant = other.named().filter(|key| is_meant(key));
        meant.for_each(|key| self.insert(key));
    }

    /// Encodes it.
    pub fn put(&self, out: &mut Vec<u8>) {
        out.push(self.is_all.into());
        put_varint(out, self.keys.len() as u64);
        self.named().for_each(|key| put_bytes(out, key));
    }

    /// Reads what [`KeySet::put`] wrote.
    ///
    /// # Errors
    /// It is malformed.
    pub fn take(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut set = Self {
            is_all: reader.array()? != [0],
            ..Self::default()
        };
        for _ in 0..reader.length()? {
            set.insert(reader.string()?);
        }
        Ok(set)
    }
}

impl CopyFence {
    pub(super) fn place(&self, key: &[u8]) -> Place<'static> {
        let cover = self.coverage.cover_of(key);
        match cover.filter(|it| it.is_fresh || !self.only_fresh) {
            Some(_) if self.held.contains(key) => Place::Held { prefix: b"" },
            Some(_) => Place::Here,
            None => Place::Gone {
                prefix: b"",
                group: None,
                epoch: 0,
            },
        }
    }
}

impl Authority {
    /// Returns an authority that is good for nothing but reads of a copy.
    #[must_use]
    pub fn of_copy(fence: CopyFence) -> Self {
        Self {
            fence: Fence::Copy(Box::new(fence)),
            ..Self::nothing(GroupId(0))
        }
    }

    /// Whether it is that of a copy.
    #[must_use]
    pub fn is_of_copy(&self) -> bool {
        matches!(self.fence, Fence::Copy(_))
    }

    /// Returns what the readers of a region hold of this group.
    #[must_use]
    pub fn coverage(&self, region: &str) -> Coverage {
        let mut covers = PrefixMap::<Cover>::new();
        // In byte order, so each prefix finds the shorter ones in place.
        for prefix in self.boundaries() {
            let cover = self.cover_at(prefix, region);
            if cover
                != covers
                    .longest(prefix)
                    .map_or_else(Cover::default, |it| *it.1)
            {
                covers.insert(prefix, cover);
            }
        }
        Coverage::new(covers)
    }

    /// Whether this group owns any key with this head, be it frozen.
    #[must_use]
    pub fn owns_keys_with(&self, head: &[u8]) -> bool {
        let holds = |prefix| self.held_ranges(prefix).next().is_some();
        !matches!(self.place_of_prefix(head), Place::Gone { .. })
            || self.domains.under(head).any(|(_, it)| it.owned.is_some())
            || self.ranges.above(head).any(holds)
    }

    /// The prefixes at which anything may change that decides about readers.
    fn boundaries(&self) -> BTreeSet<&[u8]> {
        let policies = self.policies();
        let mut found = BTreeSet::new();
        for (rule, _) in policies.all_readers() {
            let holes = self.holes.values().flat_map(|holes| holes.under(rule));
            found.insert(rule);
            found.extend(holes.map(|(hole, ())| hole));
            found.extend(self.domains.under(rule).map(|(name, _)| prefix_of(name)));
        }
        let streams = Feed::all(policies).map(|it| it.rule.head());
        found.extend(streams.filter(|it| policies.readers(it).is_some()));
        found
    }

    fn cover_at(&self, prefix: &[u8], region: &str) -> Cover {
        let readers = self.policies().readers(prefix).map(|(_, it)| it);
        let readers = readers.filter(|_| !self.policies().is_like_feed_stream(prefix));
        let Some(readers) = readers.filter(|it| it.regions.iter().any(|it| it == region)) else {
            return Cover::default();
        };
        let whole = self.governing_prefix(prefix).map_or(0, |it| it.0.len());
        let spread = Vec::from_iter(self.ranges.above(prefix).filter(|it| it.len() >= whole));
        let is_here = self.place_of_prefix(prefix) == Place::Here;
        let mut ranges = [0; 32];
        for range in SlotRange::all() {
            // As in `place_in_range`.
            let role = |spread| self.ranges.get(spread, range);
            let mut roles = spread.iter().filter_map(|it| Some((*it, role(it)?)));
            let is_served = match roles.find(|(_, role)| *role != RangeRole::Known) {
                Some((spread, RangeRole::Served)) => self.hole_of(spread, prefix).is_none(),
                Some(_) => false,
                None => is_here,
            };
            ranges[range.index() / 8] |= u8::from(is_served) << (range.index() % 8);
        }
        Cover {
            ranges,
            is_fresh: readers.is_fresh && ranges != [0; 32],
        }
    }
}
