//! Tests that compare trees with a map: content, order, ranks, sums, clones and scans.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bailiwick_tree::{Item, MemoryStore, PageBytes, PageNeeds, Pageable, Run};
use proptest::prelude::*;

use super::*;

const SEED: u64 = 5;

type Model = BTreeMap<(u64, Vec<u8>), Vec<u8>>;

fn model_key(key: &[u8]) -> (u64, Vec<u8>) {
    (KeyHash::of(key, SEED).0, key.to_vec())
}

fn spill(tree: &mut HashTree, store: &Arc<MemoryStore>) {
    tree.tree_mut().spill(usize::MAX, &store.handle()).unwrap();
}

fn check(tree: &HashTree, model: &Model) {
    tree.check_invariants();
    let records = tree.iter_from(0).map(|record| (record.key, record.value));
    let expected = model.iter().map(|((_, key), value)| (&key[..], &value[..]));
    assert!(records.eq(expected));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]
    #[test]
    fn a_tree_is_a_map_in_hash_order(
        steps in prop::collection::vec((0..6u8, any::<u16>(), 0..40usize), 0..60),
        with_values: bool,
        is_paged: bool,
    ) {
        let store = MemoryStore::new(4096);
        let (mut tree, mut model) = (HashTree::new(SEED, with_values), Model::new());
        let mut frozen = (tree.clone(), model.clone());
        for (step, number, len) in steps {
            // Each step is a range of neighbouring numbers, so that trees get large and empty
            // again.
            let run = number % 2000..(number % 2000).saturating_add(u16::from(step) * 100 + 1);
            for number in run {
                let key = format!("key:{number}").into_bytes();
                let value = vec![number as u8; if with_values { len } else { 0 }];
                if step % 2 == 0 {
                    let is_new = model.insert(model_key(&key), value.clone()).is_none();
                    prop_assert_eq!(tree.insert(&key, &value), is_new);
                } else {
                    let was_there = model.remove(&model_key(&key)).is_some();
                    prop_assert_eq!(tree.contains(&key), was_there);
                    prop_assert_eq!(tree.remove(&key), was_there);
                }
            }
            if is_paged {
                spill(&mut tree, &store);
            }
            check(&tree, &model);
            check(&frozen.0, &frozen.1);
            if len % 3 == 0 {
                frozen = (tree.clone(), model.clone());
            }
        }
        for rank in [0, 1, 63, 64, 65, 1000, model.len()] {
            let expected = model.keys().nth(rank).map(|(_, key)| &key[..]);
            prop_assert_eq!(tree.nth(rank).map(|record| record.key), expected);
        }
    }

    #[test]
    fn long_values_stand_alone_in_their_leaves(
        steps in prop::collection::vec((0..300u16, 0..20_000usize), 0..200),
        is_paged: bool,
    ) {
        let store = MemoryStore::new(usize::MAX);
        store.lacks_memory.store(true, Relaxed);
        let (mut tree, mut model) = (HashTree::new(SEED, true), Model::new());
        for (number, len) in steps {
            let (key, value) = (number.to_be_bytes(), vec![1; len / 7 * (len % 7)]);
            if is_paged && number % 8 == 0 {
                spill(&mut tree, &store);
            }
            tree.insert(&key, &value);
            model.insert(model_key(&key), value);
        }
        check(&tree, &model);
        for leaf in tree.leaves_from(0) {
            prop_assert!(leaf.packed().is_none_or(|packed| !packed.is_full()));
            prop_assert_eq!(leaf.packed().is_none(), leaf.record(0, true).is_long());
        }
        let frozen = tree.clone();
        for (_, key) in model.keys() {
            prop_assert!(tree.remove(key));
            tree.check_invariants();
        }
        prop_assert!(tree.leaves.is_empty() && tree.heap_bytes() < 1000);
        check(&frozen, &model);
    }
}

/// Mostly short records, and some that fill a page.
fn mixed_tree() -> HashTree {
    let mut tree = HashTree::new(SEED, true);
    for number in 0..5000i64 {
        tree.put(Record {
            key: &number.to_be_bytes(),
            value: &vec![
                1;
                if number % 200 == 1 {
                    4 * number as usize
                } else {
                    9
                }
            ],
            expires_at_ms: (number % 3 == 1).then_some(number),
        });
    }
    tree
}

#[test]
fn a_tree_with_other_leaves_can_replace_each_page() {
    let (mut tree, store) = (mixed_tree(), MemoryStore::new(usize::MAX));
    let mut loaded = HashTree::new(SEED, true);
    for (rank, record) in tree.iter_from(0).enumerate() {
        loaded.put(record);
        if rank % 500 == 0 {
            spill(&mut loaded, &store);
        }
    }
    assert_eq!(store.reads.load(Relaxed), 0);
    assert!(loaded.leaves.len() < 165, "leaves are well over half full");
    spill(&mut tree, &store);
    let mut done = 0;
    while let Some(run) = tree.tree().next_run(&mut done, &*store).unwrap() {
        let Run::Cold(record) = run else { continue };
        let needs = &mut PageNeeds::reading(usize::MAX);
        let content = LeafRef::copy_content(&loaded.leaves, &record, needs).unwrap();
        let shape = LeafRef::shape_for(&content, record.items).unwrap();
        let page = PageBytes { shape, content };
        assert!(record.count == 1 || record.locator.bytes <= 16 << 10);
        let leaves = LeafRef::decode(&page).unwrap();
        assert_eq!(
            leaves.iter().map(Item::content_bytes).sum::<usize>(),
            record.content_bytes
        );
        store.pages.lock().get_mut(&record.locator.id).unwrap().0 = page;
    }
    tree.check_invariants();
    assert_eq!(tree, mixed_tree());
}

#[test]
fn a_long_record_is_not_read_for_its_neighbours() {
    let (mut tree, store) = (HashTree::new(SEED, true), MemoryStore::new(usize::MAX));
    for number in 0..100 {
        assert!(!tree.remove(&[number]) && tree.insert(&[number], &[1; 9000]));
        spill(&mut tree, &store);
    }
    assert_eq!(store.reads.load(Relaxed), 0);
    tree.check_invariants();
}

#[test]
fn the_expiry_of_a_bulky_record_changes_unread_and_survives_reloads_and_repairs() {
    let (mut tree, store) = (HashTree::new(SEED, true), MemoryStore::new(usize::MAX));
    tree.insert(b"bulky", &vec![1; 200_000]);
    let mut hot = tree.clone();
    spill(&mut tree, &store);
    let frozen = tree.clone();
    for tree in [&mut tree, &mut hot] {
        assert!((0..20).all(|number| tree.insert(&[number], b"short")));
        tree.clone().check_invariants();
        store.reads.store(0, Relaxed);
        assert_eq!(tree.set_expiry(b"bulky", Some(7)), Some(None));
        assert!((0..20).all(|number| tree.remove(&[number])));
        assert_eq!(tree.head(b"bulky").unwrap().value_len, 200_000);
        assert_eq!(store.reads.load(Relaxed), 0);
    }
    assert_eq!(frozen.record(b"bulky").unwrap().expires_at_ms, None);
    for store in [store, MemoryStore::new(usize::MAX)] {
        let run = tree.tree().next_run(&mut 0, &*store).unwrap().unwrap();
        if let Run::Cold(record) = &run {
            let needs = &mut PageNeeds::reading(usize::MAX);
            let copy = LeafRef::copy_content(&hot.leaves, record, needs).unwrap();
            assert!(copy == store.pages.lock()[&record.locator.id].0.content);
        }
        let mut loaded = HashTree::new(SEED, true);
        loaded.tree_mut().push_run(&run, &store.handle()).unwrap();
        assert_eq!(loaded, hot);
    }
}

#[test]
fn a_clone_shares_all_but_what_is_changed() {
    let mut tree = HashTree::new(SEED, false);
    for number in 0..100_000u32 {
        tree.insert(&number.to_be_bytes(), b"");
    }
    let mut clone = tree.clone();
    clone.insert(b"one more", b"");
    let gaps = clone.leaves.gaps(&tree.leaves);
    let copied: usize = gaps.iter().map(|gap| gap.old.len()).sum();
    assert_eq!(copied, 1);
    assert_eq!((tree.len(), clone.len()), (100_000, 100_001));
    tree.check_invariants();
    clone.check_invariants();
}

#[test]
fn a_cursor_that_nobody_gave_out_is_the_end_or_a_place() {
    let mut tree = HashTree::new(SEED, false);
    tree.insert(b"a", b"");
    for cursor in [1, 1 << 45, 1 << 46, u64::MAX] {
        assert_eq!(tree.scan(cursor, 10, |_| {}), 0);
    }
}

#[test]
fn clones_of_a_deep_tree_keep_their_records() {
    let (mut tree, mut model) = (HashTree::new(SEED, true), Model::new());
    let mut earlier = Vec::new();
    for round in 0..5 {
        for number in 0..2000usize {
            let key = number.to_be_bytes();
            let len = [5000, 5000, 10, 2000, 0][(number + round) % 5];
            if len == 0 {
                assert_eq!(tree.remove(&key), model.remove(&model_key(&key)).is_some());
            } else {
                let value = vec![round as u8; len];
                tree.insert(&key, &value);
                model.insert(model_key(&key), value);
            }
        }
        assert!(tree.leaves.len() > 800);
        earlier.push((tree.clone(), model.clone()));
    }
    for (tree, model) in &earlier {
        check(tree, model);
    }
}

#[test]
fn neither_neighbours_nor_expiries_copy_a_long_record() {
    let mut tree = HashTree::new(SEED, true);
    tree.insert(b"long", &[1; 5000]);
    let frozen = tree.clone();
    for number in 0..200 {
        tree.insert(&[number], b"short");
    }
    assert_eq!(tree.set_expiry(b"long", Some(7)), Some(None));
    for number in 0..200 {
        assert!(tree.remove(&[number]));
    }
    let [old, new] = [&frozen, &tree].map(|tree| tree.record(b"long").expect("it stays"));
    assert!(std::ptr::eq(old.value, new.value));
    assert_eq!((old.expires_at_ms, new.expires_at_ms), (None, Some(7)));
}

#[test]
fn long_records_of_equal_hash_share_a_leaf() {
    let mut tree = HashTree::new(SEED, true);
    for (hash, key) in [
        (5, b"c"),
        (5, b"b"),
        (5, b"d"),
        (4, b"a"),
        (6, b"e"),
        (5, b"c"),
    ] {
        tree.put_hashed(
            hash,
            Record {
                key,
                value: &[1; 5000],
                expires_at_ms: None,
            },
        );
    }
    assert!(tree.leaves_from(0).map(Leaf::len).eq([1, 3, 1]));
    assert!(tree.iter_from(0).map(|record| record.key[0]).eq(*b"abcde"));
}

#[test]
fn a_wrong_recent_place_changes_no_result() {
    let tree_of = |len: u32| {
        let mut tree = HashTree::new(SEED, false);
        for number in 0..len {
            tree.insert(&number.to_le_bytes(), b"");
        }
        tree
    };
    let (tree, deeper) = (tree_of(300), tree_of(2500));
    // Half of these keys exist.
    for key in (290..310_u32).map(u32::to_le_bytes) {
        let hash = tree.hash(&key);
        let find = || {
            tree.find(hash, &key)
                .map(|(link, at)| (link.spot().index, at))
        };
        let expected = find();
        for link in deeper.leaves.range(0..usize::MAX) {
            for at in 0..=65 {
                let spot = link.spot();
                RecentPlace { hash, spot, at }.remember();
                assert_eq!(find(), expected);
            }
        }
    }
}
