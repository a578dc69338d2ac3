//! Sketches survive checkpoints and patches.

use std::sync::atomic::Ordering::Relaxed;

use bailiwick_sketch::{
    Bloom, BloomOptions, CountMin, Cuckoo, CuckooOptions, Grid, PAGE_BYTES, Room, TDigest, TopK,
};
use bailiwick_tree::MemoryStore;

use super::*;
use crate::codec::{Reader, put_bytes};
use crate::paging::Paged;

fn add(sketch: &mut Sketch, number: u32) {
    let (item, room) = (&number.to_le_bytes(), &mut Room::unlimited());
    match sketch {
        Sketch::Bloom(it) => assert!(it.add(item, room).is_ok()),
        Sketch::Cuckoo(it) => it.add(item, room).unwrap(),
        Sketch::CountMin(it) => assert!(it.add(item, 1) > 0),
        Sketch::TopK(it) => assert!(it.add(item, number, &mut || 1 << 63, room).is_ok()),
        Sketch::TDigest(it) => it.add(number.into()).unwrap(),
        Sketch::Empty => unreachable!(),
    }
}

fn restored(sketch: &Sketch) -> Option<Sketch> {
    let mut bytes = Vec::new();
    sketch.visit(0, sketch.len(), &mut |part| put_bytes(&mut bytes, part));
    Sketch::restore(sketch.number(), &mut Parts::new(&bytes), &Layout::new(0))
}

/// Patches a copy of `old` into `new`, and returns the number of steps.
fn pass(old: &Sketch, new: &Sketch) -> usize {
    let (mut copy, mut progress) = (old.clone(), DiffProgress::default());
    let (mut count, mut is_done) = (0, false);
    while !is_done {
        let mut out = PatchWriter::new(100);
        is_done = new.diff(old, &mut progress, &mut out);
        let steps = out.take_steps();
        assert!(steps.len() < 2 * PAGE_BYTES);
        let mut reader = Reader::new(&steps);
        while let Some(step) = PatchStep::take(&mut reader) {
            assert!(Sketch::is_valid(step) && copy.apply(step));
            assert!(restored(&copy).as_ref() == Some(&copy));
            // A value that has half arrived must bear being used.
            add(&mut copy.clone(), 1);
            count += 1;
        }
    }
    assert!(copy == *new);
    count
}

#[test]
fn patches_follow_growth_and_changes_of_kind() {
    let (grid, room) = (
        Grid {
            width: 9000,
            depth: 2,
        },
        &mut Room::unlimited(),
    );
    let sketches: [Sketch; 5] = [
        Bloom::new(BloomOptions::default(), room).unwrap().into(),
        Cuckoo::new(1000, CuckooOptions::default(), room)
            .unwrap()
            .into(),
        CountMin::new(grid, room).unwrap().into(),
        TopK::new(20, grid, 0.9, room).unwrap().into(),
        TDigest::new(100, room).unwrap().into(),
    ];
    let mut old = Sketch::Empty;
    let (mut old_paged, store) = (Sketch::Empty, MemoryStore::new(usize::MAX).handle());
    for mut sketch in sketches {
        let mut paged = sketch.clone();
        for numbers in [0..0, 0..500, 500..3000] {
            for number in numbers {
                add(&mut sketch, number);
                add(&mut paged, number);
            }
            assert!(
                paged
                    .arrays()
                    .all(|it| it.tree().is_none() == paged.needs_conversion())
            );
            paged.spill_all(&store).unwrap();
            assert!(paged == sketch);
            pass(&old, &sketch);
            pass(&old_paged, &paged);
            (old, old_paged) = (sketch.clone(), paged.clone());
        }
        add(&mut sketch, 9999);
        assert!(pass(&old, &sketch) <= 5, "{}", sketch.type_name());
    }
}

#[test]
fn a_pass_does_not_look_at_shared_pages() {
    let grid = Grid {
        width: 20_000_000,
        depth: 2,
    };
    let old = Sketch::from(CountMin::new(grid, &mut Room::unlimited()).unwrap());
    let mut new = old.clone();
    add(&mut new, 1);
    let mut out = PatchWriter::new(3 * PAGE_BYTES);
    assert!(new.diff(&old, &mut DiffProgress::default(), &mut out));
    assert_eq!(out.take_steps().len() / PAGE_BYTES, 2);
}

#[test]
fn a_filter_on_disk_reads_what_its_probe_names_and_keeps_nothing() {
    let options = BloomOptions {
        capacity: 1 << 20,
        ..BloomOptions::default()
    };
    let mut hot = Sketch::from(Bloom::new(options, &mut Room::unlimited()).unwrap());
    (0..100).for_each(|number| add(&mut hot, number));
    let store = MemoryStore::new(usize::MAX);
    let mut loader = SketchLoader::new(hot.number(), &Layout::new(0)).unwrap();
    for from in (0..hot.len()).step_by(PAGES_AT_ONCE) {
        let mut chunk = Vec::new();
        hot.visit(from, PAGES_AT_ONCE, &mut |part| put_bytes(&mut chunk, part));
        loader.add(&mut Parts::new(&chunk)).unwrap();
        loader.spill(&store.handle()).unwrap();
        assert!(loader.heap_bytes() < hot.heap_bytes() / 10);
    }
    let mut cold = loader.finish().unwrap();
    assert!(cold == hot);
    assert_eq!(store.loaded_bytes.load(Relaxed), 0);

    let (Sketch::Bloom(filter), mut needs) = (&cold, PageNeeds::reading(usize::MAX)) else {
        panic!("the kind is kept");
    };
    filter.need_item(&100u32.to_le_bytes(), true, &mut needs);
    assert!(needs.bytes() <= 64 << 10);
    store.reads.store(0, Relaxed);
    add(&mut cold, 100);
    assert_eq!(store.reads.load(Relaxed), 0);
}
