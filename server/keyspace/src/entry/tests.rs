//! Tests that entries return what they store, and that sharing is invisible.

use proptest::prelude::*;

use super::*;
use crate::embedded::EMBEDDED_MAX_BYTES;
use crate::{Aggregate, Hash, INLINE_MAX_BYTES, Layout, NewValue, SortedSet};

const STAMP: Stamp = Stamp {
    version: 7,
    access: 9,
};

#[test]
fn an_entry_gives_back_what_it_was_made_of() {
    for key_len in [0, 1, 15, 16, 17, 254, 255, 256, 70_000] {
        let key = vec![b'k'; key_len];
        for expires in [None, Some(5), Some(-1)] {
            let number = Entry::new(&key, NewValue::Int(-3), expires, STAMP);
            assert_eq!(
                (number.key(), number.value()),
                (&key[..], ValueRef::Int(-3))
            );
            for value_len in [0, 1, 64, INLINE_MAX_BYTES, INLINE_MAX_BYTES + 1] {
                let bytes = vec![b'v'; value_len];
                let entry = Entry::new(&key, NewValue::String(&bytes), expires, STAMP);
                assert_eq!(entry.key(), key);
                assert_eq!(entry.expires_at_ms(), expires);
                assert_eq!((entry.version(), entry.access()), (7, 9));
                match entry.value() {
                    ValueRef::Object(ObjectRef::String(held)) => assert_eq!(held.to_vec(), bytes),
                    inline => assert_eq!(inline, ValueRef::String(&bytes)),
                }
            }
        }
    }
}

#[test]
fn replacing_never_changes_a_clone() {
    let values: Vec<Vec<u8>> = [0, 1, 8, 15, 16, 40, 70_000].map(|n| vec![b'x'; n]).into();
    for first in &values {
        for second in &values {
            for expires in [None, Some(1)] {
                let mut entry = Entry::new(b"key", NewValue::String(first), None, STAMP);
                let clone = entry.clone();
                entry.replace(NewValue::String(second), expires, STAMP);
                assert_eq!(value_bytes(&clone), *first);
                assert_eq!(value_bytes(&entry), *second);
                drop(clone);
                entry.replace(NewValue::Int(4), None, STAMP);
                entry.replace(NewValue::String(first), expires, STAMP);
                assert_eq!(value_bytes(&entry), *first);
                assert_eq!(entry.expires_at_ms(), expires);
                assert_eq!(entry.key(), b"key");
            }
        }
    }
}

#[test]
fn an_object_is_copied_only_when_an_edit_finds_it_shared() {
    let mut entry = Entry::new(
        b"k",
        NewValue::Object(Object::String(b"abc".to_vec())),
        None,
        STAMP,
    );
    let copy = Entry::new(b"other", NewValue::Same(&entry), Some(3), STAMP);
    let clone = entry.clone();
    let Some(Object::String(bytes)) = entry.0.object_mut() else {
        panic!("an object")
    };
    bytes.push(b'd');
    assert_eq!(value_bytes(&entry), b"abcd");
    assert_eq!(value_bytes(&clone), b"abc");
    assert_eq!(value_bytes(&copy), b"abc");
    assert!(
        Entry::new(b"k", NewValue::Int(1), None, STAMP)
            .0
            .object_mut()
            .is_none()
    );
}

#[test]
fn a_small_string_is_one_block_of_the_smallest_size() {
    let entry = Entry::new(&[b'k'; 16], NewValue::String(&[b'v'; 8]), None, STAMP);
    assert_eq!(entry.memory_bytes(), 48);
}

#[test]
fn a_small_hash_or_sorted_set_is_one_block() {
    let (mut hash, mut set) = (Hash::default(), SortedSet::default());
    for number in 0..10 {
        hash.set(&[number; 16], &[b'v'; 16], &Layout::new(1));
        set.set(&[number; 16], number.into(), &Layout::new(1));
    }
    let bytes =
        |object| Entry::new(&[b'k'; 16], NewValue::Object(object), None, STAMP).memory_bytes();
    assert_eq!(bytes(hash.into_object()), 384);
    assert_eq!(bytes(set.into_object()), 224);
}

#[test]
fn an_edit_that_changes_only_the_representation_is_kept_under_the_old_version() {
    let mut set = SortedSet::default();
    set.set(b"member", 1.0, &Layout::new(1));
    let mut entry = Entry::new(b"k", NewValue::Object(set.into_object()), None, STAMP);
    entry.edit(8, &mut |object| {
        SortedSet::of_mut(object)
            .unwrap()
            .expect(1000, &Layout::new(1));
        false
    });
    assert_eq!(
        (entry.value().encoding(), entry.stamp()),
        ("skiplist", STAMP)
    );
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    /// The values hover around the largest size that is embedded.
    #[test]
    fn a_value_in_an_entry_behaves_like_one_outside(
        is_hash in any::<bool>(),
        expiry in any::<Option<i64>>(),
        steps in prop::collection::vec((0..32u8, any::<Option<u8>>(), any::<bool>()), 0..200),
    ) {
        let mut model = match is_hash {
            true => Hash::default().into_object(),
            false => SortedSet::default().into_object(),
        };
        let mut entry = Entry::new(b"key", NewValue::Object(model.clone()), expiry, STAMP);
        for (version, (name, value, is_shared)) in (10..).zip(steps) {
            let shared = is_shared.then(|| (entry.clone(), model.clone()));
            let version_before = entry.version();
            let has_changed = set_or_remove(&mut model, name, value);
            entry.edit(version, &mut |object| set_or_remove(object, name, value));
            prop_assert_eq!(entry.value(), ValueRef::Object(model.view()));
            prop_assert_eq!(entry.version(), if has_changed { version } else { version_before });
            prop_assert_eq!((entry.key(), entry.expires_at_ms()), (&b"key"[..], expiry));
            let bytes = model.view().elements().unwrap().heap_bytes();
            prop_assert_eq!(entry.0.object().is_none(), bytes <= EMBEDDED_MAX_BYTES);
            if let Some((clone, before)) = shared {
                prop_assert_eq!(clone.value(), ValueRef::Object(before.view()));
                prop_assert_eq!(clone.version(), version_before);
            }
        }
    }
}

/// Returns whether the object counts as changed.
fn set_or_remove(object: &mut Object, name: u8, value: Option<u8>) -> bool {
    let (name, layout) = ([name; 60], Layout::new(1));
    match (object, value) {
        (Object::Hash(hash), None) => return hash.remove(&name),
        (Object::SortedSet(set), None) => return set.remove(&name).is_some(),
        (Object::Hash(hash), Some(byte)) => {
            _ = hash.set(&name, &vec![byte; byte as usize % 9], &layout)
        }
        (Object::SortedSet(set), Some(byte)) => _ = set.set(&name, f64::from(byte) / 2.0, &layout),
        (other, _) => panic!("{other:?}"),
    }
    true
}

fn value_bytes(entry: &Entry) -> Vec<u8> {
    match entry.value() {
        ValueRef::Int(number) => number.to_string().into_bytes(),
        ValueRef::String(bytes) => bytes.to_vec(),
        ValueRef::Object(ObjectRef::String(bytes)) => bytes.to_vec(),
        ValueRef::Object(other) => panic!("no string: {other:?}"),
    }
}
