//! Tests of values that are larger than the memory for loading them.

use std::io;
use std::sync::atomic::Ordering::Relaxed;

use bailiwick_authority::record::{ChunkCursor, streamed_hash};
use bailiwick_authority::transactions::{KeyWrite, PreparedPart, Priority, WriteSet};
use bailiwick_frame::{Protocol, RequestBuf};
use bailiwick_keyspace::{Hash, MemoryStore, Object, Paged, Stamp};

use super::*;
use crate::commands::ScriptInput;
use crate::state::tier::{CheckpointPin, MemoryFiles};
use crate::state::{EntryHead, execute_single};

/// The starts of commands that add an element. `N` stands for its number.
const ADDITIONS: [&str; 5] = ["RPUSH l", "SADD s", "HSET h N", "ZADD z N", "XADD x * a"];

/// Returns a state with 600 KB of each type, and a shadow of the list.
fn large_values() -> State {
    let mut state = State::empty();
    let head = |time_ms| EntryHead {
        level: Level::CURRENT,
        time_ms,
        seed: 0,
    };
    let _ = execute_single(
        &mut state,
        head(1),
        ScriptInput::NONE,
        Protocol::Resp2,
        |it| it.genesis(1, 7, GroupId(0)),
    );
    for number in 0..600 {
        for start in ADDITIONS {
            let line = format!(
                "{} {number:x>1000}",
                start.replace('N', &number.to_string())
            );
            let words = RequestBuf::of(line.split(' ').map(str::as_bytes));
            let _ = execute_single(
                &mut state,
                head(2),
                ScriptInput::NONE,
                Protocol::Resp2,
                |it| it.command(0, words.get(0)),
            );
        }
    }
    let list = state.keyspace.entry(0, b"l").unwrap().clone();
    state
        .keyspace
        .set_shadow(0, b"l", NewValue::Same(&list), Expiry::At(9), 0);
    state
}

fn blocks(state: &State, pin: Option<Arc<CheckpointPin>>) -> io::Result<Vec<Vec<u8>>> {
    let mut writer = FrozenState::of(state)
        .into_writer()
        .leaving_cold_values(pin);
    let mut all = Vec::new();
    let mut sink = |block: &[u8]| {
        all.push(block.to_vec());
        Ok(())
    };
    while writer.step(1, &mut sink)? {}
    Ok(all)
}

fn load(blocks: &[Vec<u8>], tier: Option<Arc<Tier>>) -> Result<State, RestoreError> {
    let mut restorer = Restorer::new().with_tier(tier);
    blocks.iter().try_for_each(|it| restorer.block(it))?;
    restorer.finish()
}

fn hashes(state: &State) -> Vec<u64> {
    let tables = state.keyspace.partition_tables(b"").iter().enumerate();
    let entries = tables
        .flat_map(|(database, table)| table.iter().map(move |it| streamed_hash(&it, database)));
    let mut all = Vec::from_iter(entries);
    all.sort_unstable();
    all
}

#[test]
fn values_spill_while_they_load_and_only_a_pinned_checkpoint_names_their_pages() {
    const LIMIT: usize = 1 << 20;
    let (original, files) = (large_values(), Arc::<MemoryFiles>::default());
    let tier = Tier::open(files.clone(), true, Arc::default()).unwrap();
    tier.limit_loading(LIMIT as u64);
    let paged = load(&blocks(&original, None).unwrap(), Some(tier.clone())).unwrap();
    assert!(paged.memory_bytes() <= LIMIT && tier.usage().pages > 0);

    let pin = tier.pin(false);
    let own = blocks(&paged, Some(pin.clone())).unwrap();
    assert!(own.concat().len() < 3 * LIMIT / 2);
    assert_eq!(load(&own, None).err(), Some(RestoreError::NoValues));
    drop(paged);
    tier.sweep(|| true).unwrap();

    // Loading needs no page, and a copy for another node needs all.
    let stored = std::mem::take(&mut *files.0.lock());
    tier.limit_loading(u64::MAX);
    let loaded = load(&own, Some(tier)).unwrap();
    assert!(blocks(&loaded, None).is_err());
    *files.0.lock() = stored;
    let copy = load(&blocks(&loaded, None).unwrap(), None).unwrap();
    assert_eq!(hashes(&copy), hashes(&original));
    loaded.check_invariants();
}

#[test]
fn chunks_are_short_read_each_page_once_and_do_not_depend_on_pages() {
    let chunks = |hash: &Hash| {
        let entry = Entry::new(
            b"",
            NewValue::Object(Object::Hash(hash.clone())),
            None,
            Stamp::default(),
        );
        let (mut cursor, mut chunk, mut out) = (ChunkCursor::default(), Vec::new(), Vec::new());
        while cursor.put_next(&entry, &mut chunk, &mut out).unwrap() {
            assert!(chunk.len() < 2 << 20);
        }
        out
    };
    for (fields, bytes) in [(5000_u32, 20), (400, 20_000)] {
        let (mut hash, store) = (Hash::default(), MemoryStore::new(usize::MAX));
        for number in 0..fields {
            hash.set(&number.to_le_bytes(), &vec![1; bytes], &Layout::new(7));
        }
        let expected = chunks(&hash);
        hash.spill_all(&store.handle()).unwrap();
        assert!(chunks(&hash) == expected);
        assert_eq!(store.reads.load(Relaxed), hash.page_usage().pages);
        assert!(store.peak_loaded_bytes.load(Relaxed) < 4 << 20);
    }
}

#[test]
fn a_paged_value_of_a_prepared_attempt_is_streamed_like_a_key() {
    let (mut state, store, id) = (
        large_values(),
        MemoryStore::new(usize::MAX),
        TransactionId::default(),
    );
    let mut list = state
        .keyspace
        .take(0, b"l")
        .unwrap()
        .resident_object()
        .unwrap()
        .clone();
    list.paged_mut()
        .unwrap()
        .spill_all(&store.handle())
        .unwrap();
    let entry = Some(Entry::new(
        b"l",
        NewValue::Object(list),
        Some(9),
        Stamp::default(),
    ));
    let write = KeyWrite {
        database: 0,
        key: b"l"[..].into(),
        entry,
    };
    let part = PreparedPart {
        priority: Priority::default(),
        decider: GroupId(1),
        since_ms: 1,
        due_ms: 2,
        keys: vec![write.key.clone().into()],
        is_whole_group: false,
        is_disowned: false,
        writes: WriteSet {
            writes: vec![write],
            ..WriteSet::default()
        },
        memory_bytes: 0,
    };
    state.authority.transactions.lock(id, part);
    let loaded = load(&blocks(&state, None).unwrap(), None).unwrap();
    assert!(loaded.authority.transactions.encode() == state.authority.transactions.encode());
    assert_eq!(hashes(&loaded), hashes(&state));
    store.pages.lock().clear();
    assert!(blocks(&state, None).is_err());
}
