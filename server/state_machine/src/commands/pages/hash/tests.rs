//! Tests that compare commands on paged hashes and sets with those in memory.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bailiwick_frame::Protocol;
use bailiwick_keyspace::{AccessClock, MemoryStore, PageNeeds};

use crate::commands::pages::{Consumed, PageRequest};
use crate::commands::testing::{Fixture, run, with_args};

const ELEMENTS: usize = 1500;

fn member(number: usize) -> String {
    format!("{number:0800}")
}

/// A hash of which a tenth has expired, and a set, of more than 1 MB each.
fn fixture() -> Fixture {
    // This level spares the fixture a record of the value for each write.
    let mut fixture = Fixture {
        level: bailiwick_ids::Level::V7,
        protocol: Protocol::Resp3,
        ..Fixture::default()
    };
    for number in 0..ELEMENTS {
        let (member, time) = (member(number), 1 + number % 10 * 1000);
        run(
            &mut fixture,
            &format!("hsetex h px {time} fields 1 {number} {member}"),
        );
        run(&mut fixture, &format!("sadd s {member}"));
    }
    run(&mut fixture, &format!("sadd t x {}", member(7)));
    run(&mut fixture, "sadd ints 1 2 3");
    fixture.now_ms += 5;
    fixture
}

fn spill(fixture: &mut Fixture, store: &Arc<MemoryStore>) {
    for key in [b"h", b"s"] {
        fixture.keyspace.edit(
            0,
            key,
            &AccessClock::default(),
            |_| true,
            |object| {
                let value = object.paged_mut().unwrap();
                value.end_loans();
                (value.spill_all(&store.handle()).unwrap(), false)
            },
        );
    }
}

#[test]
fn pages_change_no_reply_and_few_are_held() {
    let (mut hot, mut paged, store) = (fixture(), fixture(), MemoryStore::new(usize::MAX));
    store.lacks_memory.store(true, Relaxed);
    let names = Vec::from_iter((0..400).map(|number| number.to_string())).join(" ");
    let lines = format!(
        "hgetall h, hscan h 0 count 1400 match *1, hscan h 30000000000000 novalues, hscan h -1, \
         hrandfield h, hrandfield h 300, hrandfield h -300, hrandfield h 900 withvalues, \
         hrandfield h -1600, hmget h {names}, httl h fields 400 {names}, \
         hexpire h 9 nx fields 400 {names}, hdel h {names}, hkeys h, \
         sscan s 5 count 2000 match *1, smismember s {names}, srem s {names}, sinter s s, \
         sdiff s t, sunion ints s t none, sunionstore u t s, srandmember s 3, srandmember s 700, \
         srandmember s -300, spop s, spop s 3, spop s 1300, smembers s, spop s 999"
    );
    for line in lines.split(", ") {
        spill(&mut paged, &store);
        assert!(run(&mut paged, line) == run(&mut hot, line), "{line}");
        assert!(store.peak_loaded_bytes.load(Relaxed) < 400 << 10, "{line}");
    }
}

#[test]
fn commands_read_only_the_few_pages_that_were_found() {
    let (mut fixture, store) = (fixture(), MemoryStore::new(usize::MAX));
    for (line, most) in [
        ("hlen h", 0),
        ("hset h 1 a new b", 2),
        ("hdel h 2", 1),
        ("hsetex h fields 2 3 a 4 b ex 9", 2),
        ("hpersist h fields 1 5", 1),
        ("hscan h 30000000000000 count 2", 3),
        ("hscan h x", 0),
        ("sadd s new", 1),
        ("smove s t new", 1),
    ] {
        spill(&mut fixture, &store);
        let mut needs = PageNeeds::reading(usize::MAX);
        with_args(line, |args| {
            let entry = fixture.keyspace.entry(0, args.arg(1)).unwrap();
            let request = PageRequest::of(&crate::commands::lookup(args).unwrap(), args, 1);
            request.need(entry, &mut Consumed::default(), &mut needs);
        });
        assert!(store.reads.swap(0, Relaxed) <= most, "{line}");
        run(&mut fixture, line);
        assert_eq!(store.reads.load(Relaxed), 0, "{line}");
    }
}
