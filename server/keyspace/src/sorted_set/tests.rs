//! Tests that compare sorted sets with a model, and check their size in memory.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bailiwick_tree::{CountedTree, MemoryStore, PageNeeds, Pageable, PagedTree, Run};
use proptest::prelude::*;

use super::*;
use crate::paging::Paged;
use crate::patch::{DiffProgress, PatchStep, PatchWriter, Patchable};

const LAYOUT: Layout = Layout::new(3);

fn check(set: &SortedSet) {
    if let Some(hot) = set.hot() {
        hot.check_invariants();
    }
    if let Some(paged) = set.view().paged() {
        paged.members.check_invariants();
        paged.scores.leaves.check_invariants();
        assert_eq!(paged.scores.leaves.count(), set.len());
        assert!(set.view().iter().all(|it| paged.score(it.0) == Some(it.1)));
    }
}

fn numbered(count: usize, score: impl Fn(usize) -> f64) -> SortedSet {
    let mut set = SortedSet::default();
    for number in 0..count {
        set.set(
            format!("member:{number:09}").as_bytes(),
            score(number),
            &LAYOUT,
        );
    }
    check(&set);
    set
}

/// Mixes all bits of a number, so that successive numbers look random.
fn mixed(number: usize) -> usize {
    (number as u64 + 1)
        .wrapping_mul(0x9e37_79b9_7f4a_7c15)
        .rotate_left(29) as usize
}

fn shown(walk: Walk<'_>) -> Vec<(Vec<u8>, f64)> {
    walk.map(|(member, score)| (member.to_vec(), score))
        .collect()
}

/// A sorted list that is searched linearly.
#[derive(Clone, Default)]
struct Model(Vec<(Vec<u8>, f64)>);

impl Model {
    fn set(&mut self, member: &[u8], score: f64) -> Option<f64> {
        let old = self.remove(member);
        let place = (member, score);
        let at = self
            .0
            .iter()
            .filter(|(m, s)| order((m, *s), place).is_lt())
            .count();
        self.0.insert(at, (member.to_vec(), score));
        old
    }

    fn remove(&mut self, member: &[u8]) -> Option<f64> {
        let at = self.0.iter().position(|(present, _)| present == member)?;
        Some(self.0.remove(at).1)
    }
}

#[derive(Clone, Debug)]
enum Step {
    Set(u16, i8),
    Remove(u16),
    RemoveRanks(u16, u8),
    /// Continues with a clone, and checks that the original does not change.
    Clone,
}

fn steps(members: u16) -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        12 => (0..members, any::<i8>()).prop_map(|(member, score)| Step::Set(member, score)),
        4 => (0..members).prop_map(Step::Remove),
        1 => (any::<u16>(), 0..40u8).prop_map(|(from, count)| Step::RemoveRanks(from, count)),
        1 => Just(Step::Clone),
    ];
    proptest::collection::vec(step, 0..1500)
}

fn name(member: u16) -> Vec<u8> {
    // Members have different lengths, and some are prefixes of others.
    format!("{member:b}").into_bytes()
}

fn agrees(set: &SortedSet, model: &Model) {
    assert_eq!(shown(set.view().iter()), model.0);
    check(set);
}

fn run(steps: Vec<Step>, mut set: SortedSet) {
    let mut model = Model::default();
    let mut earlier = Vec::new();
    for step in steps {
        match step {
            Step::Set(member, score) => {
                let (member, score) = (name(member), f64::from(score / 4) / 2.0);
                assert_eq!(set.set(&member, score, &LAYOUT), model.set(&member, score));
                let rank = set.view().rank((&member, score));
                assert_eq!(model.0[rank].0, member);
            }
            Step::Remove(member) => {
                assert_eq!(set.remove(&name(member)), model.remove(&name(member)));
            }
            Step::RemoveRanks(from, count) => {
                let start = usize::from(from) % (model.0.len() + 1);
                let end = (start + usize::from(count)).min(model.0.len());
                set.remove_ranks(start..end);
                model.0.drain(start..end);
            }
            Step::Clone => earlier.push((set.clone(), model.clone())),
        }
        assert_eq!(set.len(), model.0.len());
    }
    agrees(&set, &model);
    for (set, model) in earlier {
        agrees(&set, &model);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(60))]

    #[test]
    fn a_set_does_as_a_sorted_list_does(steps in steps(400)) {
        run(steps, SortedSet::default());
    }

    #[test]
    fn a_large_set_may_become_empty_and_grow_again(steps in steps(40)) {
        run(steps, SortedSet::expecting(usize::MAX, 0, &LAYOUT));
    }

    #[test]
    fn ranges_and_ranks_are_those_of_the_sequence(
        scores in proptest::collection::vec(any::<i8>(), 0..1200),
        from in any::<proptest::sample::Index>(),
        to in any::<proptest::sample::Index>(),
        bound in any::<i8>(),
    ) {
        let set = numbered(scores.len(), |at| scores[at].into());
        let all = shown(set.view().iter());
        let (from, to) = (from.index(all.len() + 1), to.index(all.len() + 1));
        let (from, to) = (from.min(to), from.max(to));
        prop_assert_eq!(&shown(set.view().walk(from..to, false))[..], &all[from..to]);
        let mut backwards = shown(set.view().walk(from..to, true));
        backwards.reverse();
        prop_assert_eq!(&backwards[..], &all[from..to]);
        let below = all.iter().filter(|(_, score)| *score < bound.into()).count();
        prop_assert_eq!(set.view().partition_point(|(_, score)| score < bound.into()), below);
        for (rank, (member, score)) in all.iter().enumerate().step_by(7) {
            prop_assert_eq!(set.view().rank((member, *score)), rank);
        }
    }
}

#[test]
fn a_set_is_large_beyond_128_members_or_64_bytes() {
    let mut set = numbered(128, |_| 0.0);
    assert_eq!(set.encoding(), "listpack");
    set.set(b"member:000000000", 5.0, &LAYOUT);
    assert_eq!(set.encoding(), "listpack");
    set.set(b"one more", 0.0, &LAYOUT);
    assert_eq!(set.encoding(), "skiplist");
    set.remove_ranks(1..set.len());
    assert_eq!((set.len(), set.encoding()), (1, "skiplist"));

    let mut set = SortedSet::default();
    set.set(&[b'x'; 64], 1.0, &LAYOUT);
    assert_eq!(set.encoding(), "listpack");
    set.set(&[b'y'; 65], 1.0, &LAYOUT);
    assert_eq!(set.encoding(), "skiplist");
}

#[test]
fn both_representations_hold_every_kind_of_score() {
    let scores = [
        f64::NEG_INFINITY,
        f64::MIN,
        -1e9,
        -32_769.0,
        -1.0,
        -f64::MIN_POSITIVE,
        0.0,
        5e-324,
        0.1,
        252.0,
        253.0,
        1e300,
        f64::INFINITY,
    ];
    let large = SortedSet::expecting(129, 0, &LAYOUT);
    for mut set in [SortedSet::default(), large] {
        for (at, score) in scores.iter().enumerate().rev() {
            assert_eq!(set.set(&[at as u8], *score, &LAYOUT), None);
        }
        let held: Vec<f64> = set.view().iter().map(|(_, score)| score).collect();
        assert_eq!(held, scores);
        for (at, score) in scores.iter().enumerate() {
            assert_eq!(set.view().score(&[at as u8]), Some(*score));
        }
    }
}

#[test]
fn members_that_come_in_order_fill_the_nodes() {
    let grows = |count, score: fn(usize) -> f64| {
        let set = numbered(count, score);
        set.hot().unwrap().tree().heap_bytes() as f64 / count as f64
    };
    assert!(grows(50_000, |number| number as f64) < 18.0);
    assert!(grows(50_000, |number| mixed(number) as f64) < 26.0);
}

#[test]
fn a_set_takes_less_memory_than_in_redis() {
    // MEMORY USAGE in redis-server 7.0.15 for the same members and scores, without the key.
    let small = numbered(10, |number| number as f64);
    assert!(small.view().heap_bytes() <= 208);
    let large = numbered(100_000, |number| mixed(number) as f64 / 3.0);
    let bytes = large.heap_bytes() as f64 / 100_000.0;
    assert!(bytes < 100.0, "{bytes} bytes a member");
}

#[test]
fn emptying_a_set_gives_its_memory_back() {
    let mut set = numbered(20_000, |number| mixed(number) as f64);
    let full = set.heap_bytes();
    for number in 0..19_900 {
        set.remove(format!("member:{number:09}").as_bytes());
    }
    check(&set);
    assert!(
        set.heap_bytes() < full / 15,
        "{} of {full}",
        set.heap_bytes()
    );
}

#[test]
fn a_scan_visits_all_that_stays_once_whatever_comes_and_goes() {
    let mut set = numbered(3000, |number| number as f64);
    let mut seen = std::collections::BTreeMap::new();
    let (mut cursor, mut round) = (0, 0);
    loop {
        cursor = set.view().scan(cursor, 50, |(member, _)| {
            *seen.entry(member.to_vec()).or_insert(0) += 1;
        });
        if cursor == 0 {
            break;
        }
        for number in 0..40 {
            round += 1;
            set.set(format!("new:{round}").as_bytes(), f64::from(round), &LAYOUT);
            set.remove(format!("member:{:09}", 2000 + (round + number) % 1000).as_bytes());
        }
        // A new score does not add a member.
        set.set(
            format!("member:{:09}", round % 2000).as_bytes(),
            -1.0,
            &LAYOUT,
        );
    }
    check(&set);
    for number in 0..2000 {
        let member = format!("member:{number:09}").into_bytes();
        assert_eq!(seen.get(&member), Some(&1), "{number}");
    }
    let small = numbered(100, |_| 1.0);
    let mut count = 0;
    assert_eq!(small.view().scan(77, 1, |_| count += 1), 0);
    assert_eq!(count, 100);
}

#[test]
fn a_restored_set_equals_the_one_that_was_written() {
    let mut thinned = numbered(1000, |number| mixed(number) as f64);
    thinned.remove_ranks(5..995);
    for set in [
        SortedSet::default(),
        numbered(100, |number| 1.0 / (number as f64)),
        numbered(2000, |number| (number % 7) as f64),
        thinned,
    ] {
        let mut bytes = Vec::new();
        set.visit(0, usize::MAX, &mut |part| {
            crate::packed::put(&mut bytes, part)
        });
        let restore = |representation, bytes| {
            SortedSet::restore(representation, &mut Parts::new(bytes), &LAYOUT)
        };
        let restored = restore(set.representation(), &bytes).expect("well formed");
        check(&restored);
        assert_eq!(restored, set);
        assert_eq!(restore(9, &bytes), None);
        if !bytes.is_empty() {
            let twice = [&bytes[..], &bytes[..]].concat();
            assert_eq!(restore(set.representation(), &twice), None);
        }
    }
    let mut nan = Vec::new();
    crate::packed::put(&mut nan, b"m");
    crate::packed::put(&mut nan, &f64::NAN.to_le_bytes());
    assert_eq!(SortedSet::restore(0, &mut Parts::new(&nan), &LAYOUT), None);
}

#[test]
fn a_scan_stops_where_that_of_a_table_with_the_same_history_does() {
    let full = numbered(10_000, |number| mixed(number) as f64);
    let (mut set, mut table) = (full.clone(), crate::Table::new(LAYOUT.seed));
    for (member, score) in full.view().iter() {
        table.insert(element::ScoredMember::new(member, score).block().clone());
    }
    for (len, count) in [(10_000, 150), (300, 3), (2, 1)] {
        for (member, _) in full.view().walk(len..set.len(), false) {
            set.remove(member);
            table.remove(member);
        }
        check(&set);
        let mut cursor = 0;
        loop {
            let (mut ours, mut theirs) = (Vec::new(), Vec::new());
            let next = table.scan(cursor, count, |block| theirs.push(block.key().to_vec()));
            cursor = set
                .view()
                .scan(cursor, count, |(member, _)| ours.push(member.to_vec()));
            assert_eq!((cursor, ours), (next, theirs));
            if cursor == 0 {
                break;
            }
        }
    }
    check(&full);
}

fn converted(set: &SortedSet, store: &Arc<MemoryStore>) -> SortedSet {
    SortedSetConversion::start(set, &store.handle())
        .unwrap()
        .converted()
}

/// Short members, and long ones that agree beyond what the directory keeps. Most scores are tied.
fn edit(set: &mut SortedSet, step: usize) {
    let number = mixed(step) % 701;
    let (byte, len) = [(0, 0), (b'a', 40), (b'a', 300), (0xff, 300), (b'a', 1500)][number % 5];
    let member = [vec![byte; len], name(number as u16)].concat();
    match step % 150 {
        0 => set.remove_ranks(set.len() / 3..set.len() * 2 / 3),
        1 => set.remove_ranks(0..set.len().min(5)),
        2 => set.remove_ranks(set.len().saturating_sub(5)..set.len()),
        3..30 => _ = set.remove(&member),
        _ => _ = set.set(&member, [0.0, -0.0, 1.0, number as f64][step % 4], &LAYOUT),
    }
}

fn edited(mut set: SortedSet, steps: Range<usize>) -> SortedSet {
    steps.for_each(|step| edit(&mut set, step));
    set
}

#[test]
fn both_large_forms_give_the_same_results() {
    let (mut hot, store) = (SortedSet::empty_large(LAYOUT.seed), MemoryStore::new(4000));
    let mut paged = converted(&hot, &store);
    for step in 0..1500 {
        store.lacks_memory.store(step > 700, Relaxed);
        let [one, other] = [&mut hot, &mut paged].map(|set| {
            edit(set, step);
            let (set, mut seen) = (set.view(), Vec::new());
            let cursor = set.scan_exact(mixed(step) as u64 >> 18, 3, |it| seen.push(it.0.to_vec()));
            let start = mixed(step) % (set.len() + 1);
            set.visit_ranks(start..set.len().min(start + 9), step % 2 == 1, |it| {
                seen.push(it.0.to_vec());
                true
            });
            let bound = seen.first().cloned().unwrap_or_default();
            (
                cursor,
                seen,
                set.lex_point(|it| it.0 < &bound[..]),
                set.rank((&bound, 0.0)),
            )
        });
        assert!(one == other, "{step}");
        if step % 40 == 1 {
            paged.spill_all(&store.handle()).unwrap();
            assert!(paged == hot, "{step}");
            check(&paged.clone());
        }
    }
}

#[test]
fn differences_lead_from_any_form_to_any_other() {
    let (old, store) = (edited(SortedSet::default(), 0..400), MemoryStore::new(4000));
    let new = edited(old.clone(), 400..600);
    let mut conversion = SortedSetConversion::start(&old, &store.handle()).unwrap();
    assert!(!conversion.catch_up(&new, 10) && conversion.catch_up(&old, 0));
    let old_paged = conversion.converted();
    assert!(conversion.catch_up(&new, 1000) && !conversion.catch_up(&old_paged, 1000));
    let new_paged = conversion.converted();
    for (from, to) in [
        (&old, &new_paged),
        (&old_paged, &new),
        (&old_paged, &new_paged),
    ] {
        let (mut copy, mut progress, mut is_done) = (from.clone(), DiffProgress::default(), false);
        while !is_done {
            let mut out = PatchWriter::new(2000);
            is_done = to.diff(from, &mut progress, &mut out);
            let steps = out.take_steps();
            let mut reader = crate::codec::Reader::new(&steps);
            while let Some(step) = PatchStep::take(&mut reader) {
                assert!(copy.apply(step));
            }
        }
        assert!(copy == new);
    }
}

#[test]
fn a_loader_that_spills_takes_any_order_but_no_member_twice() {
    let (set, store) = (
        numbered(20_000, |it| mixed(it) as f64),
        MemoryStore::new(3000),
    );
    let load = |last: usize| {
        let mut loader = SortedSetLoader::new(REPRESENTATION_LARGE, &LAYOUT)?;
        for from in (500..set.len()).step_by(500).chain([last]) {
            let mut chunk = Vec::new();
            set.visit(from, 500, &mut |part| crate::packed::put(&mut chunk, part));
            loader.add(&mut Parts::new(&chunk))?;
            loader.spill(&store.handle()).unwrap();
        }
        loader.finish()
    };
    let loaded = load(0).unwrap();
    assert!(loaded == set && loaded.heap_bytes() < set.heap_bytes() / 4);
    let pages = loaded.page_usage().pages;
    assert!(store.pages.lock().len() == pages && store.writes.load(Relaxed) < 2 * pages);
    check(&loaded.clone());
    assert!(load(1).is_none());
}

#[test]
fn a_replica_with_other_leaves_can_reproduce_each_page() {
    fn compare<T: Pageable>(ours: &CountedTree<T>, theirs: &CountedTree<T>, store: &MemoryStore) {
        let mut done = 0;
        while let Some(run) = ours.next_run(&mut done, store).unwrap() {
            let Run::Cold(record) = run else { continue };
            let mut page = store.pages.lock()[&record.locator.id].0.clone();
            let copy = T::copy_content(theirs, &record, &mut PageNeeds::reading(usize::MAX));
            assert!(copy.as_ref() == Some(&page.content));
            page.shape = T::shape_for(&page.content, record.items).unwrap();
            assert_eq!(T::decode(&page).unwrap().len(), record.items);
        }
    }
    let (empty, store) = (SortedSet::empty_large(LAYOUT.seed), MemoryStore::new(4000));
    let mut theirs = edited(converted(&empty, &store), 0..400);
    theirs.spill_all(&store.handle()).unwrap();
    let ours = converted(&edited(empty, 0..400), &store);
    let [ours, theirs] = [&ours, &theirs].map(|it| &it.view().paged().unwrap().scores.leaves);
    assert!(ours.is_paged());
    compare(ours, theirs, &store);
}
