//! Tests that compare packed strings with a list.

use super::*;
use proptest::prelude::*;

#[test]
fn strings_are_taken_as_they_were_put() {
    let lens = [0, 1, 127, 128, 16_383, 16_384, 2_097_152];
    let mut bytes = Vec::new();
    for len in lens {
        let before = bytes.len();
        put(&mut bytes, &vec![7; len]);
        assert_eq!(bytes.len() - before, size_bytes(len));
    }
    let mut rest = &bytes[..];
    for len in lens {
        assert_eq!(take(&mut rest).map(<[u8]>::len), Some(len));
    }
    assert!(rest.is_empty());
}

proptest! {
    #[test]
    fn packed_strings_are_a_list(
        steps in prop::collection::vec((0..4u8, any::<u8>(), prop_oneof![0..20usize, 100..300usize]), 0..80),
    ) {
        let (mut packed, mut model) = (Packed::default(), Vec::<Vec<u8>>::new());
        for (step, byte, len) in steps {
            let string = vec![byte % 4; len];
            let found = packed.view().find(&string, 1);
            let at = model.iter().position(|held| *held == string);
            prop_assert_eq!(found.is_some(), at.is_some());
            match (step, found, at) {
                (0, Some(place), Some(at)) => {
                    packed.remove(place, 1);
                    model.remove(at);
                }
                (1, Some(place), Some(at)) => {
                    prop_assert_eq!(packed.view().at(place), &model[at][..]);
                    packed.replace(place, &[byte; 150]);
                    model[at] = vec![byte; 150];
                }
                _ => {
                    packed.push(&string);
                    model.push(string);
                }
            }
            prop_assert_eq!(packed.len(), model.len());
            prop_assert!(packed.view().iter().eq(model.iter().map(|held| &held[..])));
        }
    }
}

#[test]
fn only_every_second_string_is_looked_at_where_strings_are_pairs() {
    let mut packed = Packed::default();
    for string in ["a", "b", "b", "c"] {
        packed.push(string.as_bytes());
    }
    let place = packed.view().find(b"b", 2).expect("the third");
    assert_eq!(packed.view().at(packed.view().behind(place)), b"c");
    assert_eq!(packed.view().find(b"c", 2), None);
    packed.remove(place, 2);
    assert_eq!(packed.view().iter().collect::<Vec<_>>(), [b"a", b"b"]);
}

#[test]
fn no_bytes_lead_beyond_the_end() {
    for bytes in [&[][..], &[0x80], &[1], &[0xff; 12], &[0x81, 0, 1][..1]] {
        let mut rest = bytes;
        assert_eq!(take(&mut rest), None);
        assert_eq!(rest, bytes);
    }
}

#[test]
fn little_room_is_left_unused() {
    let mut bytes = Vec::new();
    for _ in 0..5000 {
        reserve(&mut bytes, 1);
        bytes.push(0);
        assert!(bytes.capacity() <= bytes.len() + (bytes.len() / 8).max(16));
    }
    while bytes.pop().is_some() {
        shrink(&mut bytes);
        assert!(
            bytes.capacity() <= bytes.len() * 3 / 2 + 24,
            "{}",
            bytes.len()
        );
    }
}
