//! Tests that compare commands on a paged sorted set with those in memory.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bailiwick_frame::{Encoder, Protocol};
use bailiwick_keyspace::{
    Expiry, MemoryStore, NewValue, Object, PageNeeds, SortedSet, SortedSetConversion,
};

use crate::commands::lookup_logged;
use crate::commands::pages::{Consumed, PageRequest};
use crate::commands::testing::{Fixture, execute, with_args};

/// Returns both forms of a set of 1 MB, whose scores are places near 0, 0. Its lower half is tied.
fn sets(store: &Arc<MemoryStore>) -> [SortedSet; 2] {
    let (mut hot, layout) = (SortedSet::default(), Fixture::default().keyspace.layout());
    for number in 0..5000u64 {
        let padding = if number % 100 == 1 { 0 } else { 200 };
        let member = format!("{number:04}{}", "x".repeat(padding));
        hot.set(
            member.as_bytes(),
            ((3 << 50) + number.max(2500)) as f64,
            &layout,
        );
    }
    let paged = SortedSetConversion::start(&hot, &store.handle())
        .unwrap()
        .converted();
    [hot, paged]
}

/// Unlike `testing::run`, this reads nothing for checks of its own.
fn reply(set: &SortedSet, line: &str) -> Vec<u8> {
    let (mut fixture, mut reply) = (Fixture::default(), Vec::new());
    let value = NewValue::Object(Object::SortedSet(set.clone()));
    fixture.keyspace.set(0, b"z", value, Expiry::None, 0);
    with_args(line, |args| {
        let mut out = Encoder::new(&mut reply, Protocol::Resp2);
        execute(&mut fixture, &lookup_logged(args).unwrap(), args, &mut out).unwrap();
    });
    reply
}

#[test]
fn pages_change_no_reply_and_few_are_held() {
    let store = MemoryStore::new(usize::MAX);
    let [hot, paged] = sets(&store);
    for line in [
        "zrevrange z 3 -7 withscores",
        "zrangestore new z 9 4000",
        "zscan z 5 count 4500 match *1",
        "zrandmember z -200",
        "zunion 2 z z withscores",
        "zintercard 2 z z limit 2000",
        "zdiffstore new 2 z none",
        "zpopmax z 4000",
        "sort z alpha desc limit 300 5",
        "sort z by nosort desc limit 7 4000",
        "geosearch z frommember 3001 byradius 9 km count 9",
    ] {
        assert!(reply(&paged, line) == reply(&hot, line), "{line}");
        assert!(store.peak_loaded_bytes.load(Relaxed) < 500 << 10, "{line}");
    }
}

#[test]
fn commands_read_only_the_few_pages_that_were_found() {
    let store = MemoryStore::new(usize::MAX);
    let [hot, paged] = sets(&store);
    for (line, most) in [
        ("zcount z -inf +inf", 0),
        ("zscore z 0701", 1),
        ("zrank z 0701", 2),
        ("zadd z 3377699720531111 new", 2),
        ("zincrby z 1000 0701", 4),
        ("geoadd z 1 1 0701", 3),
        ("zrem z 0701 none", 4),
        ("zrangebyscore z 3377699720531111 +inf limit 300 2", 3),
        ("zlexcount z [0300 (0900", 3),
        ("zremrangebyrank z 700 702", 5),
        ("zpopmin z 6", 7),
        ("bzpopmax z 0", 2),
        ("geosearch z frommember 3001 byradius 1 m", 10),
    ] {
        let mut needs = PageNeeds::reading(usize::MAX);
        with_args(line, |args| {
            let request = PageRequest::of(&crate::commands::lookup(args).unwrap(), args, 1);
            let probe = |needs: &mut PageNeeds| {
                super::need(&paged.clone(), request, &mut Consumed::default(), needs)
            };
            probe(&mut PageNeeds::looking(usize::MAX));
            assert_eq!(store.reads.load(Relaxed), 0, "{line}");
            probe(&mut needs);
        });
        assert!(store.reads.swap(0, Relaxed) <= most, "{line}");
        assert!(reply(&paged, line) == reply(&hot, line), "{line}");
        assert_eq!(store.reads.load(Relaxed), 0, "{line}");
    }
}
