//! Loops, threads, connections and limits that the groups of a node share.

use std::io::Write as _;
use std::net::TcpStream;

use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::lines::Lines;
use bailiwick_harness::server::wait_until;

use super::{group, start};

/// Starts two nodes. Without node 2, `eu` is healthy, root has no majority, and `us` no member.
fn two_nodes(options: Options) -> Cluster {
    start(
        options,
        &[1, 2],
        &[group("eu", "eu:", &[1]), group("us", "us:", &[2])],
    )
}

/// Sends a request over a new connection to node 1, and waits until the node has begun to run it.
fn begin(cluster: &Cluster, observer: &mut Lines, line: &str) -> Lines {
    let mut client = cluster.lines(1);
    let id = client.call("CLIENT ID");
    let list = format!("CLIENT LIST ID {}", id.strip_prefix(':').expect(&id));
    client.send(line);
    wait_until(line, || !observer.call(&list).contains("cmd=client|id")).unwrap();
    client
}

#[test]
fn keys_expire_while_a_lost_group_has_keys_that_are_due() {
    let mut cluster = two_nodes(Options::direct(2));
    let client = &mut cluster.lines(1);
    // A pause also suspends expiry.
    client.expect_texts(&[
        ("SET due 1 PX 300", "+OK"),
        ("CLIENT PAUSE 600000 WRITE", "+OK"),
    ]);
    cluster.stop(2).unwrap();
    client.expect_texts(&[
        ("CLIENT UNPAUSE", "+OK"),
        ("CONFIG SET notify-keyspace-events Ex", "+OK"),
    ]);
    let mut subscriber = cluster.lines(1);
    subscriber.call("SUBSCRIBE __keyevent@0__:expired");
    client.expect_texts(&[("SET eu:k 1 PX 600", "+OK")]);
    while !subscriber.read().ends_with("|eu:k") {}
}

#[test]
fn closed_connections_make_room_and_their_queued_writes_are_dropped() {
    let mut cluster = two_nodes(Options::direct(2).with("--max-clients", "16"));
    let client = &mut cluster.lines(1);
    cluster.stop(2).unwrap();
    let mut patient = begin(&cluster, client, "INCR us:patient");
    for line in ["INCR n", "INCR us:n"].repeat(60) {
        drop(begin(&cluster, client, line));
    }
    cluster.lines(1).expect_texts(&[("INCR eu:n", ":1")]);
    wait_until("the link is down", || {
        cluster.link(1, 2, "state").unwrap() != "up"
    })
    .unwrap();
    cluster.cont(2).unwrap();
    assert_eq!(patient.read(), ":1");
    for key in ["n", "us:n"] {
        // Writes that were already sent still run, and so do those of the last connections.
        let count: u32 = client.call(&format!("INCRBY {key} 0"))[1..]
            .parse()
            .unwrap();
        assert!(count < 60, "all writes of {key} have run");
    }
}

#[test]
fn closed_http_connections_make_room() {
    let mut cluster = two_nodes(Options {
        http: true,
        ..Options::direct(2).with("--max-clients", "16")
    });
    let client = &mut cluster.lines(1);
    cluster.stop(2).unwrap();
    for _ in 0..50 {
        let mut accepted = || client.info("stats", "total_connections_received");
        let before = accepted();
        let mut stream = TcpStream::connect(cluster.http_address(1)).unwrap();
        let request = "POST / HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n\
                       content-length: 15\r\n\r\n[\"INCR\",\"us:n\"]";
        stream.write_all(request.as_bytes()).unwrap();
        wait_until("the request runs", || accepted() != before).unwrap();
    }
    assert_eq!(client.info("stats", "rejected_connections"), "0");
}

#[test]
fn a_half_closed_connection_gets_its_replies_while_there_is_room() {
    let mut cluster = two_nodes(Options::direct(2));
    cluster.stop(2).unwrap();
    let mut client = cluster.connect(1).unwrap();
    client.send(b"INCR us:n\r\nINCR n\r\n").unwrap();
    client.finish_writing().unwrap();
    // Long enough for the periodic check of waiting connections.
    cluster
        .lines(1)
        .expect_texts(&[("BLPOP eu:absent 2.2", "*-1")]);
    cluster.cont(2).unwrap();
    assert_eq!(client.read_to_end().unwrap(), b":1\r\n:1\r\n");
}

#[test]
fn a_change_of_users_inside_multi_holds_up_no_other_client() {
    let mut cluster = two_nodes(Options::direct(2));
    let client = &mut cluster.lines(1);
    cluster.stop(2).unwrap();
    let lines =
        "MULTI\nINCR eu:n\nACL SETUSER app on\nSELECT 1\nACL DELUSER app\nINCR eu:n\nEXEC\nPING";
    let mut admin = begin(&cluster, client, lines);
    client.expect_texts(&[("INCR eu:n", ":1")]);
    cluster.cont(2).unwrap();
    let replies = [(); 8].map(|()| admin.read());
    assert_eq!(replies[6..], ["*5|:2|+OK|+OK|:1|:1", "+PONG"]);
}

#[test]
fn commands_that_wait_for_root_leave_threads_for_other_commands() {
    let mut cluster = two_nodes(Options::direct(2).with("--max-clients", "64"));
    let client = &mut cluster.lines(1);
    cluster.stop(2).unwrap();
    for _ in 0..300 {
        drop(begin(&cluster, client, "ACL SETUSER app on"));
    }
    client.expect_texts(&[("GROUP INFO eu", "leader:1")]);
    let threads = std::fs::read_dir(format!("/proc/{}/task", cluster.pid(1).unwrap()));
    assert!(threads.unwrap().count() < 256);
}

#[test]
fn a_waiter_is_removed_while_those_of_a_lost_group_cannot_be() {
    let groups = [group("eu", "eu:", &[2]), group("us", "us:", &[3])];
    let mut cluster = start(Options::direct(3), &[1], &groups);
    let client = &mut cluster.lines(1);
    let [lost, healthy] = ["us", "eu"].map(|name| {
        let waiter = begin(&cluster, client, &format!("BLPOP {name}:list 0"));
        client.await_text(&format!("GROUP INFO {name}"), "|waiters:1|");
        waiter
    });
    cluster.stop(3).unwrap();
    drop(lost);
    client.await_text("INFO clients", "blocked_clients:1|");
    drop(healthy);
    client.await_text("GROUP INFO eu", "|waiters:0|");
}

#[test]
fn info_holds_up_no_other_client_while_a_group_runs_a_script() {
    let options = Options::direct(1).with("--busy-reply-threshold", "600000");
    let cluster = start(
        options,
        &[1],
        &[group("eu", "eu:", &[1]), group("us", "us:", &[1])],
    );
    let client = &mut cluster.lines(1);
    let script = "EVAL \"local s = string.rep('a', 200) for i=1,4e6 do s:find('a-b') end \
                  redis.call('SET', KEYS[1], 1)\" 1 us:k";
    let _runner = begin(&cluster, client, script);
    client.await_text("FUNCTION STATS", "-BUSY");
    let _monitors = ["INFO keyspace", "MEMORY STATS"].map(|it| begin(&cluster, client, it));
    client.expect_texts(&[("INCR eu:n", ":1"), ("FUNCTION STATS", "-BUSY")]);
}

#[test]
fn nodes_divide_a_rate_limit_without_the_root_group() {
    let mut cluster = start(Options::direct(3), &[3], &[group("eu", "eu:", &[1])]);
    cluster
        .lines(1)
        .expect_texts(&[("PREFIX SET eu: MAXOPS 10", "+OK")]);
    cluster.lines(2).await_text("PREFIX POLICIES", "MAXOPS");
    cluster.kill(3).unwrap();
    // A node queues one second of its share: nine requests fit the whole rate, but not half of it.
    let mut clients = Vec::from_iter([1, 2].repeat(9).into_iter().map(|it| cluster.lines(it)));
    wait_until("a request is refused", || {
        clients.iter_mut().for_each(|it| it.send("GET eu:k"));
        let replies = clients.iter_mut().map(Lines::read);
        String::from_iter(replies).contains("-THROTTLED")
    })
    .unwrap();
}
