//! Clients that wait for keys of other groups, also while these keys move.

use bailiwick_harness::client::{Client, Value};
use bailiwick_harness::regions::{Layout, World};
use bailiwick_harness::server::{DEADLINE, POLL};
use bailiwick_workloads::blocking::{begin_to_idle, begin_to_wait, popped};
use bailiwick_workloads::queueing::Queueing;

use super::expect;

/// Number of elements to wait for, so that all clients are at work.
const A_FEW: u64 = 60;

/// Sends a blocking request through a region's first node, and returns once it waits.
fn wait_in(world: &World, region: &str, line: &str) -> Client {
    begin_to_wait(|| world.connect(region), line).unwrap()
}

#[test]
fn any_node_waits_for_any_key_and_who_came_first_is_served_first() {
    let world = World::start(&Layout::three(1)).unwrap();
    let regions = ["us", "eu", "ap", "us", "eu"];
    let mut clients: Vec<Client> = regions
        .iter()
        .map(|region| wait_in(&world, region, "BLPOP eu:l eu:m 0"))
        .collect();
    expect(&world, "ap", "RPUSH eu:l a b c", &Value::Integer(3));
    expect(&world, "us", "RPUSH eu:m d e", &Value::Integer(2));
    let served = [("l", "a"), ("l", "b"), ("l", "c"), ("m", "d"), ("m", "e")];
    for (client, (key, element)) in clients.iter_mut().zip(served) {
        let key = format!("eu:{key}");
        assert_eq!(client.read().unwrap(), popped(&key, element));
    }
    // Time-outs and cancelled waits are forwarded there, too.
    let mut client = world.connect("ap").unwrap();
    assert_eq!(client.run("BZPOPMIN eu:z 0.05").unwrap(), Value::Null);
    let answer = client.run("BLMOVE eu:l us:l LEFT LEFT 0.05").unwrap();
    assert_eq!(answer, Value::Null);
    expect(&world, "us", "ZADD eu:z 1 m", &Value::Integer(1));
    expect(&world, "us", "ZCARD eu:z", &Value::Integer(1));
}

#[test]
fn who_waits_for_a_key_that_moves_waits_where_it_goes() {
    let world = World::start(&Layout::three(1)).unwrap();
    let mut clients: Vec<Client> = ["us", "ap", "eu"]
        .iter()
        .map(|region| wait_in(&world, region, "BLPOP shop:l 0"))
        .collect();
    for group in ["us", "ap", "eu"] {
        let order = if group == "us" { "CREATE" } else { "MOVE" };
        let line = format!("PREFIX {order} shop: GROUP {group}");
        expect(&world, "ap", &line, &Value::ok());
        world.wait_for_owner("shop:", group).unwrap();
        let mut client = clients.remove(0);
        let pushed = world
            .connect("eu")
            .unwrap()
            .run(&format!("RPUSH shop:l {group}"));
        assert_eq!(pushed.unwrap(), Value::Integer(1));
        // After a move, the order of the waiting clients may have changed.
        let mut rest = Vec::new();
        std::mem::swap(&mut rest, &mut clients);
        rest.push(client);
        client = served(&mut rest, &popped("shop:l", group));
        drop(client);
        clients = rest;
    }
    assert!(clients.is_empty());
}

#[test]
fn an_idle_client_follows_its_key_to_another_group_and_back() {
    let world = World::start(&Layout::three(1)).unwrap();
    for (node, group) in [("us", "ap"), ("ap", "us")] {
        let mut client = begin_to_idle(|| world.connect(node), "BLPOP us:shop:l %t").unwrap();
        let order = if group == "ap" { "CREATE" } else { "MOVE" };
        let line = format!("PREFIX {order} us:shop: GROUP {group}");
        expect(&world, "eu", &line, &Value::ok());
        world.wait_for_owner("us:shop:", group).unwrap();
        expect(&world, "eu", "RPUSH us:shop:l a", &Value::Integer(1));
        assert_eq!(client.read().unwrap(), popped("us:shop:l", "a"));
    }
    let mut client = begin_to_idle(|| world.connect("us"), "BLPOP us:shop:l %t").unwrap();
    expect(&world, "eu", "RPUSH us:shop:l b", &Value::Integer(1));
    assert_eq!(client.read().unwrap(), popped("us:shop:l", "b"));
}

/// Removes the client that gets the next reply, which must be this one.
fn served(clients: &mut Vec<Client>, wanted: &Value) -> Client {
    let started = std::time::Instant::now();
    loop {
        for at in 0..clients.len() {
            clients[at].set_timeout(POLL).unwrap();
            if let Ok(reply) = clients[at].read() {
                assert_eq!(reply, *wanted);
                return clients.remove(at);
            }
        }
        assert!(started.elapsed() < DEADLINE, "nobody gets {wanted:?}");
    }
}

#[test]
fn a_queue_that_moves_loses_and_repeats_nothing() {
    let world = World::start(&Layout::three(1)).unwrap();
    expect(&world, "eu", "PREFIX CREATE jobs: GROUP eu", &Value::ok());
    world.wait_for_owner("jobs:", "eu").unwrap();
    let nodes: Vec<u32> = world.cluster.nodes().collect();
    let queue = Queueing::start(&world.cluster, "jobs:queue", nodes).unwrap();
    for group in ["us", "ap", "eu"] {
        queue.wait_for(A_FEW).unwrap();
        let line = format!("PREFIX MOVE jobs: GROUP {group}");
        expect(&world, "us", &line, &Value::ok());
        world.wait_for_owner("jobs:", group).unwrap();
    }
    queue.wait_for(A_FEW).unwrap();
    println!("{} elements", queue.stop().unwrap());
}
