//! Tests that compare streams with a simple model, and encode them as pieces.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bailiwick_tree::{MemoryStore, PageName, Run, catch_damage};
use proptest::prelude::*;

use super::node::StreamNode;
use super::*;
use crate::codec::Reader;
use crate::patch::{DiffProgress, PatchStep, PatchWriter, Patchable};
use crate::{Layout, Loader, Paged, Parts, Restore};

type Fields = Vec<(Vec<u8>, Vec<u8>)>;
type Model = BTreeMap<StreamId, Fields>;

fn id(ms: u64, seq: u64) -> StreamId {
    StreamId { ms, seq }
}

fn copy(entry: StreamEntry<'_>) -> (StreamId, Fields) {
    let pairs = entry.pairs();
    let pairs = pairs.map(|(name, value)| (name.to_vec(), value.to_vec()));
    (entry.id, pairs.collect())
}

fn pieces(stream: &Stream, step: usize) -> Vec<Vec<u8>> {
    let mut pieces = Vec::new();
    for from in (0..stream.piece_count()).step_by(step) {
        stream.visit_pieces(from, step, &mut |piece| pieces.push(piece.to_vec()));
    }
    pieces
}

fn restored(pieces: &[Vec<u8>]) -> Option<Stream> {
    let mut bytes = Vec::new();
    for piece in pieces {
        bytes::put_string(&mut bytes, piece);
    }
    let mut parts = Parts::new(&bytes);
    let stream = Stream::restore(REPRESENTATION, &mut parts, &Layout::new(7))?;
    parts.is_done().then_some(stream)
}

fn append(stream: &mut Stream, at: StreamId, pairs: &[(&[u8], &[u8])]) {
    stream.append(at, pairs, &Thresholds::DEFAULT);
}

/// Returns a stream with groups, gaps and several nodes.
fn rich() -> Stream {
    let mut stream = Stream::default();
    for number in 0..1000u64 {
        let value = vec![b'v'; (number % 90) as usize];
        append(
            &mut stream,
            id(number / 3, number % 3 + 1),
            &[(b"name", &value)],
        );
    }
    for number in 100..180 {
        assert!(stream.delete(id(number, 2)));
    }
    let mut group = Group::new(id(5, 0), Some(7));
    for name in [&b"b"[..], b"a", b"c"] {
        assert!(group.add_consumer(name, 40));
    }
    for number in 0..600u64 {
        let consumer = group
            .slot([&b"a"[..], b"c"][(number % 2) as usize])
            .unwrap();
        group.note_active(consumer, 50);
        group.set_pending(
            id(number, 1),
            Pending {
                consumer,
                delivered_ms: -3,
                deliveries: number,
            },
        );
    }
    assert_eq!(group.remove_consumer(b"b"), Some(0));
    assert!(stream.add_group(b"g", group) && !stream.add_group(b"g", Group::new(id(0, 0), None)));
    assert!(stream.add_group(b"empty", Group::new(StreamId::MAX, None)));
    stream
}

#[test]
fn a_stream_is_restored_from_its_pieces_in_any_steps() {
    let stream = rich();
    stream.check_invariants();
    for step in [1, 2, 16, 10_000] {
        let again = restored(&pieces(&stream, step)).expect("a stream");
        again.check_invariants();
        assert_eq!(again, stream);
        assert_eq!(again.group(b"g").map(Group::pending_len), Some(600));
    }
    assert_eq!(
        restored(&pieces(&Stream::default(), 1)),
        Some(Stream::default())
    );
}

/// Loads a stream while it spills, and restores that from its frame and its runs.
fn paged(stream: &Stream, store: &Arc<MemoryStore>) -> Stream {
    let layout = Layout::new(7);
    let mut loader = StreamLoader::new(REPRESENTATION, &layout).unwrap();
    for piece in pieces(stream, 1) {
        let mut chunk = Vec::new();
        bytes::put_string(&mut chunk, &piece);
        loader.add(&mut Parts::new(&chunk)).unwrap();
        loader.spill(&store.handle()).unwrap();
    }
    let (loaded, mut frame) = (loader.finish().unwrap(), Vec::new());
    store.reads.store(0, Relaxed);
    loaded.visit_frame(&mut |part| bytes::put_string(&mut frame, part));
    let mut again = Stream::from_frame(&mut Parts::new(&frame), &layout).unwrap();
    let mut trees = runs(&loaded, store).into_iter();
    again.trees_mut(&mut |tree| {
        for run in trees.next().unwrap() {
            tree.push_run(&run, &store.handle()).unwrap();
        }
    });
    assert_eq!(store.reads.load(Relaxed), 0);
    assert_eq!(again.page_usage().pages, store.pages.lock().len());
    again
}

fn runs(stream: &Stream, store: &MemoryStore) -> Vec<Vec<Run>> {
    let mut trees = Vec::new();
    stream.trees(&mut |tree| {
        let mut done = 0;
        trees.push(Vec::from_iter(std::iter::from_fn(|| {
            tree.next_run(&mut done, store).unwrap()
        })));
    });
    trees
}

#[test]
fn groups_and_producers_have_pages_that_another_replica_reproduces() {
    let (mut hot, mut group, store) = (rich(), Group::new(id(0, 0), None), MemoryStore::new(9000));
    for number in (0..3000u64).rev() {
        let name = number.min(200).to_string().into_bytes();
        hot.add_group(&name, Group::new(id(number, 0), None));
        let pending = Pending {
            consumer: group.see_consumer(&name, 0),
            delivered_ms: 5,
            deliveries: 1,
        };
        group.set_pending(id(number, 0), pending);
        let record = ProducerRecord::new(id(number, 0), name.into(), number.to_be_bytes().into());
        hot.producers_mut(&Thresholds::DEFAULT).insert(record);
    }
    hot.add_group(b"5g", group);
    let cold = paged(&hot, &store);
    assert!(cold.heap_bytes() < hot.heap_bytes() / 4);
    assert_eq!(cold, hot);

    let mut trees = runs(&cold, &store).into_iter();
    hot.trees(&mut |tree| {
        let mut from_front = 1;
        for run in trees.next().unwrap() {
            let Run::Cold(record) = run else { continue };
            let name = PageName {
                key: Vec::new(),
                tree: 0,
                from_front,
                from_back: 0,
                record,
            };
            assert!(tree.copy_page(&name).is_some(), "{name:?}");
            from_front += name.record.items;
        }
    });

    let mut changed = cold.clone();
    changed.edit_group(b"5g", |group, _| group.remove_consumer(b"200"));
    changed.remove_expired_records(i64::MAX);
    assert!(changed.remove_group(b"77"));
    patches_between(&cold, &changed);
    patches_between(&changed, &cold);

    let group = cold.group(b"5g").unwrap();
    let all = Vec::from_iter(group.pending_from(StreamId::MIN));
    store.pages.lock().clear();
    assert!(catch_damage(|| group.pending(id(1500, 0))).is_err());
    assert!(catch_damage(|| all.iter().all(|it| group.owner(it.1).is_some())).is_err());
}

#[test]
fn a_stream_spills_while_it_is_loaded_and_is_restored_from_its_frame() {
    let (stream, store) = (rich(), MemoryStore::new(1));
    let again = paged(&stream, &store);
    again
        .entries()
        .visit(EntryRange::ALL, |entry| again.has(entry.id));
    assert!((1..5000).contains(&store.peak_loaded_bytes.load(Relaxed)));
    assert_eq!(again, stream);
    patches_between(&Stream::default(), &again);
    patches_between(&again, &deep());
}

#[test]
fn pieces_that_nobody_wrote_make_no_stream() {
    let pieces = pieces(&rich(), 1);
    for at in 0..pieces.len() {
        let mut fewer = pieces.clone();
        fewer.remove(at);
        assert_eq!(restored(&fewer), None, "without piece {at}");
        let mut longer = pieces.clone();
        longer[at].push(0);
        assert_eq!(restored(&longer), None, "piece {at} with a byte more");
    }
    let mut swapped = pieces.clone();
    swapped.swap(1, 2);
    assert_eq!(restored(&swapped), None);
}

#[test]
fn a_consumer_that_goes_takes_what_it_had_along() {
    let mut stream = rich();
    let gone = stream.edit_group(b"g", |group, _| group.remove_consumer(b"a"));
    assert_eq!(gone, Some(Some(300)));
    stream.check_invariants();
    let group = stream.group(b"g").unwrap();
    assert_eq!((group.pending_len(), group.consumer_count()), (300, 1));
    assert!(stream.remove_group(b"g") && !stream.remove_group(b"g"));
    stream.check_invariants();
}

#[test]
fn an_entry_changes_hands() {
    let mut stream = rich();
    stream.edit_group(b"g", |group, _| {
        let owner = group.slot(b"c").unwrap();
        let held = group.pending(id(0, 1)).unwrap();
        assert_ne!(held.consumer, owner);
        group.set_pending(
            id(0, 1),
            Pending {
                consumer: owner,
                ..held
            },
        );
        assert_eq!(group.consumer(owner).pending_len(), 301);
        assert!(group.remove_pending(id(0, 1)) && !group.remove_pending(id(0, 1)));
        assert_eq!(group.consumer(owner).pending_len(), 300);
    });
    stream.check_invariants();
}

#[test]
fn going_back_behind_deleted_entries_leaves_a_stream_that_can_be_restored() {
    let mut stream = Stream::default();
    for ms in [10, 20] {
        append(&mut stream, id(ms, 0), &[(b"a", b"1")]);
    }
    assert!(stream.delete(id(20, 0)));
    stream.set_last_id(id(20, 0), None, Some(id(1, 0)));
    stream.set_last_id(id(10, 0), None, None);
    assert_eq!(restored(&pieces(&stream, 1)).as_ref(), Some(&stream));
    append(&mut stream, id(11, 0), &[(b"a", b"2")]);
    stream.check_invariants();
    // A node without entries.
    append(&mut stream, id(30, 0), &[(b"a", b"3")]);
    assert!(stream.delete(id(30, 0)));
    let from = Kept::From(id(12, 0));
    let trim = Trim {
        kept: from,
        whole_nodes: false,
        limit: 0,
    };
    assert_eq!(stream.trim(trim), 2);
    stream.set_last_id(id(30, 0), None, Some(id(1, 0)));
    stream.set_last_id(id(3, 0), None, None);
    append(&mut stream, id(4, 0), &[(b"a", b"4")]);
    stream.check_invariants();
    assert!(stream.has(id(4, 0)));
    assert_eq!(restored(&pieces(&stream, 1)), Some(stream));
}

#[test]
fn whole_nodes_are_removed_where_redis_would() {
    let mut stream = Stream::default();
    for number in 1..=1000 {
        append(&mut stream, id(number, 0), &[(b"a", b"1")]);
    }
    let trim = |kept, limit| Trim {
        kept,
        whole_nodes: true,
        limit,
    };
    assert_eq!(stream.node_count(), 10);
    assert_eq!(stream.trim(trim(Kept::Latest(950), 0)), 0);
    assert_eq!(stream.trim(trim(Kept::Latest(850), 0)), 100);
    assert_eq!(stream.trim(trim(Kept::Latest(0), 250)), 200);
    assert_eq!(stream.trim(trim(Kept::From(id(450, 0)), 0)), 100);
    assert_eq!((stream.len(), stream.first_id()), (600, id(401, 0)));
    stream.check_invariants();
}

/// Returns a stream of 700 nodes with two, one or no entries.
fn deep() -> Stream {
    let mut stream = Stream::default();
    for ms in 1..=700 {
        let mut node = StreamNode::new(id(ms, 0), &[(b"a", b"1")]);
        node.append(id(ms, 1), &[(b"a", b"1")]);
        node.remove_front(|at| at.seq < ms % 4);
        stream.body.log.push(node);
    }
    stream.set_last_id(id(700, 1), None, None);
    stream
}

#[test]
fn a_trim_leaves_the_same_empty_nodes_with_and_without_pages() {
    let (hot, mut cold) = (deep(), deep());
    cold.spill_all(&MemoryStore::new(100).handle()).unwrap();
    for at in (0..4).chain(300..306) {
        for kept in [Kept::Latest(at), Kept::From(id(at, at % 3))] {
            for limit in [0, 99, 100, 101] {
                let trim = Trim {
                    kept,
                    whole_nodes: false,
                    limit,
                };
                let [ours, theirs] = [hot.clone(), cold.clone()]
                    .map(|mut it| (it.trim_with(trim, References::Delete).count, it));
                assert_eq!(ours, theirs, "{trim:?}");
            }
        }
    }
}

#[test]
fn a_long_trim_ends_where_one_node_after_another_would() {
    let whole = deep();
    let numbers = (0..6).chain(300..306).chain(522..527).chain(698..702);
    for kept in numbers.flat_map(|at| [Kept::Latest(at), Kept::From(id(at, at % 3))]) {
        for limit in [0, 1, 99, 100, 101, 525, u64::MAX] {
            let (mut nodes, mut removed) = (700, 0);
            for node in (0..700).map(|at| whole.body.log.node(at)) {
                let (len, live) = (whole.len() as u64 - removed, u64::from(node.live));
                let stays = match kept {
                    Kept::Latest(kept) => len <= kept || len - live < kept,
                    Kept::From(first) => node.last >= first,
                };
                if stays || limit > 0 && removed + live > limit {
                    break;
                }
                (nodes, removed) = (nodes - 1, removed + live);
            }
            let mut stream = whole.clone();
            let trim = Trim {
                kept,
                whole_nodes: true,
                limit,
            };
            assert_eq!(stream.trim(trim), removed, "{trim:?}");
            assert_eq!(stream.body.log.node_count(), nodes, "{trim:?}");
            stream.check_invariants();
        }
    }
    assert_eq!(whole, deep());
}

#[test]
fn entries_within_a_size_are_counted_across_empty_nodes() {
    let log = deep().body.log;
    let each = log.entry_bytes() / log.len();
    for bytes in 0..log.entry_bytes() + 20 {
        assert_eq!(log.latest_within(bytes), log.len().min(bytes / each));
    }
}

#[test]
fn a_huge_node_and_a_group_stay_shared_while_they_do_not_change() {
    let mut old = Stream::default();
    append(&mut old, id(1, 0), &[(&[b'n'; 9000], b"v")]);
    old.add_group(b"g", Group::new(id(0, 0), None));
    let mut new = old.clone();
    append(&mut new, id(2, 0), &[(b"a", b"1")]);
    new.trim(Trim {
        kept: Kept::From(id(1, 0)),
        whole_nodes: false,
        limit: 0,
    });
    new.set_last_id(id(9, 0), None, None);
    new.set_last_id(id(2, 0), None, None);
    assert!(std::ptr::eq(old.body.log.node(0), new.body.log.node(0)));
    assert!(std::ptr::eq(
        old.group(b"g").unwrap(),
        new.group(b"g").unwrap()
    ));
}

/// Applies the steps from `old` to `new` to a clone, and returns the number of small patches.
fn patches_between(old: &Stream, new: &Stream) -> usize {
    let (mut copy, mut progress) = (old.clone(), DiffProgress::default());
    let (mut patches, mut is_done) = (0, false);
    while !is_done {
        let mut out = PatchWriter::new(100);
        is_done = new.diff(old, &mut progress, &mut out);
        let steps = out.take_steps();
        let mut reader = Reader::new(&steps);
        while let Some(step) = PatchStep::take(&mut reader) {
            assert!(copy.apply(step), "{step:?}");
        }
        patches += 1;
    }
    copy.check_invariants();
    assert_eq!(&copy, new);
    patches
}

#[test]
fn a_difference_passes_shared_nodes_groups_and_consumers() {
    let (mut old, mut group) = (deep(), Group::new(id(0, 0), None));
    for number in 0..1500u64 {
        let name = number.to_string().into_bytes();
        old.add_group(&name, Group::new(id(0, 0), None));
        let pending = Pending {
            consumer: group.see_consumer(&name, 0),
            delivered_ms: 0,
            deliveries: 1,
        };
        group.set_pending(id(number, 0), pending);
    }
    old.add_group(b"5g", group);
    let mut new = old.clone();
    assert!(new.delete(id(400, 0)) && new.remove_group(b"700"));
    new.edit_group(b"5g", |group, _| {
        group.remove_consumer(b"800");
        group.see_consumer(b"in its slot", 1);
        group.see_consumer(b"800", 2);
        group.remove_consumer(b"90");
    });
    assert!(patches_between(&Stream::default(), &old) > 1000);
    assert!(patches_between(&old, &new) < 25);
    assert!(patches_between(&new, &old) < 25);
}

#[derive(Clone, Debug)]
enum Step {
    Append(u64, u64, usize),
    Delete(u64),
    Trim(u64, bool, bool, u64),
    Share,
    Spill,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        8 => (0..3u64, 0..5u64, 0..400usize).prop_map(|(ms, seq, len)| Step::Append(ms, seq, len)),
        4 => (0..600u64).prop_map(Step::Delete),
        1 => (0..600u64, any::<bool>(), any::<bool>(), 0..300u64)
            .prop_map(|(at, latest, whole, limit)| Step::Trim(at, latest, whole, limit)),
        1 => Just(Step::Share),
        1 => Just(Step::Spill),
    ]
}

/// Checks the result of a trim against the model.
fn check_trim(stream: &mut Stream, model: &mut Model, trim: Trim) {
    let removed = stream.trim(trim);
    let wanted = match trim.kept {
        Kept::Latest(kept) => model.len().saturating_sub(kept as usize),
        Kept::From(id) => model.range(..id).count(),
    };
    if !trim.whole_nodes && trim.limit == 0 {
        assert_eq!(removed as usize, wanted);
    }
    assert!(removed as usize <= wanted);
    for _ in 0..removed {
        model.pop_first();
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(80))]
    #[test]
    fn a_stream_is_a_map_and_its_clones_stay_as_they_were(
        steps in prop::collection::vec(step(), 0..400),
        start in 0..300u64,
        end in 0..300u64,
    ) {
        let (mut stream, mut model) = (Stream::default(), Model::new());
        let mut shared: Option<(Stream, Model)> = None;
        let store = MemoryStore::new(9000).handle();
        for step in steps {
            match step {
                Step::Append(ms, seq, len) => {
                    let last = stream.last_id();
                    let at = id(last.ms + ms, if ms == 0 { last.seq + seq + 1 } else { seq });
                    let value = vec![b'x'; len];
                    let name = [&b"one"[..], b"two", b"3"][len % 3];
                    let pairs = [(name, &value[..]), (b"number", b"17")];
                    let pairs = &pairs[..1 + usize::from(len % 7 > 0)];
                    stream.append(at, pairs, &Thresholds::DEFAULT);
                    let owned = pairs.iter().map(|(name, value)| (name.to_vec(), value.to_vec()));
                    model.insert(at, owned.collect());
                }
                Step::Delete(at) => {
                    let near = model.keys().nth(at as usize).copied();
                    let at = near.unwrap_or(id(at, 1));
                    prop_assert_eq!(stream.delete(at), model.remove(&at).is_some());
                }
                Step::Trim(at, latest, whole_nodes, limit) => {
                    let kept = if latest { Kept::Latest(at) } else { Kept::From(id(at / 2, 1)) };
                    let limit = if whole_nodes { limit } else { 0 };
                    check_trim(&mut stream, &mut model, Trim { kept, whole_nodes, limit });
                }
                Step::Share => shared = Some((stream.clone(), model.clone())),
                Step::Spill => stream.spill_all(&store).unwrap(),
            }
        }
        for (stream, model) in shared.into_iter().chain([(stream, model)]) {
            stream.check_invariants();
            prop_assert_eq!(stream.len(), model.len());
            let all = |start, end| {
                let inside = model.iter().filter(move |(id, _)| (start..=end).contains(*id));
                inside.map(|(&id, fields)| (id, fields.clone())).collect::<Vec<_>>()
            };
            for (start, end) in [
                (StreamId::MIN, StreamId::MAX),
                (id(start, 2), id(end, 1)),
                (id(end, 0), id(start, 3)),
            ] {
                let forwards: Vec<_> = stream.range(start, end).map(copy).collect();
                prop_assert_eq!(&forwards, &all(start, end));
                for is_reversed in [false, true] {
                    let mut visited = Vec::new();
                    stream.entries().visit(EntryRange { start, end, is_reversed }, |entry| {
                        visited.insert(if is_reversed { 0 } else { visited.len() }, copy(entry));
                        true
                    });
                    prop_assert_eq!(&visited, &forwards);
                }
            }
            let ends = (stream.first_id(), stream.top_id());
            let edge = |id: Option<&StreamId>| id.copied().unwrap_or_default();
            prop_assert_eq!(ends, (edge(model.keys().next()), edge(model.keys().last())));
            prop_assert_eq!(restored(&pieces(&stream, 16)), Some(stream));
        }
    }
}
