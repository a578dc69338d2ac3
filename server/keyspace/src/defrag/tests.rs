use super::*;
use crate::list::{List, PackLimit};
use crate::samples::objects;
use crate::{Expiry, Keyspace, NewValue, Object, Thresholds, rdb};

/// Wants every block moved, and adds up their sizes.
#[derive(Default)]
struct Everything {
    moved_bytes: usize,
}

impl Placement for Everything {
    fn is_misplaced(&mut self, _: usize, _: usize) -> bool {
        true
    }

    fn moved(&mut self, from: usize, to: usize, bytes: usize) {
        assert_ne!(from, to);
        self.moved_bytes += bytes;
    }
}

fn keyspace_of(values: impl IntoIterator<Item = Object>) -> Keyspace {
    let mut keyspace = Keyspace::new(2, 7);
    for (number, object) in values.into_iter().enumerate() {
        let key = format!("key{number}");
        let value = NewValue::Object(object);
        keyspace.set(number % 2, key.as_bytes(), value, Expiry::None, 9);
    }
    keyspace
}

fn content(keyspace: &Keyspace) -> Vec<String> {
    let entries = (0..2).flat_map(|database| keyspace.iter(database));
    let describe = |entry: &crate::Entry| {
        let head = (entry.key(), entry.stamp(), entry.expires_at_ms());
        format!(
            "{head:?} {} {:?}",
            entry.value().encoding(),
            rdb::dump(entry)
        )
    };
    entries.map(|it| describe(&it)).collect()
}

/// Returns the bytes moved by a whole walk, and the most of one step.
fn walk(keyspace: &mut Keyspace) -> (usize, usize) {
    let (mut cursor, mut all, mut most) = (DefragCursor::default(), 0, 0);
    loop {
        let mut placement = Everything::default();
        let step = keyspace.defragment(&mut cursor, &mut placement);
        all += placement.moved_bytes;
        most = most.max(placement.moved_bytes);
        if step != DefragStep::More {
            assert_eq!(step, DefragStep::Done);
            return (all, most);
        }
    }
}

#[test]
fn a_large_value_moves_in_short_steps_and_stays_the_same() {
    for object in objects(40_000) {
        let mut keyspace = keyspace_of([object]);
        let before = content(&keyspace);
        let (all, most) = walk(&mut keyspace);
        let used = keyspace.memory_bytes();
        assert!(all > used * 9 / 10, "{all} of {used}");
        assert!(most < 600 << 10, "{most} at once");
        assert!(content(&keyspace) == before);
        keyspace.check_invariants();
    }
}

#[test]
fn pieces_that_are_shared_count_as_work() {
    let packs = std::iter::repeat_n(&b"\x00\x01"[..], 2 * STEP_WORK);
    let list = List::from_packs(true, packs, PackLimit::of(&Thresholds::DEFAULT)).unwrap();
    let mut keyspace = keyspace_of([Object::List(list.clone()), Object::List(list)]);
    let step = keyspace.defragment(&mut DefragCursor::default(), &mut Everything::default());
    assert_eq!(step, DefragStep::More);
}

#[test]
fn small_values_move_with_their_keys() {
    let mut keyspace = keyspace_of((0..300).flat_map(|_| objects(40)));
    for number in 0..2000 {
        let (key, value) = (format!("string{number}"), NewValue::String(&[b'v'; 300]));
        keyspace.set(0, key.as_bytes(), value, Expiry::At(number), 3);
    }
    let (before, used) = (content(&keyspace), keyspace.memory_bytes());
    let (all, _) = walk(&mut keyspace);
    assert!(all > used * 9 / 10, "{all} of {used}");
    assert!(content(&keyspace) == before);
    assert_eq!(keyspace.memory_bytes(), used);
    keyspace.check_invariants();
}

#[test]
fn a_walk_waits_for_a_checkpoint_and_copies_nothing_that_is_shared() {
    let mut keyspace = keyspace_of(objects(2000).into_iter().take(1));
    let frozen = keyspace.freeze();
    let (mut cursor, mut placement) = (DefragCursor::default(), Everything::default());
    let step = keyspace.defragment(&mut cursor, &mut placement);
    assert_eq!((step, placement.moved_bytes), (DefragStep::Shared, 0));
    // The segment is the table's own from now on, but its first entry is not.
    keyspace.set(0, b"other", NewValue::Int(1), Expiry::None, 0);
    assert!(walk(&mut keyspace).0 < 1000);
    drop(frozen);
    assert!(walk(&mut keyspace).0 > 80_000);
}
