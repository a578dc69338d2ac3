//! Trees against vectors.

mod pages;

use std::cell::Cell;

use fastrand::Rng;

use crate::{CountedTree, Gap, Item, ItemRef};

thread_local! {
    /// How often a piece was cloned, or asked for its identity.
    static TOUCHES: Cell<usize> = const { Cell::new(0) };
}

/// All its properties follow from one number.
#[derive(Debug, PartialEq)]
struct Piece<const IS_ARRAY: bool>(u64);

impl<const A: bool> Clone for Piece<A> {
    fn clone(&self) -> Self {
        TOUCHES.set(TOUCHES.get() + 1);
        Self(self.0)
    }
}

impl<const A: bool> Item for Piece<A> {
    type Key = u64;
    const IS_ARRAY: bool = A;
    const BULKY_BYTES: Option<usize> = if A { None } else { Some(1) };

    fn key(&self) -> &u64 {
        &self.0
    }

    fn count(&self) -> usize {
        self.0 as usize % 3
    }

    fn content_bytes(&self) -> usize {
        self.0 as usize % 5
    }

    fn heap_bytes(&self) -> usize {
        self.0 as usize % 7
    }

    fn identity(&self) -> usize {
        TOUCHES.set(TOUCHES.get() + 1);
        self.0 as usize
    }
}

#[derive(Clone, Default)]
struct Pair<const A: bool> {
    tree: CountedTree<Piece<A>>,
    model: Vec<u64>,
}

impl<const A: bool> Pair<A> {
    fn check(&self, random: &mut Rng) {
        let Self { tree, model } = self;
        tree.check_invariants();
        let all = tree.range(0..usize::MAX).map(|it| it.0);
        assert_eq!(Vec::from_iter(all), *model);
        assert_eq!(tree.first().map(Item::key), model.first());
        assert_eq!(tree.last().map(Item::key), model.last());
        assert!(tree.get(model.len()).is_none());
        assert!(tree.seek(tree.count()).is_none());
        assert_eq!(tree.count_before(model.len()), tree.count());

        let index_of = |found: ItemRef<'_, Piece<A>>| {
            let spot = found.spot();
            assert_eq!(found.0, model[spot.index]);
            assert_eq!(spot.path, tree.get(spot.index).unwrap().spot().path);
            spot.index
        };
        let place = |(found, offset)| (index_of(found), offset);
        let start = position(random, model.len()).saturating_sub(40);
        let indexes = start..model.len().min(start + 80);
        let backwards = tree.range(indexes.clone()).rev().map(index_of);
        assert!(backwards.eq(indexes.clone().rev()));
        let mut rank = tree.range(0..start).map(|it| it.count()).sum();
        let mut byte = tree.range(0..start).map(|it| it.content_bytes()).sum();
        for index in indexes {
            let piece = tree.range(0..model.len()).nth(index).unwrap().lend();
            assert_eq!(tree.count_before(index), rank);
            for offset in 0..piece.count() {
                assert_eq!(tree.seek(rank).map(place), Some((index, offset)));
                rank += 1;
            }
            for offset in 0..piece.content_bytes() {
                assert_eq!(tree.seek_content(byte).map(place), Some((index, offset)));
                byte += 1;
            }
            if A {
                continue;
            }
            for hash in [0, piece.0.wrapping_sub(1), piece.0, u64::MAX] {
                let at = model[1..].partition_point(|key| *key <= hash);
                assert_eq!(tree.search(|key| *key <= hash).map(index_of), Some(at));
                let (found, next) = tree.search_hash(hash).unwrap();
                assert_eq!(index_of(found), at);
                assert_eq!(next, *model.get(at + 1).unwrap_or(&u64::MAX));
            }
        }
    }

    fn check_gaps(&self, old: &Self) {
        let (mut patched, mut from) = (Vec::new(), 0);
        for (number, gap) in self.tree.gaps(&old.tree).into_iter().enumerate() {
            assert!(number == 0 || gap.old.start > from);
            assert!(!gap.old.is_empty() || !gap.new.is_empty());
            assert!(!A || gap.old.start == gap.new.start);
            patched.extend_from_slice(&old.model[from..gap.old.start]);
            assert_eq!(patched.len(), gap.new.start);
            patched.extend_from_slice(&self.model[gap.new]);
            from = gap.old.end;
        }
        patched.extend_from_slice(&old.model[from..]);
        assert_eq!(patched, self.model);
    }

    /// Makes a random change. Unless the tree is an array, its keys stay in order.
    fn change(&mut self, random: &mut Rng, size: usize) {
        let Self { tree, model } = self;
        let (len, at) = (model.len(), position(random, model.len()));
        let low = *model.get(at.wrapping_sub(1)).unwrap_or(&0);
        let high = *model.get(at).unwrap_or(&u64::MAX);
        let key = random.u64(if A { 0..=20 } else { low..=high });
        match random.u32(0..100) {
            0..3 if A => {
                let len = (random.usize(0..=size) & !31) + random.usize(0..5);
                tree.resize(len, Piece(key));
                model.resize(len, key);
            }
            0..3 => {
                let end = at + (position(random, len - at) >> random.u32(0..10));
                tree.remove_range(at..end);
                model.drain(at..end);
            }
            3..10 if at < len => {
                tree.replace(at, Piece(key));
                model[at] = key;
            }
            10..30 if at < len => {
                tree.edit(at, |piece| piece.0 = key);
                assert_eq!(tree.unshared_mut(at), Some(&mut Piece(key)));
                model[at] = key;
            }
            30..65 if len > 0 => {
                let at = if A { len - 1 } else { at.min(len - 1) };
                assert_eq!(tree.remove(at).0, model.remove(at));
            }
            _ => {
                let at = if A { len } else { at };
                tree.insert(at, Piece(key));
                model.insert(at, key);
            }
        }
    }
}

/// Returns a number up to `len`, often near an end.
fn position(random: &mut Rng, len: usize) -> usize {
    match random.u32(0..4) {
        0 => random.usize(0..3).min(len),
        1 => len.saturating_sub(random.usize(0..3)),
        _ => random.usize(0..=len),
    }
}

fn run_model<const A: bool>(seeds: u64, change: &mut dyn FnMut(&mut Pair<A>, &mut Rng, usize)) {
    for seed in 0..seeds {
        let random = &mut Rng::with_seed(seed);
        let size = [0, 3, 34, 514, 2000, 8194][seed as usize % 6];
        let mut pair = Pair::<A>::default();
        pair.model.resize_with(size, || random.u64(..));
        pair.model.sort_unstable();
        pair.tree = pair.model.iter().copied().map(Piece).collect();
        let mut clones = [pair.clone(), Pair::default()];
        for _ in 0..60 {
            for _ in 0..random.u32(1..30) {
                change(&mut pair, random, size);
            }
            pair.check(random);
            let old = &mut clones[random.usize(0..2)];
            old.check(random);
            pair.check_gaps(old);
            old.check_gaps(&pair);
            if random.bool() {
                *old = pair.clone();
            }
        }
    }
}

#[test]
fn a_tree_and_its_clones_behave_like_vectors() {
    run_model::<false>(60, &mut Pair::change);
}

#[test]
fn an_array_and_its_clones_behave_like_vectors() {
    run_model::<true>(60, &mut Pair::change);
}

#[test]
fn a_tree_that_is_thinned_out_loses_its_levels() {
    let random = &mut Rng::with_seed(1);
    let mut pair = Pair::<false>::default();
    for _ in 0..10_000 {
        let key = random.u64(..);
        let at = pair.model.partition_point(|other| *other < key);
        pair.tree.insert(at, Piece(key));
        pair.model.insert(at, key);
    }
    for len in (8..=10_000).rev() {
        let at = random.usize(0..len);
        assert_eq!(pair.tree.remove(at).0, pair.model.remove(at));
        if len % 100 == 8 {
            pair.check(random);
        }
    }
    assert_eq!(pair.tree.middle().unwrap().node.shift(), 0);
}

#[test]
fn changes_and_their_gaps_touch_only_nearby_items() {
    let old = CountedTree::from_iter((0..20_000).map(Piece::<false>));
    assert_eq!(TOUCHES.get(), 0);
    let mut new = old.clone();
    assert!(new.unshared_mut(7000).is_none());
    new.edit(7000, |piece| piece.0 = u64::MAX);
    new.remove_range(9000..15_000);
    let last = new.remove(13_999);
    new.insert(0, last);
    let gaps = [
        (0..0, 0..1),
        (7000..7001, 7001..7002),
        (9000..15_000, 9001..9001),
        (19_999..20_000, 14_000..14_000),
    ];
    assert!(TOUCHES.get() < 200);
    assert_eq!(new.gaps(&old), gaps.map(|(old, new)| Gap { old, new }));

    new = old.clone();
    new.edit(7000, |piece| piece.0 = u64::MAX);
    TOUCHES.set(0);
    assert_eq!(new.gaps(&old).len(), 1);
    assert!(TOUCHES.get() < 100);
}

#[test]
fn fillers_share_their_nodes() {
    let mut old = CountedTree::default();
    old.resize(1 << 40, Piece::<true>(1));
    let mut new = old.clone();
    new.edit(1 << 39, |piece| piece.0 = 2);
    assert_eq!(new.count(), old.count() + 1);
    assert_eq!(new.get(1 << 38).unwrap().0, 1);
    assert_eq!(new.gaps(&old).len(), 1);
    assert!(TOUCHES.get() < 200);
}
