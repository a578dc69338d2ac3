//! The end of following, and orders that come after it.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::{fs, thread};

use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::lines::Lines;
use bailiwick_harness::ports::free_address;
use bailiwick_harness::server::{Launch, wait_until};

use super::{DEBUG, Redis, assert_refuses, node, run, settle};

/// Sends the order as Sentinel does, and checks that it is refused.
#[track_caller]
fn assert_outlasts_sentinel(client: &mut Lines, redis: &Redis) {
    run(
        client,
        &format!("MULTI; SLAVEOF 127.0.0.1 {}; CONFIG REWRITE", redis.port),
    );
    let reply = client.call("EXEC");
    assert!(reply.contains("following would erase"), "{reply}");
}

#[test]
fn after_the_switch_and_a_write_only_force_follows_again() {
    let (old, promoted, launch) = (Redis::start(""), Redis::start(""), node());
    let (mut ours, mut master) = (launch.start().unwrap(), old.server.lines());
    let mut client = ours.lines();
    run(&mut master, "MSET old 1 gone 1");
    for write in ["PING", "DEL gone"] {
        old.lead(&mut client);
        client.await_text("INFO replication", "master_link_status:up");
        run(&mut client, "REPLICAOF NO ONE");
        let mut sentinel = ours.lines();
        run(&mut sentinel, "CLIENT SETNAME sentinel-0a1b2c3d-cmd");
        assert_outlasts_sentinel(&mut sentinel, &old);
        run(&mut client, write);
    }
    assert_outlasts_sentinel(&mut client, &old);
    run(&mut client, "SET new 1");

    ours.kill().unwrap();
    let setting = ["--replicaof", &format!("127.0.0.1:{}", promoted.port)];
    let ours = launch.args(setting).start().unwrap();
    let mut client = ours.lines();
    assert_outlasts_sentinel(&mut client, &promoted);
    assert_eq!(client.call("INCR new"), ":2");

    // An order with FORCE that has copied nothing leaves the protection in place.
    let nowhere = free_address().unwrap().port();
    run(
        &mut client,
        &format!("REPLICAOF 127.0.0.1 {nowhere} FORCE; REPLICAOF NO ONE FORCE"),
    );
    assert_outlasts_sentinel(&mut client, &old);
    run(
        &mut client,
        &format!("REPLICAOF 127.0.0.1 {} FORCE", old.port),
    );
    client.await_text("INFO replication", "master_link_status:up");
    assert_eq!(client.call("MGET gone new"), "*2|$1|1|$-1");
}

#[test]
fn no_node_of_a_cluster_follows_again_after_a_write_to_any_group() {
    let mut options = Options::direct(2).with("--fsync", "never");
    options.group = vec![1];
    let (mut cluster, redis) = (Cluster::start(&options).unwrap(), Redis::start(""));
    cluster.wait_until_ready(2).unwrap();
    let [mut member, mut outsider] = [1, 2].map(|node| cluster.lines(node));
    run(&mut member, "PREFIX CREATE far: NODES 2");
    wait_until("the prefix is served", || {
        outsider.call("SET far:k 0") == "+OK"
    })
    .unwrap();
    for _ in 0..2 {
        redis.lead(&mut outsider);
        outsider.await_text("INFO replication", "master_link_status:up");
        run(&mut member, "REPLICAOF NO ONE");
    }
    run(&mut member, "SET far:k 1");
    for client in [&mut member, &mut outsider] {
        assert_outlasts_sentinel(client, &redis);
    }
    assert_eq!(member.call("INCR far:k"), ":2");
}

#[test]
fn the_switch_is_refused_while_nothing_has_been_copied() {
    let (redis, ours) = (Redis::start(""), node().start().unwrap());
    let mut client = ours.lines();
    run(&mut client, "SET own 1; CONFIG SET masterauth wrong");
    run(&mut redis.server.lines(), "CONFIG SET requirepass right");
    redis.lead(&mut client);
    assert_refuses(&mut client, "REPLICAOF NO ONE", "has not been copied");
    assert_refuses(&mut client, "INCR own", "READONLY");
    assert_refuses(&mut client, "REPLICAOF NO ONE NOW", "number of arguments");
    run(&mut client, "REPLICAOF NO ONE FORCE");
    assert_eq!(client.call("INCR own"), ":2");
}

/// A master's side of a connection, up to the end of a snapshot.
fn send_snapshot(listener: &TcpListener, snapshot: &[u8]) -> BufReader<TcpStream> {
    let mut link = BufReader::new(listener.accept().unwrap().0);
    while read_request(&mut link)[0] != "PSYNC" {
        link.get_mut().write_all(b"+OK\r\n").unwrap();
    }
    let head = format!("+FULLRESYNC id 7\r\n${}\r\n", snapshot.len());
    let bytes = [head.as_bytes(), snapshot].concat();
    link.get_mut().write_all(&bytes).unwrap();
    link
}

fn read_request(link: &mut BufReader<TcpStream>) -> Vec<String> {
    let mut lines = link.lines().map(Result::unwrap).filter(|it| !it.is_empty());
    let count: usize = lines.next().unwrap()[1..].parse().unwrap();
    lines.skip(1).step_by(2).take(count).collect()
}

#[test]
fn data_stays_when_a_snapshot_has_a_fault_at_its_end() {
    let theirs = Launch::redis().unwrap().args(DEBUG);
    let redis = theirs.start().unwrap();
    run(&mut redis.lines(), "DEBUG POPULATE 12000; SAVE");
    let mut damaged = fs::read(theirs.data_path().join("dump.rdb")).unwrap();
    let unknown = [&damaged[..damaged.len() - 9], b"\x3f\x03odd\xff"].concat();
    *damaged.last_mut().unwrap() ^= 1;

    let (listener, ours) = (
        TcpListener::bind("127.0.0.1:0").unwrap(),
        node().start().unwrap(),
    );
    let (port, mut client) = (listener.local_addr().unwrap().port(), ours.lines());
    // Damage is worth another attempt; a value that cannot be loaded is not.
    let master = thread::spawn(move || [damaged, unknown].map(|it| send_snapshot(&listener, &it)));
    run(
        &mut client,
        &format!("SET own 1; REPLICAOF 127.0.0.1 {port}"),
    );
    client.await_text("INFO replication", "then repeat REPLICAOF");
    master.join().unwrap();
    assert_eq!(client.call("KEYS *"), "*1|$3|own");
    assert_refuses(&mut client, "REPLICAOF NO ONE", "has not been copied");
}

#[test]
fn data_stays_when_the_master_uses_a_database_that_does_not_exist_here() {
    let (redis, launch) = (Redis::start(""), node().args(["--databases", "2"]));
    let (ours, mut master) = (launch.start().unwrap(), redis.server.lines());
    let mut client = ours.lines();
    run(&mut master, "SELECT 2; SET far 1");
    run(&mut client, "SET own 1");
    redis.lead(&mut client);
    client.await_text("INFO replication", "it has keys in database 2");
    let status = ["status", "--from", &ours.port().to_string()];
    crate::backup::expect_tool(&status, 0, "is incomplete");
    assert_eq!(client.call("KEYS *"), "*1|$3|own");
    run(&mut master, "MOVE far 1");
    redis.lead(&mut client);
    client.await_text("INFO replication", "master_link_status:up");
    assert_eq!(master.info("stats", "sync_full"), "2");
}

#[test]
fn the_master_learns_what_is_on_disk_unless_nothing_is_synced() {
    for (fsync, expected) in [
        ("always", "REPLCONF ACK 7 FACK 7"),
        ("never", "REPLCONF ACK 7"),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let master = listener.local_addr().unwrap().to_string();
        let launch = Launch::bailiwick().unwrap();
        let _ours = launch
            .args(["--fsync", fsync, "--replicaof", &master])
            .start()
            .unwrap();
        let mut link = send_snapshot(&listener, b"REDIS0009\xff\0\0\0\0\0\0\0\0");
        assert_eq!(read_request(&mut link).join(" "), "REPLCONF ACK 7");
        assert_eq!(read_request(&mut link).join(" "), expected);
    }
}

#[test]
fn renamed_commands_are_understood_in_the_stream_and_in_files() {
    let rename = "--rename-command FLUSHDB wipe";
    let redis = Redis::start(&format!("{rename} --appendonly yes --appendfsync always"));
    let launch = || node().args(rename.split(' '));
    let (following, mut master) = (launch().start().unwrap(), redis.server.lines());
    redis.lead(&mut following.lines());
    settle(&mut master);
    run(&mut master, "SET gone 1; wipe; SET kept 1");
    settle(&mut master);
    let reply = master.call("CONFIG GET dir");
    let directory = reply.rsplit('|').next().unwrap();
    let successor = launch().data(directory.as_ref()).start().unwrap();
    for ours in [&following, &successor] {
        assert_eq!(ours.lines().call("KEYS *"), "*1|$4|kept");
    }
    // Taking over files is a switch, too.
    run(&mut successor.lines(), "SET new 1");
    assert_outlasts_sentinel(&mut successor.lines(), &redis);
}
