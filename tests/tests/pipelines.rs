//! The short cuts of connections change nothing that a client can see: requests behind the first of
//! a pipeline, and sockets that a thread reads and writes for many connections at once.

use bailiwick_harness::client::{Client, Value, request};
use bailiwick_harness::server::{Launch, Server, wait_until};

use crate::transactions::key_of_each_shard;

/// Reads and writes that succeed and fail, between requests that change what the others mean.
const REQUESTS: &[&str] = &[
    "SET text 1",
    "GET text",
    "get absent",
    "GET list",
    "GET",
    "GET text more",
    "STRLEN text",
    "INCR text",
    "RPUSH list a b",
    "LLEN list",
    "LRANGE list 0 -1",
    "LPOP list",
    "RPOP list",
    "HSET hash a 1",
    "HSET text a 1",
    "DECRBY text 3",
    "BLPOP other 0.001",
    "SADD set a",
    "SADD text a",
    "ZADD scores 1 a",
    "ZADD scores 2.0 a",
    "ZADD scores nan a",
    "ZPOPMIN scores",
    "PING",
    "ping hello",
    "SET text ab",
    "SET text cd PX 9999999",
    "PERSIST text",
    "HGET set a",
    "DEL list set",
    "MGET text list",
    "OBJECT ENCODING text",
    "NOSUCH text",
    "_FREEZE text",
    "SELECT 1",
    "SELECT 0",
    "MULTI",
    "EXEC",
    "EXEC",
    "FLUSHDB",
    "AUTH reader any",
    "AUTH default any",
    "EVAL return(redis.call('get','text')) 0",
];

fn bailiwick() -> Server {
    let launch = Launch::unsynced().unwrap();
    launch.args(["--threads", "1"]).start().unwrap()
}

fn encoded(line: &str) -> Vec<u8> {
    request(line.split(' '))
}

/// The counts of INFO that do not depend on time.
fn counts(client: &mut Client) -> Vec<String> {
    let info = client.run("INFO commandstats errorstats stats").unwrap();
    let is_count = |line: &&str| {
        let names = ["cmdstat_", "errorstat_", "keyspace_"];
        names.iter().any(|name| line.starts_with(name))
    };
    let text = info.text();
    let fields = text.lines().filter(is_count).flat_map(|it| it.split(','));
    let fields = fields.filter(|field| !field.starts_with("usec"));
    fields.map(str::to_owned).collect()
}

#[test]
fn a_pipeline_has_the_replies_and_counts_of_its_requests_one_by_one() {
    let mut random = fastrand::Rng::with_seed(1);
    // Runs of one command take short cuts of their own.
    let lines: Vec<_> = (0..2000)
        .flat_map(|_| [*random.choice(REQUESTS).unwrap()].repeat(1 << random.usize(..3)))
        .chain(["EXEC", "AUTH default any"])
        .collect();
    assert!(compare_with_single_requests(&lines, bailiwick) > 30);
}

#[test]
fn transactions_of_a_pipeline_have_the_replies_and_counts_of_queued_ones() {
    let mut random = fastrand::Rng::with_seed(2);
    let mut lines = Vec::new();
    for _ in 0..1000 {
        let mut some = |most: usize| -> Vec<_> {
            let requests = 0..random.usize(..=most);
            requests
                .map(|_| *random.choice(REQUESTS).unwrap())
                .collect()
        };
        let (before, steps) = (some(1), some(3));
        let watch = (random.u8(..8) == 0).then_some("WATCH text");
        let end = if random.u8(..8) == 0 {
            "DISCARD"
        } else {
            "EXEC"
        };
        lines.extend(watch.into_iter().chain(before).chain(["MULTI"]));
        lines.extend(steps.into_iter().chain([end]));
    }
    lines.push("AUTH default any");
    assert!(compare_with_single_requests(&lines, bailiwick) > 30);
}

#[test]
fn reads_that_alternate_between_shards_have_the_replies_and_counts_of_single_ones() {
    let start = || {
        let launch = Launch::unsynced().unwrap().args(["--shards", "2"]);
        let server = launch.start().unwrap();
        let client = &mut server.lines();
        key_of_each_shard(client);
        for key in 0..16 {
            client.run_all(&[&match key % 4 {
                0 => format!("SET {key} {key}"),
                1 => format!("HSET {key} field {key}"),
                2 => format!("SETRANGE {key} 30000 {key}"),
                _ => format!("SELECT {}", key % 8 / 4),
            }]);
        }
        client.run_all(&["ACL SETUSER some on nopass ~? +@all"]);
        server
    };
    let mut random = fastrand::Rng::with_seed(3);
    let others = ["SELECT 0", "SELECT 1", "AUTH some any", "AUTH default any"];
    let line = |_| match (random.u8(..40), random.u8(..16)) {
        (0, _) => (*random.choice(&others).unwrap()).to_owned(),
        (1, key) => format!("HGETALL {key}"),
        (2..20, key) => format!("GET {key}"),
        (20..30, key) => format!("HGET {key} field"),
        (_, key) => format!("STRLEN {key}"),
    };
    let lines = Vec::from_iter((0..2000).map(line));
    let lines = Vec::from_iter(lines.iter().map(String::as_str));
    assert!(compare_with_single_requests(&lines, start) > 15);
}

#[test]
fn transactions_share_a_log_entry_with_their_neighbours() {
    let server = bailiwick();
    let mut client = server.connect().unwrap();
    let user = "ACL SETUSER app on nopass ~* +@all -flushall";
    assert_eq!(client.run(user).unwrap(), Value::ok());
    let entries = |client: &mut Client| -> u64 {
        let info = client.run("INFO everything").unwrap().text();
        let count = bailiwick_harness::cluster::field(&info, "log_entries_appended");
        count.unwrap().parse().unwrap()
    };
    let limiter = ["MULTI", "INCR n", "EXPIRE n 600", "EXEC"];
    let script = "EVAL return(redis.call('incr',KEYS[1])) 1 n";
    let mixed = [
        "HSET h a 1",
        "MULTI",
        "GET n",
        "EXEC",
        "HGETALL h",
        "XADD x * a 1",
    ];
    for (user, lines) in [
        ("default", limiter.to_vec()),
        ("default", [&limiter[..], &mixed].concat()),
        ("default", vec![script, "MULTI", script, "EXEC"]),
        ("app", [&mixed[..], &limiter].concat()),
    ] {
        assert_eq!(client.call(["AUTH", user, "any"]).unwrap(), Value::ok());
        let (lines, before) = (lines.repeat(8), entries(&mut client));
        let requests: Vec<_> = lines.iter().flat_map(|line| encoded(line)).collect();
        client.send(&requests).unwrap();
        for line in &lines {
            let reply = client.read().unwrap();
            assert!(!matches!(reply, Value::Error(_)), "{line}: {reply:?}");
        }
        assert_eq!(entries(&mut client) - before, 1, "{lines:?}");
    }
}

#[test]
fn transactions_that_only_read_pause_for_their_client() {
    const COUNT: usize = 100;
    let launch = Launch::unsynced().unwrap();
    let server = launch
        .args(["--maxmemory-clients", "32mb"])
        .start()
        .unwrap();
    let mut client = server.connect().unwrap();
    let value = "v".repeat(1 << 20);
    assert_eq!(client.call(["SET", "big", &value]).unwrap(), Value::ok());
    let transaction = ["MULTI", "GET big", "EXEC"].map(encoded).concat();
    client.send(&transaction.repeat(COUNT)).unwrap();
    for _ in 0..COUNT {
        assert_eq!(client.read().unwrap(), Value::ok());
        assert_eq!(client.read().unwrap().text(), "QUEUED");
        assert!(client.read().unwrap().list() == [Value::bytes(&value)]);
    }
    let calls = format!("cmdstat_exec:calls={COUNT}");
    assert!(counts(&mut client).contains(&calls));
}

/// Checks that requests have the same replies and counts in pipelines as one by one.
/// Returns the number of counts that were compared.
fn compare_with_single_requests(lines: &[&str], start: impl Fn() -> Server) -> usize {
    let [alone, pipelined] = [1, 40].map(|length| {
        let server = start();
        let mut client = server.connect().unwrap();
        let user = "ACL SETUSER reader on nopass ~text +@all -@write";
        assert_eq!(client.run(user).unwrap(), Value::ok());
        client.run("CONFIG RESETSTAT").unwrap();
        let mut replies = Vec::new();
        for lines in lines.chunks(length) {
            let requests: Vec<_> = lines.iter().flat_map(|line| encoded(line)).collect();
            client.send(&requests).unwrap();
            replies.extend(lines.iter().map(|_| client.read().unwrap()));
        }
        (replies, counts(&mut client))
    });
    for (at, (one, other)) in alone.0.iter().zip(&pipelined.0).enumerate() {
        assert_eq!(one, other, "request {at}: {}", lines[at]);
    }
    assert_eq!(alone.1, pipelined.1);
    alone.1.len()
}

#[test]
fn a_waiter_is_served_between_two_pushes_of_a_pipeline() {
    let server = bailiwick();
    let [mut waiter, mut client] = [(); 2].map(|()| server.connect().unwrap());
    waiter.send(&encoded("BLPOP wanted 0")).unwrap();
    let waits = || {
        client
            .run("INFO clients")
            .unwrap()
            .text()
            .contains("blocked_clients:1")
    };
    wait_until("the client waits", waits).unwrap();
    let lines = ["LPUSH other x", "LPUSH wanted a", "LPUSH wanted b"];
    client.send(&lines.map(encoded).concat()).unwrap();
    assert_eq!(
        lines.map(|_| client.read().unwrap().as_integer()),
        [Some(1); 3]
    );
    assert_eq!(waiter.read().unwrap().list()[1], Value::bytes("a"));
}

#[test]
fn each_push_of_a_pipeline_counts_as_an_access() {
    let server = bailiwick();
    let mut client = server.connect().unwrap();
    let counting = "CONFIG SET maxmemory-policy allkeys-lfu lfu-log-factor 0 lfu-decay-time 0";
    assert_eq!(client.run(counting).unwrap(), Value::ok());
    let [alone, pipelined] = [1, 40].map(|length| {
        let pushes = encoded(&format!("RPUSH list{length} a")).repeat(length);
        for _ in 0..40 / length {
            client.send(&pushes).unwrap();
            (0..length).for_each(|_| drop(client.read().unwrap()));
        }
        let frequency = client.run(&format!("OBJECT FREQ list{length}")).unwrap();
        frequency.as_integer().unwrap()
    });
    assert!(alone >= 40, "{alone}");
    assert_eq!(pipelined, alone);
}

#[test]
fn a_write_that_would_change_nothing_is_refused_like_any_other() {
    let lines = ["SET text 1 NX", "SADD set a", "ZADD scores 1 a"];
    let master = bailiwick();
    let follow = format!("REPLICAOF 127.0.0.1 {}", master.port());
    for (order, code) in [("CONFIG SET maxmemory 1", "OOM"), (&follow, "READONLY")] {
        let server = bailiwick();
        let mut client = server.connect().unwrap();
        for line in lines {
            master.connect().unwrap().run(line).unwrap();
            client.run(line).unwrap();
        }
        assert_eq!(client.run(order).unwrap(), Value::ok());
        let is_refusal =
            |reply: &Value, code| matches!(reply, Value::Error(it) if it.starts_with(code));
        // While the master's snapshot is loaded, the refusal is LOADING, as in Redis.
        wait_until("writes are refused", || {
            let reply = client.run("INCR n").unwrap();
            if code == "OOM" {
                return is_refusal(&reply, code);
            }
            assert!(
                is_refusal(&reply, code) || is_refusal(&reply, "LOADING"),
                "{reply:?}"
            );
            let info = client.run("INFO").unwrap().text();
            info.contains("master_link_status:up") && info.contains("\nloading:0")
        })
        .unwrap();
        for line in lines {
            let reply = client.run(line).unwrap();
            assert!(is_refusal(&reply, code), "{line}: {reply:?}");
            client
                .send(&["GET text", line].map(encoded).concat())
                .unwrap();
            client.read().unwrap();
            let reply = client.read().unwrap();
            assert!(is_refusal(&reply, code), "GET and {line}: {reply:?}");
        }
    }
}

#[test]
fn a_thread_lingers_only_for_many_pipelining_clients_and_if_it_may() {
    let server = bailiwick();
    let mut clients: Vec<_> = (0..50).map(|_| server.connect().unwrap()).collect();
    let mut lingers = |setting: &str, count: usize, length: usize| -> u64 {
        let order = format!("CONFIG SET request-linger {setting}");
        assert_eq!(clients[0].run(&order).unwrap(), Value::ok());
        clients[0].run("CONFIG RESETSTAT").unwrap();
        for turn in 0..500 {
            let client = &mut clients[turn % count];
            client.send(&encoded("GET absent").repeat(length)).unwrap();
            (0..length).for_each(|_| drop(client.read().unwrap()));
        }
        let info = clients[0].run("INFO stats").unwrap().text();
        let count = bailiwick_harness::cluster::field(&info, "total_request_lingers");
        count.unwrap().parse().unwrap()
    };
    assert_eq!(lingers("yes", 4, 16), 0);
    assert_eq!(lingers("yes", 50, 1), 0);
    assert_eq!(lingers("no", 50, 16), 0);
    assert!(lingers("yes", 50, 16) > 0);
}

#[test]
fn more_clients_than_one_round_takes_each_get_their_own_replies() {
    let server = bailiwick();
    let mut clients: Vec<_> = (0..300).map(|_| server.connect().unwrap()).collect();
    for round in 1..=20 {
        for (number, client) in clients.iter_mut().enumerate() {
            let line = format!("INCRBY {number} {number}");
            client.send(&encoded(&line)).unwrap();
        }
        for (number, client) in clients.iter_mut().enumerate() {
            let sum = client.read().unwrap().as_integer();
            assert_eq!(sum, Some(round * number as i64));
        }
        // New connections get the tickets of closed ones.
        clients[round as usize] = server.connect().unwrap();
    }
}

#[test]
fn a_client_that_does_not_read_loses_no_reply_and_holds_nobody_up() {
    const REPLIES: usize = 1000;
    let server = bailiwick();
    let (mut slow, mut other) = (server.connect().unwrap(), server.connect().unwrap());
    let value: Vec<u8> = (0..50_000).map(|at| (at % 251) as u8).collect();
    other.call([&b"SET"[..], b"k", &value]).unwrap();
    // Each reply is small enough for the thread to send it; together they fill any socket.
    for _ in 0..REPLIES {
        slow.send(&encoded("GET k")).unwrap();
        assert_eq!(other.run("EXISTS k").unwrap().as_integer(), Some(1));
    }
    slow.send(&encoded("INCR last")).unwrap();
    other.run("PING").unwrap();
    // The requests that arrived while the socket was full need no further one to be run.
    for _ in 0..REPLIES {
        assert_eq!(slow.read().unwrap(), Value::bytes(&value));
    }
    assert_eq!(slow.read().unwrap().as_integer(), Some(1));
}

#[test]
fn writes_without_replies_share_their_log_entries() {
    let server = bailiwick();
    let mut client = server.connect().unwrap();
    let entries = |client: &mut Client| -> u64 {
        let info = client.run("INFO everything").unwrap().text();
        let mut counts = info.lines();
        let count = counts.find_map(|line| line.strip_prefix("log_entries_appended:"));
        count.unwrap().parse().unwrap()
    };
    let before = entries(&mut client);
    let silent = ["GET n", "GET n", "INCR n", "LPOP n", "GET n"].repeat(100);
    let end = ["CLIENT REPLY ON", "CLIENT REPLY SKIP", "INCR n", "INCR n"];
    let lines = [&["CLIENT REPLY OFF"][..], &silent, &end].concat();
    let requests: Vec<_> = lines.iter().flat_map(|line| encoded(line)).collect();
    client.send(&requests).unwrap();
    assert_eq!(client.read().unwrap(), Value::ok());
    assert_eq!(client.read().unwrap().as_integer(), Some(102));
    let appended = entries(&mut client) - before;
    assert!(appended < 10, "{appended} entries");
}

#[test]
fn a_client_that_is_sending_a_request_slowly_is_not_idle() {
    let launch = Launch::unsynced().unwrap().args(["--timeout", "2"]);
    let server = launch.start().unwrap();
    let mut client = server.connect().unwrap();
    for byte in encoded("ECHO slowly") {
        client.send(&[byte]).unwrap();
        std::thread::sleep(std::time::Duration::from_millis(150));
    }
    assert_eq!(client.read().unwrap(), Value::bytes("slowly"));
}

#[test]
fn an_idle_connection_ends_whichever_side_closes_it() {
    let server = bailiwick();
    let [mut killed, mut gone, mut admin] = [(); 3].map(|()| server.connect().unwrap());
    gone.run("PING").unwrap();
    drop(gone);
    let id = killed.run("CLIENT ID").unwrap().as_integer().unwrap();
    let count = admin.run(&format!("CLIENT KILL ID {id}")).unwrap();
    assert_eq!(count.as_integer(), Some(1));
    assert_eq!(killed.read_to_end().unwrap(), b"");
    let is_alone = || admin.run("CLIENT LIST").unwrap().text().lines().count() == 1;
    wait_until("only one client is left", is_alone).unwrap();
}

#[test]
fn a_message_comes_before_the_reply_to_a_request_that_was_sent_after_it() {
    let launch = Launch::unsynced().unwrap().args(["--threads", "2"]);
    let server = launch.start().unwrap();
    let mut listener = server.connect().unwrap();
    listener.run("SUBSCRIBE news").unwrap();
    let mut publishers: Vec<_> = (0..8).map(|_| server.connect().unwrap()).collect();
    for round in 0..1000 {
        publishers[round % 8].run("PUBLISH news text").unwrap();
        let first = listener.run("PING").unwrap();
        assert_eq!(first.list()[0], Value::bytes("message"), "round {round}");
        assert_eq!(listener.read().unwrap().list()[0], Value::bytes("pong"));
    }
}

#[test]
fn scripts_behind_reads_do_not_deadlock_with_writes_of_other_clients() {
    let server = Launch::bailiwick().unwrap().start().unwrap();
    let (mut reader, mut writer) = (server.lines(), server.lines());
    let library = r##"FUNCTION LOAD "#!lua name=l\nredis.register_function{function_name='f', callback=function() return 0 end, flags={'no-writes'}}""##;
    assert_eq!(reader.call(library), "$1|l");
    let pipeline = ["EXISTS k\nFCALL_RO f 1 k"; 200].join("\n");
    std::thread::scope(|scope| {
        let writing = scope
            .spawn(|| (1..=200).for_each(|n| assert_eq!(writer.call("INCR n"), format!(":{n}"))));
        while !writing.is_finished() {
            reader.send(&pipeline);
            (0..400).for_each(|_| assert_eq!(reader.read(), ":0"));
        }
    });
}

#[test]
fn commands_about_the_node_do_not_deadlock_with_each_other() {
    let launch = Launch::bailiwick()
        .unwrap()
        .args(["--threads", "4", "--fsync", "never"]);
    let server = launch.start().unwrap();
    let lines = [
        "FLUSHDB",
        "CLIENT LIST",
        "CLIENT SETNAME a",
        "CLIENT KILL USER default ID 999",
        "SLOWLOG GET",
        "SET k v",
        "INFO clients",
    ];
    std::thread::scope(|scope| {
        for line in lines.repeat(2) {
            let mut client = server.lines();
            scope.spawn(move || {
                for _ in 0..50 {
                    client.send(&["GET k", line].repeat(20).join("\n"));
                    (0..40).for_each(|_| assert!(!client.read().starts_with('-'), "{line}"));
                }
            });
        }
    });
}
