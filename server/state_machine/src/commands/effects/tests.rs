//! Effects that a comparison of the final data with a real replica would not show.

use bailiwick_keyspace::ClockOffset;

use crate::commands::testing::{Fixture, START_MS, run};
use crate::commands::{Flag, Group, all};

fn effects_of(fixture: &mut Fixture, line: &str) -> String {
    fixture.counters.effects.switch_on(true);
    run(fixture, line);
    let effects = fixture.counters.effects.take();
    assert!(!effects.is_lost, "{line}");
    let text = String::from_utf8_lossy(&effects.bytes);
    let words = text.lines().filter(|line| !line.starts_with(['*', '$']));
    let words = words.collect::<Vec<_>>().join(" ");
    words.replace(&(START_MS + 5).to_string(), "SOON")
}

#[test]
fn effects_leave_nothing_to_the_replica() {
    let mut fixture = Fixture::default();
    for (line, expected) in [
        ("SET k 1 PX 5 NX", "SET k 1 PXAT SOON"),
        ("SET k 2 NX", ""),
        ("INCRBYFLOAT k 0.5", "SET k 1.5 PXAT SOON"),
        ("DELIFEQ k 1.5", "UNLINK k"),
        (
            "HSETEX h PX 5 FIELDS 1 f v",
            "MULTI HSET h f v EVAL redis.pcall('HPEXPIREAT',KEYS[1],unpack(ARGV)) \
             1 h SOON FIELDS 1 f EXEC",
        ),
        ("SADD s a", "SADD s a"),
        ("PEXPIRE s 5", "PEXPIREAT s SOON"),
        ("SPOP s", "SREM s a"),
        ("RPUSH l a", "RPUSH l a"),
        ("BLPOP other l 0", "LPOP l"),
        (
            "XADD x MAXLEN ~ 0 7-* f v",
            "MULTI XADD x 7-0 f v XTRIM x MAXLEN 0 EXEC",
        ),
        (
            "EVAL \"redis.call('incr', 'a') redis.call('incr', 'b') error()\" 0",
            "MULTI incr a incr b EXEC",
        ),
    ] {
        assert_eq!(effects_of(&mut fixture, line), expected, "{line}");
    }
}

#[test]
fn a_deletion_is_acknowledged_only_in_groups_that_it_can_change() {
    const LINES: &str = "XADD x 1-0 f v; XADD x 1-1 f v; XADD x 2-0 f v; XADD x 3-0 f v; \
        XGROUP CREATE x g 0; XGROUP CREATE x h 0; XREADGROUP GROUP g c STREAMS x >";
    let mut fixture = Fixture::default();
    for line in LINES.split("; ") {
        run(&mut fixture, line);
    }
    // The count after IDS is also taken for an ID, whose state is then sent as it is.
    for (line, expected) in [
        ("XDELEX x IDS 1 1-1", "XDEL x 1-1"),
        ("XACKDEL x g IDS 1 2", "MULTI XACK x g 2-0 XDEL x 2-0 EXEC"),
        (
            "XDELEX x IDS 1 3-0 DELREF",
            "MULTI XACK x g 3-0 XACK x h 1-0 3-0 XDEL x 3-0 EXEC",
        ),
    ] {
        assert_eq!(effects_of(&mut fixture, line), expected, "{line}");
    }
}

#[test]
fn effects_depend_only_on_the_visible_time() {
    const LINES: &str = "SET k 1 PX 5; PEXPIRE k 6; HSETEX h PX 5 FIELDS 1 f v; BF.ADD b x; \
        PEXPIRE b 5; COPY b c; XADD x 1-1 f v; XGROUP CREATE x g 0; \
        XREADGROUP GROUP g c STREAMS x >";
    let all_effects = |offset_ms: i64| {
        let mut fixture = Fixture::default();
        fixture.keyspace.clock_offset = ClockOffset(offset_ms);
        fixture.now_ms -= offset_ms;
        let mut all = Vec::from_iter(LINES.split("; ").map(|it| effects_of(&mut fixture, it)));
        for key in ["h", "x"] {
            let dump = run(&mut fixture, &format!("DUMP {key}"));
            all.push(effects_of(
                &mut fixture,
                &format!("RESTORE {key}2 9 {dump}"),
            ));
        }
        all
    };
    let expected = all_effects(0);
    assert!(!expected.iter().any(String::is_empty), "{expected:?}");
    assert_eq!(all_effects(3_600_000), expected);
    assert_eq!(all_effects(-3_600_000), expected);
}

#[test]
fn an_expired_key_is_deleted_before_a_command_could_see_it() {
    let mut fixture = Fixture::default();
    run(&mut fixture, "SET k 1 PX 5");
    fixture.now_ms += 6;
    assert_eq!(
        effects_of(&mut fixture, "INCR k"),
        "MULTI UNLINK k INCR k EXEC"
    );
}

#[test]
fn values_are_sent_where_the_replica_may_lack_a_setting_or_an_option() {
    let mut fixture = Fixture::default();
    assert_eq!(effects_of(&mut fixture, "BF.ADD plain x"), "BF.ADD plain x");
    run(
        &mut fixture,
        "_SETTHRESHOLDS bf-initial-size 5 cf-bucket-size 4",
    );
    for line in ["BF.ADD b x", "CF.RESERVE c 8", "JSON.SET j $ [1] FPHA FP32"] {
        let effects = effects_of(&mut fixture, line);
        assert!(effects.starts_with("RESTORE"), "{effects}");
    }
    assert_eq!(effects_of(&mut fixture, "BF.ADD b y"), "BF.ADD b y");
}

#[test]
fn only_the_changed_part_is_sent() {
    let (mut fixture, long) = (Fixture::default(), "x".repeat(5000));
    run(&mut fixture, &format!("HSET h f {long}"));
    run(&mut fixture, "JSON.SET j $ [1,2]");
    run(&mut fixture, "XADD x 9000000000000 f v");
    run(
        &mut fixture,
        &format!("XIDMPRECORD x p {long} 9000000000000"),
    );
    for (line, end) in [
        ("HPEXPIRE h 5 FIELDS 1 f", "1 h SOON FIELDS 1 f"),
        ("HPERSIST h FIELDS 1 f", "1 h FIELDS 1 f"),
        // `effects_of` drops the paths.
        ("JSON.MERGE j $[0] 3", "JSON.SET j 3"),
        ("JSON.SET j $[1] [0.5] FPHA FP16", "JSON.SET j [0.5]"),
        ("XIDMPRECORD x q m 9000000000000", "q m 9000000000000-0"),
    ] {
        let effects = effects_of(&mut fixture, line);
        assert!(
            effects.ends_with(end) && effects.len() < 1000,
            "{line}: {effects}"
        );
    }
}

/// Small changes of the large values of [`with_large_values`].
const SMALL_CHANGES: &str = "APPEND k x; SETRANGE k 1 y; SETBIT k 1 1; BITFIELD k SET u8 0 1; \
    GETEX k EX 99; PERSIST k; EXPIRE l 99; COPY h h2; RENAME h2 h3; MOVE h3 1; \
    LPUSH l a; RPUSH l a; LPUSHX l a; RPUSHX l a; LPOP l; RPOP l; LSET l 0 b; \
    LINSERT l BEFORE b c; LREM l 1 c; LTRIM l 1 -1; LMOVE l l LEFT RIGHT; RPOPLPUSH l l; \
    LMPOP 1 l LEFT; BLPOP l 0; BRPOP l 0; BLMOVE l l LEFT RIGHT 0; BRPOPLPUSH l l 0; \
    BLMPOP 0 1 l LEFT; SADD s a b; SREM s a; SMOVE s t b; SPOP s; \
    HSET h a 1; HMSET h b 1; HSETNX h c 1; HDEL h c; HINCRBY h a 1; HINCRBYFLOAT h a 1; \
    HEXPIRE h 99 FIELDS 1 a; HPEXPIRE h 999 FIELDS 1 a; HEXPIREAT h 9999999999 FIELDS 1 a; \
    HPEXPIREAT h 9999999999999 FIELDS 1 a; HPERSIST h FIELDS 1 a; HGETEX h EX 9 FIELDS 1 a; \
    HSETEX h EX 9 FIELDS 1 b 2; HGETDEL h FIELDS 1 a; \
    ZADD z 0 a; ZINCRBY z 1 a; ZREM z a; ZREMRANGEBYRANK z 0 0; ZREMRANGEBYSCORE z 9 9; \
    ZREMRANGEBYLEX y - [1; ZPOPMIN z; ZPOPMAX z; ZMPOP 1 z MIN; BZPOPMIN z 0; BZPOPMAX z 0; \
    BZMPOP 0 1 z MIN; GEOADD z 1 1 a; \
    XGROUP CREATE x g 0; XREADGROUP GROUP g c COUNT 9 STREAMS x >; XACK x g 1 3; \
    XADD x ACKED MAXLEN 9 * f v; XADD x DELREF MINID 3 * f v; XACK x g 5; \
    XTRIM x MAXLEN 9 ACKED; XTRIM x MINID 5 DELREF; XDEL x 20; XDELEX x DELREF IDS 1 6; \
    XACKDEL x g IDS 1 7; XCLAIM x g d 0 8; XAUTOCLAIM x g e 0 0; XSETID x 9999999999999; \
    XNACK x g FAIL IDS 1 8; XCFGSET x IDMP-MAXSIZE 5; XIDMPRECORD x p i 8; XADD x IDMP 1 2 * f v; \
    XREADGROUP GROUP g c COUNT 2 CLAIM 0 STREAMS x >";

fn with_large_values() -> Fixture {
    let mut fixture = Fixture::default();
    let fill = "for i = 1, 500 do redis.call('append', 'k', i) redis.call('rpush', 'l', i) \
        redis.call('sadd', 's', i) redis.call('hset', 'h', i, i) redis.call('zadd', 'z', i, i) \
        redis.call('zadd', 'y', 0, i) redis.call('xadd', 'x', i, 'f', 'v') end";
    assert_eq!(run(&mut fixture, &format!("EVAL \"{fill}\" 0")), "nil");
    fixture
}

#[test]
fn no_command_sends_a_whole_value_for_a_small_change() {
    let mut fixture = with_large_values();
    for line in SMALL_CHANGES.split("; ") {
        let effects = effects_of(&mut fixture, line);
        assert!((1..1000).contains(&effects.len()), "{line}: {effects}");
    }
    let groups = [
        Group::List,
        Group::Set,
        Group::Hash,
        Group::SortedSet,
        Group::Stream,
    ];
    let edits = all().filter(|it| it.is_write() && groups.contains(&it.group));
    for command in edits.filter(|it| it.parent.is_empty() && !it.has(Flag::Internal)) {
        let line = format!("; {} ", command.name.to_uppercase());
        let is_covered = command.name.ends_with("store") || SMALL_CHANGES.contains(&line);
        assert!(is_covered, "{} is not tried", command.name);
    }
}

#[test]
fn a_sketch_is_changed_by_its_requests_and_copied_as_a_value() {
    let mut fixture = Fixture::default();
    for line in ["TOPK.RESERVE k 1", "TOPK.ADD k a"] {
        assert_eq!(effects_of(&mut fixture, line), line);
    }
    assert!(effects_of(&mut fixture, "COPY k twin").starts_with("RESTORE twin 0"));
}
