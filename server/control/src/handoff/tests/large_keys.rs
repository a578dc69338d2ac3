//! Copies large keys of every type between two states, while clients write to them.

use bailiwick_cluster::routing::internal_request::Failure;
use bailiwick_keyspace::Entry;
use bailiwick_replication::{GroupId, Level};
use bailiwick_state_machine::state::{MovedKey, Restorer, State};

use super::chance::Chance;
use super::world::{apply, apply_at, begun, content};
use crate::handoff::copy::{CopyPiece, Copying};

const CHUNK_BYTES: usize = 2000;
/// A pack, a node or a whole key may begin just before a chunk is full.
const CHUNK_MAX_BYTES: usize = 12_000;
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
        Self {
            copying: Copying::new(b"a", &source, CHUNK_BYTES),
            source,
            replicas,
            chunks: 0,
            chance: Chance::new(seed),
        }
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
        let line = match self.chance.below(7) {
            0 => format!("DEL {key}"),
            1 => format!("SET {key} small"),
            2 => format!("RENAME {key} {other}"),
            3 => format!("EXPIRE {key} 1000"),
            4 => format!("PERSIST {key}"),
            5 => "LTRIM al 0 3".to_owned(),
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
        for state in &mut self.replicas {
            apply(state, &import).unwrap();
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
            for key in KEYS.map(str::as_bytes) {
                let [ours, theirs] = [&self.source, &*state].map(|it| it.keyspace.entry(0, key));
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
    moving.write("RENAME ah az");
    while moving.send(false) {}
    assert_eq!(moving.finish(), 0);
}

#[test]
fn large_keys_may_be_replaced_at_any_time() {
    for seed in 0..20 {
        let mut moving = Move::new(seed, 600);
        for _ in 0..200 {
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
