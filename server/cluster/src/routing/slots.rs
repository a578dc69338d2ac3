//! Redis Cluster's slots, as far as they can represent prefixes.
//!
//! A cluster client knows 16,384 slots and nothing of prefixes. To such a client, a prefix written
//! as a hash tag, `{eu}`, is exactly one slot: all keys that begin with `{eu}` have the slot of
//! `eu`, so the slot belongs to the owner of the prefix. All other slots go with the empty prefix:
//! to the owners of its ranges if it is spread, else to the root group. These forward requests for keys of other prefixes to their owners.
//!
//! Two tags can have the same slot. If their owners differ, the slot belongs to the tag that comes
//! first in byte order, and the other tag's keys take an extra hop; [`collision`] warns about this
//! when the second prefix is created.

use std::collections::BTreeMap;

pub use bailiwick_keyspace::hash_slot::{SLOTS, slot_of};
use bailiwick_keyspace::hash_slot::{crc16, tag_of};
use bailiwick_keyspace::slot_range::{RANGE_SLOTS, SlotRange};
use bailiwick_replication::GroupId;

/// The group that owns all slots without a tag.
const ROOT: GroupId = GroupId(0);

/// The slot that a prefix occupies, if it is written as a hash tag and nothing else.
#[must_use]
pub fn slot_of_prefix(prefix: &[u8]) -> Option<u16> {
    let tag = tag_of(prefix)?;
    (tag.len() + 2 == prefix.len()).then(|| crc16(tag) % SLOTS)
}

/// Finds another prefix among these that occupies the same slot for another group.
#[must_use]
pub fn collision<'p>(
    prefix: &[u8],
    group: GroupId,
    others: impl Iterator<Item = (&'p [u8], GroupId)>,
) -> Option<(&'p [u8], GroupId)> {
    let slot = slot_of_prefix(prefix)?;
    let mut others = others.filter(|(other, owner)| {
        *other != prefix && *owner != group && slot_of_prefix(other) == Some(slot)
    });
    others.next()
}

/// Mapping of slots to groups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SlotMap {
    /// Slots of tags, with their groups.
    tags: BTreeMap<u16, GroupId>,
    /// Ranges of the empty prefix, with their groups; all other slots belong to the root group.
    spread: BTreeMap<SlotRange, GroupId>,
}

impl SlotMap {
    /// Builds the map from these prefixes, which must come in byte order. Prefixes that are no hash
    /// tags are skipped.
    pub fn of<'p>(prefixes: impl Iterator<Item = (&'p [u8], GroupId)>) -> Self {
        let mut tags = BTreeMap::new();
        for (prefix, group) in prefixes {
            if let Some(slot) = slot_of_prefix(prefix) {
                tags.entry(slot).or_insert(group);
            }
        }
        Self {
            tags,
            spread: BTreeMap::new(),
        }
    }

    /// Adds the ranges of the empty prefix.
    #[must_use]
    pub fn with_ranges(self, ranges: impl Iterator<Item = (SlotRange, GroupId)>) -> Self {
        let spread = ranges.collect();
        Self { spread, ..self }
    }

    /// The group of a slot.
    #[must_use]
    pub fn group(&self, slot: u16) -> GroupId {
        let untagged = || self.spread.get(&SlotRange::of_slot(slot));
        self.tags
            .get(&slot)
            .or_else(untagged)
            .copied()
            .unwrap_or(ROOT)
    }

    /// The groups that have slots, each with its ranges, both ends included, in ascending order.
    #[must_use]
    pub fn ranges(&self) -> BTreeMap<GroupId, Vec<(u16, u16)>> {
        let mut ranges: BTreeMap<GroupId, Vec<(u16, u16)>> = BTreeMap::new();
        let mut add = |group: GroupId, first: u16, last: u16| {
            let own = ranges.entry(group).or_default();
            match own.last_mut() {
                Some(before) if before.1 + 1 == first => before.1 = last,
                _ => own.push((first, last)),
            }
        };
        for range in SlotRange::all() {
            let untagged = self.spread.get(&range).copied().unwrap_or(ROOT);
            let mut next = range.first();
            for (&slot, &group) in self.tags.range(range.first()..=range.last()) {
                if slot > next {
                    add(untagged, next, slot - 1);
                }
                add(group, slot, slot);
                next = slot + 1;
            }
            if next <= range.last() {
                add(untagged, next, range.last());
            }
        }
        ranges
    }

    /// Whether a group has a slot.
    #[must_use]
    pub fn has_slot(&self, group: GroupId) -> bool {
        let has_untagged = |range: SlotRange| {
            self.spread.get(&range).copied().unwrap_or(ROOT) == group
                && self.tags.range(range.first()..=range.last()).count() < RANGE_SLOTS.into()
        };
        SlotRange::all().any(has_untagged) || self.tags.values().any(|owner| *owner == group)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn map(prefixes: &[(&str, u32)]) -> SlotMap {
        SlotMap::of(prefixes.iter().map(|(p, g)| (p.as_bytes(), GroupId(*g))))
    }

    #[test]
    fn keys_have_the_slots_that_redis_gives_them() {
        assert_eq!(crc16(b"123456789"), 0x31c3);
        for (key, slot) in [
            ("a", 15495),
            ("foo", 12182),
            ("{foo}bar", 12182),
            ("x{foo}{a}", 12182),
            ("", 0),
        ] {
            assert_eq!(slot_of(key.as_bytes()), slot, "{key}");
        }
        // An empty tag does not count, nor does an unclosed one.
        assert_eq!(slot_of(b"{}foo"), crc16(b"{}foo") % SLOTS);
        assert_eq!(slot_of(b"{foo"), crc16(b"{foo") % SLOTS);
    }

    #[test]
    fn only_a_prefix_that_is_a_tag_and_nothing_else_has_a_slot() {
        assert_eq!(slot_of_prefix(b"{foo}"), Some(12182));
        for prefix in ["foo", "{foo}:", "x{foo}", "{}", "{}}", "{foo", ""] {
            assert_eq!(slot_of_prefix(prefix.as_bytes()), None, "{prefix}");
        }
        assert_eq!(slot_of_prefix(b"{{foo}"), Some(slot_of(b"{{foo}x")));
    }

    #[test]
    fn the_root_has_what_no_tag_has() {
        assert_eq!(map(&[]).ranges(), [(GroupId(0), vec![(0, 16383)])].into());
        let map = map(&[("eu:", 1), ("{a}", 2), ("{foo}", 1), ("{foo}x", 3)]);
        let expected = [
            (GroupId(0), vec![(0, 12181), (12183, 15494), (15496, 16383)]),
            (GroupId(1), vec![(12182, 12182)]),
            (GroupId(2), vec![(15495, 15495)]),
        ];
        assert_eq!(map.ranges(), expected.into());
        assert_eq!(
            [1, 2, 3].map(|id| map.has_slot(GroupId(id))),
            [true, true, false]
        );
    }

    /// Two tags with the same slot, found by trying.
    fn twins() -> (String, String) {
        let mut seen = BTreeMap::new();
        for number in 0.. {
            let prefix = format!("{{t{number:05}}}");
            let slot = slot_of(prefix.as_bytes());
            if let Some(first) = seen.insert(slot, prefix.clone()) {
                return (first, prefix);
            }
        }
        unreachable!("there are more tags than slots")
    }

    #[test]
    fn of_two_tags_with_one_slot_the_first_has_it_and_the_second_is_told() {
        let (first, second) = twins();
        let map = map(&[(&first, 1), (&second, 2)]);
        assert_eq!(map.group(slot_of(first.as_bytes())), GroupId(1));
        let others = || [(first.as_bytes(), GroupId(1)), (&b"{zzz}"[..], GroupId(3))].into_iter();
        let found = collision(second.as_bytes(), GroupId(2), others());
        assert_eq!(found, Some((first.as_bytes(), GroupId(1))));
        assert_eq!(collision(second.as_bytes(), GroupId(1), others()), None);
        assert_eq!(collision(first.as_bytes(), GroupId(2), others()), None);
        assert_eq!(collision(b"eu:", GroupId(2), others()), None);
    }

    proptest! {
        #[test]
        fn every_slot_belongs_to_one_group_in_one_range(
            tags in prop::collection::btree_map("\\{[a-z]{1,2}\\}", 0_u32..5, 0..40),
            spread in prop::collection::btree_map(any::<u8>(), 0_u32..5, 0..256),
        ) {
            let map = SlotMap::of(tags.iter().map(|(p, g)| (p.as_bytes(), GroupId(*g))));
            let map = map.with_ranges(spread.iter().map(|(r, g)| (SlotRange(*r), GroupId(*g))));
            let mut owners = vec![None; SLOTS.into()];
            for (group, ranges) in map.ranges() {
                prop_assert!(ranges.windows(2).all(|pair| pair[0].1 + 1 < pair[1].0));
                prop_assert!(map.has_slot(group));
                for (first, last) in ranges {
                    for slot in first..=last {
                        prop_assert_eq!(owners[usize::from(slot)].replace(group), None);
                    }
                }
            }
            for (slot, owner) in owners.into_iter().enumerate() {
                prop_assert_eq!(owner, Some(map.group(slot as u16)));
            }
        }
    }
}
