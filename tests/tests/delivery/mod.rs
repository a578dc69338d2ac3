//! What a write has taken reaches its client, however little memory the node has for replies.

mod generated;
mod takers;

use bailiwick_harness::client::{Client, Value, request};
use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::server::{self, wait_until};

const MIB: usize = 1 << 20;
const MAXMEMORY_BYTES: usize = 128 * MIB;
/// What `maxmemory-clients auto` makes of that.
const LIMIT_BYTES: usize = MAXMEMORY_BYTES / 8 + 64 * MIB;
/// The only member of the group, and a node that proxies to it.
const MEMBER: u32 = 1;
const OUTSIDE: u32 = 2;

/// Starts the two nodes. No client of theirs is overdue within a test.
fn start() -> Cluster {
    let mut options = Options::direct(2)
        .with("--maxmemory", &MAXMEMORY_BYTES.to_string())
        .with("--request-timeout", "600000")
        .with("--fsync", "never");
    (options.group, options.http) = (vec![MEMBER], true);
    Cluster::start(&options).unwrap()
}

/// Sends these lines at once.
fn send(client: &mut Client, lines: &[&str]) {
    let requests = lines.iter().flat_map(|line| request(line.split(' ')));
    client.send(&requests.collect::<Vec<_>>()).unwrap();
}

/// Fills the list `jobs`.
fn push_jobs(client: &mut Client, count: usize, bytes: usize) {
    let push = request([&b"RPUSH"[..], b"jobs", &vec![b'x'; bytes]]);
    for _ in 0..count {
        client.send(&push).unwrap();
        assert!(client.read().unwrap().as_integer().is_some());
    }
}

fn jobs_left(client: &mut Client) -> i64 {
    client.run("LLEN jobs").unwrap().as_integer().unwrap()
}

#[test]
fn a_pipeline_is_answered_although_its_replies_exceed_the_limit() {
    const VALUE_BYTES: usize = MIB / 2;
    let _core = bailiwick_harness::cores::take();
    let cluster = start();
    let reads = LIMIT_BYTES / VALUE_BYTES + 8;
    let between = [vec!["SET a 1"], vec!["GET long"; reads], vec!["SET b 1"]].concat();
    let alternating = ["GET long", "SET a 1"].repeat(reads);
    let writes = vec!["GETEX long"; reads];
    let fill = format!("SETRANGE long {} x", VALUE_BYTES - 1);
    cluster.lines(MEMBER).call(&fill);
    for node in [MEMBER, OUTSIDE] {
        for lines in [&between, &alternating, &writes] {
            let mut client = cluster.connect(node).unwrap();
            send(&mut client, lines);
            for line in lines {
                let reply = client.read_raw().unwrap();
                let is_right = match line.starts_with("SET") {
                    true => reply == b"+OK\r\n",
                    false => reply.len() > VALUE_BYTES,
                };
                assert!(is_right, "{line} on node {node}: {} bytes", reply.len());
            }
        }
    }
}

#[test]
fn a_write_whose_reply_cannot_fit_is_refused_before_it_runs() {
    let _core = bailiwick_harness::cores::take();
    let node = server::start(&["--maxmemory", "128mb", "--storage", "memory"]).unwrap();
    let mut client = node.connect().unwrap();
    push_jobs(&mut client, 21, 4 * MIB);
    for lines in [
        &["LPOP jobs 21"][..],
        &["BLMPOP 0 2 none jobs RIGHT COUNT 99"],
        &["MULTI", "INCR n", "LPOP jobs 11", "LPOP jobs 11", "EXEC"],
        &["MULTI", "LRANGE jobs 0 -1", "DEL jobs", "EXEC"],
    ] {
        send(&mut client, lines);
        let replies: Vec<_> = lines.iter().map(|_| client.read().unwrap()).collect();
        let is_refusal = |text: &String| text.contains("OOM The reply is too long");
        assert!(matches!(replies.last(), Some(Value::Error(it)) if is_refusal(it)));
        assert_eq!(jobs_left(&mut client), 21, "{lines:?}");
    }
    assert_eq!(client.run("GET n").unwrap(), Value::Null);
    // What an earlier step removes is in no later reply.
    let mut lines = node.lines();
    lines.send("MULTI\nLTRIM jobs 1 0\nLPOP jobs 21\nEXEC");
    let replies = [(); 4].map(|()| lines.read());
    assert!(replies[3].starts_with("*2"), "{replies:?}");
}

#[test]
fn a_proxied_pop_whose_reply_cannot_fit_is_refused_before_it_runs() {
    let _core = bailiwick_harness::cores::take();
    let cluster = start();
    push_jobs(&mut cluster.connect(MEMBER).unwrap(), 11, 4 * MIB);
    let mut client = cluster.connect(OUTSIDE).unwrap();
    for line in [
        "LPOP jobs 11",
        "LMPOP 2 none jobs LEFT COUNT 99",
        "BLMPOP 0 2 none jobs RIGHT COUNT 99",
    ] {
        let reply = client.run(line).unwrap();
        let is_refusal = |text: &String| text.starts_with("OOM The reply is too long");
        assert!(
            matches!(&reply, Value::Error(it) if is_refusal(it)),
            "{line}"
        );
        assert_eq!(jobs_left(&mut client), 11, "{line}");
    }
    send(&mut client, &["LPOP jobs 9"]);
    assert!(client.read_raw().unwrap().len() > 36 * MIB);
    send(&mut client, &["EVAL return#redis.call('LPOP','jobs',9) 0"]);
    assert_eq!(client.read().unwrap(), Value::Integer(2));
}

#[test]
fn a_stalled_reader_holds_up_nobody_and_keeps_its_reply() {
    let _core = bailiwick_harness::cores::take();
    let cluster = start();
    let [mut stalled, mut other] = [(); 2].map(|()| cluster.connect(MEMBER).unwrap());
    let fill = format!("SETRANGE long {} x", LIMIT_BYTES / 2);
    other.run(&fill).unwrap();
    send(&mut stalled, &["GETSET long x"]);
    wait_until("the value is taken", || {
        other.run("STRLEN long").unwrap() == Value::Integer(1)
    })
    .unwrap();
    other.run(&fill).unwrap();
    for line in ["GET long", "GETDEL long"] {
        send(&mut other, &[line]);
        assert!(other.read_raw().unwrap().len() > LIMIT_BYTES / 2, "{line}");
    }
    assert!(stalled.read_raw().unwrap().len() > LIMIT_BYTES / 2);
}

#[test]
fn readers_that_stall_are_evicted_after_the_timeout_or_at_once_under_a_limit_of_the_user() {
    let _core = bailiwick_harness::cores::take();
    for setting in [
        ["--request-timeout", "500"],
        ["--maxmemory-clients", "80mb"],
    ] {
        let common = ["--maxmemory", "128mb", "--storage", "memory"];
        let node = server::start(&[&common[..], &setting].concat()).unwrap();
        let mut admin = node.lines();
        admin.call(&format!("SETRANGE long {} x", 30 * MIB));
        let mut stalled = [(); 3].map(|()| node.connect().unwrap());
        (stalled.iter_mut()).for_each(|client| send(client, &["GETEX long"]));
        wait_until("a client is evicted", || {
            admin.info("stats", "evicted_clients") != "0"
        })
        .unwrap();
    }
}
