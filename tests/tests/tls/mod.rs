//! Clients that use TLS: what they can do, who is let in, what operators are told, and
//! certificates that change while clients are connected. `links` tests certificates between nodes,
//! and `transfer` import and export.

mod as_redis;
mod follow;
mod links;
pub(crate) mod node;
mod renewal;
mod strict;
mod transfer;

use std::fs;
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::Duration;

use bailiwick_frame::Protocol;
use bailiwick_harness::client::{Address, Client, Value, request};
use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::ports::free_address;
use bailiwick_harness::server::{Launch, wait_until};
use bailiwick_workloads::libraries::{self, SCRIPTS, run};
use node::{Authority, Identity, NOW, TlsNode, connect};
use redis::Commands as _;

const OPEN: [&str; 2] = ["--tls-auth-clients", "no"];

fn redis_cli(port: u16, authority: &Authority, arguments: &[&str]) -> String {
    let mut command = Command::new("redis-cli");
    command.args(["--tls", "-p", &port.to_string(), "--cacert"]);
    let output = command.arg(authority.file()).args(arguments).output();
    let output = output.unwrap();
    let text = [output.stdout, output.stderr].concat();
    String::from_utf8(text).unwrap().trim().to_owned()
}

fn whoami(mut client: Client) -> String {
    client.run("ACL WHOAMI").unwrap().text()
}

#[test]
#[ignore = "takes 16 million round trips; `tests/run --long tls_records` runs it"]
fn a_tls_1_2_connection_answers_all_that_it_has_executed_before_its_keys_are_exhausted() {
    let flags = [
        "--tls-protocols",
        "TLSv1.2",
        "--tls-ciphers",
        "ECDHE-ECDSA-AES128-GCM-SHA256",
    ];
    let node = TlsNode::start(&[&OPEN[..], &flags].concat()).unwrap();
    let mut client = node.connect().unwrap();
    let answered = (0..1 << 24)
        .take_while(|_| client.run("INCR n").is_ok())
        .count();
    assert_eq!(
        node.server.lines().call("INCRBY n 0"),
        format!(":{answered}")
    );
    let output = node.server.output();
    assert!(output.contains("keys are nearly exhausted"), "{output}");
}

#[test]
fn redis_cli_works_on_a_node_without_a_plain_port() {
    let authority = Authority::new().unwrap();
    let identity = authority.sign("node", NOW).unwrap();
    let address = free_address().unwrap();
    let port = address.port().to_string();
    let launch = Launch::unsynced().unwrap().args(["--tls-port", &port]);
    let launch = launch
        .args(identity.arguments(&authority.file()))
        .args(OPEN);
    let server = launch.spawn().unwrap();
    wait_until("the node listens", || TcpStream::connect(address).is_ok()).unwrap();
    let ask = |words: &[&str]| redis_cli(address.port(), &authority, words);
    wait_until("the node has loaded", || ask(&["PING"]) == "PONG").unwrap();
    assert_eq!(ask(&["SET", "k", "v"]), "OK");
    assert_eq!(ask(&["GET", "k"]), "v");
    let info = ask(&["INFO", "server"]);
    assert!(info.contains(&format!("tcp_port:{port}\r\n")), "{info}");
    assert!(info.contains(&format!("listener0:name=tls,bind=127.0.0.1,port={port}")));
    assert!(!info.contains("name=tcp"), "{info}");
    assert!(server.output().contains(&format!("tls=\"{address}\"")));
    assert!(server.output().contains("listening=\"\""));
}

#[test]
fn requests_and_replies_may_be_large_and_many() {
    let node = TlsNode::start(&OPEN).unwrap();
    let mut client = node.connect().unwrap();
    let value: Vec<u8> = (0..20 << 20).map(|at: u32| (at % 251) as u8).collect();
    client
        .send(&request([&b"SET"[..], b"large", &value]))
        .unwrap();
    assert_eq!(client.read().unwrap(), Value::ok());
    assert_eq!(client.run("GET large").unwrap(), Value::Bytes(value));
    // Everything is written before anything is read.
    let (count, word) = (100_000, "x".repeat(50));
    let pipeline: Vec<u8> = (0..count)
        .flat_map(|at| request(["ECHO", &format!("{at}-{word}")]))
        .collect();
    client.send(&pipeline).unwrap();
    for at in 0..count {
        let expected = Value::bytes(format!("{at}-{word}"));
        assert_eq!(client.read().unwrap(), expected);
    }
}

#[test]
fn messages_arrive_without_a_request() {
    let node = TlsNode::start(&OPEN).unwrap();
    let (mut listener, mut monitor) = (node.connect().unwrap(), node.connect().unwrap());
    let (mut waiter, mut caching) = (node.connect().unwrap(), node.connect().unwrap());
    let mut plain = node.server.connect().unwrap();
    listener.run("SUBSCRIBE news").unwrap();
    assert_eq!(monitor.run("MONITOR").unwrap(), Value::ok());
    caching.hello(Protocol::Resp3).unwrap();
    caching.run("CLIENT TRACKING ON").unwrap();
    caching.run("GET k").unwrap();
    waiter.send(&request(["BLPOP", "queue", "0"])).unwrap();
    let is_blocked = || {
        let info = node.server.connect().unwrap().run("INFO clients").unwrap();
        info.text().contains("blocked_clients:1")
    };
    wait_until("the client waits", is_blocked).unwrap();
    plain.run("PUBLISH news hello").unwrap();
    plain.run("SET k v").unwrap();
    plain.run("RPUSH queue job").unwrap();
    assert_eq!(listener.read().unwrap().list()[2], Value::bytes("hello"));
    assert_eq!(waiter.read().unwrap().list()[1], Value::bytes("job"));
    let invalidated = caching.read().unwrap();
    assert_eq!(invalidated.list()[0], Value::bytes("invalidate"));
    let mut shown = String::new();
    while !shown.contains("RPUSH") {
        shown = monitor.read().unwrap().text();
    }
}

#[test]
fn slow_and_idle_clients_are_disconnected() {
    let limits = [
        "--client-output-buffer-limit",
        "normal 512kb 0 0 pubsub 1mb 0 0",
    ];
    let node = TlsNode::start(&[&OPEN[..], &limits, &["--timeout", "1"]].concat()).unwrap();
    let mut slow = node.connect().unwrap();
    let mut plain = node.server.connect().unwrap();
    slow.run("SUBSCRIBE news").unwrap();
    let is_gone = || {
        let news = "x".repeat(100_000);
        plain.call(["PUBLISH", "news", &news]).unwrap() == Value::Integer(0)
    };
    wait_until("the slow client is disconnected", is_gone).unwrap();
    let mut greedy = node.connect().unwrap();
    plain.call(["SET", "large", &"x".repeat(1 << 20)]).unwrap();
    greedy.send(&request(["GET", "large"])).unwrap();
    assert_eq!(greedy.read_to_end().unwrap(), b"");
    let mut idle = node.connect().unwrap();
    assert_eq!(idle.run("PING").unwrap().text(), "PONG");
    assert_eq!(idle.read_to_end().unwrap(), b"");
}

#[test]
fn a_certificate_can_name_the_user() {
    let node = TlsNode::start(&["--tls-auth-clients-user", "CN"]).unwrap();
    let mut admin = node.server.connect().unwrap();
    admin
        .run("ACL SETUSER app on >secret ~app:* +@all")
        .unwrap();
    admin.run("ACL SETUSER old off nopass +@all").unwrap();
    let connect_as = |name| {
        let identity = node.authority.sign(name, NOW).unwrap();
        node.connect_as(Some(&identity)).unwrap()
    };
    let mut app = connect_as("app");
    assert_eq!(app.run("ACL WHOAMI").unwrap().text(), "app");
    assert!(app.run("GET other").unwrap().text().starts_with("NOPERM"));
    let off = "NOPERM The user of the certificate is off";
    for (name, answer) in [("nobody", "default"), ("old", off), ("app\0", "default")] {
        assert_eq!(whoami(connect_as(name)), answer);
        let entry = admin.run("ACL LOG 1").unwrap();
        let fields: Vec<_> = entry.list()[0].list().iter().map(Value::text).collect();
        assert!(fields.contains(&"tls-cert".to_owned()) && fields.contains(&name.to_owned()));
    }
    let info = admin.run("INFO stats").unwrap().text();
    assert!(info.contains("acl_access_denied_tls_cert:3"), "{info}");
    // With a password for everybody else, the certificate is enough.
    admin.run("CONFIG SET requirepass other").unwrap();
    assert_eq!(whoami(connect_as("app")), "app");
    assert!(whoami(connect_as("nobody")).starts_with("NOAUTH"));
    admin.run("CONFIG SET tls-auth-clients-user off").unwrap();
    assert!(whoami(connect_as("app")).starts_with("NOAUTH"));
}

#[test]
fn the_log_says_why_a_client_cannot_connect() {
    let node = TlsNode::start(&[]).unwrap();
    let stranger = Authority::new().unwrap();
    let sign = |authority: &Authority, years| authority.sign("app", years).unwrap();
    let refused = |identity: Option<Identity>, reason: &str| {
        let mut client = node.connect_as(identity.as_ref()).unwrap();
        assert!(client.run("PING").is_err());
        let is_told = || node.server.output().contains(reason);
        wait_until(reason, is_told).unwrap();
    };
    refused(
        None,
        "it shows no certificate, which tls-auth-clients demands",
    );
    refused(
        Some(sign(&node.authority, (2000, 2001))),
        "its certificate expired ",
    );
    refused(
        Some(sign(&node.authority, (2090, 2100))),
        "is not valid yet, but will be in ",
    );
    refused(
        Some(sign(&stranger, NOW)),
        "is signed by none of the authorities in ",
    );
    // The client does not know the authority of the node.
    let mut other = connect(node.address, &stranger.client(None).unwrap()).unwrap();
    assert!(other.run("PING").is_err());
    let mut plain = Client::connect(&Address::Tcp(node.address)).unwrap();
    assert!(plain.run("PING").unwrap().text().contains("TLS"));
    let config = node.authority.client(None).unwrap();
    let Address::Tcp(address) = *node.server.address() else {
        panic!("it has a port");
    };
    let mut lost = connect(address, &config).unwrap();
    assert!(lost.run("PING").is_err());
    for reason in [
        "it does not trust the certificate of this node (UnknownCA)",
        "it does not speak TLS; ",
        "it came to a port without TLS, see tls-port",
    ] {
        wait_until(reason, || node.server.output().contains(reason)).unwrap();
    }
    let good = node.connect_as(Some(&sign(&node.authority, NOW))).unwrap();
    assert_eq!(whoami(good), "default");
}

#[test]
fn a_certificate_changes_without_a_dropped_connection() {
    let node = TlsNode::start(&OPEN).unwrap();
    let mut before = node.connect().unwrap();
    assert_eq!(before.run("PING").unwrap().text(), "PONG");
    let mut admin = node.server.connect().unwrap();
    let other = Authority::new().unwrap();
    let identity = other.sign("node", NOW).unwrap();
    let [certificate, key] = [&identity.certificate, &identity.key].map(|it| it.to_str().unwrap());
    // A key that belongs to another certificate.
    let refused = admin
        .call(["CONFIG", "SET", "tls-key-file", key])
        .unwrap()
        .text();
    assert!(
        refused.contains("does not belong to the certificate"),
        "{refused}"
    );
    let missing = ["CONFIG", "SET", "tls-cert-file", "/no/such/file"];
    let refused = admin.call(missing).unwrap().text();
    assert!(
        refused.contains("tls-cert-file /no/such/file: cannot read it"),
        "{refused}"
    );
    assert_eq!(whoami(node.connect().unwrap()), "default");
    let set = [
        "CONFIG",
        "SET",
        "tls-cert-file",
        certificate,
        "tls-key-file",
        key,
    ];
    assert_eq!(admin.call(set).unwrap(), Value::ok());
    let connect_to = |authority: &Authority| {
        let config = authority.client(None).unwrap();
        connect(node.address, &config).unwrap()
    };
    assert_eq!(whoami(connect_to(&other)), "default");
    assert!(connect_to(&node.authority).run("PING").is_err());
    // The files are replaced, as tools do that renew certificates.
    let renewed = node.authority.sign("node", NOW).unwrap();
    let hang_up = |told: &str| {
        node.server.signal(libc::SIGHUP).unwrap();
        wait_until(told, || node.server.output().contains(told)).unwrap();
    };
    fs::write(&identity.certificate, "nothing").unwrap();
    hang_up("the certificate for TLS stays as it was");
    assert_eq!(whoami(connect_to(&other)), "default");
    let expired = node.authority.sign("node", (2000, 2001)).unwrap();
    fs::copy(&expired.certificate, &identity.certificate).unwrap();
    fs::copy(&expired.key, &identity.key).unwrap();
    hang_up("the certificate has expired");
    assert_eq!(whoami(connect_to(&other)), "default");
    fs::copy(&renewed.certificate, &identity.certificate).unwrap();
    fs::copy(&renewed.key, &identity.key).unwrap();
    hang_up("new connections get the certificate as it is now");
    assert_eq!(whoami(connect_to(&node.authority)), "default");
    assert_eq!(before.run("PING").unwrap().text(), "PONG");
}

#[test]
fn a_node_does_not_start_with_a_certificate_that_it_cannot_use() {
    let port = free_address().unwrap().port().to_string();
    let launch = Launch::unsynced().unwrap().args(["--tls-port", &port]);
    let mut server = launch.spawn().unwrap();
    assert_ne!(server.wait_for_end().unwrap(), 0);
    let output = server.output();
    assert!(
        output.contains("tls-cert-file: TLS needs this file"),
        "{output}"
    );
}

#[test]
fn cluster_clients_are_sent_to_ports_with_tls() {
    let authority = Authority::new().unwrap();
    let identity = authority.sign("node", NOW).unwrap();
    let mut options = Options::direct(3);
    options.tls = true;
    options.arguments = identity.arguments(&authority.file());
    options.arguments.extend(OPEN.map(str::to_owned));
    let cluster = Cluster::start(&options.steady()).unwrap();
    let config = authority.client(None).unwrap();
    let ports = |which: usize| {
        let mut ports: Vec<_> = (1..=3)
            .map(|node| i64::from(cluster.tls_addresses(node)[which].port()))
            .collect();
        ports.sort_unstable();
        ports
    };
    for which in [0, 1] {
        let address = cluster.tls_addresses(1)[which];
        let shown = || {
            let mut client = connect(address, &config).unwrap();
            let slots = client.run("CLUSTER SLOTS").unwrap();
            let nodes = slots.list()[0].list()[2..].iter();
            let mut shown: Vec<_> = nodes.filter_map(|it| it.list()[1].as_integer()).collect();
            shown.sort_unstable();
            shown
        };
        wait_until("the node knows all ports", || shown() == ports(which)).unwrap();
        let mut client = connect(address, &config).unwrap();
        let nodes = client.run("CLUSTER NODES").unwrap().text();
        let shards = format!("{:?}", client.run("CLUSTER SHARDS").unwrap());
        for port in ports(which) {
            assert!(nodes.contains(&format!(":{port}@")), "{nodes}");
            assert!(shards.contains(&format!("Integer({port})")), "{shards}");
        }
        assert!(shards.contains("tls-port") || shards.contains(&format!("{:?}", b"tls-port")));
    }
    // redis-cli follows a redirect only if it leads to a port with TLS.
    for node in 1..=3 {
        let port = cluster.tls_addresses(node)[1].port();
        let key = format!("k{node}");
        assert_eq!(redis_cli(port, &authority, &["-c", "SET", &key, "v"]), "OK");
    }
    let mut moved = (1..=3).map(|node| {
        let address = cluster.tls_addresses(node)[1];
        let mut client = connect(address, &config).unwrap();
        client.run("GET k1").unwrap().text()
    });
    let moved = moved.find(|text| text.starts_with("MOVED")).unwrap();
    let port: i64 = moved.rsplit(':').next().unwrap().parse().unwrap();
    assert!(ports(1).contains(&port), "{moved}");
}

#[test]
fn clients_are_told_the_published_ports_with_tls() {
    let authority = Authority::new().unwrap();
    let identity = authority.sign("node", NOW).unwrap();
    let mut options = Options::direct(1);
    options.tls = true;
    options.arguments = identity.arguments(&authority.file());
    options.arguments.extend(OPEN.map(str::to_owned));
    let options = options
        .with("--advertise-tls-port", "7")
        .with("--advertise-cluster-tls-port", "8");
    let cluster = Cluster::start(&options).unwrap();
    let config = authority.client(None).unwrap();
    for (address, told) in cluster.tls_addresses(1).into_iter().zip([":7@", ":8@"]) {
        let nodes = connect(address, &config)
            .unwrap()
            .run("CLUSTER NODES")
            .unwrap()
            .text();
        assert!(nodes.contains(told), "{nodes}");
    }
}

#[test]
fn redis_rs_works() {
    let node = TlsNode::start(&OPEN).unwrap();
    let certificates = redis::TlsCertificates {
        client_tls: None,
        root_cert: Some(fs::read(node.authority.file()).unwrap()),
    };
    let url = format!("rediss://127.0.0.1:{}", node.address.port());
    let client = redis::Client::build_with_tls(url, certificates).unwrap();
    let mut connection = client.get_connection().unwrap();
    let () = connection.set("k", "v").unwrap();
    assert_eq!(connection.get::<_, String>("k").unwrap(), "v");
}

/// The whole scripts that other tests run without TLS.
#[test]
fn client_libraries_work() {
    let installed = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let node = TlsNode::start(&OPEN).unwrap();
    let port = node.address.port().to_string();
    let python = libraries::python(installed).unwrap();
    let directory = libraries::node(installed).unwrap();
    for protocol in ["2", "3"] {
        let mut command = Command::new(&python);
        command.arg("-B").arg(format!("{SCRIPTS}/redis_py.py"));
        command.args([&port, protocol]).arg(node.authority.file());
        run(&mut command).unwrap();
        for script in ["ioredis.mjs", "node_redis.mjs"] {
            let mut command = Command::new("node");
            command
                .current_dir(&directory)
                .arg(format!("{SCRIPTS}/{script}"));
            command.args([&port, protocol]).arg(node.authority.file());
            run(&mut command).unwrap();
        }
    }
}

/// Connections that begin and end, while others are in the middle of a handshake.
#[test]
fn clients_that_say_nothing_hold_up_nobody() {
    let node = TlsNode::start(&OPEN).unwrap();
    let silent: Vec<_> = (0..50)
        .map(|_| TcpStream::connect(node.address).unwrap())
        .collect();
    thread::sleep(Duration::from_millis(50));
    for _ in 0..20 {
        assert_eq!(whoami(node.connect().unwrap()), "default");
    }
    drop(silent);
}
