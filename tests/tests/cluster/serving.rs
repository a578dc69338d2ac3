//! Clients' view of a healthy cluster: any node accepts any command.

use std::thread;
use std::time::Duration;

use bailiwick_frame::Protocol;
use bailiwick_harness::client::{Value, request};
use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::server::wait_until;

use super::{NEVER_MS, connect, expect, leader_and_others};

/// Size of a value that takes many reads but a single entry, in bytes.
const BIG_BYTES: usize = 20 << 20;

#[test]
fn any_node_takes_any_command_and_all_see_it_at_once() {
    let cluster = Cluster::start(&Options::direct(3)).unwrap();
    let nodes: Vec<u32> = cluster.nodes().collect();
    let mut clients: Vec<_> = nodes.iter().map(|node| connect(&cluster, *node)).collect();
    for round in 0..60 {
        let value = round.to_string();
        let writer = round % clients.len();
        assert_eq!(
            clients[writer].call(["SET", "key", &value]).unwrap(),
            Value::ok()
        );
        // The write is acknowledged to one client, so all others see it, on any node.
        for client in &mut clients {
            assert_eq!(client.run("GET key").unwrap(), Value::bytes(&value));
        }
        let counted = clients[writer].run("INCR counter").unwrap();
        assert_eq!(counted, Value::Integer(round as i64 + 1));
    }
    cluster.wait_for_agreement().unwrap();
}

#[test]
fn a_pipeline_through_any_node_keeps_its_order() {
    const REQUESTS: i64 = 400;
    let cluster = Cluster::start(&Options::direct(3)).unwrap();
    thread::scope(|scope| {
        for node in cluster.nodes() {
            let mut client = connect(&cluster, node);
            scope.spawn(move || {
                let key = format!("key:{node}");
                let mut count = 0;
                for _ in 0..4 {
                    // Reads and commands of the node itself are mixed with writes.
                    let mut bytes = Vec::new();
                    for n in 0..REQUESTS {
                        bytes.extend(request(["INCR", &key]));
                        bytes.extend(request(["GET", &key]));
                        bytes.extend(request(["ECHO", &n.to_string()]));
                    }
                    client.send(&bytes).unwrap();
                    for n in 0..REQUESTS {
                        count += 1;
                        assert_eq!(client.read().unwrap(), Value::Integer(count));
                        assert_eq!(client.read().unwrap(), Value::bytes(count.to_string()));
                        assert_eq!(client.read().unwrap(), Value::bytes(n.to_string()));
                    }
                }
            });
        }
    });
}

#[test]
fn a_transaction_through_a_follower_is_one_and_notices_what_it_watches() {
    let cluster = Cluster::start(&Options::direct(3)).unwrap();
    let (leader, others) = leader_and_others(&cluster);
    let mut client = connect(&cluster, others[0]);
    let queued = Value::Status("QUEUED".to_owned());
    expect(&cluster, leader, "SET watched 1", &Value::ok());

    // WATCH uses the state that this node has applied; a read before it makes that the latest.
    assert_eq!(client.run("GET watched").unwrap(), Value::bytes("1"));
    assert_eq!(client.run("WATCH watched absent").unwrap(), Value::ok());
    assert_eq!(client.run("MULTI").unwrap(), Value::ok());
    assert_eq!(client.run("INCR watched").unwrap(), queued);
    assert_eq!(client.run("GET watched").unwrap(), queued);
    let done = Value::List(vec![Value::Integer(2), Value::bytes("2")]);
    assert_eq!(client.run("EXEC").unwrap(), done);

    for (writer, line) in [(leader, "SET watched 5"), (others[1], "SET absent 5")] {
        assert_eq!(client.run("WATCH watched absent").unwrap(), Value::ok());
        connect(&cluster, writer).run(line).unwrap();
        assert_eq!(client.run("MULTI").unwrap(), Value::ok());
        assert_eq!(client.run("INCR watched").unwrap(), queued);
        assert_eq!(client.run("EXEC").unwrap(), Value::Null, "after {line}");
    }
    for node in cluster.nodes() {
        expect(&cluster, node, "GET watched", &Value::bytes("5"));
    }
}

#[test]
fn transactions_through_all_nodes_at_once_lose_no_update() {
    const ROUNDS: i64 = 25;
    let cluster = Cluster::start(&Options::direct(3)).unwrap();
    thread::scope(|scope| {
        for node in cluster.nodes() {
            let mut client = connect(&cluster, node);
            scope.spawn(move || {
                let mut done = 0;
                while done < ROUNDS {
                    client.run("WATCH sum").unwrap();
                    let found = client.run("GET sum").unwrap().text();
                    let next = found.parse::<i64>().unwrap_or(0) + 1;
                    client.run("MULTI").unwrap();
                    client.call(["SET", "sum", &next.to_string()]).unwrap();
                    // Null: another client was faster.
                    match client.run("EXEC").unwrap() {
                        Value::List(replies) => {
                            assert_eq!(replies, [Value::ok()]);
                            done += 1;
                        }
                        other => assert_eq!(other, Value::Null),
                    }
                }
            });
        }
    });
    let sum = Value::bytes((3 * ROUNDS).to_string());
    expect(&cluster, 1, "GET sum", &sum);
}

#[test]
fn a_big_value_passes_through_a_follower() {
    let _core = bailiwick_harness::cores::take();
    let cluster = Cluster::start(&Options::direct(3).with("--request-timeout", NEVER_MS)).unwrap();
    let (_, others) = leader_and_others(&cluster);
    let value: Vec<u8> = (0..BIG_BYTES).map(|n| ((n * 31) >> 3) as u8).collect();
    let mut client = connect(&cluster, others[0]);
    let set = client.call([b"SET".as_slice(), b"big", &value]).unwrap();
    assert_eq!(set, Value::ok());
    for node in cluster.nodes() {
        let found = connect(&cluster, node).run("GET big").unwrap();
        assert!(found == Value::Bytes(value.clone()), "on node {node}");
    }
    cluster.wait_for_agreement().unwrap();
}

/// Each keeps the threads of all members busy for longer than an election period.
#[test]
fn huge_values_do_not_unseat_leaders_and_reach_a_member_that_was_down() {
    let _core = bailiwick_harness::cores::take();
    let options = Options::direct(3).with("--request-timeout", "60000");
    let mut cluster = Cluster::start(&options).unwrap();
    let leader = cluster.wait_for_lasting_leader().unwrap();
    let others: Vec<u32> = cluster.nodes().filter(|node| *node != leader).collect();
    // One election can take several ballots.
    let elections = |cluster: &Cluster| {
        let output = cluster.output(leader) + &cluster.output(others[0]);
        output.matches("this node leads the group").count()
    };
    let value = vec![7; 64 << 20];
    cluster.kill(others[1]).unwrap();
    let before = elections(&cluster);
    for node in [leader, others[0], leader] {
        let mut client = connect(&cluster, node);
        client.set_timeout(Duration::from_secs(90)).unwrap();
        let set = client.call([b"SET".as_slice(), b"huge", &value]).unwrap();
        assert_eq!(set, Value::ok(), "through node {node}");
    }
    // A busy machine may cause one election of its own.
    assert!(elections(&cluster) <= before + 1, "{}", cluster.states());
    cluster.restart(others[1]).unwrap();
    cluster.wait_for_agreement().unwrap();
    let output = cluster.output(leader) + &cluster.output(others[0]);
    assert!(!output.contains("queue is full"), "{output}");
}

#[test]
fn keys_expire_on_all_nodes() {
    let cluster = Cluster::start(&Options::direct(3)).unwrap();
    let (leader, others) = leader_and_others(&cluster);
    let mut client = connect(&cluster, others[0]);
    assert_eq!(client.run("SET gone v PX 150").unwrap(), Value::ok());
    assert_eq!(client.run("SET stays v EX 1000").unwrap(), Value::ok());
    assert_eq!(client.run("SET persists v PX 150").unwrap(), Value::ok());
    let persisted = connect(&cluster, others[1])
        .run("PERSIST persists")
        .unwrap();
    let is_there = Value::bytes("v");
    for node in cluster.nodes() {
        let mut client = connect(&cluster, node);
        let has_gone = || client.run("GET gone").unwrap() == Value::Null;
        wait_until("the key has expired", has_gone).unwrap();
        assert_eq!(client.run("TTL gone").unwrap(), Value::Integer(-2));
        assert_eq!(client.run("GET stays").unwrap(), is_there);
        let ttl = client.run("TTL stays").unwrap().as_integer().unwrap();
        assert!((900..=1000).contains(&ttl), "{ttl}");
        // On a busy machine it may have been too late for that.
        if persisted == Value::Integer(1) {
            assert_eq!(client.run("GET persists").unwrap(), is_there);
        }
    }
    // The leader also removes expired keys that are never read, and all nodes agree on that.
    expect(&cluster, leader, "SET unread v PX 20", &Value::ok());
    let size = Value::Integer(1 + i64::from(persisted == Value::Integer(1)));
    for node in cluster.nodes() {
        let mut client = connect(&cluster, node);
        let is_removed = || client.run("DBSIZE").unwrap() == size;
        wait_until("the unread key is removed", is_removed).unwrap();
    }
    cluster.wait_for_agreement().unwrap();
}

#[test]
fn a_readonly_connection_of_a_follower_reads_what_is_there_and_still_writes() {
    let cluster = Cluster::start(&Options::direct(3)).unwrap();
    let (leader, others) = leader_and_others(&cluster);
    let mut client = connect(&cluster, others[0]);
    client.hello(Protocol::Resp3).unwrap();
    assert_eq!(client.run("READONLY").unwrap(), Value::ok());
    let mut last = 0;
    for n in 1..=200_i64 {
        expect(&cluster, leader, "INCR steady", &Value::Integer(n));
        // The value may be old, but never older than an earlier reply.
        let found = client.run("GET steady").unwrap().text();
        let found = found.parse().unwrap_or(0);
        assert!((last..=n).contains(&found), "{found} after {last}, of {n}");
        last = found;
    }
    // A client sees its own writes at once.
    assert_eq!(client.run("SET own 1").unwrap(), Value::ok());
    assert_eq!(client.run("GET own").unwrap(), Value::bytes("1"));
    assert_eq!(client.run("READWRITE").unwrap(), Value::ok());
    assert_eq!(client.run("GET steady").unwrap(), Value::bytes("200"));
}

#[test]
fn the_leaders_maxmemory_counts_through_every_node() {
    const SCRIPT: &str = "return redis.call('SET', KEYS[1], 'v')";
    let cluster = Cluster::start(&Options::direct(3).steady()).unwrap();
    // Whether a write and a script are refused for lack of memory, for each node.
    let refused = || {
        let mut refused = Vec::new();
        for node in cluster.nodes() {
            let mut client = connect(&cluster, node);
            let answers = [
                client.run("SET k v").unwrap(),
                client.call(["EVAL", SCRIPT, "1", "k"]).unwrap(),
            ];
            let is_short =
                |answer| matches!(answer, Value::Error(text) if text.starts_with("OOM "));
            refused.extend(answers.map(is_short));
        }
        refused
    };
    let limit = |node, bytes: u32| {
        let order = format!("CONFIG SET maxmemory {bytes}");
        expect(&cluster, node, &order, &Value::ok());
    };
    assert_eq!(refused(), [false; 6]);
    let (leader, others) = leader_and_others(&cluster);
    limit(others[0], 1);
    assert_eq!(refused(), [false; 6], "only the leader's counts");
    limit(leader, 1);
    assert_eq!(refused(), [true; 6], "at once, through all nodes");
    limit(leader, 0);
    assert_eq!(refused(), [false; 6], "there is room again");
}

#[test]
fn an_idle_group_writes_next_to_nothing() {
    let cluster = Cluster::start(&Options::direct(3).steady()).unwrap();
    let (leader, others) = leader_and_others(&cluster);
    let mut client = connect(&cluster, others[0]);
    for n in 0..100 {
        let set = client.call(["SET", &format!("k:{n}"), "v", "PX", "300"]);
        assert_eq!(set.unwrap(), Value::ok());
    }
    let is_empty = || client.run("DBSIZE").unwrap() == Value::Integer(0);
    wait_until("all keys have expired", is_empty).unwrap();
    let end = || cluster.group_info::<u64>(leader, "end").unwrap();
    let before = end();
    thread::sleep(Duration::from_secs(3));
    let written = end() - before;
    assert!(written <= 3, "{written} entries in three seconds");
}

#[test]
fn wait_counts_the_other_members_that_have_what_the_connection_wrote() {
    let mut cluster = Cluster::start(&Options::direct(3)).unwrap();
    let (leader, others) = leader_and_others(&cluster);
    for node in cluster.nodes() {
        let mut client = connect(&cluster, node);
        let key = format!("waited:{node}");
        assert_eq!(client.call(["SET", &key, "1"]).unwrap(), Value::ok());
        assert_ne!(client.run("WAIT 1 1000").unwrap(), Value::Integer(0));
        assert_eq!(client.run("WAIT 2 10000").unwrap(), Value::Integer(2));
        // WAIT does not wait for members that do not exist.
        assert_eq!(client.run("WAIT 9 0").unwrap(), Value::Integer(2));
        let both = Value::List(vec![Value::Integer(1), Value::Integer(2)]);
        assert_eq!(client.run("WAITAOF 1 2 10000").unwrap(), both);
    }
    cluster.kill(others[0]).unwrap();
    let mut client = connect(&cluster, leader);
    assert_eq!(client.run("SET waited 2").unwrap(), Value::ok());
    assert_eq!(client.run("WAIT 1 0").unwrap(), Value::Integer(1));
    assert_eq!(client.run("WAIT 2 200").unwrap(), Value::Integer(1));
    client.run("MULTI").unwrap();
    client.run("WAIT 2 0").unwrap();
    let at_once = Value::List(vec![Value::Integer(1)]);
    assert_eq!(client.run("EXEC").unwrap(), at_once);
}

#[test]
fn wait_counts_members_of_groups_elsewhere() {
    let options = Options {
        group: vec![1, 2, 3],
        ..Options::direct(4)
    };
    let cluster = Cluster::start(&options).unwrap();
    let mut client = connect(&cluster, 4);
    assert_eq!(client.run("SET far 1").unwrap(), Value::ok());
    assert_ne!(client.run("WAIT 1 1000").unwrap(), Value::Integer(0));
    assert_eq!(client.run("WAIT 2 10000").unwrap(), Value::Integer(2));
}
