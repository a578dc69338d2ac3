//! A running node that can start no further thread.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::name_server::NameServer;
use bailiwick_harness::server::{Launch, Server, directory, wait_until};
use bailiwick_harness::thread_limit::ThreadLimit;

fn limit() -> ThreadLimit {
    ThreadLimit::new(env!("CARGO_TARGET_TMPDIR")).unwrap()
}

fn start(limit: &ThreadLimit) -> Server {
    let launch = Launch::unsynced().unwrap().through(limit.through());
    launch.start().unwrap()
}

#[test]
fn commands_that_block_use_the_spare_threads_or_are_refused() {
    let limit = limit();
    let (server, target) = (start(&limit), start(&limit));
    let (mut client, port) = (server.lines(), target.port());
    limit.set_reached(true).unwrap();
    assert_eq!(client.call("SET k v"), "+OK");
    assert!(client.call("CLUSTER STATUS").contains("healthy"));
    assert_eq!(client.call("ACL SETUSER app on"), "+OK");
    assert_eq!(
        client.call(&format!("MIGRATE localhost {port} k 0 60000")),
        "+OK"
    );
    assert!(client.call("CLUSTER FOUND").contains("more threads"));
    limit.set_reached(false).unwrap();
    assert_eq!(client.call("CLUSTER FOUND"), "+OK");
}

#[test]
fn read_only_scripts_and_saves_borrow_a_thread() {
    let limit = limit();
    let server = start(&limit);
    let mut client = server.lines();
    limit.set_reached(true).unwrap();
    let script = "EVAL_RO \"for i = 1, 1000000 do end return 7\" 0";
    for _ in 0..3 {
        assert_eq!(client.call(script), ":7");
    }
    assert_eq!(client.call("SET k v"), "+OK");
    assert_eq!(client.call("BGSAVE"), "+Background saving started");
    wait_until("the save", || {
        let info = client.call("INFO persistence");
        info.contains("rdb_changes_since_last_save:0") && info.contains("rdb_bgsave_in_progress:0")
    })
    .unwrap();
}

#[test]
fn groups_are_created_and_take_turns_although_none_falls_quiet() {
    const GROUPS: usize = 8;
    let (limit, mut options) = (limit(), Options::direct(1));
    options.through.insert(1, limit.through());
    let cluster = Cluster::start(&options).unwrap();
    let mut admin = cluster.lines(1);
    limit.set_reached(true).unwrap();
    for group in 0..GROUPS {
        for order in [
            format!("GROUP CREATE g{group} NODES 1"),
            format!("PREFIX CREATE {group}: GROUP g{group}"),
        ] {
            assert_eq!(admin.call(&order), "+OK", "{order}");
        }
    }
    let served = &AtomicUsize::new(0);
    thread::scope(|scope| {
        for group in 0..GROUPS {
            let mut client = cluster.lines(1);
            scope.spawn(move || {
                wait_until("all groups have served", || {
                    let count = client.call(&format!("INCR {group}:n"));
                    served.fetch_add(usize::from(count == ":5"), Ordering::Relaxed);
                    let read = format!("EVAL_RO \"return redis.call('GET', KEYS[1])\" 1 {group}:n");
                    assert!(client.call(&read).starts_with('$'), "{count}");
                    served.load(Ordering::Relaxed) == GROUPS
                })
                .unwrap();
            });
        }
    });
}

#[test]
fn a_node_enters_a_cluster_although_its_room_is_taken_meanwhile() {
    let limit = limit();
    let founder = Launch::unsynced().unwrap().args(["--found", "shop"]);
    let (founder, server) = (founder.start().unwrap(), start(&limit));
    assert_eq!(founder.lines().call("SET k v"), "+OK");
    founder.stop().unwrap();
    let mut client = server.lines();
    let reserved = || {
        let tasks = fs::read_dir(format!("/proc/{}/task", server.pid())).unwrap();
        let names = tasks.filter_map(|it| fs::read(it.ok()?.path().join("comm")).ok());
        names.filter(|it| it == b"reserved\n").count()
    };
    wait_until("the start is over", || reserved() == 0).unwrap();
    client.send(&format!("CLUSTER MEET 127.0.0.1 {}", founder.port()));
    wait_until("the threads are reserved", || reserved() == 32).unwrap();
    limit.set_reached(true).unwrap();
    founder.signal(libc::SIGCONT).unwrap();
    assert_eq!(client.read(), "+OK");
    assert_eq!(client.call("GET k"), "$1|v");
}

#[test]
fn a_command_that_finds_no_thread_does_nothing() {
    let (limit, names) = (
        limit(),
        NameServer::new(env!("CARGO_TARGET_TMPDIR")).unwrap(),
    );
    names.set("db.test", NameServer::SILENT).unwrap();
    let launch = Launch::unsynced().unwrap().through(limit.through());
    let server = launch.through(names.through()).start().unwrap();
    let mut client = server.lines();
    limit.set_reached(true).unwrap();
    // Each lookup keeps a thread, until none is left.
    let mut waiting = Vec::new();
    wait_until("a refusal", || {
        let (mut other, number) = (server.lines(), waiting.len());
        assert_eq!(other.call(&format!("SET k{number} v")), "+OK");
        other.send(&format!("MIGRATE db.test 1 k{number} 0 1"));
        waiting.push(other);
        let reply = client.call(&format!("ACL SETUSER user{}", waiting.len()));
        reply.starts_with("-TRYAGAIN The system has no room")
    })
    .unwrap();
    limit.set_reached(false).unwrap();
    assert_eq!(
        client.call(&format!("ACL DELUSER user{}", waiting.len())),
        ":0"
    );
}

#[test]
fn a_member_serves_and_links_to_a_restarted_peer() {
    let (limit, mut options) = (limit(), Options::relayed(2));
    options.relay_host = Some("localhost");
    options.through.insert(2, limit.through());
    let mut cluster = Cluster::start(&options).unwrap();
    limit.set_reached(true).unwrap();
    cluster.kill(1).unwrap();
    cluster.restart(1).unwrap();
    let mut client = cluster.lines(2);
    client.await_reply("SET k v", "+OK");
    assert_eq!(client.call("ACL SETUSER app on >pw"), "+OK");
    assert_eq!(client.call("AUTH app pw"), "+OK");
}

#[test]
fn the_s3_client_reads_its_token_and_resolves_names_without_a_new_thread() {
    let (limit, home) = (limit(), directory().unwrap());
    let (issuer, token) = (
        TcpListener::bind("127.0.0.1:0").unwrap(),
        home.path().join("token"),
    );
    fs::write(&token, "made-up").unwrap();
    let url = format!("http://localhost:{}", issuer.local_addr().unwrap().port());
    let launch = Launch::unsynced()
        .unwrap()
        .through(limit.through())
        .through([
            "env".to_owned(),
            "--unset=AWS_ACCESS_KEY_ID".to_owned(),
            "--unset=AWS_SECRET_ACCESS_KEY".to_owned(),
            "--unset=AWS_WEB_IDENTITY_TOKEN_FILE".to_owned(),
            "--unset=AWS_CONTAINER_CREDENTIALS_RELATIVE_URI".to_owned(),
            "NO_PROXY=localhost".to_owned(),
            format!("AWS_CONTAINER_CREDENTIALS_FULL_URI={url}"),
            format!("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE={}", token.display()),
        ]);
    let target = format!("s3://bucket/shop?endpoint={url}");
    let server = launch
        .args(["--backup-to", &target, "--backup-interval", "100ms"])
        .start()
        .unwrap();
    issuer.set_nonblocking(true).unwrap();
    let await_token = |token: &str| {
        wait_until(token, || {
            let Ok((mut stream, _)) = issuer.accept() else {
                return false;
            };
            let mut request = [0; 4096];
            let length = stream.read(&mut request).unwrap();
            let refusal = b"HTTP/1.1 403 X\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";
            stream.write_all(refusal).unwrap();
            String::from_utf8_lossy(&request[..length]).contains(token)
        })
    };
    await_token("made-up").unwrap();
    limit.set_reached(true).unwrap();
    fs::write(&token, "renewed").unwrap();
    await_token("renewed").unwrap();
    assert_eq!(server.lines().call("PING"), "+PONG");
}
