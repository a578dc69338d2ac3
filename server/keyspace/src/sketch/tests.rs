//! Sketches survive checkpoints and patches.

use bailiwick_sketch::{
    Bloom, BloomOptions, CountMin, Cuckoo, CuckooOptions, Grid, PAGE_BYTES, Room, TDigest, TopK,
};

use super::*;
use crate::codec::{Reader, put_bytes};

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
    for mut sketch in sketches {
        for numbers in [0..0, 0..500, 500..3000] {
            numbers.for_each(|number| add(&mut sketch, number));
            pass(&old, &sketch);
            old = sketch.clone();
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
