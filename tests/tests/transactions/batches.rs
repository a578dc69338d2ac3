//! Pipelines and transactions that share their commits across groups.

use std::time::{Duration, Instant};

use bailiwick_harness::lines::Lines;
use bailiwick_harness::regions::World;
use bailiwick_harness::relay::Rule;
use bailiwick_harness::server::wait_until;

use super::operating::{impatient_world, lock_for_ap};
use super::order::expect_replies;
use super::{expect_all, three_regions};

fn figure(client: &mut Lines, name: &str) -> u64 {
    client.info("transactions", name).parse().unwrap()
}

/// Sends a pipeline, which one batch has to answer.
fn expect_whole_batch(client: &mut Lines) {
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
    let ([batches, items, transactions], began) = (figures(client), Instant::now());
    client.send(&[round; 10].join("\n"));
    for _ in 0..10 {
        expect_replies(client, &["+OK", "+OK", error, "$1|1"]);
        expect_replies(client, &["+OK", "+QUEUED", "+QUEUED", "*2|:2|:1"]);
    }
    // A longer stall of the machine looks like a silent group, for which a batch is rightly cut.
    if began.elapsed() < Duration::from_millis(500) {
        assert_eq!(
            figures(client),
            [batches + 1, items + 50, transactions + 10]
        );
    }
}

#[test]
fn pipelines_in_batches_behave_as_they_do_alone() {
    let world = three_regions();
    let client = &mut world.cluster.lines(1);
    client.await_reply("DEL us:n", ":0");
    expect_whole_batch(client);
    each_client_gets_its_replies_and_waiters_are_served_in_between(&world);
    wait_covers_the_release(&world);
    a_full_prefix_refuses_only_its_own_write(&world);
    children_get_homes(client);
    a_hung_group_holds_up_a_pipeline_only_from_its_own_request_on(&world);
    keys_of_different_rules_are_not_brought_together(client);
}

fn each_client_gets_its_replies_and_waiters_are_served_in_between(world: &World) {
    let connect = || world.cluster.lines(1);
    let client = &mut connect();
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

fn wait_covers_the_release(world: &World) {
    let [client, abroad] = &mut [1, 3].map(|node| world.cluster.lines(node));
    client.send("INCR eu:w\nINCR ap:w\nINCR eu:w\nWAIT 1 0");
    expect_replies(client, &[":1", ":1", ":2", ":0"]);
    assert_eq!(figure(abroad, "transactions_prepared"), 0);
}

fn a_full_prefix_refuses_only_its_own_write(world: &World) {
    let [client, abroad] = &mut [1, 2].map(|node| world.cluster.lines(node));
    assert_eq!(client.call("PREFIX SET us:t: MAXMEMORY 1kb"), "+OK");
    let fill = format!("APPEND us:t:large {}", "x".repeat(2000));
    wait_until("it is full", || abroad.call(&fill).starts_with("-OOM")).unwrap();
    client.send("INCR eu:f\nINCR us:f\nINCR us:t:n\nINCR eu:f\nINCR us:f");
    expect_replies(client, &[":1"; 2]);
    let refusal = client.read();
    assert!(refusal.contains("MAXMEMORY of prefix 'us:t:'"), "{refusal}");
    expect_replies(client, &[":2"; 2]);
}

fn children_get_homes(client: &mut Lines) {
    assert_eq!(client.call("PREFIX CREATE room: GROUP us EACH :"), "+OK");
    client.send("INCR eu:c\nINCR room:1:n\nINCR ap:c\nGET room:2:n\nINCR room:1:n\nINCR eu:c");
    expect_replies(client, &[":1", ":1", ":1", "$-1", ":2", ":2"]);
}

fn a_hung_group_holds_up_a_pipeline_only_from_its_own_request_on(world: &World) {
    let [client, observer] = &mut [1; 2].map(|node| world.cluster.lines(node));
    let lock_waits = figure(observer, "lock_waits");
    world.set_around("us", Rule::HELD);
    // The root group is near, too, so one of the two would take locks.
    client.send("INCR eu:before\nINCR us:hung\nINCR eu:behind\nINCR behind");
    wait_until("the first write", || {
        let is_written = observer.call("GET eu:before") == "$1|1";
        expect_all(observer, &[("GET eu:behind", "$-1"), ("GET behind", "$-1")]);
        is_written
    })
    .unwrap();
    assert_eq!(figure(observer, "lock_waits"), lock_waits);
    world.set_around("us", Rule::OPEN);
    expect_replies(client, &[":1"; 4]);

    let items = figure(client, "transaction_batch_items");
    wait_until("the group is no longer silent", || {
        client.send("DEL us:none\nDEL eu:none\nDEL us:none");
        expect_replies(client, &[":0"; 3]);
        figure(client, "transaction_batch_items") > items
    })
    .unwrap();
    expect_whole_batch(client);
}

fn keys_of_different_rules_are_not_brought_together(client: &mut Lines) {
    for region in ["eu", "us"] {
        let rule = format!("PREFIX SET {region}: WITHIN {region}");
        client.await_reply(&rule, "+OK");
    }
    client.send("INCR eu:r\nINCR us:r\nINCR eu:r\nRENAME us:r eu:r\nINCR us:r");
    expect_replies(client, &[":1", ":1", ":2"]);
    let refusal = client.read();
    assert!(refusal.contains("would break WITHIN"), "{refusal}");
    assert_eq!(client.read(), ":2");
}

#[test]
fn a_key_in_doubt_fails_only_its_own_request() {
    let world = impatient_world(2);
    let client = &mut world.cluster.lines(2);
    client.await_reply("DEL eu:n", ":0");
    let _holder = lock_for_ap(&world, &[2], "MSET us:lock 1 ap:a 1");
    client.send("INCR us:n\nINCR eu:n\nINCR us:lock\nINCR eu:n\nINCR us:n");
    expect_replies(client, &[":1"; 2]);
    let locked = client.read();
    assert!(locked.starts_with("-TRYAGAIN"), "{locked}");
    expect_replies(client, &[":2"; 2]);
    assert_eq!(figure(client, "transaction_batch_returns"), 1);
}
