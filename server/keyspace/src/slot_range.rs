//! [`SlotRange`]: one of the parts into which a spread prefix is divided by hash slot.
//!
//! A range changes hands like a prefix, so it has a *name* that can stand where a prefix does: the
//! prefix, a mark, and the slots, as in `session:\xffslots 64-127`. In byte order, the names of the
//! ranges of a prefix are below it. Keys are never matched against a name; [`RangeMap`] finds the
//! range of a key.

use std::sync::Arc;

use crate::PrefixMap;
use crate::hash_slot::{SLOTS, slot_of};

/// The number of ranges of a spread prefix.
pub const RANGES: usize = 256;
/// The number of slots in a range.
pub const RANGE_SLOTS: u16 = SLOTS / RANGES as u16;
/// Maximum number of bytes that a name has beyond its prefix.
pub const NAME_SUFFIX_MAX_BYTES: usize = MARK.len() + "16320-16383".len();

const MARK: &[u8] = b"\xffslots ";

/// [`RANGE_SLOTS`] consecutive slots, by their number among all such ranges.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SlotRange(pub u8);

impl SlotRange {
    /// All ranges, in ascending order.
    pub fn all() -> impl DoubleEndedIterator<Item = Self> + Clone {
        (0..=u8::MAX).map(Self)
    }

    /// The range of a slot.
    #[must_use]
    pub fn of_slot(slot: u16) -> Self {
        Self((slot / RANGE_SLOTS) as u8)
    }

    /// The range of a key.
    #[must_use]
    #[inline]
    pub fn of_key(key: &[u8]) -> Self {
        Self::of_slot(slot_of(key))
    }

    /// Its place in an array of [`RANGES`] elements.
    #[must_use]
    pub fn index(self) -> usize {
        self.0.into()
    }

    /// The first slot.
    #[must_use]
    pub fn first(self) -> u16 {
        u16::from(self.0) * RANGE_SLOTS
    }

    /// The last slot.
    #[must_use]
    pub fn last(self) -> u16 {
        self.first() + (RANGE_SLOTS - 1)
    }

    /// The name of this range of a prefix.
    #[must_use]
    pub fn name(self, prefix: &[u8]) -> Vec<u8> {
        let slots = format!("{}-{}", self.first(), self.last());
        [prefix, MARK, slots.as_bytes()].concat()
    }

    /// The prefix and the range of a name; `None` for an ordinary prefix.
    #[must_use]
    #[inline]
    pub fn parse(name: &[u8]) -> Option<(&[u8], Self)> {
        let mut tail = name.iter().rev().take(NAME_SUFFIX_MAX_BYTES);
        let suffix_len = tail.position(|byte| *byte == MARK[0])? + 1;
        let (prefix, suffix) = name.split_at(name.len() - suffix_len);
        let slots = std::str::from_utf8(suffix.strip_prefix(MARK)?).ok()?;
        let (first, last) = slots.split_once('-')?;
        let number = |text: &str| {
            let is_canonical = text == "0" || !text.starts_with(['0', '+']);
            text.parse::<u16>().ok().filter(|_| is_canonical)
        };
        let range = Self::of_slot(number(first)?);
        (number(first)? == range.first() && number(last)? == range.last())
            .then_some((prefix, range))
    }
}

/// The prefix of a range's name, or an ordinary prefix itself.
#[must_use]
pub fn prefix_of(name: &[u8]) -> &[u8] {
    SlotRange::parse(name).map_or(name, |(prefix, _)| prefix)
}

/// The slots of a range's name, as in `64-127`; `None` for an ordinary prefix.
#[must_use]
pub fn slots_of(name: &[u8]) -> Option<String> {
    SlotRange::parse(name).map(|(_, range)| format!("{}-{}", range.first(), range.last()))
}

/// Whether a key begins with the prefix, or is in the range, of this name.
#[must_use]
pub fn covers(name: &[u8], key: &[u8]) -> bool {
    match SlotRange::parse(name) {
        Some((prefix, range)) => key.starts_with(prefix) && SlotRange::of_key(key) == range,
        None => key.starts_with(name),
    }
}

/// Whether `below` would stand between a prefix and the names of its ranges, or below those.
#[must_use]
pub fn is_in_the_way(prefix: &[u8], below: &[u8]) -> bool {
    let rest = below.strip_prefix(prefix).filter(|rest| !rest.is_empty());
    rest.is_some_and(|rest| rest.starts_with(MARK) || MARK.starts_with(rest))
}

/// A name for people: `'eu:'`, or `'session:' (slots 64-127)`.
#[must_use]
pub fn quoted(name: &[u8]) -> String {
    match SlotRange::parse(name) {
        Some((prefix, range)) => {
            let (first, last) = (range.first(), range.last());
            format!("'{}' (slots {first}-{last})", prefix.escape_ascii())
        }
        None => format!("'{}'", name.escape_ascii()),
    }
}

/// Joins neighbouring ranges with equal values into runs: the first, the last, and the value.
pub fn runs<T: PartialEq>(
    ranges: impl IntoIterator<Item = (SlotRange, T)>,
) -> Vec<(SlotRange, SlotRange, T)> {
    let mut runs: Vec<(SlotRange, SlotRange, T)> = Vec::new();
    for (range, value) in ranges {
        match runs.last_mut() {
            Some((_, last, same)) if last.index() + 1 == range.index() && *same == value => {
                *last = range;
            }
            _ => runs.push((range, range, value)),
        }
    }
    runs
}

/// A value for some ranges of some prefixes. Clones are cheap and independent.
///
/// Invariant: each prefix has a value for at least one range.
#[derive(Clone, Debug)]
pub struct RangeMap<T>(PrefixMap<Arc<[Option<T>; RANGES]>>);

impl<T> Default for RangeMap<T> {
    fn default() -> Self {
        Self(PrefixMap::new())
    }
}

impl<T: Copy> RangeMap<T> {
    /// Whether no range has a value.
    #[must_use]
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Sets or removes the value of a range.
    pub fn set(&mut self, prefix: &[u8], range: SlotRange, value: Option<T>) {
        let mut values = self.0.get(prefix).map_or([None; RANGES], |it| **it);
        values[range.index()] = value;
        match values.iter().any(Option::is_some) {
            true => self.0.insert(prefix, Arc::new(values)),
            false => self.0.remove(prefix),
        };
    }

    /// The value of a range.
    #[must_use]
    pub fn get(&self, prefix: &[u8], range: SlotRange) -> Option<T> {
        self.0.get(prefix)?[range.index()]
    }

    /// The ranges of a prefix that have values, in ascending order.
    pub fn of(&self, prefix: &[u8]) -> impl Iterator<Item = (SlotRange, T)> + use<'_, T> {
        let values = self.0.get(prefix).into_iter().flat_map(|it| it.iter());
        SlotRange::all()
            .zip(values)
            .filter_map(|(range, value)| Some((range, (*value)?)))
    }

    /// The prefixes that have values, in byte order.
    pub fn prefixes(&self) -> impl Iterator<Item = &[u8]> {
        self.0.iter().map(|(prefix, _)| prefix)
    }

    /// The prefixes that have values and that `key` begins with, the longest first.
    pub fn above<'k>(&self, key: &'k [u8]) -> impl Iterator<Item = &'k [u8]> {
        let parent = |prefix: &&'k [u8]| Some(self.0.parent(prefix)?.0);
        std::iter::successors(self.0.longest(key).map(|(prefix, _)| prefix), parent)
    }

    /// Finds the longest prefix of `key`, of at least `min_len` bytes, that has a value for the
    /// key's range for which `accepts` holds.
    #[inline]
    pub fn find<'k>(
        &self,
        key: &'k [u8],
        min_len: usize,
        accepts: impl Fn(T) -> bool,
    ) -> Option<(&'k [u8], SlotRange, T)> {
        let is_long = |found: &(&[u8], _)| found.0.len() >= min_len;
        let (mut prefix, mut values) = self.0.longest(key).filter(is_long)?;
        let range = SlotRange::of_key(key);
        loop {
            if let Some(value) = values[range.index()].filter(|value| accepts(*value)) {
                return Some((prefix, range, value));
            }
            (prefix, values) = self.0.parent(prefix).filter(is_long)?;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_name_of_a_range_is_read_as_one() {
        for range in SlotRange::all() {
            for prefix in [&b""[..], b"a:", b"\xff"] {
                assert_eq!(SlotRange::parse(&range.name(prefix)), Some((prefix, range)));
            }
        }
        for slots in [
            "0-64",
            "1-63",
            "00-63",
            "+0-63",
            "0-",
            "16384-16447",
            "0-63x",
        ] {
            assert_eq!(SlotRange::parse(&[MARK, slots.as_bytes()].concat()), None);
        }
        assert_eq!(quoted(&SlotRange(1).name(b"a:")), "'a:' (slots 64-127)");
    }

    #[test]
    fn a_key_finds_the_longest_prefix_that_has_its_range() {
        let (mut map, key) = (RangeMap::default(), b"a:b:{foo}");
        let range = SlotRange::of_slot(12_182);
        map.set(b"", range, Some(1));
        map.set(b"a:", SlotRange(0), Some(2));
        assert_eq!(map.find(key, 0, |_| true), Some((&b""[..], range, 1)));
        assert_eq!(map.find(key, 1, |_| true), None);
        map.set(b"a:", range, Some(3));
        assert_eq!(map.find(key, 2, |_| true), Some((&b"a:"[..], range, 3)));
        map.set(b"", range, None);
        assert_eq!(Vec::from_iter(map.above(key)), [b"a:"]);
    }
}
