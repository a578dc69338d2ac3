//! Times in dumps, and in the commands of a master, while the group has a clock offset.

use bailiwick_frame::ReplyRef;
use bailiwick_ids::Level;
use bailiwick_keyspace::ClockOffset;

use crate::commands::testing::{Fixture, START_MS, run, run_raw};
use crate::upstream::{MasterTime, put_command};

const HOUR: i64 = 3_600_000;

/// A group whose clients see [`START_MS`].
fn group_with(offset_ms: i64) -> Fixture {
    let mut fixture = Fixture::default();
    fixture.keyspace.clock_offset = ClockOffset(offset_ms);
    fixture.now_ms -= offset_ms;
    fixture
}

fn quoted(bytes: &[u8]) -> String {
    let escaped = Vec::from_iter(bytes.iter().map(|byte| format!("\\x{byte:02x}")));
    format!("\"{}\"", escaped.concat())
}

#[test]
fn dumps_have_visible_times() {
    let mut source = group_with(HOUR);
    for line in [
        "HSETEX h PX 5000 FIELDS 1 f v",
        "XADD x 1-1 f v",
        "XGROUP CREATE x g 0",
        "XREADGROUP GROUP g c STREAMS x >",
    ] {
        run(&mut source, line);
    }
    for offset_ms in [0, HOUR, -HOUR] {
        let mut target = group_with(offset_ms);
        target.now_ms += 7;
        for key in ["h", "x"] {
            let dump = run_raw(&mut source, &format!("DUMP {key}"));
            let dump = quoted(ReplyRef::bulk(&dump).unwrap());
            let at_ms = START_MS + 9000;
            run(&mut target, &format!("RESTORE {key} {at_ms} {dump} ABSTTL"));
            assert_eq!(run(&mut target, &format!("PTTL {key}")), "8993");
        }
        assert_eq!(run(&mut target, "HPTTL h FIELDS 1 f"), "[4993]");
        let pending = run(&mut target, "XPENDING x g - + 1");
        assert_eq!(pending, "[[\"1-1\" \"c\" 7 1]]");
    }
}

#[test]
fn migrate_sends_visible_times_and_a_step_does_not_count_as_a_change() {
    let mut fixture = group_with(HOUR);
    run(&mut fixture, "HSETEX h PX 5000 FIELDS 1 f v");
    let reply = run(&mut fixture, "_DUMPED h");
    assert!(reply.contains(&run(&mut fixture, "DUMP h")), "{reply}");
    fixture.keyspace.clock_offset = ClockOffset::ZERO;
    let fingerprint = reply.split('"').nth(1).unwrap();
    let removed = run(&mut fixture, &format!("_DELDUMPED h {fingerprint}"));
    assert_eq!(removed, "1");
}

#[test]
fn expiries_of_a_master_count_from_its_own_time() {
    // The group's offset, the lead of its steady time over the master, and the delay of the batch.
    for (level, offset_ms, lead_ms, delay_ms, expected_ms) in [
        (Level::V8, HOUR, 0, 30, 2 * HOUR - 30),
        (Level::V8, -HOUR, 0, 30, 2 * HOUR - 30),
        (Level::V8, 2000, 0, 30, 2 * HOUR - 30),
        // Started with a wrong clock: before the correction, after it, and in another error.
        (Level::V8, 0, HOUR, 30, 2 * HOUR),
        (Level::V8, -HOUR, HOUR, 30, 2 * HOUR - 30),
        (Level::V8, HOUR, HOUR, 30, 2 * HOUR),
        // An outage is no clock error.
        (Level::V8, 0, 0, HOUR, HOUR),
        (Level::V7, 0, HOUR, 0, HOUR),
    ] {
        let mut fixture = group_with(offset_ms);
        (fixture.level, fixture.now_ms) = (level, START_MS + lead_ms + delay_ms);
        let time = MasterTime {
            unix_ms: START_MS,
            differs: offset_ms + lead_ms != 0,
        };
        let (time, at) = (time.encode(), (START_MS + 2 * HOUR).to_string());
        let mut batch = Vec::new();
        put_command(
            &mut batch,
            0,
            ["SET", "k", "v", "PXAT", at.as_str()].map(str::as_bytes),
        );
        let (mode, batch) = (quoted(&[&[1u8][..], &time[..]].concat()), quoted(&batch));
        run(&mut fixture, &format!("_FOLLOW 0 1 {mode} - {batch}"));
        let left = run(&mut fixture, "PTTL k");
        assert_eq!(left, expected_ms.to_string(), "{offset_ms} {lead_ms}");
        assert_eq!(fixture.keyspace.clock_offset, ClockOffset(offset_ms));
        let copy = run(&mut fixture, &format!("_RECREATE k 0 {}", quoted(&time)));
        assert!(copy.contains(&at), "{copy}");
    }
}

#[test]
fn a_restored_record_of_a_producer_is_as_old_as_its_id() {
    let (mut source, add) = (group_with(HOUR), "XADD x IDMP p m * f v");
    let original = run(&mut source, add);
    let dump = quoted(ReplyRef::bulk(&run_raw(&mut source, "DUMP x")).unwrap());
    for offset_ms in [0, HOUR, -HOUR] {
        let mut target = group_with(offset_ms);
        target.now_ms += 99_999;
        run(&mut target, &format!("RESTORE x 0 {dump}"));
        assert_eq!(run(&mut target, add), original);
        target.now_ms += 1;
        assert_ne!(run(&mut target, add), original);
    }
}
