//! The memory of replies is bounded on every way that a command can take, and pushes keep their
//! order with replies.

use std::thread;

use bailiwick_harness::client::{Client, Value, request};
use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::lines::Lines;
use bailiwick_harness::server::{self, Server, peak_bytes, wait_until};

use super::{connect, expect, leader_and_others, redirecting};

const VALUE_BYTES: usize = 1 << 20;
/// Far less than the replies that are asked for, and far more than a node needs for them.
const PEAK_BYTES: usize = 400 << 20;
/// The node that is in no group.
const OUTSIDE: u32 = 4;

/// A group of three and a node outside, with little memory for clients, and long values at `k` and
/// in an open prefix at `o:k`. Also returns the leader and a follower.
fn with_long_values() -> (Cluster, [u32; 3]) {
    let mut options = Options::direct(4).with("--maxmemory-clients", "24mb");
    options.group = vec![1, 2, 3];
    let cluster = Cluster::start(&options.with("--request-timeout", "30000")).unwrap();
    let (leader, others) = leader_and_others(&cluster);
    expect(&cluster, 1, "PREFIX CREATE o: OPEN NODES 1", &Value::ok());
    for key in ["k", "o:k"] {
        let set = [b"SET", key.as_bytes(), &[b'v'; VALUE_BYTES]];
        assert_eq!(connect(&cluster, OUTSIDE).call(set).unwrap(), Value::ok());
    }
    (cluster, [leader, others[0], OUTSIDE])
}

fn check_peaks(cluster: &Cluster) {
    for node in cluster.nodes() {
        let pid = cluster.lines(node).info("server", "process_id");
        let peak = peak_bytes(pid.parse().unwrap()).unwrap();
        assert!(peak < PEAK_BYTES, "node {node} had {peak} bytes");
    }
}

/// Sends lines, and returns the reply to the last; `None` if the node closes the connection.
fn last_reply(client: &mut Client, lines: &[&str]) -> Option<Value> {
    let bytes: Vec<u8> = lines.iter().flat_map(|it| request(it.split(' '))).collect();
    client.send(&bytes).unwrap();
    let replies: Option<Vec<_>> = lines.iter().map(|_| client.read().ok()).collect();
    replies?.pop()
}

#[test]
fn replies_take_bounded_memory_on_every_way() {
    let _core = bailiwick_harness::cores::take();
    let (cluster, nodes) = with_long_values();
    for node in nodes {
        for key in ["k", "o:k"] {
            // A pipeline is longer than the limit, and is served piece by piece.
            for first in [format!("GET {key}x"), format!("SET {key}x 1")] {
                let (mut client, count) = (connect(&cluster, node), 26);
                let gets = request(["GET", key]).repeat(count);
                client
                    .send(&[request(first.split(' ')), gets].concat())
                    .unwrap();
                client.read().unwrap();
                for at in 0..count {
                    let reply = client.read_raw().unwrap();
                    assert!(reply.len() > VALUE_BYTES, "{first}, {at} on node {node}");
                }
            }
            let many = format!("MGET{}", format!(" {key}").repeat(600));
            for lines in [vec![&*many], vec![&format!("SET {key}x 2"), &many]] {
                let reply = last_reply(&mut connect(&cluster, node), &lines);
                let is_refused = |it| matches!(it, Value::Error(text) if text.starts_with("OOM"));
                assert!(reply.is_none_or(is_refused), "{key} on node {node}");
            }
        }
    }
    expect(&cluster, 1, "RPUSH list 1", &Value::Integer(1));
    expect(&cluster, 1, "RENAME k k1", &Value::ok());
    let sort = format!("SORT list{}", " GET k*".repeat(600));
    for (done, node) in (1..).zip(nodes) {
        let reply = last_reply(
            &mut connect(&cluster, node),
            &["MULTI", &sort, "INCR n", "EXEC"],
        );
        if let Some(reply) = reply {
            let [Value::Error(text), counted] = reply.list() else {
                panic!("EXEC on node {node}");
            };
            assert!(
                text.starts_with("UNCERTAIN The command was executed"),
                "{text}"
            );
            assert_eq!(*counted, Value::Integer(done));
        }
        expect(&cluster, node, "GET n", &Value::bytes(done.to_string()));
    }
    check_peaks(&cluster);
}

fn alone(limit: &str) -> (Server, Lines) {
    let server = server::start(&["--maxmemory-clients", limit]).unwrap();
    let mut admin = server.lines();
    admin.call(&format!("SETRANGE k {} v", VALUE_BYTES - 1));
    (server, admin)
}

#[test]
fn clients_that_do_not_read_are_evicted_unless_they_are_exempt() {
    let _core = bailiwick_harness::cores::take();
    let (server, mut admin) = alone("64mb");
    // More than the buffers of a socket take.
    let many = format!("MGET{}", " k".repeat(20));
    let mut exempt = server.lines();
    assert_eq!(exempt.call("CLIENT NO-EVICT ON"), "+OK");
    exempt.send(&many);
    let mut slow: Vec<_> = (0..4).map(|_| server.lines()).collect();
    slow.iter_mut().for_each(|client| client.send(&many));
    wait_until("clients are evicted", || {
        admin.info("stats", "evicted_clients") != "0"
    })
    .unwrap();
    assert!(exempt.read().len() > 20 * VALUE_BYTES);
}

#[test]
fn queued_requests_and_messages_count_towards_the_limit_of_all_clients() {
    let (server, mut admin) = alone("2mb");
    let text = "x".repeat(50_000);
    let mut queuing = server.connect().unwrap();
    queuing.run("MULTI").unwrap();
    assert!((0..100).any(|_| queuing.call(["SET", "k", &text]).is_err()));
    let mut subscriber = server.lines();
    subscriber.call("SUBSCRIBE news");
    assert_eq!(
        admin.call("CONFIG SET client-output-buffer-limit 'pubsub 0 0 0'"),
        "+OK"
    );
    let publish = format!("PUBLISH news {text}");
    assert!((0..2000).any(|_| admin.call(&publish) == ":0"));
    assert_eq!(admin.info("stats", "evicted_clients"), "2");
}

#[test]
fn clients_that_read_take_turns_when_their_replies_do_not_fit_together() {
    let _core = bailiwick_harness::cores::take();
    let (server, mut admin) = alone("8mb");
    thread::scope(|scope| {
        for _ in 0..8 {
            let mut client = server.connect().unwrap();
            scope.spawn(move || {
                client
                    .send(&request(["MGET", "k", "k", "k", "k", "k"]))
                    .unwrap();
                assert!(client.read_raw().unwrap().len() > 5 * VALUE_BYTES);
            });
        }
    });
    assert_eq!(admin.info("stats", "evicted_clients"), "0");
}

#[test]
fn a_job_comes_behind_the_invalidations_of_what_was_written_before_it() {
    const RECORDS: usize = 300;
    let cluster = Cluster::start(&Options::direct(3)).unwrap();
    let (leader, others) = leader_and_others(&cluster);
    let keys: Vec<_> = (0..RECORDS).map(|at| format!("record:{at}")).collect();
    let writes: String = keys.iter().map(|key| format!("INCR {key}\n")).collect();
    for node in [leader, others[0]] {
        for take in ["BLPOP jobs 0", "LPOP jobs", "LINDEX jobs 0"].repeat(3) {
            let (mut worker, mut producer) = (cluster.lines(node).resp3(), cluster.lines(leader));
            // Afterwards its node has no earlier writes left to announce.
            worker.call("DEL jobs");
            worker.call("CLIENT TRACKING ON");
            worker.call(&format!("MGET {}", keys.join(" ")));
            worker.send(take);
            producer.send(&format!("{writes}LPUSH jobs go"));
            let mut cached = RECORDS;
            loop {
                match worker.read() {
                    push if push.contains("record:") => cached -= 1,
                    // All copies are given up when a leader is lost.
                    push if push.starts_with('>') && push.ends_with('_') => cached = 0,
                    push if push.starts_with('>') => {}
                    reply if reply.ends_with("go") => break,
                    _ => worker.send(take),
                }
            }
            assert_eq!(cached, 0, "{take} on node {node}");
            (0..=RECORDS).for_each(|_| drop(producer.read()));
        }
    }
}

#[test]
fn cluster_clients_that_subscribe_at_every_node_get_an_event_once() {
    let cluster = Cluster::start(&redirecting(3).steady()).unwrap();
    let subscribers = cluster.nodes().map(|node| {
        cluster
            .lines(node)
            .call("CONFIG SET notify-keyspace-events E$");
        let mut subscriber = cluster.redirecting_lines(node);
        subscriber.call("SUBSCRIBE __keyevent@0__:set");
        subscriber
    });
    let mut subscribers: Vec<_> = subscribers.collect();
    expect(&cluster, 1, "SET k 1", &Value::ok());
    let mut events = 0;
    for (node, subscriber) in cluster.nodes().zip(&mut subscribers) {
        // A node that shows the write has reported it.
        expect(&cluster, node, "GET k", &Value::bytes("1"));
        events += usize::from(subscriber.call("PING").contains("message"));
    }
    assert_eq!(events, 1);
}
