//! Tests that compare the expiries of fields with a map.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::LAYOUT;
use crate::{Elements, Hash, HashField, Layout, MemoryStore, Object, Paged, Parts, Restore, rdb};

fn restored(hash: &Hash, layout: &Layout) -> Option<Hash> {
    let mut bytes = Vec::new();
    hash.visit(0, hash.len(), &mut |part| {
        crate::packed::put(&mut bytes, part)
    });
    Hash::restore(hash.representation(), &mut Parts::new(&bytes), layout)
}

/// Spills a large hash, and returns what a node's own checkpoint makes of it.
fn paged(mut hash: Hash) -> Hash {
    let (store, mut frame) = (MemoryStore::new(1024).handle(), Vec::new());
    hash.spill_all(&store).unwrap();
    hash.visit_frame(&mut |part| crate::packed::put(&mut frame, part));
    let (mut copy, mut done) = (
        Hash::from_frame(&mut Parts::new(&frame), &LAYOUT).unwrap(),
        0,
    );
    hash.trees(&mut |tree| {
        while let Some(run) = tree.next_run(&mut done, &*store).unwrap() {
            copy.trees_mut(&mut |tree| tree.push_run(&run, &store).unwrap());
        }
    });
    copy
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]
    #[test]
    fn a_hash_and_its_restored_copy_lose_the_same_fields_in_time(
        steps in prop::collection::vec((0..8u8, any::<u16>(), 1..20i64), 1..3000),
        fields in prop_oneof![1..30u16, 1000..3000u16],
    ) {
        let (mut hash, mut model) = (Hash::default(), BTreeMap::new());
        for (step, number, at_ms) in steps {
            let name = (number % fields).to_string().into_bytes();
            if step == 0 {
                prop_assert_eq!(hash.remove(&name), model.remove(&name).is_some());
            } else if step == 7 {
                let at_ms = (at_ms > 5).then_some(at_ms);
                hash.set_expiry(&name, at_ms, &LAYOUT);
                model.entry(name).and_modify(|held| *held = at_ms);
            } else {
                let at_ms = (step > 1).then_some(at_ms);
                hash.put(HashField::new(&name, &name, at_ms), &LAYOUT);
                model.insert(name, at_ms);
            }
        }
        let mut copy = restored(&hash, &Layout::of_anything(LAYOUT.seed)).unwrap();
        if copy.is_large() {
            copy = paged(copy);
        }
        for now_ms in 0..25 {
            let live = model.values().filter(|at| at.is_none_or(|at| at >= now_ms));
            prop_assert_eq!(hash.view().live_len(now_ms), live.count());
            prop_assert_eq!(hash.view().next_expiry_ms(), model.values().flatten().min().copied());
            hash.remove_expired(now_ms, 50, &mut |name| {
                assert!(model.remove(name).unwrap().unwrap() < now_ms);
            });
            copy.remove_expired(now_ms, 50, &mut |name| assert!(hash.view().get(name).is_none()));
        }
        for (name, &at_ms) in &model {
            prop_assert_eq!(hash.view().field(name), Some(HashField::new(name, name, at_ms)));
        }
        prop_assert_eq!(hash, copy);
    }
}

#[test]
fn the_released_level_and_damaged_input_give_no_expiring_fields() {
    for value in [&[7; 1][..], &[7; 100]] {
        let mut hash = Hash::default();
        hash.put(HashField::new(b"f", value, Some(5)), &LAYOUT);
        assert_eq!(restored(&hash, &LAYOUT), None);
        for parts in [&b"\x01f\x01v"[..], b"\x01f\x06\xff\0\0\0\0\0"] {
            assert_eq!(
                Hash::restore(
                    hash.representation(),
                    &mut Parts::new(parts),
                    &Layout::of_anything(0)
                ),
                None
            );
        }
        let value = rdb::value_of(&Object::Hash(hash));
        for len in 0..=value.len() {
            let mut dump = value[..len].to_vec();
            rdb::put_footer(&mut dump);
            assert_eq!(rdb::restore(&dump, &LAYOUT).is_ok(), len == value.len());
            assert!(rdb::restore_as(rdb::Edition::Basic, &dump, &LAYOUT).is_err());
        }
    }
}

#[test]
fn expiries_make_no_other_value_larger() {
    assert_eq!(size_of::<Object>(), 4 * size_of::<usize>());
}
