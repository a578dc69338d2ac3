//! Pops, moves and reads of streams whose keys belong to several groups, and waiters beside locks.

use bailiwick_harness::cluster::field;
use bailiwick_harness::lines::Lines;
use bailiwick_harness::regions::{Layout, World};
use bailiwick_harness::server::wait_until;
use bailiwick_workloads::queueing::Queueing;

use super::operating::lock_for_ap;
use super::{exec, expect_all, three_regions};

/// Number of elements to wait for, so that all clients of a queue are at work.
const A_FEW: u64 = 30;

/// Sends a request, and returns its client's id once it waits.
fn begin(world: &World, node: u32, client: &mut Lines, line: &str) -> String {
    let id = client.call("CLIENT ID")[1..].to_owned();
    client.send(line);
    let observer = &mut world.cluster.lines(node);
    let is_blocked = || {
        observer
            .call(&format!("CLIENT LIST ID {id}"))
            .contains("flags=b")
    };
    wait_until(line, is_blocked).unwrap();
    id
}

/// A new client of a node that waits.
fn waiting(world: &World, node: u32, line: &str) -> Lines {
    let mut client = world.cluster.lines(node);
    begin(world, node, &mut client, line);
    client
}

fn await_info(world: &World, node: u32, (section, name): (&str, &str), wanted: usize) {
    let observer = &mut world.cluster.lines(node);
    wait_until(name, || observer.info(section, name) == wanted.to_string()).unwrap();
}

fn await_blocked(world: &World, node: u32, count: usize) {
    await_info(world, node, ("clients", "blocked_clients"), count);
}

/// The number of entries in the logs of the three regions.
fn entries(world: &World) -> u64 {
    let decided = |group| {
        let client = &mut world.connect(group).unwrap();
        let info = client.call(["GROUP", "INFO", group]).unwrap().text();
        field(&info, "decided").unwrap().parse::<u64>().unwrap()
    };
    ["eu", "us", "ap"].map(decided).iter().sum()
}

fn popped(key: &str, element: &str) -> String {
    format!("*2|${}|{key}|${}|{element}", key.len(), element.len())
}

/// One stream of a reply in RESP2, with one entry `f v`.
fn stream(key: &str, id: &str) -> String {
    format!("*2|$4|{key}|*1|*2|$3|{id}|*2|$1|f|$1|v")
}

fn move_prefix(world: &World, order: &str, prefix: &str, group: &str) {
    let line = format!("PREFIX {order} {prefix} GROUP {group}");
    assert_eq!(world.cluster.lines(1).call(&line), "+OK");
    world.wait_for_owner(prefix, group).unwrap();
    world.wait_until_settled(1, prefix).unwrap();
}

#[test]
fn pops_moves_and_streams_work_as_in_one_group() {
    let world = three_regions();
    keys_are_tried_in_their_order(&world);
    each_command_waits_through_each_node(&world);
    streams_are_read_at_once_or_not_at_all(&world);
    a_wait_that_ends_takes_nothing(&world);
    long_values_are_not_copied(&world);
}

fn keys_are_tried_in_their_order(world: &World) {
    let client = &mut world.cluster.lines(1);
    let wrong_type = "-WRONGTYPE Operation against a key holding the wrong kind of value";
    expect_all(
        client,
        &[
            ("RPUSH us:l a b", ":2"),
            ("RPUSH ap:l c d e", ":3"),
            ("SET eu:text x", "+OK"),
            ("BLPOP eu:l eu:text us:l 0", wrong_type),
            ("BLPOP eu:l us:l eu:text ap:l 0", &popped("us:l", "a")),
            ("BRPOP ap:l us:l 0", &popped("ap:l", "e")),
            ("LMOVE ap:l eu:text LEFT LEFT", wrong_type),
            ("LMOVE eu:text ap:l LEFT LEFT", wrong_type),
            ("LMOVE ap:none eu:text LEFT LEFT", "$-1"),
            ("BLMOVE ap:l us:l LEFT RIGHT 0", "$1|c"),
            ("RPOPLPUSH ap:l us:l", "$1|d"),
            (
                "LMPOP 3 eu:l ap:l us:l LEFT COUNT 9",
                "*2|$4|us:l|*3|$1|d|$1|b|$1|c",
            ),
            ("LMPOP 3 eu:l ap:l us:l LEFT", "*-1"),
            ("ZADD ap:z 1 m 2 n", ":2"),
            ("ZMPOP 2 us:z ap:z MAX", "*2|$4|ap:z|*1|*2|$1|n|$1|2"),
            ("BZPOPMIN us:z ap:z 0", "*3|$4|ap:z|$1|m|$1|1"),
            ("BZPOPMIN us:z ap:z 0.01", "*-1"),
            ("BLPOP eu:l us:l -1", "-ERR timeout is negative"),
            ("BLMPOP 0 2 eu:l us:l UP", "-ERR syntax error"),
        ],
    );
    assert_eq!(exec(client, &["BLPOP eu:l us:l 0"]), "*1|*-1");
    assert_eq!(client.call("ROUTE ATOMIC OFF"), "+OK");
    assert!(client.call("BLPOP eu:l us:l 0").starts_with("-CROSSSLOT"));
}

/// Node 2 has the key that is filled, and the others do not.
fn each_command_waits_through_each_node(world: &World) {
    let (push, add) = ("RPUSH us:l a", "ZADD us:z 1 m");
    let cases = [
        ("BLPOP eu:l us:l ap:l 0", push, "*2|$4|us:l|$1|a"),
        ("BRPOP us:l eu:l 0", push, "*2|$4|us:l|$1|a"),
        ("BLMPOP 0 2 ap:l us:l LEFT", push, "*2|$4|us:l|*1|$1|a"),
        ("BLMOVE us:l ap:done LEFT LEFT 0", push, "$1|a"),
        ("BRPOPLPUSH us:l ap:done 0", push, "$1|a"),
        ("BZPOPMIN eu:z us:z 0", add, "*3|$4|us:z|$1|m|$1|1"),
        ("BZPOPMAX us:z ap:z 0", add, "*3|$4|us:z|$1|m|$1|1"),
        (
            "BZMPOP 0 2 ap:z us:z MIN",
            add,
            "*2|$4|us:z|*1|*2|$1|m|$1|1",
        ),
    ];
    let other = &mut world.cluster.lines(3);
    for node in [1, 2] {
        for (line, write, reply) in cases {
            let mut client = waiting(world, node, line);
            assert_eq!(other.call(write), ":1");
            assert_eq!(client.read(), reply, "{line}");
        }
    }
    expect_all(other, &[("EXISTS us:l us:z", ":0"), ("LLEN ap:done", ":4")]);

    // The clients of a node are served in their order, and a key of another type wakes nobody.
    let mut clients = [0; 3].map(|_| waiting(world, 1, "BLPOP eu:l us:l ap:l 0"));
    assert_eq!(other.call("SET ap:l text"), "+OK");
    for (client, element) in clients.iter_mut().zip(["a", "b", "c"]) {
        assert_eq!(other.call(&format!("RPUSH us:l {element}")), ":1");
        assert_eq!(client.read(), popped("us:l", element));
    }
    assert_eq!(other.call("DEL ap:l"), ":1");
}

fn streams_are_read_at_once_or_not_at_all(world: &World) {
    let other = &mut world.cluster.lines(3);
    expect_all(
        other,
        &[
            ("XADD eu:s 1-0 f v", "$3|1-0"),
            ("XADD us:s 2-0 f v", "$3|2-0"),
            ("XGROUP CREATE eu:s g 0", "+OK"),
        ],
    );
    let both = format!("*2|{}|{}", stream("us:s", "2-0"), stream("eu:s", "1-0"));
    for line in [
        "XREAD STREAMS us:s ap:s eu:s 0 0 0",
        "XREAD BLOCK 0 STREAMS us:s ap:s eu:s + + +",
    ] {
        assert_eq!(other.call(line), both, "{line}");
    }
    let as_map = world
        .cluster
        .lines(1)
        .resp3()
        .call("XREAD STREAMS us:s eu:s 0 0");
    assert!(as_map.starts_with("%2|$4|us:s|*1|"), "{as_map}");
    let mut readers =
        [1, 1, 2, 3].map(|it| waiting(world, it, "XREAD BLOCK 0 STREAMS eu:s us:s ap:s $ $ +"));
    assert_eq!(other.call("XADD us:s 3-0 f v"), "$3|3-0");
    for reader in &mut readers {
        assert_eq!(reader.read(), format!("*1|{}", stream("us:s", "3-0")));
    }

    // Whichever group decides, the error is that of the first key, and nothing is delivered.
    for (node, block) in [(1, ""), (2, "BLOCK 0"), (3, "")] {
        let line = format!("XREADGROUP GROUP g c {block} STREAMS eu:s us:s ap:s > > >");
        let reply = world.cluster.lines(node).call(&line);
        assert!(reply.starts_with("-NOGROUP No such key 'us:s'"), "{reply}");
    }
    assert_eq!(other.call("XGROUP CREATE us:s g $"), "+OK");
    let consume = "XREADGROUP GROUP g c BLOCK 0 STREAMS eu:s us:s > >";
    assert_eq!(other.call(consume), format!("*1|{}", stream("eu:s", "1-0")));
    let mut consumers = [0; 2].map(|_| waiting(world, 1, consume));
    assert_eq!(other.call("XADD us:s 4-0 f v"), "$3|4-0");
    assert_eq!(consumers[0].read(), format!("*1|{}", stream("us:s", "4-0")));
    assert_eq!(other.call("XACK eu:s g 1-0"), ":1");
    let claimed = other.call("XREADGROUP GROUP g d BLOCK 0 CLAIM 200 STREAMS eu:s us:s > >");
    assert!(
        claimed.starts_with("*1|*2|$4|us:s|*1|*4|$3|4-0"),
        "{claimed}"
    );
    for node in [1, 3] {
        let claim = "XREADGROUP GROUP g e BLOCK 0 CLAIM 9000000 STREAMS eu:s us:s > >";
        let mut claimer = waiting(world, node, claim);
        assert_eq!(other.call("XNACK us:s g FAIL IDS 1 4-0"), ":1");
        assert!(claimer.read().starts_with("*1|*2|$4|us:s|*1|*4|$3|4-0"));
    }
    assert_eq!(other.call("XGROUP DESTROY us:s g"), ":1");
    assert!(consumers[1].read().starts_with("-NOGROUP"));
}

fn a_wait_that_ends_takes_nothing(world: &World) {
    let (other, line) = (&mut world.cluster.lines(1), "BLPOP eu:l us:l 0");
    let client = &mut world.cluster.lines(1);
    for (how, reply) in [("", "*-1"), ("ERROR", "-UNBLOCKED")] {
        let id = begin(world, 1, client, line);
        assert_eq!(other.call(&format!("CLIENT UNBLOCK {id} {how}")), ":1");
        assert!(client.read().starts_with(reply));
    }
    assert_eq!(other.call("ACL SETUSER worker on nopass ~* +@all"), "+OK");
    assert_eq!(client.call("AUTH worker any"), "+OK");
    begin(world, 1, client, line);
    assert_eq!(other.call("ACL SETUSER worker -blpop"), "+OK");
    assert!(client.read().starts_with("-NOPERM"));
    drop(waiting(world, 1, line));
    await_blocked(world, 1, 0);
    expect_all(other, &[("RPUSH us:l a", ":1"), ("RPUSH eu:l b", ":1")]);
    assert_eq!(other.call(line), popped("eu:l", "b"));
    assert_eq!(other.call(line), popped("us:l", "a"));
}

/// Each value is larger than a group lends.
fn long_values_are_not_copied(world: &World) {
    let client = &mut world.cluster.lines(1);
    let fill = "for i = 1, 17 do local v = string.rep('x', 2^20) redis.call('rpush', KEYS[1], v) \
                redis.call('xadd', KEYS[2], i, 'f', v) end";
    for it in ["us", "ap"] {
        let line = format!("EVAL \"{fill}\" 2 {it}:long {it}:log");
        assert_eq!(client.call(&line), "$-1");
        assert_eq!(client.call(&format!("XGROUP CREATE {it}:log g $")), "+OK");
    }
    let entry = "*1|*2|$6|ap:log|*1|*2|$4|18-0|*2|$1|f|$1|v";
    expect_all(
        client,
        &[
            ("LPUSH us:long a b", ":19"),
            ("BLPOP eu:l us:long ap:long 0", &popped("us:long", "b")),
            ("LMOVE us:long ap:long LEFT LEFT", "$1|a"),
            ("LMPOP 3 eu:l ap:long us:long LEFT", "*2|$7|ap:long|*1|$1|a"),
            ("XADD ap:log 18 f v", "$4|18-0"),
            ("XREAD STREAMS us:log ap:log 17 17", entry),
            ("XREADGROUP GROUP g c STREAMS us:log ap:log > >", entry),
        ],
    );
}

#[test]
fn waiting_writes_nothing_and_an_element_calls_one_client_of_a_node() {
    const ROUNDS: u64 = 40;
    const CLIENTS: usize = 100;
    let world = three_regions();
    let other = &mut world.cluster.lines(3);
    for key in ["eu:s", "us:s"] {
        assert_eq!(
            other.call(&format!("XGROUP CREATE {key} g $ MKSTREAM")),
            "+OK"
        );
    }
    let poll = |client: &mut Lines| {
        for line in [
            "BRPOP eu:l us:l ap:l 0.002",
            "XREAD BLOCK 2 STREAMS eu:s us:s $ $",
            "XREADGROUP GROUP g c BLOCK 2 STREAMS eu:s us:s > >",
        ] {
            assert_eq!(client.call(line), "*-1");
        }
    };
    let client = &mut world.cluster.lines(1);
    poll(client);
    let before = entries(&world);
    (0..ROUNDS).for_each(|_| poll(client));
    // Lookouts may be late with their first entry, and leaders write a few of their own.
    let written = entries(&world) - before;
    assert!(written < ROUNDS / 2, "{written}");

    let mut clients = Vec::new();
    for node in [1, 2] {
        for _ in 0..CLIENTS {
            clients.push(world.cluster.lines(node));
            clients.last_mut().unwrap().send("BRPOP eu:l us:l ap:l 0");
        }
        await_blocked(&world, node, CLIENTS);
    }
    let sum = |section, name| -> usize {
        let of = |node| world.cluster.lines(node).info(section, name);
        [1, 2]
            .map(|node| of(node).parse::<usize>().unwrap())
            .iter()
            .sum()
    };
    let before = sum("transactions", "total_transactions");
    assert_eq!(other.call("RPUSH us:l a"), ":1");
    let is_served = || sum("clients", "blocked_clients") == 2 * CLIENTS - 1;
    wait_until("a client is served", is_served).unwrap();
    let transactions = sum("transactions", "total_transactions") - before;
    assert!((1..CLIENTS / 5).contains(&transactions), "{transactions}");

    // New requests leave an element to the client that was called, even while it cannot take it.
    let mut first = waiting(&world, 1, "BLMOVE eu:slow ap:done LEFT LEFT 0");
    world.cluster.relay().hold_one_way(3, 1);
    assert_eq!(world.cluster.lines(1).call("RPUSH eu:slow a"), ":1");
    let mut later = waiting(&world, 1, "BLMOVE eu:slow ap:done LEFT LEFT 0");
    world.cluster.relay().heal();
    assert!(other.call("RPUSH eu:slow b").starts_with(':'));
    let mut moved = [first.read(), later.read()];
    moved.sort();
    assert_eq!(moved, ["$1|a", "$1|b"]);

    // One push serves all the others.
    let elements: Vec<String> = (1..2 * CLIENTS).map(|it| it.to_string()).collect();
    other.call(&format!("RPUSH eu:l {}", elements.join(" ")));
    let mut replies: Vec<String> = clients.iter_mut().map(Lines::read).collect();
    let mut wanted: Vec<String> = elements.iter().map(|it| popped("eu:l", it)).collect();
    wanted.push(popped("us:l", "a"));
    replies.sort();
    wanted.sort();
    assert_eq!(replies, wanted);
}

#[test]
fn called_clients_share_a_batch_that_takes_nothing_for_one_that_has_left() {
    const POP: &str = "BLPOP us:l eu:l 0";
    let world = three_regions();
    let client = &mut world.cluster.lines(1);
    let expect_elements = |clients: &mut [Lines], elements: &[&str]| {
        let mut replies = Vec::from_iter(clients.iter_mut().map(Lines::read));
        replies.sort();
        assert_eq!(
            replies,
            Vec::from_iter(elements.iter().map(|it| popped("eu:l", it)))
        );
    };
    let mut clients = [(); 4].map(|()| waiting(&world, 1, POP));
    assert_eq!(client.call("RPUSH eu:l a b c d"), ":4");
    expect_elements(&mut clients, &["a", "b", "c", "d"]);
    assert_ne!(client.info("transactions", "transaction_batch_items"), "0");

    let ids = clients.each_mut().map(|it| begin(&world, 1, it, POP));
    world.cluster.relay().hold_one_way(2, 1);
    assert_eq!(client.call("RPUSH eu:l e f g h"), ":4");
    await_info(&world, 2, ("transactions", "transactions_prepared"), 1);
    assert_eq!(client.call(&format!("CLIENT KILL ID {}", ids[0])), ":1");
    world.cluster.relay().heal();
    expect_elements(&mut clients[1..], &["e", "f", "g"]);
    assert_eq!(client.call("LRANGE eu:l 0 -1"), "*1|$1|h");
}

#[test]
fn waits_go_on_while_moves_divide_and_unite_their_keys() {
    let world = three_regions();
    let other = &mut world.cluster.lines(3);
    assert_eq!(other.call("XADD us:b:s 1-0 f v"), "$3|1-0");
    let mut popping = waiting(&world, 1, "BLPOP us:a us:b:l 0");
    let mut reading = waiting(&world, 2, "XREAD BLOCK 0 STREAMS us:a us:b:s $ $");
    let mut divided = waiting(&world, 2, "BZPOPMIN ap:z us:b:z 0");
    move_prefix(&world, "CREATE", "us:b:", "ap");
    expect_all(
        other,
        &[
            ("RPUSH us:b:l a", ":1"),
            ("XADD us:b:s 2-0 f v", "$3|2-0"),
            ("ZADD us:b:z 1 m", ":1"),
        ],
    );
    assert_eq!(popping.read(), popped("us:b:l", "a"));
    assert_eq!(reading.read(), "*1|*2|$6|us:b:s|*1|*2|$3|2-0|*2|$1|f|$1|v");
    assert_eq!(divided.read(), "*3|$6|us:b:z|$1|m|$1|1");

    let queue = Queueing::start(&world.cluster, "us:b:q eu:q us:q", [1, 2, 3]).unwrap();
    for group in ["us", "eu"] {
        queue.wait_for(A_FEW).unwrap();
        move_prefix(&world, "MOVE", "us:b:", group);
    }
    queue.wait_for(A_FEW).unwrap();
    queue.stop().unwrap();
}

#[test]
fn waits_outlast_a_leader_whose_own_clients_take_nothing_along() {
    let mut layout = Layout::three(3).with("--fsync", "never");
    layout.regions.truncate(2);
    layout.root = vec![4];
    let mut world = World::start(&layout).unwrap();
    let leader = world.wait_for_leader("eu").unwrap();
    let line = "BLPOP us:l eu:l 0";
    let _lost = waiting(&world, leader, line);
    let mut clients = [leader % 3 + 1, 4].map(|node| waiting(&world, node, line));
    world.cluster.kill(leader).unwrap();
    let other = &mut world.cluster.lines(5);
    other.await_reply("SET eu:a 1", "+OK");
    assert_eq!(other.call("RPUSH eu:l a b c"), ":3");
    let mut replies = clients.each_mut().map(Lines::read);
    replies.sort();
    assert_eq!(replies, [popped("eu:l", "a"), popped("eu:l", "b")]);
    assert_eq!(other.call("LLEN eu:l"), ":1");
}

#[test]
fn waiters_of_one_group_get_what_transactions_leave_and_respect_their_locks() {
    let world = three_regions();
    // The group of the key decides for node 2, and is a participant for node 3.
    for (node, stands_by) in [(2, false), (2, true), (3, false), (3, true)] {
        let (client, other) = (&mut world.cluster.lines(2), &mut world.cluster.lines(node));
        let mut serve = |line: &str, write: &str| {
            if stands_by {
                assert_eq!(
                    client.call(&line.replace("%t", "0.002").replace("%m", "2")),
                    "*-1"
                );
            }
            begin(
                &world,
                2,
                client,
                &line.replace("%t", "600").replace("%m", "600000"),
            );
            assert_eq!(exec(other, &[write, "SET ap:a 1"]), "*2|:1|+OK");
            client.read()
        };
        assert_eq!(serve("BLPOP us:l %t", "RPUSH us:l a"), popped("us:l", "a"));
        let created = world
            .cluster
            .lines(2)
            .call("XGROUP CREATE us:s g $ MKSTREAM");
        assert_eq!(created, "+OK");
        let reply = serve(
            "XREADGROUP GROUP g c BLOCK %m STREAMS us:s >",
            "XGROUP DESTROY us:s g",
        );
        assert!(reply.starts_with("-NOGROUP"), "{reply}");
    }

    let mut moving = waiting(&world, 2, "BLMOVE us:from us:to LEFT LEFT 0");
    let mut popping = waiting(&world, 2, "BLPOP us:l us:locked 0");
    let transaction = "MULTI\nLLEN us:to\nLLEN us:locked\nSET ap:a 2\nEXEC";
    let _locker = lock_for_ap(&world, &[2], transaction);
    let mut late = world.cluster.lines(2);
    late.send("BLPOP us:locked 0");
    let other = &mut world.cluster.lines(2);
    expect_all(
        other,
        &[
            ("RPUSH us:from a", ":1"),
            ("RPUSH us:l b", ":1"),
            ("EXISTS us:from us:l", ":2"),
        ],
    );
    world.cluster.relay().heal();
    assert_eq!(moving.read(), "$1|a");
    assert_eq!(popping.read(), popped("us:l", "b"));
    expect_all(other, &[("LLEN us:to", ":1"), ("RPUSH us:locked c", ":1")]);
    assert_eq!(late.read(), popped("us:locked", "c"));
}

#[test]
fn a_blocked_move_has_delivered_when_the_transaction_that_pushed_replies() {
    let world = three_regions();
    let (pusher, reader) = (&mut world.cluster.lines(3), &mut world.cluster.lines(2));
    // The verdict would reach the participant long after the reader.
    world.cluster.relay().set_distance(2, 3, 100);
    for (count, items) in [(1, ""), (2, "\nMSET ap:b 1 us:b 1")] {
        let mut moving = waiting(&world, 2, "BLMOVE us:from us:to LEFT LEFT 0");
        pusher.send(&format!("MULTI\nRPUSH us:from a\nSET ap:a 1\nEXEC{items}"));
        assert_eq!([(); 4].map(|()| pusher.read())[3], "*2|:1|+OK");
        assert_eq!(reader.call("LLEN us:to"), format!(":{count}"));
        assert_eq!(moving.read(), "$1|a");
    }
}
