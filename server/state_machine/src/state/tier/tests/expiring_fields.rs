//! Hashes with expiring fields on disk.

use bailiwick_ids::Level;

use super::{TieredReplica, run};
use crate::state::State;
use crate::state::tier::NeededValues;

#[test]
fn they_go_to_disk_from_level_9_whole_or_in_pages() {
    for level in [Level::V8, Level::V9] {
        let mut replica = TieredReplica::new();
        replica.run("HSETEX small EX 99 FIELDS 1 a 1");
        for field in 0..100 {
            replica.run(&format!("HSETEX large EX 99 FIELDS 1 {field} {:x<999}", 1));
        }
        replica.state.level = level;
        replica.spill_all();
        let entry = |key| replica.state.keyspace.entry(0, key).unwrap();
        let forms = [
            entry(b"small").cold_value().is_some(),
            entry(b"large").is_paged(),
        ];
        assert_eq!(forms, [level == Level::V9; 2]);
    }
}

#[test]
fn a_cold_hash_is_watched_like_a_hot_one_and_expires_as_a_whole_unread() {
    let (mut plain, mut replica) = (State::empty(), TieredReplica::new());
    run(&mut plain, "");
    for line in [
        "HSETEX h PX 10 FIELDS 2 a 1 b 2",
        "HSETEX h PX 20 FIELDS 1 c 3",
    ] {
        assert_eq!(replica.run(line), run(&mut plain, line));
    }
    replica.spill_all();
    replica.save();
    for at_ms in plain.time_ms..plain.time_ms + 25 {
        replica.crash();
        let watched = |state: &State| state.keyspace.watch_state(0, b"h", at_ms);
        assert_eq!(watched(&replica.state), watched(&plain), "{at_ms}");
    }
    replica.crash();
    replica.state.check_invariants();
    replica.files.0.lock().clear();
    replica.state.time_ms += 25;
    replica.run("");
    assert_eq!(replica.state.keyspace.len(), 0);
}

#[test]
fn one_expiry_reads_a_bounded_part_of_the_cold_hashes() {
    let mut replica = TieredReplica::new();
    for key in 0..300 {
        replica.run(&format!("HSET {key} kept {:x<10000}", 1));
        replica.run(&format!("HSETEX {key} EX 1 FIELDS 1 code 1"));
    }
    replica.spill_all();
    let (keyspace, now_ms) = (&replica.state.keyspace, replica.state.time_ms + 2000);
    let mut needed = NeededValues::default();
    let limit = NeededValues::bound_expiry(keyspace, now_ms, 2000);
    let sparing_bits = needed.add_expiry(keyspace, now_ms, limit);
    assert_eq!(sparing_bits.len(), needed.reads.len());
    assert!(
        (1_000_000..1_100_000).contains(&needed.bytes()),
        "{}",
        needed.bytes()
    );
}
