//! Values that are shared on their way, and not copied.

use bailiwick_frame::{LARGE_BYTES, SHARED_MIN_BYTES};
use bailiwick_harness::client::{Client, Value, request};
use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::server::Launch;

/// Around the sizes at which a value is shared, becomes an object, and outgrows its first buffer.
const LENS: [usize; 6] = [
    LARGE_BYTES - 1,
    LARGE_BYTES,
    65_535,
    65_536,
    300_000,
    (1 << 20) + 1,
];

fn value(len: usize, seed: usize) -> Vec<u8> {
    (0..len).map(|at| ((at + seed) % 251) as u8).collect()
}

/// A pipeline in which `A` and `B` stand for two values of this length.
fn pipeline(len: usize) -> Vec<Vec<u8>> {
    let lines = "SET a A,GET a,MSET b B small 1 c A,MGET a none small b c,SET a B GET EX 1000,\
        APPEND b A,GET b,SETRANGE c 7 edit,GET c,COPY a d REPLACE,SETBIT a 1 1,MGET a d,\
        GETSET d A,SET A B,GET A,DEL A,HSET h f A,HGET h f,MGET h d,GET h,MULTI,SET e B,GET e,EXEC,\
        CLIENT REPLY SKIP,GET e,SETEX f 1000 A,OBJECT ENCODING f,STRLEN f,ECHO B,GET f,PING";
    let word = |word: &str| match word {
        "A" => value(len, 1),
        "B" => value(len, 2),
        _ => word.into(),
    };
    let lines = lines.split(',');
    lines
        .map(|line| request(line.split(' ').map(word)))
        .collect()
}

fn replies(client: &mut Client, requests: &[Vec<u8>]) -> Vec<Value> {
    client.send(&requests.concat()).unwrap();
    // Two have no reply.
    (2..requests.len())
        .map(|_| client.read().unwrap())
        .collect()
}

#[test]
fn replies_are_those_of_redis_and_the_log_has_the_same_data() {
    let launch = Launch::unsynced()
        .unwrap()
        .args(["--enable-debug-command", "yes"]);
    let mut node = launch.start().unwrap();
    let redis = Launch::redis().unwrap().start().unwrap();
    for len in LENS {
        let (mut ours, requests) = (node.connect().unwrap(), pipeline(len));
        let expected = replies(&mut redis.connect().unwrap(), &requests);
        for (at, reply) in replies(&mut ours, &requests).iter().enumerate() {
            assert!(*reply == expected[at], "reply {at} with {len} bytes");
        }
        let digest = ours.run("DEBUG DIGEST").unwrap();
        node.kill().unwrap();
        node = launch.start().unwrap();
        let mut ours = node.connect().unwrap();
        assert_eq!(ours.run("DEBUG DIGEST").unwrap(), digest, "{len} bytes");
        assert_eq!(ours.run("DEBUG RELOAD").unwrap(), Value::ok());
    }
}

#[test]
fn members_agree_on_values_that_only_the_leader_shares() {
    let cluster = Cluster::start(&Options::direct(3)).unwrap();
    let redis = Launch::redis().unwrap().start().unwrap();
    for len in LENS {
        let requests = pipeline(len);
        for node in cluster.nodes() {
            let expected = replies(&mut redis.connect().unwrap(), &requests);
            let found = replies(&mut cluster.connect(node).unwrap(), &requests);
            assert!(found == expected, "node {node} with {len} bytes");
        }
        cluster.wait_for_agreement().unwrap();
    }
    // Now an entry can have forwarded values behind shared ones.
    std::thread::scope(|scope| {
        for node in cluster.nodes() {
            let (mut client, value) =
                (cluster.connect(node).unwrap(), value(40_000, node as usize));
            scope.spawn(move || {
                for key in (0..100).map(|it| format!("{node}:{it}")) {
                    let reply = client.call([&b"SET"[..], key.as_bytes(), &value]);
                    assert_eq!(reply.unwrap(), Value::ok());
                }
            });
        }
    });
    cluster.wait_for_agreement().unwrap();
}

#[test]
fn values_of_mixed_sizes_in_one_read_are_stored_and_logged() {
    let launch = Launch::unsynced().unwrap();
    let mut node = launch.start().unwrap();
    let mut client = node.connect().unwrap();
    let values = [LARGE_BYTES, 9, SHARED_MIN_BYTES, 200, 9000].map(|len| value(len, len));
    let push = |value: &Vec<u8>| request([&b"RPUSH"[..], b"k", value]);
    // The first batch makes the node expect another large value.
    for batch in [&values[..1], &values[1..]] {
        let requests: Vec<u8> = batch.iter().flat_map(push).collect();
        client.send(&requests).unwrap();
        for _ in batch {
            client.read().unwrap();
        }
    }
    for (at, value) in values.iter().enumerate() {
        let found = client.call([&b"LPOS"[..], b"k", value]).unwrap();
        assert_eq!(found, Value::Integer(at as i64));
    }
    let stored = client.run("LRANGE k 0 -1").unwrap();
    node.kill().unwrap();
    node = launch.start().unwrap();
    assert!(node.connect().unwrap().run("LRANGE k 0 -1").unwrap() == stored);
}

#[test]
fn a_reply_that_waits_for_its_client_keeps_the_value_that_was_read() {
    let node = Launch::unsynced().unwrap().start().unwrap();
    let (mut reader, mut writer) = (node.connect().unwrap(), node.connect().unwrap());
    // More than sockets hold.
    let old = value(24 << 20, 0);
    writer.call([&b"SET"[..], b"k", &old]).unwrap();
    reader.send(&request(["GET", "k"])).unwrap();
    let head = format!("${}\r\n", old.len());
    assert_eq!(reader.read_exactly(head.len()).unwrap(), head.as_bytes());
    writer
        .call(["SETRANGE", "k", &(old.len() - 3).to_string(), "new"])
        .unwrap();
    assert_eq!(writer.run("GETRANGE k -3 -1").unwrap().text(), "new");
    assert!(reader.read_exactly(old.len()).unwrap() == old);
}
