//! Pipelines that share a transaction across groups have the entries of their requests.

use std::collections::BTreeSet;

use bailiwick_harness::lines::Lines;
use bailiwick_harness::server::wait_until;

use super::column;
use super::places::two_regions;

const STREAMS: [&str; 2] = ["eu:log", "us:log"];

/// Requests that the client's group decides. The other group runs some, lends `us:lent` and `us:found`,
/// and is called for the large `us:queue`. All of them change their keys more than once.
const ITEMS: [&str; 16] = [
    "INCR us:own",
    "INCR eu:own",
    "INCR us:lent",
    "EVAL \"redis.call('rpush', KEYS[1], 1) redis.call('incr', KEYS[2])\" 2 us:queue eu:own",
    "MSET us:own 7 eu:own 7 us:other 7",
    "GET us:own",
    "MULTI\nINCR us:own\nHSET eu:hash f 1\nINCR us:lent\nINCR us:lent\nEXEC",
    "LPOP us:queue",
    "RENAME us:lent eu:moved",
    "EVAL \"redis.call('incr', KEYS[1]) redis.call('incr', 'us:found')\" 1 eu:own",
    "SET us:found 9",
    "HSET eu:hash f 2",
    "DEL us:own",
    "EVAL \"redis.call('incr', KEYS[1])\" 1 eu:own",
    "MULTI\nINCR us:other\nEVAL \"redis.call('incr', KEYS[1])\" 1 us:lent\nEXEC",
    "MULTI\nINCR us:other\nEVAL \"redis.call('incr', 'eu:own') -- AT_ONCE\" 1 us:lent\nEXEC",
];

/// Items whose keys are all named by one of them, so that no rehearsal tells which groups the scripts use.
const UNREHEARSED_ITEMS: [usize; 5] = [1, 2, 13, 14, 15];

/// The items without scripts and loans, which the decider runs on its keyspace.
const SIMPLE_ITEMS: [usize; 7] = [0, 1, 4, 5, 6, 11, 12];

/// What a run has added to the streams.
#[derive(Debug, PartialEq)]
struct Entries {
    replies: Vec<String>,
    /// For each stream, all fields that do not depend on the time.
    fields: [[String; 6]; 2],
    /// For each entry, the position of the first one with its name, counted through both streams.
    names: Vec<usize>,
    /// For each entry, whether its name is that of a transaction across groups.
    are_across: Vec<bool>,
}

fn figure(client: &mut Lines, name: &str) -> usize {
    client.info("transactions", name).parse().unwrap()
}

/// Runs items on fresh keys, each time sending so many at once. Also returns whether the other group
/// had added its entries by the time of each reply.
fn run(client: &mut Lines, items: &[&str], at_once: usize) -> (Entries, bool) {
    let elements = String::from_iter((0..2000).map(|it| format!(" element-{it}")));
    client.run_all(&[
        "FLUSHALL",
        &format!("RPUSH us:queue{elements}"),
        "XTRIM eu:log MAXLEN 0",
        "XTRIM us:log MAXLEN 0",
    ]);
    let (mut replies, mut were_in_time) = (Vec::new(), true);
    for pipeline in items.chunks(at_once).map(|it| it.join("\n")) {
        // The node is not to know from a run of single items which groups a script uses.
        client.send(&pipeline.replace("AT_ONCE", &at_once.to_string()));
        replies.extend(pipeline.lines().map(|_| client.read()));
        // A lone transaction may add its entries after the reply, but before its keys can be read.
        let length = client.call("XLEN us:log");
        client.run_all(&["EXISTS us:own us:lent us:queue us:other us:found"]);
        were_in_time &= client.call("XLEN us:log") == length;
    }
    let fields = ["event", "key", "left", "type", "value", "dump"];
    let fields = STREAMS.map(|stream| fields.map(|it| column(client, stream, it)));
    let names = STREAMS.map(|stream| {
        let names = column(client, stream, "tx");
        // The name of a transaction in one group is an ID, which another stream may have too.
        let owner = |name: &str| {
            if name.split('-').count() == 3 {
                ""
            } else {
                stream
            }
        };
        Vec::from_iter(names.split(' ').map(|it| format!("{}{it}", owner(it))))
    });
    let names = names.concat();
    let first = |name| names.iter().position(|it| it == name).unwrap();
    let entries = Entries {
        replies,
        fields,
        names: names.iter().map(first).collect(),
        are_across: names.iter().map(|it| !it.contains(':')).collect(),
    };
    (entries, were_in_time)
}

#[test]
fn each_request_of_a_batch_has_its_own_values_and_name() {
    let world = two_regions();
    let client = &mut world.cluster.lines(1);
    client.await_reply("DEL us:own", ":0");
    client.run_all(&[
        "PREFIX SET eu: FEED eu:log VALUES",
        "PREFIX SET us: FEED us:log VALUES",
    ]);
    for items in [
        &UNREHEARSED_ITEMS.map(|at| ITEMS[at])[..],
        &SIMPLE_ITEMS.map(|at| ITEMS[at]),
        &ITEMS,
    ] {
        let (alone, _) = run(client, items, 1);
        assert!(BTreeSet::from_iter(&alone.names).len() >= items.len() - 1);
        // A stall of the machine can cut a batch, which must not change the entries either.
        wait_until("one batch has answered all items", || {
            let figures = |client: &mut Lines| {
                ["transaction_batches", "transaction_batch_items"].map(|it| figure(client, it))
            };
            let [batches, answered] = figures(client);
            let (entries, were_in_time) = run(client, items, items.len());
            assert_eq!(entries, alone);
            let is_whole = figures(client) == [batches + 1, answered + items.len()];
            assert!(were_in_time || !is_whole);
            is_whole
        })
        .unwrap();
    }
}
