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

/// Sends these lines, the last of which must be refused for its reply.
fn expect_refusal(client: &mut Client, lines: &[&str]) {
    send(client, lines);
    let replies: Vec<_> = lines.iter().map(|_| client.read().unwrap()).collect();
    let is_refusal = |text: &String| text.contains("OOM The reply is too long");
    let is_refused = matches!(replies.last(), Some(Value::Error(it)) if is_refusal(it));
    assert!(is_refused, "{lines:?}");
}

#[test]
fn a_write_whose_reply_cannot_fit_is_refused_before_it_runs() {
    const JOBS: usize = 21;
    let _core = bailiwick_harness::cores::take();
    let cluster = start();
    let mut clients = [MEMBER, OUTSIDE].map(|node| cluster.connect(node).unwrap());
    let fields = Vec::from_iter((1..=JOBS).map(|it| it.to_string())).join(" ");
    let take_fields = format!("HGETDEL jobs FIELDS {JOBS} {fields}");
    let single_pops = [&["MULTI"][..], &["LPOP jobs"; JOBS], &["EXEC"]].concat();
    let of_lists = [
        &["LPOP jobs 21"][..],
        &["BLMPOP 0 2 none jobs RIGHT COUNT 99"],
        &["MULTI", "INCR n", "LPOP jobs 11", "LPOP jobs 11", "EXEC"],
        &["MULTI", "LRANGE jobs 0 -1", "DEL jobs", "EXEC"],
        &single_pops,
    ];
    let of_hashes = [
        &[&*take_fields][..],
        &["MULTI", "HGETALL jobs", "DEL jobs", "EXEC"],
    ];
    let of_streams = [&["XREADGROUP GROUP g c NOACK STREAMS jobs >"][..]];
    for (put, count, refused) in [
        ("'RPUSH', 'jobs'", "LLEN jobs", &of_lists[..]),
        ("'HSET', 'jobs', ARGV[1]", "HLEN jobs", &of_hashes),
        ("'XADD', 'jobs', '*', 'f'", "XLEN jobs", &of_streams),
    ] {
        let script = format!("redis.call({put}, ('x'):rep(2^22))");
        clients[0].run("DEL jobs").unwrap();
        for number in fields.split(' ') {
            let reply = clients[0].call(["EVAL", &script, "0", number]).unwrap();
            assert_eq!(reply, Value::Null);
        }
        clients[0].run("XGROUP CREATE jobs g 0").unwrap();
        for client in &mut clients {
            refused.iter().for_each(|it| expect_refusal(client, it));
            assert_eq!(client.run(count).unwrap().as_integer(), Some(JOBS as i64));
        }
    }
    assert_eq!(clients[0].run("GET n").unwrap(), Value::Null);
    for client in &mut clients {
        // Its neighbours in a pipeline run.
        let read = "XREADGROUP GROUP g c COUNT 2 NOACK STREAMS jobs >";
        let all = "MULTI,XREADGROUP GROUP g c STREAMS jobs >,GET long,GET long,GET long,EXEC";
        client.run("SETRANGE long 9000000 x").unwrap();
        let lines = Vec::from_iter(["SET a 1"].into_iter().chain(all.split(',')).chain([read]));
        send(client, &lines);
        let replies = Vec::from_iter(lines.iter().map(|_| client.read_raw().unwrap()));
        assert_eq!(replies[0], b"+OK\r\n");
        assert!(replies[6].starts_with(b"-EXECABORT") && replies[7].len() > 8 * MIB);
        // What an earlier step removes is in no later reply.
        send(client, &["MULTI", "DEL long"]);
        send(client, &["GET long"; 10]);
        send(client, &["EXEC"]);
        let last = (0..13).map(|_| client.read_raw().unwrap()).last();
        assert!(last.unwrap().starts_with(b"*11"));
    }
}

#[test]
fn pops_from_disk_that_just_exceed_the_limit_are_refused() {
    let flags = [
        "--maxmemory",
        "16mb",
        "--storage",
        "tiered",
        "--fsync",
        "never",
    ];
    let node = server::start(&flags).unwrap();
    let mut client = node.connect().unwrap();
    // The limit is 66 MiB.
    push_jobs(&mut client, 17, 4 * MIB);
    expect_refusal(&mut client, &["LPOP jobs 17"]);
    expect_refusal(
        &mut client,
        &[&["MULTI"][..], &["RPOP jobs"; 17], &["EXEC"]].concat(),
    );
    assert_eq!(jobs_left(&mut client), 17);
    send(&mut client, &["LPOP jobs 16"]);
    assert!(client.read_raw().unwrap().len() > 64 * MIB);
}

#[test]
fn a_shutdown_waits_for_a_reply_until_the_timeout() {
    let flags = ["--storage", "memory", "--request-timeout", "600000"];
    let mut node = server::start(&flags).unwrap();
    let [mut worker, mut stalled, mut admin] = [(); 3].map(|()| node.connect().unwrap());
    push_jobs(&mut admin, 1, 30 * MIB);
    send(&mut stalled, &["LINDEX jobs 0"]);
    send(&mut worker, &["LPOP jobs"]);
    wait_until("the job is taken", || jobs_left(&mut admin) == 0).unwrap();
    node.signal(libc::SIGTERM).unwrap();
    // Longer than a shutdown waits for other clients.
    std::thread::sleep(std::time::Duration::from_secs(6));
    assert!(worker.read_raw().unwrap().len() > 30 * MIB);
    assert_eq!(node.wait_for_end().unwrap(), 0);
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
