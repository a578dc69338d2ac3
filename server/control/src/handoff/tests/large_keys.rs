//! Copies large keys of every type between two states, while clients write to them.

use std::sync::Arc;

use bailiwick_cluster::routing::internal_request::Failure;
use bailiwick_keyspace::{AccessPolicy, Entry};
use bailiwick_replication::{GroupId, Level};
use bailiwick_state_machine::state::tier::{MemoryFiles, Tier};
use bailiwick_state_machine::state::{MovedKey, Restorer, State};

use super::chance::Chance;
use super::world::{apply, apply_at, begun, content};
use crate::handoff::copy::{CopyPiece, Copying};

const CHUNK_BYTES: usize = 2000;
/// A pack, a node or a whole key may begin just before a chunk is full.
const CHUNK_MAX_BYTES: usize = 12_000;
/// With the second size, the values are too small for pages.
const PAGE_BYTES: [usize; 2] = [8192, 1 << 20];
const KEYS: [&str; 6] = ["ah", "as", "az", "al", "ax", "at"];

/// A source, and two replicas of the destination.
struct Move {
    source: State,
    replicas: [State; 2],
    copying: Copying,
    chunks: usize,
    chance: Chance,
}

fn words(line: &str) -> Vec<Vec<u8>> {
    line.split(' ').map(|it| it.as_bytes().to_vec()).collect()
}

/// Returns a command that adds or changes an element of the key with this number.
fn addition(key: usize, number: usize) -> String {
    match key {
        0 => format!("HSET ah field{number} value{number}"),
        1 => format!("SADD as member{number}"),
        2 => format!("ZADD az {} member{number}", number % 97),
        3 => format!("RPUSH al element-of-a-list-{number}"),
        4 => format!("XADD ax * field value{number}"),
        _ => format!("SETRANGE at {} text", number * 30),
    }
}

impl Move {
    fn new(seed: u64, elements: usize) -> Self {
        let mut source = begun(GroupId(0));
        let mut lines = vec!["_DELEGATE a 0".to_owned()];
        lines.extend((0..6 * elements).map(|number| addition(number % 6, number / 6)));
        lines.push("XGROUP CREATE ax g 0".to_owned());
        for line in lines {
            apply(&mut source, &words(&line)).unwrap();
        }
        // Its reply is an array, which is no answer of an internal command.
        let _ = apply(&mut source, &words("XREADGROUP GROUP g c STREAMS ax >"));
        let replicas = [(); 2].map(|()| {
            let mut state = begun(GroupId(1));
            apply(&mut state, &words("_ARRIVE a 2 0 1")).unwrap();
            state
        });
        let mut copying = Copying::new(b"a", &source, CHUNK_BYTES);
        copying.set_receiver_level(Level::CURRENT);
        Self {
            copying,
            source,
            replicas,
            chunks: 0,
            chance: Chance::new(seed),
        }
    }

    fn set_receiver_level(&mut self, level: Level) {
        self.copying.set_receiver_level(level);
        self.replicas.iter_mut().for_each(|it| it.level = level);
    }

    /// Moves the values of the source and of one replica to disk, whole or in pages.
    fn spill(&mut self, page_bytes: usize) {
        for state in [&mut self.source, &mut self.replicas[0]] {
            let open = || Tier::open(Arc::<MemoryFiles>::default(), true, Arc::default()).unwrap();
            let tier = state.tier.get_or_insert_with(open).clone();
            tier.limit_pages(page_bytes);
            tier.limit_loading(0);
            state.spill_while_loading(AccessPolicy::default());
            tier.limit_loading(u64::MAX);
        }
    }

    fn swap(&mut self, key: &str, other: &str) {
        for (from, to) in [(key, "aside"), (other, key), ("aside", other)] {
            self.write(&format!("RENAME {from} {to}"));
        }
    }

    /// Runs commands, sends all changes, and returns their size.
    fn cost_of(&mut self, lines: &[&str]) -> u64 {
        lines.iter().for_each(|line| self.write(line));
        let before = self.copying.sent().1;
        while self.send(true) {}
        self.copying.sent().1 - before
    }

    /// Runs a client's command, which may fail because its key has another type by now.
    fn write(&mut self, line: &str) {
        let _ = apply(&mut self.source, &words(line));
    }

    fn change_elements(&mut self) {
        let number = self.chance.below(3000);
        let line = match self.chance.below(14) {
            6 => format!("HDEL ah field{number}"),
            7 => format!("HEXPIRE ah 1000 FIELDS 1 field{number}"),
            8 => format!("SREM as member{number}"),
            9 => "ZPOPMIN az".to_owned(),
            10 => "LPOP al".to_owned(),
            11 => "XREADGROUP GROUP g d COUNT 2 STREAMS ax >".to_owned(),
            12 => "XAUTOCLAIM ax g e 0 0 COUNT 2 JUSTID".to_owned(),
            13 => "APPEND at more".to_owned(),
            key => addition(key, number),
        };
        self.write(&line);
    }

    fn change_key(&mut self) {
        let (key, other) = (*self.chance.pick(&KEYS), *self.chance.pick(&KEYS));
        let line = match self.chance.below(12) {
            0 => format!("DEL {key}"),
            1 => format!("SET {key} small"),
            2 => format!("RENAME {key} {other}"),
            3 => format!("EXPIRE {key} 1000"),
            4 => format!("PERSIST {key}"),
            5 => "LTRIM al 0 3".to_owned(),
            6 => format!("MOVE {key} 1"),
            7 => format!("RENAME {key} outside"),
            8 => format!("RENAMENX outside {key}"),
            9 | 10 => return self.swap(key, other),
            _ => format!("COPY {key} {other} REPLACE"),
        };
        self.write(&line);
    }

    /// Sends the next chunk; false if there is none.
    fn send(&mut self, is_frozen: bool) -> bool {
        let piece = match is_frozen {
            true => self.copying.last_piece(&self.source),
            false => self.copying.next_piece(&self.source),
        };
        self.copying.work_unlocked();
        let CopyPiece::Chunk(chunk) = piece else {
            assert_eq!(piece, CopyPiece::Settled);
            return false;
        };
        assert!(chunk.len() <= CHUNK_MAX_BYTES, "{} bytes", chunk.len());
        let mut import = words(&format!("_IMPORT a 2 1 {}", self.chunks));
        import.push(chunk);
        self.chunks += 1;
        // The second replica gets each chunk twice.
        for replica in [0, 1, 1] {
            let level = self.replicas[replica].level;
            apply_at(&mut self.replicas[replica], level, &import).unwrap();
        }
        if self.chance.percent(2) {
            let mut restorer = Restorer::new();
            restorer.block(&content(&self.replicas[1])).unwrap();
            self.replicas[1] = restorer.finish().unwrap();
        }
        true
    }

    /// Sends the rest and commits. Returns the number of chunks that clients have waited for.
    fn finish(mut self) -> usize {
        let before = self.chunks;
        while self.send(true) {}
        let (count, digest) = self.copying.total();
        assert_eq!(count, self.source.keyspace.partition_len(b"a") as u64);
        let commit = words(&format!("_COMMIT a 2 1 {count} {digest} \0\0"));
        for state in &mut self.replicas {
            apply(state, &commit).unwrap();
            state.check_invariants();
            for (database, key) in KEYS.into_iter().flat_map(|key| [(0, key), (1, key)]) {
                let [ours, theirs] =
                    [&self.source, &*state].map(|it| it.keyspace.entry(database, key.as_bytes()));
                let expiries = [ours, theirs].map(|it| it.and_then(Entry::expires_at_ms));
                assert_eq!(expiries[0], expiries[1]);
                assert!(
                    ours.map(Entry::value) == theirs.map(Entry::value),
                    "{key:?}"
                );
            }
        }
        self.chunks - before
    }
}

#[test]
fn clients_wait_only_for_the_last_changes_of_large_keys() {
    let mut moving = Move::new(1, 3000);
    while moving.send(false) {
        if moving.chunks.is_multiple_of(16) {
            moving.change_elements();
        }
    }
    (0..6).for_each(|key| moving.write(&addition(key, 3001)));
    let served = moving.chunks;
    let frozen = moving.finish();
    assert!(served > 300 && frozen < 12, "{served}, then {frozen}");
}

#[test]
fn a_large_key_that_appears_during_the_copy_is_sent_before_the_freeze() {
    let mut moving = Move::new(1, 1000);
    while moving.send(false) {}
    moving.write("COPY ah az REPLACE");
    while moving.send(false) {}
    assert_eq!(moving.finish(), 0);
}

#[test]
fn large_keys_may_be_replaced_at_any_time() {
    for seed in 0..20 {
        let mut moving = Move::new(seed, 600);
        if seed % 5 == 1 {
            moving.set_receiver_level(Level::V7);
        }
        for _ in 0..200 {
            if seed % 5 == 2 && moving.chance.percent(3) {
                moving.spill(PAGE_BYTES[seed as usize % 2]);
            }
            moving.send(false);
            moving.change_elements();
            if moving.chance.percent(4) {
                moving.change_key();
            }
        }
        while moving.send(false) {}
        moving.change_key();
        moving.change_elements();
        moving.finish();
    }
}

#[test]
fn renamed_values_are_not_sent_again() {
    for page_bytes in [None, Some(PAGE_BYTES[0]), Some(PAGE_BYTES[1])] {
        let mut moving = Move::new(1, 1500);
        while moving.send(false) {}
        if let Some(bytes) = page_bytes {
            moving.spill(bytes);
        }
        moving.source.keyspace.begin_undo();
        moving.write("RENAME ah az");
        moving.source.keyspace.roll_back();
        moving.source.keyspace.begin_undo();
        moving.swap("al", "ax");
        moving.source.keyspace.keep_changes();
        let bytes = moving.cost_of(&[
            "MOVE at 1",
            "RENAMENX az at",
            "RENAME ah az",
            "RENAME as ah",
            "SADD ah new",
            "SET as small",
            "RENAME az as",
            "HSET as field1 new",
        ]);
        assert!(bytes < 10_000, "{page_bytes:?}: {bytes}");
        moving.finish();
    }
}

#[test]
fn a_key_may_be_renamed_or_replaced_in_the_middle_of_its_pass() {
    let mut moving = Move::new(1, 600);
    while moving.send(false) {}
    for (lines, most_bytes) in [
        (["HSET anew field1 new", "RENAME anew az"], u64::MAX),
        (["RENAME as anew", "RENAME anew al"], 200),
    ] {
        moving.write("COPY ah anew");
        assert!(moving.send(true) && moving.send(true));
        assert!(moving.cost_of(&lines) < most_bytes);
    }
    moving.finish();
}

#[test]
fn constant_renames_do_not_hold_up_a_copy() {
    let mut moving = Move::new(1, 600);
    while moving.send(false) {
        moving.swap("ah", "az");
        assert!(moving.chunks < 500);
    }
    moving.finish();
}

#[test]
fn only_a_receiver_of_level_7_gets_a_value_again_for_a_new_expiry_or_name() {
    for level in [Level::V7, Level::V8] {
        let mut moving = Move::new(1, 600);
        moving.set_receiver_level(level);
        moving.write(&format!("HSET ah long {:05000}", 0));
        while moving.send(false) {}
        moving.cost_of(&[]);
        for line in [
            "HEXPIRE ah 100 FIELDS 1 long",
            "HPERSIST ah FIELDS 1 long",
            "HEXPIRE ah 200 FIELDS 1 long",
            "RENAME ah az",
        ] {
            assert_eq!(moving.cost_of(&[line]) > 200, level == Level::V7, "{line}");
        }
        moving.write(&format!("HSETEX az EX 300 FIELDS 1 long {:05000}", 1));
        moving.finish();
    }
}

#[test]
fn a_value_of_level_8_is_not_sent_to_an_older_receiver() {
    let document = format!("JSON.SET aj $ \"{:020000}\"", 0);
    for line in ["XADD anew IDMP p 1 * f v", document.as_str()] {
        let mut moving = Move::new(1, 1);
        moving.set_receiver_level(Level::V7);
        while moving.send(false) {}
        moving.write(line);
        let piece = moving.copying.last_piece(&moving.source);
        assert!(matches!(piece, CopyPiece::Lost(why) if why.contains("level 8")));
    }
}

#[test]
fn patches_are_neither_sent_nor_taken_where_they_are_unknown() {
    let mut moving = Move::new(1, 600);
    let mut first_chunk = |level, begin: fn(&[u8], &State, usize) -> Copying| {
        moving.source.level = level;
        match begin(b"a", &moving.source, CHUNK_BYTES).next_piece(&moving.source) {
            CopyPiece::Chunk(chunk) => chunk,
            other => panic!("{other:?}"),
        }
    };
    let whole = first_chunk(Level::V6, Copying::new);
    assert!(MovedKey::all_of(&whole, 9).is_some());
    assert_eq!(first_chunk(Level::V7, Copying::of_whole_keys), whole);

    let mut import = words("_IMPORT a 2 1 0");
    import.push(first_chunk(Level::V7, Copying::new));
    let state = &mut moving.replicas[0];
    state.level = Level::V6;
    let refused = apply_at(state, Level::V6, &import);
    assert!(matches!(refused, Err(Failure::Refused(why)) if why.contains("malformed")));
    assert_eq!(state.keyspace.partition_len(b"a"), 0);
    apply(state, &import).unwrap();
    assert_eq!(state.keyspace.partition_len(b"a"), 1);
}
