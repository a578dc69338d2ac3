//! A running node that can start no further thread.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpListener;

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
    wait_until("a write", || client.call("SET k v") == "+OK").unwrap();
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
