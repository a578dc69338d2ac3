//! Clients that wait for keys, on one node: the behaviour of Redis, and cases that only Bailiwick
//! has.

use std::time::{Duration, Instant};

use bailiwick_frame::Protocol;
use bailiwick_harness::client::{Client, Value};
use bailiwick_harness::cluster::field;
use bailiwick_harness::seeds::seeds;
use bailiwick_harness::server::{DEADLINE, Launch, POLL, Server, directory};
use bailiwick_harness::wrong_clock::WrongClock;
use bailiwick_workloads::blocking::{BlockingPair, begin_to_idle, briefly};

const STEPS: usize = 120;

fn start() -> Server {
    let launch = Launch::bailiwick().unwrap();
    launch.args(["--fsync", "never"]).start().unwrap()
}

/// Sends a blocking request, and returns once it waits.
fn wait_for(server: &Server, client: &mut Client, line: &str, waiting: usize) {
    client.send(format!("{line}\r\n").as_bytes()).unwrap();
    wait_until_blocked(server, waiting);
}

/// Waits until this many clients are shown as blocked.
fn wait_until_blocked(server: &Server, waiting: usize) {
    let (mut observer, started) = (server.connect().unwrap(), Instant::now());
    let wanted = format!("blocked_clients:{waiting}\r\n");
    while !observer
        .run("INFO clients")
        .unwrap()
        .text()
        .contains(&wanted)
    {
        assert!(started.elapsed() < DEADLINE, "not {waiting} clients wait");
        std::thread::sleep(POLL);
    }
}

fn popped(key: &str, element: &str) -> Value {
    Value::List(vec![Value::bytes(key), Value::bytes(element)])
}

#[test]
fn schedules_of_blocking_clients_go_as_on_redis_in_resp2() {
    let pair = BlockingPair::start().unwrap();
    for seed in seeds(15, 200) {
        pair.run(seed, STEPS, Protocol::Resp2).unwrap();
    }
}

#[test]
fn schedules_of_blocking_clients_go_as_on_redis_in_resp3() {
    let pair = BlockingPair::start().unwrap();
    for seed in seeds(15, 200) {
        pair.run(1000 + seed, STEPS, Protocol::Resp3).unwrap();
    }
}

#[test]
fn what_stands_behind_a_blocked_request_waits_for_its_turn() {
    let server = start();
    let (mut client, mut other) = (server.connect().unwrap(), server.connect().unwrap());
    let pipeline = "SET a 1\r\nBLPOP l 0\r\nINCR a\r\nBLPOP m 0.001\r\nGET a";
    wait_for(&server, &mut client, pipeline, 1);
    assert_eq!(client.read().unwrap(), Value::ok());
    client.send(b"ECHO later\r\n").unwrap();
    assert_eq!(other.run("GET a").unwrap(), Value::bytes("1"));
    assert_eq!(other.run("RPUSH l x").unwrap(), Value::Integer(1));
    assert_eq!(client.read().unwrap(), popped("l", "x"));
    assert_eq!(client.read().unwrap(), Value::Integer(2));
    assert_eq!(client.read().unwrap(), Value::Null);
    assert_eq!(client.read().unwrap(), Value::bytes("2"));
    assert_eq!(client.read().unwrap(), Value::bytes("later"));
}

#[test]
fn a_time_out_is_over_neither_before_its_time_nor_never() {
    let server = start();
    let mut client = server.connect().unwrap();
    for (line, at_least) in [("BLPOP l 0.05", 50), ("BZPOPMIN z 0.2", 200)] {
        let started = Instant::now();
        assert_eq!(client.run(line).unwrap(), Value::Null);
        assert!(
            started.elapsed() >= Duration::from_millis(at_least),
            "{line}"
        );
    }
    // No client waits any more.
    assert_eq!(client.run("RPUSH l x").unwrap(), Value::Integer(1));
    assert_eq!(client.run("LLEN l").unwrap(), Value::Integer(1));
}

#[test]
fn a_client_that_has_gone_or_was_killed_takes_no_element() {
    let server = start();
    let mut other = server.connect().unwrap();
    let mut gone = server.connect().unwrap();
    wait_for(&server, &mut gone, "BLPOP l 0", 1);
    drop(gone);
    wait_until_blocked(&server, 0);
    let mut killed = server.connect().unwrap();
    let id = killed.run("CLIENT ID").unwrap().as_integer().unwrap();
    wait_for(&server, &mut killed, "BLPOP l 0", 1);
    let kill = format!("CLIENT KILL ID {id}");
    assert_eq!(other.run(&kill).unwrap(), Value::Integer(1));
    wait_until_blocked(&server, 0);
    let mut heir = server.connect().unwrap();
    wait_for(&server, &mut heir, "BLPOP l 0", 1);
    // The end of the other waits is logged, possibly behind the first pushes; so at most two
    // elements are given to clients that are gone.
    heir.set_timeout(Duration::from_millis(20)).unwrap();
    let element = (1..).find_map(|number| {
        other.run(&format!("RPUSH l {number}")).unwrap();
        heir.read().ok()
    });
    let element = element.unwrap().list()[1].text();
    assert!(element.parse::<u32>().unwrap() <= 3, "element {element}");
}

#[test]
fn entries_of_streams_are_waited_for_but_not_by_scripts() {
    let server = start();
    let (mut client, mut other) = (server.connect().unwrap(), server.connect().unwrap());
    other.run("XADD s 1-0 f v").unwrap();
    wait_for(&server, &mut client, "XREAD BLOCK 0 STREAMS s $", 1);
    other.run("XADD s 2-0 f v").unwrap();
    let reply = client.read().unwrap();
    let id = &reply.list()[0].list()[1].list()[0].list()[0];
    assert_eq!(*id, Value::bytes("2-0"));
    let started = Instant::now();
    let none = client.run("XREAD BLOCK 100 STREAMS s $").unwrap();
    assert_eq!(none, Value::Null);
    assert!(started.elapsed() >= Duration::from_millis(100));
    let scripted = other.call([
        "EVAL",
        "return redis.call('xread','BLOCK','0','STREAMS','s','$')",
        "0",
    ]);
    assert_eq!(scripted.unwrap(), Value::Null);
}

#[test]
fn a_client_that_waits_is_sent_what_it_listens_to() {
    let server = start();
    let (mut client, mut other) = (server.connect().unwrap(), server.connect().unwrap());
    client.hello(Protocol::Resp3).unwrap();
    client.run("SUBSCRIBE news").unwrap();
    client
        .send(b"CLIENT TRACKING on BCAST PREFIX a\r\n")
        .unwrap();
    assert_eq!(client.read().unwrap(), Value::ok());
    wait_for(&server, &mut client, "BLPOP l 0", 1);
    for text in ["one", "two"] {
        other.run(&format!("PUBLISH news {text}")).unwrap();
        let message = ["message", "news", text].map(Value::bytes);
        assert_eq!(client.read().unwrap(), Value::List(message.to_vec()));
    }
    other.run("SET a 1").unwrap();
    let told = client.read().unwrap();
    assert_eq!(told.list()[0], Value::bytes("invalidate"));
    other.run("RPUSH l x").unwrap();
    assert_eq!(client.read().unwrap(), popped("l", "x"));
}

#[test]
fn clients_are_unblocked_by_their_id() {
    let server = start();
    let mut other = server.connect().unwrap();
    let mut client = server.connect().unwrap();
    let id = client.run("CLIENT ID").unwrap().as_integer().unwrap();
    let unblock = |other: &mut Client, how: &str| {
        let told = other.run(&format!("CLIENT UNBLOCK {id}{how}")).unwrap();
        told.as_integer().unwrap()
    };
    assert_eq!(unblock(&mut other, ""), 0);
    for (how, reply) in [
        ("", Value::Null),
        (" TIMEOUT", Value::Null),
        (
            " ERROR",
            Value::Error("UNBLOCKED client unblocked via CLIENT UNBLOCK".to_owned()),
        ),
    ] {
        wait_for(&server, &mut client, "BLMPOP 0 1 l LEFT", 1);
        assert_eq!(unblock(&mut other, how), 1);
        // Elements that are written after that are not for the client.
        assert_eq!(other.run("RPUSH l x").unwrap(), Value::Integer(1));
        assert_eq!(other.run("LPOP l").unwrap(), Value::bytes("x"));
        assert_eq!(client.read().unwrap(), reply);
        assert_eq!(unblock(&mut other, how), 0);
    }
    assert_eq!(
        client.run("PING").unwrap(),
        Value::Status("PONG".to_owned())
    );
}

#[test]
fn a_node_that_is_told_to_end_does_not_wait_for_those_who_wait() {
    let directory = directory().unwrap();
    let launch = Launch::bailiwick_in(&directory).args(["--fsync", "never"]);
    let mut server = launch.start().unwrap();
    let mut client = server.connect().unwrap();
    wait_for(&server, &mut client, "BLPOP l 0", 1);
    let started = Instant::now();
    server.signal(libc::SIGTERM).unwrap();
    assert_eq!(server.wait_for_end().unwrap(), 0);
    assert_eq!(client.read_to_end().unwrap(), b"");
    println!("ended after {:?}", started.elapsed());
    drop(server);
    let server = launch.start().unwrap();
    let mut client = server.connect().unwrap();
    assert_eq!(client.run("RPUSH l x").unwrap(), Value::Integer(1));
    assert_eq!(client.run("LLEN l").unwrap(), Value::Integer(1));
}

#[test]
fn a_node_that_was_killed_serves_nobody_of_its_earlier_incarnation() {
    let directory = directory().unwrap();
    let launch = Launch::bailiwick_in(&directory).args(["--fsync", "always"]);
    let mut server = launch.start().unwrap();
    let mut client = server.connect().unwrap();
    wait_for(&server, &mut client, "BLPOP l 0", 1);
    server.kill().unwrap();
    drop(server);
    let server = launch.start().unwrap();
    let mut client = server.connect().unwrap();
    assert_eq!(client.run("RPUSH l x").unwrap(), Value::Integer(1));
    assert_eq!(client.run("BLPOP l 1").unwrap(), popped("l", "x"));
}

#[test]
fn blocked_commands_are_counted_once_and_their_waiting_is_no_time_spent() {
    let server = start();
    let mut other = server.connect().unwrap();
    let mut client = server.connect().unwrap();
    wait_for(&server, &mut client, "BLPOP l 0", 1);
    let blocked = Instant::now();
    std::thread::sleep(Duration::from_secs(1));
    let waited = blocked.elapsed();
    other.run("RPUSH l x").unwrap();
    client.read().unwrap();
    let stats = other.run("INFO commandstats").unwrap().text();
    let line = stats
        .lines()
        .find(|line| line.starts_with("cmdstat_blpop:"));
    let line = line.unwrap();
    assert!(line.contains("calls=1,"), "{line}");
    let micros = line
        .split("usec=")
        .nth(1)
        .unwrap()
        .split(',')
        .next()
        .unwrap();
    let spent = Duration::from_micros(micros.parse().unwrap());
    assert!(spent < waited / 2, "{line}, of {waited:?}");
    assert!(!stats.contains("_block"), "{stats}");
}

#[test]
fn who_loses_the_right_to_a_key_while_it_waits_is_not_served() {
    let server = start();
    let mut admin = server.connect().unwrap();
    admin
        .run("ACL SETUSER ann on nopass +@all allkeys")
        .unwrap();
    let mut client = server.connect().unwrap();
    for line in ["BLPOP l 0", "XREAD BLOCK 0 STREAMS s $"] {
        client.run("AUTH ann x").unwrap();
        wait_for(&server, &mut client, line, 1);
        // A change that does not concern the request leaves it alone.
        assert_eq!(admin.run("ACL SETUSER ann -get").unwrap(), Value::ok());
        assert_eq!(admin.run("ACL SETUSER ann resetkeys").unwrap(), Value::ok());
        assert_eq!(admin.run("RPUSH l x").unwrap().as_integer(), Some(1));
        admin.run("XADD s * f v").unwrap();
        let heard = client.read().unwrap();
        let refusal = "NOPERM No permissions to access a key";
        assert_eq!(heard, Value::Error(refusal.to_owned()), "{line}");
        assert_eq!(admin.run("LPOP l").unwrap(), Value::bytes("x"));
        admin.run("ACL SETUSER ann allkeys").unwrap();
    }
    let stats = admin.run("INFO commandstats").unwrap().text();
    let blpop = stats
        .lines()
        .find(|line| line.starts_with("cmdstat_blpop:"));
    assert!(
        blpop.unwrap().contains("rejected_calls=1,failed_calls=0"),
        "{stats}"
    );
}

/// Each blocking command, with a write that serves it.
const IDLE_WAITS: [(&str, &str); 10] = [
    ("BLPOP a l %t", "RPUSH l x"),
    ("BRPOP l a %t", "LPUSH l x"),
    ("BLMOVE l m LEFT RIGHT %t", "RPUSH l x"),
    ("BRPOPLPUSH l m %t", "RPUSH l x"),
    ("BLMPOP %t 2 a l LEFT COUNT 2", "RPUSH l x y"),
    ("BZPOPMIN z %t", "ZADD z 1 x"),
    ("BZPOPMAX a z %t", "ZINCRBY z 1 x"),
    ("BZMPOP %t 1 z MIN", "ZADD z 1 x"),
    ("XREAD BLOCK %m STREAMS r $", "XADD r * f v"),
    ("XREADGROUP GROUP g c BLOCK %m STREAMS s >", "XADD s * f v"),
];

fn idle(server: &Server, line: &str) -> Client {
    begin_to_idle(|| server.connect(), line).unwrap()
}

fn info(client: &mut Client, name: &str) -> u64 {
    let info = client.run("INFO everything").unwrap().text();
    field(&info, name).unwrap().parse().unwrap()
}

#[test]
fn waiting_again_for_an_idle_queue_writes_nothing() {
    let server = start();
    let mut other = server.connect().unwrap();
    other.run("XGROUP CREATE s g $ MKSTREAM").unwrap();
    for (line, write) in IDLE_WAITS {
        let mut client = server.connect().unwrap();
        assert_eq!(client.run(&briefly(line)).unwrap(), Value::Null);
        let before = info(&mut other, "log_bytes_appended");
        for _ in 0..5 {
            assert_eq!(client.run(&briefly(line)).unwrap(), Value::Null);
        }
        assert_eq!(info(&mut other, "log_bytes_appended"), before, "{line}");
        // What is there already is found, and what comes later is brought.
        if !line.ends_with('$') {
            other.run(write).unwrap();
            assert_ne!(client.run(&briefly(line)).unwrap(), Value::Null, "{line}");
        }
        let mut client = idle(&server, line);
        assert!(info(&mut other, "total_blocking_keys") > 0, "{line}");
        other.run(write).unwrap();
        assert_eq!(other.run("EXISTS l z").unwrap(), Value::Integer(0));
        let reply = client.read().unwrap();
        assert!(matches!(reply, Value::List(_)) || reply == Value::bytes("x"));
    }
}

#[test]
fn idle_clients_are_served_in_their_order_and_before_the_next_command() {
    let server = start();
    let mut other = server.connect().unwrap();
    let mut clients = vec![idle(&server, "BLPOP l %t"), idle(&server, "BLPOP m l %t")];
    let mut newcomer = server.connect().unwrap();
    wait_for(&server, &mut newcomer, "BLPOP l 0", 3);
    clients.extend([newcomer, idle(&server, "BLPOP l %t")]);
    let stealing = "MULTI\r\nRPUSH l x\r\nLPOP l\r\nEXEC\r\n";
    let pushing = "RPUSH l a\r\nLPOP l\r\nRPUSH l b c\r\nLLEN l\r\n";
    other.send(pushing.as_bytes()).unwrap();
    let replies = [(); 4].map(|()| other.read().unwrap().as_integer());
    assert_eq!(replies, [Some(1), None, Some(2), Some(0)]);
    other.send(stealing.as_bytes()).unwrap();
    let [.., done] = [(); 4].map(|()| other.read().unwrap());
    assert_eq!(done.list()[1], Value::bytes("x"));
    other.run("RPUSH l d").unwrap();
    for (client, element) in clients.iter_mut().zip(["a", "b", "c", "d"]) {
        assert_eq!(client.read().unwrap(), popped("l", element));
    }
}

#[test]
fn a_push_brings_only_as_many_idle_clients_into_the_log_as_it_can_serve() {
    let server = start();
    let mut other = server.connect().unwrap();
    let padding = "p".repeat(10_000);
    let line = format!("BLPOP {padding} l %t");
    let mut clients: Vec<Client> = (0..8).map(|_| idle(&server, &line)).collect();
    let before = info(&mut other, "log_bytes_appended");
    other.run("RPUSH l a").unwrap();
    assert_eq!(clients[0].read().unwrap(), popped("l", "a"));
    // The script does not name its key.
    let script = "return redis.call('rpush', 'l', 'b', 'b')";
    other.call(["EVAL", script, "0"]).unwrap();
    for client in &mut clients[1..3] {
        assert_eq!(client.read().unwrap(), popped("l", "b"));
    }
    let written = info(&mut other, "log_bytes_appended") - before;
    assert_eq!(written / padding.len() as u64, 3);
}

#[test]
fn idle_clients_that_have_gone_or_were_unblocked_take_nothing() {
    let server = start();
    let mut other = server.connect().unwrap();
    drop(idle(&server, "BLPOP l %t"));
    wait_until_blocked(&server, 0);
    let mut client = server.connect().unwrap();
    let id = client.run("CLIENT ID").unwrap().as_integer().unwrap();
    assert_eq!(client.run("BLPOP l 0.001").unwrap(), Value::Null);
    let wrong = client.run("BLMOVE l m UP DOWN 600").unwrap();
    assert_eq!(wrong, Value::Error("ERR syntax error".to_owned()));
    assert_eq!(client.run("BLPOP l 0.001").unwrap(), Value::Null);
    wait_for(&server, &mut client, "BLPOP l 600", 1);
    let unblocked = other.run(&format!("CLIENT UNBLOCK {id}")).unwrap();
    assert_eq!(unblocked, Value::Integer(1));
    other.run("RPUSH l x").unwrap();
    assert_eq!(client.read().unwrap(), Value::Null);
    assert_eq!(other.run("LLEN l").unwrap(), Value::Integer(1));
}

#[test]
fn an_idle_consumer_learns_that_its_group_is_gone() {
    let server = start();
    let mut other = server.connect().unwrap();
    for removal in ["XGROUP DESTROY s g", "DEL s", "FLUSHALL"] {
        other.run("XGROUP CREATE s g $ MKSTREAM").unwrap();
        let mut client = idle(&server, "XREADGROUP GROUP g c BLOCK %m STREAMS s >");
        other.run(removal).unwrap();
        assert!(
            matches!(client.read().unwrap(), Value::Error(_)),
            "{removal}"
        );
    }
}

#[test]
fn no_timeout_ends_early_on_a_clock_that_runs_fast() {
    let clock = WrongClock::new(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let launch = Launch::bailiwick().unwrap().through(clock.running_fast(10));
    let server = launch.args(["--fsync", "never"]).start().unwrap();
    let mut client = server.connect().unwrap();
    for line in [
        "BLMOVE a b LEFT RIGHT 0.4",
        "BLPOP a 0.4",
        "XREAD BLOCK 400 STREAMS s $",
    ] {
        let started = Instant::now();
        assert_eq!(client.run(line).unwrap(), Value::Null, "{line}");
        // A busy machine can only make it longer.
        let waited = started.elapsed();
        assert!(waited >= Duration::from_millis(400), "{line}: {waited:?}");
    }
}
