//! Trees with pages against vectors, and what they read.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use fastrand::Rng;

use super::{Pair, Piece, position, run_model};
use crate::{CountedTree, MemoryStore, PageBytes, PageNeeds, Pageable, PagedTree};

impl<const A: bool> Pageable for Piece<A> {
    const PAGE_BYTES: usize = 64;

    fn stored_bytes(&self) -> usize {
        8
    }

    fn encode(&self, page: &mut PageBytes) {
        page.content.extend(self.0.to_le_bytes());
    }

    fn decode(page: &PageBytes) -> Option<Vec<Self>> {
        let keys = page.content.chunks(8).map(Self::decode_key);
        keys.map(|key| key.map(Self)).collect()
    }

    fn encode_key(key: &u64) -> Vec<u8> {
        key.to_le_bytes().to_vec()
    }

    fn decode_key(bytes: &[u8]) -> Option<u64> {
        bytes.try_into().ok().map(u64::from_le_bytes)
    }
}

impl<const A: bool> Pair<A> {
    /// Spans read nothing, and name all pages that lookups read.
    fn check_spans(&self, random: &mut Rng, store: &MemoryStore) {
        let (tree, model) = (self.tree.clone(), &self.model);
        let start = position(random, model.len());
        let indexes = start..model.len().min(start + random.usize(0..100));
        let mut found = PageNeeds::looking(usize::MAX);
        let mut held = PageNeeds::reading(usize::MAX);
        store.reads.store(0, Relaxed);
        assert_eq!(
            tree.need_items(indexes.clone(), &mut found),
            found.missing.is_empty()
        );
        assert!(tree.need_items(indexes.clone(), &mut held));

        let (mut rest, is_reversed) = (indexes.clone(), random.bool());
        assert!(
            tree.visit(indexes.clone(), is_reversed, &mut |index, piece| {
                let next = if is_reversed {
                    rest.next_back()
                } else {
                    rest.next()
                };
                next == Some(index) && piece.0 == model[index]
            })
        );
        assert_eq!((rest.len(), tree.lent_bytes()), (0, 0));
        for span in tree.spans(indexes) {
            assert_eq!(*span.key, model[span.indexes().start]);
            assert_eq!(span.ranks().start, tree.count_before(span.indexes().start));
            for rank in span.ranks() {
                assert_eq!(tree.spanned_by(rank..rank + 1), span.indexes());
                assert!(
                    span.indexes()
                        .contains(&tree.seek(rank).unwrap().0.spot().index)
                );
            }
            if !A {
                let last = model.partition_point(|key| key <= span.key) - 1;
                let by_key = tree.span_of_key(|key| key <= span.key).unwrap();
                assert!(by_key.indexes().contains(&last));
            }
        }
        assert_eq!(store.reads.load(Relaxed), found.missing.len());
    }

    /// Replaces the tree by one that is made of its runs.
    fn reload(&mut self, random: &mut Rng, store: &Arc<MemoryStore>) {
        let (old, mut done, store) = (std::mem::take(&mut self.tree), 0, store.handle());
        while let Some(run) = old.next_run(&mut done, &*store).unwrap() {
            self.tree.push_run(&run, &store).unwrap();
            if random.u32(0..20) == 0 {
                self.tree.spill(100, &store).unwrap();
            }
        }
    }
}

fn run_paged_model<const A: bool>() {
    for page_bytes in [16, 64] {
        let (store, mut pending) = (MemoryStore::new(page_bytes), None);
        run_model::<A>(5, &mut |pair, random, size| match random.u32(0..100) {
            0..15 => {
                if let Some(spill) = &pending {
                    pair.tree.apply_spill(spill);
                }
                pending = pair
                    .tree
                    .plan_spill(1 << random.u32(0..12), &store.handle());
                if let Some(spill) = &mut pending {
                    spill.write().unwrap();
                }
            }
            15..20 => pair.check_spans(random, &store),
            20..25 => store.lacks_memory.store(random.u32(0..5) == 0, Relaxed),
            25 => pair
                .tree
                .recall(&mut PageNeeds::reading(1 << random.u32(0..16))),
            26 => pair.reload(random, &store),
            _ => pair.change(random, size),
        });
        drop(pending);
        assert!(store.writes.load(Relaxed) > 1000);
        assert!(store.pages.lock().is_empty());
        assert_eq!(store.loaded_bytes.load(Relaxed), 0);
    }
}

#[test]
fn a_paged_tree_behaves_like_a_vector() {
    run_paged_model::<false>();
}

#[test]
fn a_paged_array_behaves_like_a_vector() {
    run_paged_model::<true>();
}

/// Returns a tree with 400 pages of 8 items.
fn cold_pair() -> (Pair<false>, Arc<MemoryStore>) {
    let (model, store) = (Vec::from_iter(0..3202), MemoryStore::new(usize::MAX));
    let mut tree = CountedTree::from_iter(model.iter().copied().map(Piece));
    tree.spill(usize::MAX, &store.handle()).unwrap();
    assert_eq!((tree.usage().pages, tree.usage().hot_bytes), (400, 0));
    (Pair { tree, model }, store)
}

#[test]
fn only_pages_that_change_in_part_are_read() {
    let (Pair { tree: old, .. }, store) = cold_pair();
    let mut tree = old.clone();
    assert_eq!(tree.count_before(81), 81);
    tree.remove_range(801..1601);
    tree.insert(81, Piece(80));
    tree.insert(0, Piece(0));
    tree.push(Piece(9999));
    assert_eq!((tree.gaps(&old).len(), store.reads.load(Relaxed)), (4, 0));
    tree.remove_range(1000..2000);
    assert_eq!(store.reads.load(Relaxed), 2);
    drop(old);
    assert_eq!(store.pages.lock().len(), tree.usage().pages);
}

#[test]
fn a_bulky_item_is_written_once_and_never_read_wherever_it_moves() {
    let (random, store) = (&mut Rng::with_seed(1), MemoryStore::new(1));
    let mut pair = Pair::<false>::default();
    for written in 1..=500 {
        let (tree, bulky) = (&mut pair.tree, Piece(105 * written as u64 + 4));
        while !tree.is_empty() && random.bool() {
            tree.discard(position(random, tree.len() - 1));
        }
        let at = position(random, tree.len());
        tree.insert(at, bulky);
        tree.spill(usize::MAX, &store.handle()).unwrap();
        tree.amend(at, Vec::new()).unwrap();
        tree.check_invariants();
        assert_eq!(tree.place_of(at), Some((at, 0, 1)));
        assert_eq!(store.pages.lock().len(), tree.len());
        pair.reload(random, &store);
        assert_eq!(store.writes.load(Relaxed), written);
    }
    assert_eq!(store.reads.load(Relaxed), 0);
}

#[test]
fn visiting_and_editing_all_items_takes_the_memory_of_one_page() {
    let (Pair { mut tree, .. }, store) = cold_pair();
    store.lacks_memory.store(true, Relaxed);
    assert!(tree.visit(0..usize::MAX, true, &mut |_, _| true));
    for index in 0..tree.len() {
        tree.edit(index, |piece| piece.0 += 1);
        assert!(tree.usage().pages >= 399);
    }
    assert_eq!(store.reads.load(Relaxed), 800);
    assert!(store.peak_loaded_bytes.load(Relaxed) < 300);
}

#[test]
fn a_spill_loses_only_the_pages_that_have_changed_since_its_plan() {
    let (Pair { mut tree, .. }, store) = cold_pair();
    tree.recall(&mut PageNeeds::reading(usize::MAX));
    let mut spill = tree.plan_spill(usize::MAX, &store.handle()).unwrap();
    tree.remove_range(0..20);
    tree.edit(1000, |piece| piece.0 = 9999);
    spill.write().unwrap();
    tree.apply_spill(&spill);
    drop(spill);
    assert_eq!((tree.usage().pages, store.pages.lock().len()), (396, 396));
}

#[test]
fn runs_for_another_store_have_the_items() {
    let ((mut pair, store), random) = (cold_pair(), &mut Rng::with_seed(1));
    pair.reload(random, &MemoryStore::new(usize::MAX));
    assert!(store.pages.lock().is_empty());
    pair.check(random);
}

#[test]
fn damage_is_found_beyond_the_pages_that_are_held() {
    let (Pair { tree, .. }, store) = cold_pair();
    store.pages.lock().get_mut(&300).unwrap().0.content[0] ^= 1;
    let mut needs = PageNeeds::reading(0);
    tree.need_all(&mut needs);
    assert!(store.peak_loaded_bytes.load(Relaxed) < 300);
    assert!(needs.into_result().is_err());
}
