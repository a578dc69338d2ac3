//! Pipelines and transactions that share their commits across groups.

use bailiwick_harness::lines::Lines;
use bailiwick_harness::relay::Rule;
use bailiwick_harness::server::wait_until;

use super::operating::{impatient_world, lock_for_ap};
use super::order::expect_replies;
use super::three_regions;

fn figure(client: &mut Lines, name: &str) -> u64 {
    client.info("transactions", name).parse().unwrap()
}

/// Repeats a pipeline until one batch answers all of it. A stall of the machine may cut a batch.
fn await_whole_batch(client: &mut Lines) {
    let figures = |client: &mut Lines| {
        [
            "transaction_batches",
            "transaction_batch_items",
            "total_transactions",
        ]
        .map(|name| figure(client, name))
    };
    let round = "SET eu:n 1\nSET us:n x\nINCR us:n\nGET eu:n\nMULTI\nINCR eu:n\nDEL us:n\nEXEC";
    let error = "-ERR value is not an integer or out of range";
    let is_batched = || {
        let [batches, items, transactions] = figures(client);
        client.send(&[round; 10].join("\n"));
        for _ in 0..10 {
            expect_replies(client, &["+OK", "+OK", error, "$1|1"]);
            expect_replies(client, &["+OK", "+QUEUED", "+QUEUED", "*2|:2|:1"]);
        }
        figures(client) == [batches + 1, items + 50, transactions + 10]
    };
    wait_until("one batch answers the pipeline", is_batched).unwrap();
}

#[test]
fn batches_keep_the_replies_of_each_client_and_serve_waiters_in_between() {
    let world = three_regions();
    let connect = || world.cluster.lines(1);
    let client = &mut connect();
    await_whole_batch(client);

    let mut others = [
        (connect(), "$-1"),
        (connect().resp3(), "_"),
        (connect(), "$-1"),
    ];
    // A client that leaves takes nobody with it.
    connect().send("INCR eu:left\nINCR us:left\nINCR eu:left");
    for (number, (other, _)) in others.iter_mut().enumerate() {
        other.send(&format!(
            "INCRBY eu:{number} {number}\nGET us:none\nSET eu:hot 1"
        ));
    }
    for (number, (other, null)) in others.iter_mut().enumerate() {
        expect_replies(other, &[&format!(":{number}"), *null, "+OK"]);
    }

    let mut waiter = connect();
    waiter.send("BLPOP eu:q 0");
    wait_until("it waits", || {
        client.info("clients", "blocked_clients") == "1"
    })
    .unwrap();
    client.send("RPUSH eu:q job\nSET us:other 1\nDEL eu:q");
    expect_replies(client, &[":1", "+OK", ":0"]);
    assert_eq!(waiter.read(), "*2|$4|eu:q|$3|job");
}

#[test]
fn a_hung_group_holds_up_a_pipeline_only_from_its_own_request_on() {
    let world = three_regions();
    let [client, observer] = &mut [1; 2].map(|node| world.cluster.lines(node));
    await_whole_batch(client);
    world.set_around("us", Rule::HELD);
    client.send("INCR eu:before\nINCR us:hung\nINCR eu:behind");
    wait_until("the first write", || {
        observer.call("GET eu:before") == "$1|1"
    })
    .unwrap();
    assert_eq!(observer.call("GET eu:behind"), "$-1");
    world.set_around("us", Rule::OPEN);
    expect_replies(client, &[":1"; 3]);
    await_whole_batch(client);
}

#[test]
fn a_key_in_doubt_fails_only_its_own_request() {
    let world = impatient_world(2);
    let client = &mut world.cluster.lines(2);
    wait_until("a write abroad", || client.call("DEL eu:n") == ":0").unwrap();
    let _holder = lock_for_ap(&world, &[2], "MSET us:lock 1 ap:a 1");
    client.send("INCR us:n\nINCR eu:n\nINCR us:lock\nINCR eu:n\nINCR us:n");
    expect_replies(client, &[":1"; 2]);
    let locked = client.read();
    assert!(locked.starts_with("-TRYAGAIN"), "{locked}");
    expect_replies(client, &[":2"; 2]);
    assert_eq!(figure(client, "transaction_batch_returns"), 1);
}
