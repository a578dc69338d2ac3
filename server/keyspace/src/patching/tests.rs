//! Values of each type are edited at random between their patches, and must arrive as they are.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bailiwick_json::{Condition, Editor, Path, Text, Work};
use proptest::prelude::*;

use super::*;
use crate::list::{End, PackLimit, Side};
use crate::samples::{objects, spill};
use crate::stream::{Group, Kept, Pending, ProducerRecord, Trim};
use crate::{
    Aggregate, Fenced, HashField, Layout, Member, MemoryStore, Parts, StreamId, StringMut, Table,
};

const PATCH_BYTES: usize = 600;
/// The largest step of these values, and the head of a patch.
const EXCESS_BYTES: usize = 300;
const SEED: u64 = 7;
/// Those whose steps can be as small as these patches.
const TYPES: [PatchType; 6] = [
    PatchType::String,
    PatchType::List,
    PatchType::Set,
    PatchType::Hash,
    PatchType::SortedSet,
    PatchType::Stream,
];

struct Dice(u64);

impl Dice {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(1);
        (self.0 >> 33) as usize % limit
    }

    fn word(&mut self, limit: usize) -> Vec<u8> {
        format!("w{}", self.below(limit)).into_bytes()
    }
}

fn layout() -> Layout {
    let mut layout = Layout::new(SEED);
    assert!(layout.thresholds.set("list-max-listpack-size", 4));
    assert!(layout.thresholds.set("stream-node-max-entries", 4));
    layout
}

fn edit(object: &mut Object, dice: &mut Dice, names: usize) {
    let (layout, name) = (layout(), dice.word(names));
    let removes = dice.below(3) == 0;
    match object {
        Object::Hash(hash) if removes => drop(hash.len() > 1 && hash.remove(&name)),
        Object::Hash(hash) => {
            let at_ms = [None, Some(5), Some(9)][dice.below(3)];
            hash.put(HashField::new(&name, &dice.word(3), at_ms), &layout);
        }
        Object::Set(set) if removes => drop(set.len() > 1 && set.remove(Member::Bytes(&name))),
        Object::Set(set) => drop(set.add(Member::Bytes(&name), &layout)),
        Object::SortedSet(set) => {
            if set.len() > 1 && removes {
                set.remove(&name);
            }
            if set.is_empty() || dice.below(4) > 0 {
                let score = [0.0, -0.0, dice.below(names) as f64][dice.below(3)];
                set.set(&name, score, &layout);
            }
        }
        Object::List(list) => edit_list(list, dice, &name),
        Object::Stream(stream) => edit_stream(stream, dice, &name),
        Object::String(_) | Object::ChunkedString(_) if dice.below(200) > 0 => {
            let mut string = StringMut::of(object).unwrap();
            let len = string.view().len();
            string.write(dice.below(2 * len + 1).min(len), &name);
        }
        _ => {
            let mut bytes = object.view().as_string().unwrap().to_vec();
            bytes.truncate(dice.below(2 * bytes.len() + 1));
            let (value, token) = (bytes.clone().into(), dice.0);
            *object = match dice.below(2) {
                0 => Object::Fenced(Box::new(Fenced { value, token })),
                _ => Object::raw_string(bytes),
            };
        }
    }
}

fn edit_list(list: &mut List, dice: &mut Dice, name: &[u8]) {
    let (limit, len) = (PackLimit::of(&layout().thresholds), list.len());
    let at = dice.below(len.max(1));
    match dice.below(if len < 10 { 2 } else { 7 }) {
        0 => list.push(End::Front, name, limit),
        1 => list.push(End::Back, name, limit),
        2 | 3 => list.insert(at, Side::After, name, limit),
        4 => list.set(at, name, limit),
        5 => list.remove(at, dice.below(5).min(len - at)),
        _ => list.remove([0, len - 1][dice.below(2)], 1),
    }
}

fn edit_stream(stream: &mut Stream, dice: &mut Dice, name: &[u8]) {
    let id = |ms| StreamId { ms, seq: 0 };
    let (last, group) = (stream.last_id().ms, dice.word(3));
    let (some, now_ms) = (
        id(dice.below(last as usize + 1) as u64),
        dice.below(99) as i64,
    );
    match dice.below(200) {
        0 => drop(stream.remove_group(&group)),
        1..=9 => drop(stream.add_group(&group, Group::new(some, None))),
        10 => stream.set_last_id(stream.top_id(), Some(last), None),
        11 => drop(stream.trim(Trim {
            kept: Kept::Latest(stream.len() as u64 * 3 / 4),
            whole_nodes: false,
            limit: 0,
        })),
        12..=30 => drop(stream.delete([some, stream.top_id()][dice.below(2)])),
        31..=90 => stream.append(id(last + 1), &[(b"f", name)], &layout().thresholds),
        91..=110 => stream.producers_mut(&layout().thresholds).add_at(
            ProducerRecord::new(some, group.into(), name.into()),
            now_ms,
            crate::ClockOffset(now_ms % 3),
        ),
        111 => stream.remove_expired_records(100_000 + now_ms),
        _ => drop(stream.edit_group(&group, |group, _| {
            let name = dice.word(5);
            let consumer = group.see_consumer(&name, now_ms);
            match dice.below(40) {
                0 => drop(group.remove_consumer(&name)),
                1..=3 => group.note_active(consumer, now_ms),
                4..=6 => (group.last_id, group.entries_read) = (some, Some(last)),
                7..=12 => drop(group.remove_pending(some)),
                13..=18 => group.disown(some, last),
                deliveries => {
                    let pending = Pending {
                        consumer,
                        delivered_ms: now_ms,
                        deliveries: deliveries as u64,
                    };
                    group.set_pending(some, pending);
                }
            }
        })),
    }
}

/// A sender and a receiver with another seed.
struct Sides {
    entry: Entry,
    sender: PatchSender,
    table: Table,
    dice: Dice,
    names: usize,
    store: Arc<MemoryStore>,
}

impl Sides {
    fn new(patch_type: PatchType, seed: u64, edits: usize) -> Self {
        let entry = patch_type.empty(b"k", SEED);
        let mut sides = Self {
            sender: PatchSender::new(&entry, SEED, PATCH_BYTES).unwrap(),
            entry,
            table: Table::new(SEED + 1),
            dice: Dice(seed),
            names: edits,
            store: MemoryStore::new(2000),
        };
        sides.replace(edits);
        sides
    }

    /// Replaces the value by one that shares nothing with it.
    fn replace(&mut self, edits: usize) {
        self.entry = self.sender.patch_type.empty(b"k", SEED);
        self.edit(edits);
        while self
            .entry
            .value()
            .elements()
            .is_some_and(Elements::is_empty)
        {
            self.edit(1);
        }
    }

    fn edit(&mut self, edits: usize) {
        self.entry.edit(0, &mut |object| {
            (0..edits).for_each(|_| edit(object, &mut self.dice, self.names));
            true
        });
    }

    fn next_patch(&mut self) -> (Vec<u8>, bool) {
        let mut out = PatchWriter::new(PATCH_BYTES);
        (self.sender)
            .next_patch(&self.entry, &mut out, &mut Vec::new())
            .unwrap()
    }

    fn apply(&mut self, patch: &[u8]) -> Option<bool> {
        Some(Patch::decode(patch)?.apply(&mut self.table, b"k", SEED + 1, Stamp::default()))
    }

    /// Sends one patch, and returns its size and whether it has ended a pass.
    fn send(&mut self) -> (usize, bool) {
        let (patch, is_last) = self.next_patch();
        assert!(patch.len() <= PATCH_BYTES + EXCESS_BYTES, "{}", patch.len());
        assert_eq!(self.apply(&patch), Some(true));
        (patch.len(), is_last)
    }

    /// Sends the rest of a pass, and returns the numbers of patches and bytes.
    fn pass(&mut self) -> (usize, usize) {
        let (mut patches, mut bytes) = (0, 0);
        loop {
            let (len, is_last) = self.send();
            (patches, bytes) = (patches + 1, bytes + len);
            if is_last {
                return (patches, bytes);
            }
        }
    }

    fn spill_both(&mut self) {
        spill(&mut self.entry, &self.store.handle());
        if let Some(mut held) = self.table.remove(b"k") {
            spill(&mut held, &self.store.handle());
            self.table.insert(held);
        }
    }

    /// Replaces the receiver's value as a checkpoint would.
    fn restore(&mut self) {
        if let Some(held) = self.table.remove(b"k") {
            let value = NewValue::Object(restored(object_of(&held), SEED + 1));
            let entry = Entry::new(b"k", value, held.expires_at_ms(), Stamp::default());
            self.table.insert(entry);
        }
    }

    fn assert_arrived(&self) {
        let held = self.table.get(b"k").unwrap();
        assert_eq!(held.expires_at_ms(), self.entry.expires_at_ms());
        let value = restored(object_of(held), SEED);
        assert_eq!(pieces(&value), pieces(object_of(&self.entry)));
        assert_eq!(ValueRef::Object(value.view()), self.entry.value());
        self.table.check_invariants();
        match object_of(held) {
            Object::List(list) => list.check_invariants(),
            Object::Stream(stream) => stream.check_invariants(),
            _ => {}
        }
    }
}

fn pieces(object: &Object) -> Vec<u8> {
    let mut bytes = Vec::new();
    if let Some(value) = object.view().elements() {
        value.visit_pieces(0, value.pieces(), &mut |part| {
            crate::codec::put_bytes(&mut bytes, part);
        });
    }
    bytes
}

fn restored(object: &Object, seed: u64) -> Object {
    fn restore<T: Aggregate>(value: &T, pieces: &[u8], seed: u64) -> Object {
        let mut chunk = Vec::new();
        crate::codec::put_bytes(&mut chunk, pieces);
        let (mut parts, layout) = (Parts::chunked(&chunk), Layout::of_anything(seed));
        let value = T::restore(value.representation(), &mut parts, &layout);
        value.filter(|it| !it.is_empty()).unwrap().into_object()
    }
    match object {
        Object::List(list) => restore(list, &pieces(object), seed),
        Object::Set(set) => restore(set, &pieces(object), seed),
        Object::Hash(hash) => restore(hash, &pieces(object), seed),
        Object::SortedSet(set) => restore(set, &pieces(object), seed),
        Object::Stream(stream) => restore(stream, &pieces(object), seed),
        Object::Json(document) => restore(document, &pieces(object), seed),
        string => string.clone(),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn a_value_that_is_edited_between_patches_arrives(seed: u64, edits in 1..2500usize) {
        for patch_type in TYPES {
            let mut sides = Sides::new(patch_type, seed, edits);
            for _ in 0..3 {
                for _ in 0..sides.dice.below(150) {
                    match sides.dice.below(100) {
                        0 => sides.replace(1 + edits / 50),
                        1 => sides.replace(edits),
                        2..=5 => sides.restore(),
                        6 => sides.entry.set_expiry(Some(edits as i64), Stamp::default()),
                        7..=9 if seed.is_multiple_of(2) => sides.spill_both(),
                        10..=19 => sides.sender.read_ahead(),
                        count => sides.edit(count % 8),
                    }
                    sides.send();
                }
                sides.pass();
                sides.pass();
                sides.assert_arrived();
            }
        }
    }

    #[test]
    fn damaged_patches_leave_a_value_that_a_checkpoint_can_hold(seed: u64) {
        for patch_type in TYPES {
            let mut sides = Sides::new(patch_type, seed, 200);
            for _ in 0..60 {
                sides.edit(5);
                let (mut patch, _) = sides.next_patch();
                let at = sides.dice.below(patch.len());
                patch[at] ^= 1 << sides.dice.below(8);
                sides.apply(&patch);
                sides.restore();
                sides.table.check_invariants();
            }
        }
    }
}

#[test]
fn a_few_edits_of_a_large_value_cost_a_fraction_of_it() {
    for patch_type in TYPES {
        let mut sides = Sides::new(patch_type, 1, 30_000);
        if patch_type == PatchType::String {
            let value = NewValue::Object(Object::String(vec![7; 100_000]));
            sides.entry.replace(value, None, Stamp::default());
        }
        let whole = sides.pass();
        sides.edit(3);
        let change = sides.pass();
        sides.assert_arrived();
        let is_small = change.0 * 4 < whole.0 && change.1 * 20 < whole.1;
        assert!(is_small, "{patch_type:?}: {change:?} of {whole:?}");
    }
}

#[test]
fn a_shared_string_arrives_as_one_and_can_be_patched_again() {
    let mut sides = Sides::new(PatchType::String, 1, 1);
    for bytes in [vec![1; 90_000], vec![1; 70_000], vec![2; 80_000]] {
        let value = NewValue::String(&bytes);
        sides.entry.replace(value, None, Stamp::default());
        sides.pass();
        let held = sides.table.get(b"k").unwrap().shared_string();
        assert!(held.is_some_and(|held| *held == bytes));
    }
}

#[test]
fn a_pass_over_a_long_string_reads_only_the_chunks_that_have_changed() {
    let mut sides = Sides::new(PatchType::String, 1, 1);
    // Each string lacks chunks that the one before it has.
    for (stored, len) in [(300_000, 400_000), (0, 500_000), (0, 200_000), (0, 300_000)] {
        let mut object = Object::raw_string(vec![7; stored]);
        StringMut::of(&mut object).unwrap().write(len - 1, &[0]);
        sides
            .entry
            .replace(NewValue::Object(object), None, Stamp::default());
        sides.pass();
        sides.assert_arrived();
        for at in [len - 1, 5, len / 2, len + 9] {
            let _checkpoint = sides.table.get(b"k").cloned();
            sides.entry.edit(0, &mut |object| {
                StringMut::of(object).unwrap().write(at, b"ab");
                true
            });
            let (patches, bytes) = sides.pass();
            assert!(patches == 1 && bytes < 300, "{at}: {patches}, {bytes}");
            sides.assert_arrived();
        }
    }
}

#[test]
fn a_patch_that_follows_a_lost_one_does_not_fit() {
    for patch_type in TYPES {
        let mut sides = Sides::new(patch_type, 1, 2000);
        if patch_type == PatchType::String {
            let value = NewValue::Object(Object::String(vec![7; 5000]));
            sides.entry.replace(value, None, Stamp::default());
        }
        while sides.next_patch().0.len() < 20 {}
        let mut has_fitted = true;
        loop {
            let (patch, is_last) = sides.next_patch();
            has_fitted &= sides.apply(&patch).unwrap();
            if is_last {
                break;
            }
        }
        assert!(!has_fitted, "{patch_type:?}");
    }
}

#[test]
fn a_document_arrives_in_chunks_and_then_only_those_that_have_changed() {
    let mut sides = Sides::new(PatchType::String, 1, 1);
    let [.., document] = objects(3000);
    sides
        .entry
        .replace(NewValue::Object(document), None, Stamp::default());
    sides.sender = PatchSender::new(&sides.entry, SEED, PATCH_BYTES).unwrap();
    let long = Text::parse(format!("{:?}", [1; 4000]).as_bytes()).unwrap();
    for (path, deletes, most_bytes) in [
        ("$[0]", true, 140_000),
        ("$[9:900]", true, 5000),
        ("$[1500]", false, 12_000),
    ] {
        sides.entry.edit(0, &mut |object| {
            let path = Path::parse(path.as_bytes()).unwrap();
            let change = |it: &mut Editor<'_>| match deletes {
                true => it.delete(&path).map(drop),
                false => it.set(&path, &long, Condition::Always).map(drop),
            };
            Editor::run(
                Document::of_mut(object).unwrap(),
                &Work::for_bytes(0),
                usize::MAX,
                change,
            )
            .unwrap()
            .1
        });
        let (mut bytes, mut is_done) = (0, false);
        while !is_done {
            let (patch, is_last) = sides.next_patch();
            assert_eq!(sides.apply(&patch), Some(true));
            sides.restore();
            (bytes, is_done) = (bytes + patch.len(), is_last);
        }
        assert!(bytes < most_bytes, "{path}: {bytes}");
        sides.assert_arrived();
    }
}

#[test]
fn pages_are_read_ahead_a_spill_is_no_change_and_damage_is_an_error() {
    for object in objects(10_000) {
        let hot = Entry::new(b"k", NewValue::Object(object), None, Stamp::default());
        let (mut paged, store) = (hot.clone(), MemoryStore::new(8 << 10));
        spill(&mut paged, &store.handle());
        let next = |sender: &mut PatchSender| {
            sender.next_patch(&paged, &mut PatchWriter::new(128 << 10), &mut Vec::new())
        };
        let pass = |mut sender: PatchSender| {
            let (mut patches, mut is_done) = next(&mut sender).unwrap();
            while !is_done {
                sender.read_ahead();
                let reads = store.reads.load(Relaxed);
                let (patch, is_last) = next(&mut sender).unwrap();
                assert_eq!(store.reads.load(Relaxed), reads, "{}", hot.type_name());
                patches.extend(patch);
                is_done = is_last;
            }
            assert_eq!(store.loaded_bytes.load(Relaxed), 0, "{}", hot.type_name());
            patches.len()
        };
        let from_nothing = || PatchSender::new(&paged, SEED, PATCH_BYTES).unwrap();
        assert!(pass(from_nothing()) > 400_000);
        assert!(pass(PatchSender::with_base(&hot, SEED, PATCH_BYTES).unwrap()) < 100);
        store.pages.lock().clear();
        assert!(next(&mut from_nothing()).is_err(), "{}", hot.type_name());
    }
}
