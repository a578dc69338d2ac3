//! The rule `FEED`.

use bailiwick_keyspace::SlotRange;

use super::{Feed, Policies, effective, set};

#[test]
fn a_feed_is_shown_as_it_can_be_set_and_survives_its_encoding() {
    assert_eq!(effective(&["a: feed s"], "a:b"), "FEED s MAXLEN 100000");
    let policies = set(&["a: FEED a:s VALUES MAXLEN ~ 7 WITHIN eu"]).unwrap();
    let decoded = Policies::decode(policies.table().clone()).unwrap();
    assert_eq!(
        decoded.effective(b"a:").to_string(),
        "WITHIN eu FEED a:s MAXLEN 7 VALUES 4096"
    );
    assert!(set(&["a: FEED s", "a: FEED NO"]).unwrap().is_empty());
}

#[test]
fn a_stream_is_in_the_range_or_child_of_its_keys() {
    let policies = set(&["s: FEED s:log{*}", "r: EACH : FEED r:*:log"]).unwrap();
    let stream = |key: &str| {
        let feed = Feed::of(&policies, key.as_bytes()).unwrap();
        let name = feed.rule.stream_of(key.as_bytes()).into_owned();
        assert_eq!(Feed::of_stream(&policies, 0, &name), Some(feed));
        assert_eq!(Feed::of_stream(&policies, 0, key.as_bytes()), None);
        name
    };
    for key in (0..2000).map(|it| format!("s:{it}")) {
        assert_eq!(
            SlotRange::of_key(&stream(&key)),
            SlotRange::of_key(key.as_bytes())
        );
    }
    assert_eq!(stream("r:7:a:log"), b"r:7:log");
    assert_eq!(stream("r:count"), b"r:log");
}

#[test]
fn feeds_that_cannot_work_are_refused() {
    for (lines, reason) in [
        ("a: FEED", "needs the key"),
        ("a: FEED s MAXLEN -1", "positive number"),
        ("a: FEED s VALUES 2000000", "1 to 1048576"),
        ("a: FEED s MAXLEN 1 MAXLEN 2", "once"),
        ("a: FEED s*", "misplaced star"),
        ("a: FEED {a}{*}", "misplaced star"),
        ("a: FEED a:*:s", "needs EACH"),
        ("a: EACH / FEED a:*:s", "homes of their own"),
        ("a: FEED a:s, a:b: EACH :", "homes of their own"),
        ("a: EACH :, a:1: FEED a:2:s", "homes of their own"),
        ("a: EACH : FEED a:*:s, a:1: FEED a:1:t", "no longer prefix"),
        ("a: FEED s, b: FEED s", "share a stream"),
        ("a: FEED s{*}, b: FEED s{0}", "share a stream"),
        ("a: FEED s, a: WITHIN eu", "could move"),
        ("a:b: WITHIN eu, a: FEED a:s", "could move"),
    ] {
        let refusal = set(&Vec::from_iter(lines.split(", "))).unwrap_err();
        assert!(refusal.contains(reason), "{lines}: {refusal}");
    }
}
