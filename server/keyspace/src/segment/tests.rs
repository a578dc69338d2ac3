//! Tests of a segment with hashes that collide.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;
use crate::{NewValue, Stamp};

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn entries_are_found_however_their_hashes_collide(
        // Bits that are set in all hashes: none, those of the last buckets, the tag's, all.
        common in prop::sample::select(vec![0, 0xe000, 0xff_0000, u64::MAX]),
        steps in prop::collection::vec(any::<u8>(), 0..400),
    ) {
        let hash = |key: u8| KeyHash(KeyHash::of(&[key], 0).0 | common);
        let mut segment = Segment::with_room(0, SEGMENT_MAX_ENTRIES);
        let mut model = BTreeSet::new();
        for key in (0..=u8::MAX).chain(steps) {
            let removed = segment.remove_where(hash(key), |entry| entry.key() == [key]);
            prop_assert_eq!(removed.is_some(), model.remove(&key));
            if removed.is_none() && !segment.is_full() {
                segment.place(hash(key), Entry::new(&[key], NewValue::Int(0), None, Stamp::default()));
                model.insert(key);
            }
            prop_assert_eq!(segment.len(), model.len());
        }
        prop_assert_eq!(segment.iter().count(), model.len());
        for key in 0..=u8::MAX {
            prop_assert_eq!(segment.get(hash(key), &[key]).is_some(), model.contains(&key));
            segment.remove_where(hash(key), |entry| entry.key() == [key]);
        }
        prop_assert!(segment.buckets.iter().all(|bucket| bucket.overflow == 0));
    }
}

#[test]
fn a_search_ends_although_every_bucket_has_overflowed() {
    let mut segment = Segment::with_room(0, 16);
    segment
        .buckets
        .iter_mut()
        .for_each(|bucket| bucket.overflow = 1);
    assert!(segment.get(KeyHash(1), b"absent").is_none());
}
