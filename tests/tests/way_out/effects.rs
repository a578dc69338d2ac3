//! A real replica has the same data as its master, whatever is written.

use std::collections::BTreeMap;

use bailiwick_frame::Protocol;
use bailiwick_harness::client::{Client, Value};
use bailiwick_harness::seeds::seeds;
use bailiwick_harness::server::{Server, wait_until};
use bailiwick_workloads::differential::{DATABASES, sequence};

use super::{node, replica_of};

/// Everything about each key, by database and key.
fn content(server: &Server) -> BTreeMap<String, Vec<Value>> {
    let (mut client, mut all) = (server.connect().unwrap(), BTreeMap::new());
    for database in DATABASES {
        client.call(["SELECT", database]).unwrap();
        for key in client.run("KEYS *").unwrap().list() {
            let Value::Bytes(key) = key else {
                panic!("{key:?}");
            };
            all.insert(
                format!("{database} {}", key.escape_ascii()),
                describe(&mut client, key),
            );
        }
    }
    all
}

fn describe(client: &mut Client, key: &[u8]) -> Vec<Value> {
    let mut ask = |words: &[&[u8]]| client.call(words).unwrap();
    let mut facts = vec![
        ask(&[b"DEBUG", b"DIGEST-VALUE", key]),
        ask(&[b"PEXPIRETIME", key]),
    ];
    // The digest of a stream covers only its entries.
    let stream = ask(&[b"XINFO", b"STREAM", key]);
    let is_history = |pair: &&[Value]| {
        ["last-generated-id", "max-deleted-entry-id", "entries-added"].contains(&&*pair[0].text())
    };
    facts.extend(
        stream
            .list()
            .chunks(2)
            .filter(is_history)
            .flatten()
            .cloned(),
    );
    for group in ask(&[b"XINFO", b"GROUPS", key]).list() {
        facts.extend_from_slice(&group.list()[..10]);
        let name = group.list()[1].text();
        for pending in ask(&[b"XPENDING", key, name.as_bytes(), b"-", b"+", b"9999"]).list() {
            facts.extend([0, 1, 3].map(|at| pending.list()[at].clone()));
        }
    }
    facts
}

#[track_caller]
fn assert_same(master: &Server, replica: &Server, what: &str) {
    // A key may expire between two looks, so only a difference that stays counts.
    let mut different = Vec::new();
    let is_same = wait_until("the data is equal", || {
        assert_eq!(
            master.lines().call("WAIT 1 0"),
            ":1",
            "{what}: {}",
            replica.output()
        );
        let (ours, theirs) = (content(master), content(replica));
        let keys = ours.keys().chain(theirs.keys());
        let keys = keys.filter(|key| ours.get(*key) != theirs.get(*key));
        let shown = |key| format!("{key}:\n{:?}\n{:?}", ours.get(key), theirs.get(key));
        different = keys.map(shown).collect();
        if !different.is_empty() {
            std::thread::sleep(std::time::Duration::from_millis(200));
        }
        different.is_empty()
    });
    assert!(is_same.is_ok(), "{what}: {}", different[0]);
    assert_eq!(master.lines().info("stats", "sync_full"), "1", "{what}");
}

#[test]
fn random_commands_have_the_same_result_on_a_replica() {
    let _core = bailiwick_harness::cores::take();
    let (master, mut replica) = (node(), None);
    for seed in seeds(12, 200) {
        let mut clients = [(); 2].map(|()| master.connect().unwrap());
        clients[1].hello(Protocol::Resp3).unwrap();
        clients[0].run("FLUSHALL").unwrap();
        for steps in sequence(seed, 300).chunks(100) {
            for step in steps {
                let client = &mut clients[step.connection];
                client
                    .send(&bailiwick_harness::client::request(&step.words))
                    .unwrap();
                client.read_raw().unwrap();
            }
            let replica = replica.get_or_insert_with(|| replica_of(master.port()));
            assert_same(&master, replica, &format!("seed {seed}"));
        }
    }
}

#[test]
fn served_waiters_scripts_and_functions_reach_a_replica() {
    let master = node();
    let (replica, mut client) = (replica_of(master.port()), master.lines());
    client.run_all(&["XGROUP CREATE x g $ MKSTREAM"]);
    let waiting = [
        "BLMOVE a b LEFT RIGHT 0",
        "BZPOPMIN z 0",
        "XREADGROUP GROUP g c BLOCK 0 STREAMS x >",
    ];
    let waiting = waiting.map(|line| {
        let mut waiter = master.lines();
        waiter.send(line);
        waiter
    });
    wait_until("all wait", || {
        client.info("clients", "blocked_clients") == "3"
    })
    .unwrap();
    client.run_all(&[
            "RPUSH a 1 2",
            "ZADD z 1 a 2 b",
            "XADD x * f v",
            "SET lock me PX 9999999 FENCE",
            "SADD s 1 2 3 4 5 6 7 8",
            r##"FUNCTION LOAD "#!lua name=l\nredis.register_function('f', function() redis.call('spop', 's', 3) end)""##,
            "DEBUG RELOAD",
            "FCALL f 0",
            r#"EVAL "redis.call('select', 2) redis.call('set', 't', redis.call('time')[2])" 0"#,
            "DEBUG POPULATE 10",
        ]);
    for mut waiter in waiting {
        assert!(!waiter.read().starts_with('-'));
    }
    assert_same(&master, &replica, "after the writes");
    assert_eq!(
        replica.lines().call("FUNCTION LIST"),
        client.call("FUNCTION LIST")
    );
}

#[test]
fn expired_and_evicted_keys_leave_a_replica() {
    let master = node();
    let (replica, mut client) = (replica_of(master.port()), master.lines());
    client.run_all(&[
        "DEBUG SET-ACTIVE-EXPIRE 0",
        "SADD a 1",
        "SADD b 2",
        "SET k v PX 1",
        "PEXPIRE a 1",
    ]);
    client.await_reply("EXISTS a k", ":0");
    client.run_all(&["SUNIONSTORE c a b", "DEBUG SET-ACTIVE-EXPIRE 1"]);
    assert_same(&master, &replica, "with an expired source");
    replica.lines().await_reply("DBSIZE", ":2");
    client.run_all(&["CONFIG SET maxmemory-policy allkeys-random maxmemory 1"]);
    replica.lines().await_reply("DBSIZE", ":0");
}

#[test]
fn a_replica_follows_commands_that_it_does_not_have() {
    let master = node();
    let mut client = master.lines();
    client.run_all(&[
        "CONFIG SET rdb-field-version 10",
        "HSETEX h EX 9999 FIELDS 3 a 1 b 2 c 3",
    ]);
    let replica = replica_of(master.port());
    client.run_all(&[
        "HPEXPIRE h 1 FIELDS 1 a",
        "HGETDEL h FIELDS 1 b",
        "HINCRBYFLOAT h c 0.5",
        "HPERSIST h FIELDS 1 c",
        "HSETEX gone PX 1 FIELDS 1 f v",
        "MSETEX 2 m 1 n 2 EX 9999",
        "DELEX m IFEQ 1",
    ]);
    client.await_reply("HLEN h", ":1");
    client.await_reply("EXISTS gone", ":0");
    assert_same(&master, &replica, "after the writes");
}

#[test]
fn a_replica_follows_trims_that_regard_groups() {
    let master = node();
    let (replica, mut client) = (replica_of(master.port()), master.lines());
    client.run_all(&[
        r#"EVAL "for i = 1, 500 do redis.call('xadd', 'x', i, 'f', 'v') end" 0"#,
        "XDEL x 2",
        "XGROUP CREATE x g 0 ENTRIESREAD 9999",
        "XGROUP CREATE x h 300",
        r#"EVAL "redis.call('xreadgroup', 'group', 'g', 'c', 'streams', 'x', '>')" 0"#,
        "XACK x g 1 4 5 250 400",
        "XADD x ACKED MAXLEN 10 * f v",
    ]);
    assert_eq!(client.call("XLEN x"), ":496");
    assert_same(&master, &replica, "with holes");
    client.run_all(&["XTRIM x MINID 120 DELREF"]);
    assert_same(&master, &replica, "with fewer pending entries");
}
