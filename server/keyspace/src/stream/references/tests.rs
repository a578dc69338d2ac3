//! Tests that the marks of nodes and the index by time save work, and change no result.

use proptest::prelude::*;

use super::*;
use crate::stream::{Group, Pending};
use crate::{MemoryStore, PageNeeds, Paged, PagedTree, Thresholds};

fn id(ms: u64) -> StreamId {
    StreamId { ms, seq: 0 }
}

fn deliver(stream: &mut Stream, name: &[u8], ms: u64, delivered_ms: i64) {
    stream.edit_group(name, |group, _| {
        let pending = Pending {
            consumer: group.see_consumer(b"c", 0),
            delivered_ms,
            deliveries: 1,
        };
        group.set_pending(id(ms), pending);
    });
}

fn acknowledge(stream: &mut Stream, name: &[u8], ms: u64) {
    stream.edit_group(name, |group, _| group.remove_pending(id(ms)));
}

fn idle(stream: &mut Stream, latest_ms: i64, count: usize) -> Vec<u64> {
    let found = stream.edit_group(b"g", |group, entries| group.idle(entries, latest_ms, count));
    found.iter().flatten().map(|(id, _)| id.ms).collect()
}

/// Entries 1 to `len`, each pending in the group `g`, the later ones for longer.
fn backlog(len: u64, value: &[u8]) -> Stream {
    let mut stream = Stream::default();
    stream.add_group(b"g", Group::new(id(len), None));
    for ms in 1..=len {
        stream.append(id(ms), &[(b"f", value)], &Thresholds::default());
        deliver(&mut stream, b"g", ms, (len - ms) as i64);
    }
    stream
}

fn exactly(kept: Kept) -> Trim {
    Trim {
        kept,
        whole_nodes: false,
        limit: 0,
    }
}

#[test]
fn a_trim_reads_a_backlog_of_pending_entries_only_once() {
    let mut stream = backlog(5000, b"v");
    let trim =
        |stream: &mut Stream| stream.trim_with(exactly(Kept::Latest(10)), References::Acknowledged);
    assert_eq!(trim(&mut stream).nodes_read, 50);
    assert_eq!(trim(&mut stream).nodes_read, 1);
    acknowledge(&mut stream, b"g", 1);
    acknowledge(&mut stream, b"g", 2500);
    let trimmed = trim(&mut stream);
    assert_eq!((trimmed.count, trimmed.nodes_read), (2, 3));
    assert_eq!(trimmed.holes, [id(2500)]);
}

#[test]
fn a_deleted_entry_leaves_the_index_until_its_id_can_return() {
    let mut stream = backlog(300, b"v");
    assert_eq!(idle(&mut stream, 1, 9), [300, 299]);
    stream.trim(exactly(Kept::Latest(0)));
    assert!(idle(&mut stream, i64::MAX, 1).is_empty());
    assert_eq!(stream.group(b"g").map(Group::indexed_len), Some(0));
    stream.set_last_id(id(5), None, None);
    assert!(idle(&mut stream, i64::MAX, 1).is_empty());
    stream.append(id(7), &[(b"f", b"v")], &Thresholds::default());
    assert_eq!(idle(&mut stream, i64::MAX, 9), [7]);
    stream.check_invariants();
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]
    #[test]
    fn marks_index_and_pages_change_no_result(
        steps in prop::collection::vec((0..14u8, 1..60u64, 0..12u64), 0..60),
    ) {
        // Long values make nodes of a few entries.
        let mut stream = backlog(60, &[b'v'; 900]);
        let store = MemoryStore::new(9000).handle();
        for (step, ms, other) in steps {
            let name: &[u8] = if other % 3 == 0 { b"h" } else { b"g" };
            match step {
                0..=2 => acknowledge(&mut stream, name, ms),
                3 => deliver(&mut stream, name, ms, other as i64),
                4 => drop(stream.add_group(name, Group::new(id(ms + 20), None))),
                5 if other < 2 => drop(stream.remove_group(name)),
                5 if other < 4 => drop(stream.edit_group(name, |it, _| it.remove_consumer(b"c"))),
                5 => drop(stream.delete(id(ms))),
                6 => {
                    let pending = stream.group(b"g").into_iter();
                    let mut all: Vec<_> = pending
                        .flat_map(|group| group.pending_from(StreamId::MIN))
                        .filter(|(id, it)| it.delivered_ms <= ms as i64 && stream.has(*id))
                        .map(|(id, it)| (it.delivered_ms, id.ms))
                        .collect();
                    all.sort_unstable();
                    let all: Vec<_> = all.iter().map(|it| it.1).take(other as usize).collect();
                    prop_assert_eq!(idle(&mut stream, ms as i64, other as usize), all);
                }
                7 => stream.spill_all(&store).unwrap(),
                8 => (1..ms / 2).for_each(|ms| acknowledge(&mut stream, name, ms)),
                _ => {
                    let kept = if step % 2 == 0 { Kept::Latest(ms) } else { Kept::From(id(ms)) };
                    let trim = Trim { limit: other / 2 * 3, ..exactly(kept) };
                    let mut unmarked = stream.clone();
                    unmarked.body.log.unhold_all();
                    unmarked.body.log.links.recall(&mut PageNeeds::reading(usize::MAX));
                    let [ours, theirs] = [&mut stream, &mut unmarked]
                        .map(|stream| stream.trim_with(trim, References::Acknowledged));
                    prop_assert_eq!((ours.count, ours.holes), (theirs.count, theirs.holes));
                    prop_assert_eq!(&stream, &unmarked);
                }
            }
            stream.check_invariants();
        }
    }
}
