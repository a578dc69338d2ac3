//! Collections that go to disk in pages.

use std::ops::Range;
use std::path::Path;

use bailiwick_harness::lines::Lines;
use bailiwick_harness::server::{Launch, directory, wait_until};

use self::Collection::{Hash, List, Set, SortedSet, Stream};
use super::alone::small;
use super::cluster::{start, trim_without_node_3};
use super::{MAXMEMORY, accepts, await_flush, damage, each, figure, order_move, places_of, value};
use crate::backup::{await_moment, moment, restored_node};

/// So many make one collection larger than [`MAXMEMORY`].
const ELEMENTS: u32 = 1100;
const ALL: [Collection; 5] = [List, Stream, Hash, Set, SortedSet];

/// A key with a range of numbered elements. Its methods return a request and the reply.
#[derive(Clone, Copy)]
enum Collection {
    List,
    Stream,
    Hash,
    Set,
    SortedSet,
}

impl Collection {
    fn add(self, at: u32, rank: u32) -> (String, String) {
        let (element, one) = (value(number_of(self, at)), ":1".to_owned());
        match self {
            List => (format!("RPUSH a:list {element}"), format!(":{}", rank + 1)),
            Stream => (
                format!("XADD a:stream 1{at:05} f {element}"),
                format!("$8|1{at:05}-0"),
            ),
            Hash => (format!("HSET a:hash {at} {element}"), one),
            Set => (format!("SADD a:set {element}"), one),
            SortedSet => (format!("ZADD a:zset {at} {element}"), one),
        }
    }

    fn read(self, at: u32, rank: u32) -> (String, String) {
        let element = value(number_of(self, at));
        let bulk = format!("$2048|{element}");
        match self {
            List => (format!("LINDEX a:list {rank}"), bulk),
            Stream => (
                format!("XRANGE a:stream 1{at:05} 1{at:05}"),
                format!("*1|*2|$8|1{at:05}-0|*2|$1|f|{bulk}"),
            ),
            Hash => (format!("HGET a:hash {at}"), bulk),
            Set => (format!("SISMEMBER a:set {element}"), ":1".to_owned()),
            SortedSet => (format!("ZRANK a:zset {element}"), format!(":{rank}")),
        }
    }

    fn remove_oldest(self, at: u32) -> (String, String) {
        let (element, one) = (value(number_of(self, at)), ":1".to_owned());
        match self {
            List => ("LPOP a:list".to_owned(), format!("$2048|{element}")),
            Stream => (format!("XDEL a:stream 1{at:05}"), one),
            Hash => (format!("HDEL a:hash {at}"), one),
            Set => (format!("SREM a:set {element}"), one),
            SortedSet => (format!("ZREM a:zset {element}"), one),
        }
    }
}

/// No two collections have the same element, so that each can be found on disk.
fn number_of(collection: Collection, at: u32) -> u32 {
    collection as u32 * 100_000 + at
}

fn fill(client: &mut Lines, collections: &[Collection], count: u32) -> Range<u32> {
    for collection in collections {
        each(client, 0..count, |at| collection.add(at, at));
    }
    0..count
}

/// Replaces the oldest elements of all collections by new ones.
fn advance(client: &mut Lines, held: &mut Range<u32>, count: u32) {
    let Range { start, end } = *held;
    for collection in ALL {
        each(client, end..end + count, |at| {
            collection.add(at, at - start)
        });
        each(client, start..start + count, |at| {
            collection.remove_oldest(at)
        });
    }
    *held = start + count..end + count;
}

#[track_caller]
fn check(client: &mut Lines, held: &Range<u32>) {
    for line in [
        "LLEN a:list",
        "XLEN a:stream",
        "HLEN a:hash",
        "SCARD a:set",
        "ZCARD a:zset",
    ] {
        assert_eq!(client.call(line), format!(":{}", held.len()), "{line}");
    }
    for collection in ALL {
        each(client, held.clone(), |at| {
            collection.read(at, at - held.start)
        });
    }
}

/// Waits until a node has pages, and no collection is on its disk as a whole.
fn await_pages(client: &mut Lines) {
    wait_until("the pages", || {
        let pages = figure(client, "tier_pages");
        pages > 100 && pages == figure(client, "tier_values")
    })
    .unwrap();
}

#[test]
fn each_type_outgrows_the_memory_survives_kills_and_is_deleted_unread() {
    let launch = small();
    let mut node = launch.start().unwrap();
    accepts(&mut node.lines(), &["PREFIX SET a: STORE disk"]);
    let mut held = fill(&mut node.lines(), &ALL, 3 * ELEMENTS);
    // The second checkpoint names pages of the first process, too.
    for _ in 0..2 {
        accepts(&mut node.lines(), &["SAVE"]);
        advance(&mut node.lines(), &mut held, 100);
        node.kill().unwrap();
        node = launch.start().unwrap();
    }
    let client = &mut node.lines();
    check(client, &held);
    await_pages(client);
    let reads = figure(client, "tier_reads");
    assert_eq!(client.call("DEL a:list a:stream a:hash a:set a:zset"), ":5");
    wait_until("the space is back", || {
        figure(client, "tier_pages") == 0 && figure(client, "tier_file_bytes") < 5 << 20
    })
    .unwrap();
    assert_eq!(figure(client, "tier_reads"), reads);
}

#[test]
fn a_list_above_the_memory_is_copied_once_per_entry_and_within_quotas() {
    let node = small().args(["--storage", "tiered"]).start().unwrap();
    let client = &mut node.lines();
    let rules = [
        "PREFIX SET hot: STORE memory",
        "PREFIX SET a:copy STORE disk",
        "PREFIX SET q: STORE disk MAXDISK 20mb",
    ];
    accepts(client, &rules);
    // An entry may exceed `maxmemory` by 32 MiB in any case.
    fill(client, &[List], 20_000);
    for line in [
        "COPY a:list hot:list",
        "COPY a:list q:list",
        "EVAL \"for i = 1, 2 do redis.call('COPY', 'a:list', 'a:' .. i) end\" 0",
    ] {
        let reply = client.call(line);
        assert!(reply.starts_with("-OOM"), "{line}: {reply}");
    }
    assert_eq!(client.call("COPY a:list a:copy"), ":1");
    assert!(figure(client, "tier_reads") < 100);
    accepts(client, &["LSET a:list 9000 x", "RENAME a:copy a:list"]);
    each(client, 8990..9010, |at| List.read(at, at));
}

#[test]
fn a_pop_whose_reply_cannot_fit_removes_nothing() {
    let launch = Launch::unsynced().unwrap().args(["--spill-above", "1"]);
    let node = launch.start().unwrap();
    let client = &mut node.lines();
    accepts(client, &["PREFIX SET a: STORE disk"]);
    let held = fill(client, &ALL, ELEMENTS);
    // The sorted set takes twice the space of the others.
    wait_until("pages of each", || {
        figure(client, "tier_value_bytes") > 11 * 1024 * u64::from(ELEMENTS)
    })
    .unwrap();
    await_pages(client);
    accepts(client, &["CONFIG SET maxmemory-clients 1mb"]);
    for line in [
        "LPOP a:list 9999",
        "BLMPOP 0 2 a:none a:list RIGHT COUNT 900",
        "SPOP a:set 900",
        "ZPOPMAX a:zset 900",
        "ZMPOP 1 a:zset MIN COUNT 900",
    ] {
        client.send(&format!("PING\n{line}"));
        assert_eq!(client.read(), "+PONG");
        assert!(client.read().starts_with("-OOM The reply"), "{line}");
    }
    accepts(client, &["CLIENT NO-EVICT ON"]);
    check(client, &held);
    assert!(client.call("LPOP a:list 900").starts_with("*900|"));
}

#[test]
fn a_member_that_is_far_behind_makes_its_own_pages_of_a_checkpoint() {
    let mut cluster = start("--maxmemory", MAXMEMORY);
    cluster.terminate(3).unwrap();
    let mut held = fill(&mut cluster.lines(1), &ALL, ELEMENTS);
    trim_without_node_3(&cluster);
    cluster.restart(3).unwrap();
    cluster
        .wait_for_output(3, "installed a checkpoint")
        .unwrap();
    advance(&mut cluster.lines(1), &mut held, 50);
    cluster.wait_for_agreement().unwrap();
    await_pages(&mut cluster.lines(3));
    check(&mut cluster.lines(3), &held);
}

#[test]
fn paged_collections_move_while_they_are_written() {
    let cluster = start("--maxmemory", MAXMEMORY);
    let client = &mut cluster.lines(1);
    let mut held = fill(client, &ALL, ELEMENTS);
    await_pages(client);
    order_move(client);
    wait_until("the move", || {
        advance(client, &mut held, 2);
        client.call("PREFIX OWNER a:").contains("other")
    })
    .unwrap();
    check(client, &held);
    wait_until("the old pages are gone", || {
        figure(client, "tier_pages") == 0
    })
    .unwrap();
    await_pages(&mut cluster.lines(3));
}

#[test]
fn backups_and_the_files_of_a_stopped_node_have_the_pages() {
    let (launch, target) = (small(), directory().unwrap());
    let (mut node, target) = (launch.start().unwrap(), target.path().to_str().unwrap());
    let client = &mut node.lines();
    accepts(client, &["PREFIX SET a: STORE disk"]);
    let mut held = fill(client, &ALL, ELEMENTS);
    await_pages(client);
    // Without its first entries, the backup needs a snapshot.
    accepts(client, &["SAVE", "SET b 1", "SAVE"]);
    accepts(client, &[&format!("CONFIG SET backup-to '{target}'")]);
    advance(client, &mut held, 50);
    await_moment(&[target], &moment(client));
    node.kill().unwrap();
    let data = launch.data_path().to_str().unwrap();
    for source in [&[target][..], &["--from-data", data]] {
        let restored = restored_node(source, 0);
        check(&mut restored.lines(), &held);
    }
}

/// Damages a page in the middle of three new collections, and returns an element of each page.
fn damage_pages(client: &mut Lines, data: &Path) -> [(Collection, u32); 3] {
    // They are complete before they spill, so the files have no outdated pages.
    accepts(client, &["PREFIX SET a: STORE memory"]);
    fill(client, &[List, Stream, Hash], 400);
    let fields = client.call("HKEYS a:hash");
    let middle_field = fields.split('|').nth(400).unwrap().parse().unwrap();
    accepts(client, &["PREFIX SET a: STORE disk"]);
    let damaged = [(List, 200), (Stream, 200), (Hash, middle_field)];
    for (collection, at) in damaged {
        let number = number_of(collection, at);
        wait_until("the page", || !places_of(data, number).is_empty()).unwrap();
        await_flush(client);
        damage(data, number);
    }
    damaged
}

#[test]
fn a_damaged_page_fails_only_its_requests_unless_another_member_has_it() {
    let launch = Launch::unsynced().unwrap().args(["--spill-above", "1"]);
    let node = launch.start().unwrap();
    let client = &mut node.lines();
    let reads = damage_pages(client, launch.data_path()).map(|(it, at)| it.read(at, at).0);
    for line in reads.iter().map(String::as_str).chain([
        "LSET a:list 200 x",
        "SORT_RO a:list BY nosort LIMIT 200 1",
        "EVAL 'return redis.call(ARGV[1], KEYS[1], 300)' 1 a:list LPOP",
    ]) {
        let reply = client.call(line);
        assert!(reply.starts_with("-IOERR"), "{line}: {reply:.100}");
    }
    for collection in [List, Stream] {
        each(client, 0..100, |at| collection.read(at, at));
        each(client, 400..410, |at| collection.add(at, at));
    }
    assert_eq!(client.call("DEL a:list a:stream a:hash"), ":3");

    let cluster = start("--spill-above", "1");
    let client = &mut cluster.lines(3);
    for (collection, _) in damage_pages(client, &cluster.data_path(3)) {
        each(client, 0..400, |at| collection.read(at, at));
    }
    assert_eq!(figure(client, "tier_repairs"), 3);
    cluster.wait_for_agreement().unwrap();
}
