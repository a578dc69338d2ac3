//! Sizes, times, the number of connections, and the shutdown.

use bailiwick_harness::server::wait_until;

use super::client::Http;
use super::start;

#[test]
fn requests_and_responses_may_be_large_but_are_bounded() {
    let (_server, address) = start(&["--http-max-request", "1mb", "--http-max-response", "2mb"]);
    let mut http = Http::connect(address);
    let echoes = vec![format!(r#"["ECHO","{}"]"#, "x".repeat(400)); 2000].join(",");
    let echoed = http.call("POST /pipeline", &[], format!("[{echoes}]"));
    assert_eq!(echoed.text().matches("result").count(), 2000);
    let value = vec![b'x'; 1 << 20];
    http.call("PUT /v1/keys/k", &[], &value).assert(204, "");
    http.call("GET /mget/k/k/k", &[], "")
        .assert(400, "http-max-response");
    assert!(http.call("GET /v1/keys/k", &[], "").body == value);
    let chunk = format!(
        "Transfer-Encoding: chunked\r\n\r\n100001\r\n{}",
        "x".repeat(0x10_0001)
    );
    for (rest, status) in [
        ("Content-Length: 99999999999\r\n\r\n", 413),
        (&chunk, 413),
        (&format!("Long: {}", "x".repeat(70_000)), 431),
        ("\0\r\n\r\n", 400),
    ] {
        let mut http = Http::connect(address);
        http.0
            .send(format!("POST /set/k HTTP/1.1\r\n{rest}").as_bytes())
            .unwrap();
        http.read().assert(status, "");
    }
}

#[test]
fn slow_and_idle_clients_are_disconnected() {
    let (server, address) = start(&["--http-timeout", "2"]);
    let sent = [
        "",
        "GET /ping HT",
        "GET /ping HTTP/1.1\r\n\r\n",
        "POST /set/k HTTP/1.1\r\nContent-Length: 9\r\n\r\nhalf",
    ];
    let clients = sent.map(|bytes| {
        let mut http = Http::connect(address);
        http.0.send(bytes.as_bytes()).unwrap();
        http
    });
    // The limit is for clients, not for commands.
    Http::connect(address)
        .call("POST /blpop/queue/2.2", &[], "")
        .assert(200, "null");
    for mut http in clients {
        http.0.read_to_end().unwrap();
    }
    assert_eq!(server.lines().call("EXISTS k"), ":0");
}

#[test]
fn connections_are_limited_by_max_clients() {
    let (_server, address) = start(&["--max-clients", "4"]);
    let held = [(); 4].map(|()| {
        let mut http = Http::connect(address);
        http.call("GET /healthz", &[], "").assert(200, "ok");
        http
    });
    let ask = |line| Http::connect(address).call(line, &[], "");
    ask("GET /ping").assert(503, "clients reached\"}");
    ask("GET /healthz").assert(200, "ok");
    drop(held);
    wait_until("there is room again", || {
        let mut client = Http::connect(address).0;
        let read = client
            .send(b"GET /ping HTTP/1.0\r\n\r\n")
            .and_then(|()| client.read_to_end());
        read.is_ok_and(|bytes| bytes.ends_with(b"\"PONG\"}"))
    })
    .unwrap();
}

#[test]
fn a_shutdown_answers_requests_and_ends_streams() {
    let (mut server, address) = start(&[]);
    let (mut waiting, mut listening) = (Http::connect(address), Http::connect(address));
    listening.send("GET /subscribe/news", &[], b"");
    listening.read_until("news,1");
    waiting.send("POST /blpop/queue/0", &[], b"");
    wait_until("it waits", || {
        server.lines().info("clients", "blocked_clients") == "1"
    })
    .unwrap();
    server.signal(libc::SIGTERM).unwrap();
    assert!(waiting.read().text().starts_with("{\"error\""));
    listening.read_until("\r\n0\r\n\r\n");
    assert_eq!(server.wait_for_end().unwrap(), 0);
}

#[test]
fn the_head_of_a_request_may_have_exactly_64_kib() {
    let (_server, address) = start(&[]);
    for (bytes, status) in [(65_536, 200), (65_537, 431), (100_000, 431)] {
        let (start, end) = ("GET /ping HTTP/1.1\r\nLong: ", "\r\n\r\n");
        let head = [start, &"x".repeat(bytes - start.len() - end.len()), end].concat();
        let mut http = Http::connect(address);
        http.0.send(head.as_bytes()).unwrap();
        http.read().assert(status, "");
    }
}

#[test]
fn a_body_of_many_commands_is_refused_without_a_list_of_them() {
    let (server, address) = start(&[]);
    let peak_kb = || {
        let pid = server.lines().info("server", "process_id");
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
        let line = status.lines().find_map(|it| it.strip_prefix("VmHWM:"));
        let number = line.unwrap().trim_end_matches("kB").trim();
        number.parse::<u64>().unwrap()
    };
    let (before_kb, body) = (peak_kb(), format!("[{}1]", "1,".repeat(7_000_000)));
    let response = Http::connect(address).call("POST /pipeline", &[], body);
    response.assert(400, "1 to 100000 commands");
    assert!(peak_kb() - before_kb < 90_000, "{}", peak_kb());
}

#[test]
fn large_bodies_wait_for_room_and_small_ones_do_not() {
    let (_server, address) = start(&["--http-max-request", "1mb"]);
    let announce = || {
        let mut http = Http::connect(address);
        let head = "PUT /v1/keys/k HTTP/1.1\r\nContent-Length: 1048576\r\nExpect: 100-continue";
        http.0.send(format!("{head}\r\n\r\n").as_bytes()).unwrap();
        http
    };
    let mut admitted = [(); 4].map(|()| announce());
    admitted.iter_mut().for_each(|it| it.read().assert(100, ""));
    let mut small = Http::connect(address);
    small
        .call("POST /config/set/http-timeout/1", &[], "")
        .assert(200, "OK");
    announce().read().assert(503, "TRYAGAIN");
    Http::connect(address)
        .call("POST /config/set/http-timeout/75", &[], "")
        .assert(200, "OK");
    let mut next = announce();
    admitted[0].0.send(&vec![0; 1 << 20]).unwrap();
    admitted[0].read().assert(204, "");
    next.read().assert(100, "");
}

#[test]
fn a_body_is_stored_as_it_is_meant_or_refused() {
    let (server, address) = start(&[]);
    let call = |line, headers: &[&str], body| Http::connect(address).call(line, headers, body);
    for line in ["PUT /v1/keys/k", "POST /set/k"] {
        call(line, &["Content-Range: bytes 0-0/9"], "x").assert(400, "Content-Range");
        call(line, &["Content-Encoding: gzip"], "x").assert(415, "decompressed");
    }
    assert_eq!(server.lines().call("EXISTS k"), ":0");
    call("POST /set/k?NX", &[], "").assert(200, "OK");
    call("POST /get/k", &[], "").assert(200, r#""result":"""#);
    call("POST /set/k/v?EX=60", &[], "").assert(200, "OK");
    call("POST /get?k", &[], "").assert(200, r#""result":"v""#);
    call("POST /incrby/n?5", &[], "").assert(200, "5");
}

#[test]
fn a_client_that_closes_its_side_gets_a_response_but_no_element_later() {
    use std::io::{Read as _, Write as _};
    let (server, address) = start(&[]);
    let ask = |path: &str| {
        let mut socket = std::net::TcpStream::connect(address).unwrap();
        write!(socket, "POST {path} HTTP/1.1\r\n\r\n").unwrap();
        socket.shutdown(std::net::Shutdown::Write).unwrap();
        let mut response = String::new();
        socket.read_to_string(&mut response).unwrap();
        response
    };
    assert!(ask("/rpush/queue/a").ends_with(r#"{"result":1}"#));
    assert!(ask("/info").contains("redis_version"));
    assert!(ask("/blpop/empty/0").contains("closed its side"));
    assert!(ask("/subscribe/news").contains("news,1"));
    let blocked = || server.lines().info("clients", "blocked_clients");
    wait_until("nobody waits", || blocked() == "0").unwrap();
}

#[test]
fn a_response_stops_at_the_memory_for_clients() {
    let (server, address) = start(&["--maxmemory-clients", "8mb"]);
    let mut http = Http::connect(address);
    http.call("GET /setrange/k/999999/x", &[], "")
        .assert(200, "1000000");
    // The second is short as a reply, but not as JSON.
    for count in [2000, 2] {
        let path = format!("GET /mget{}", "/k".repeat(count));
        http.call(&path, &[], "").assert(400, "maxmemory-clients");
    }
    http.call("GET /get/k", &[], "").assert(200, "x");
    let peak_bytes = bailiwick_harness::server::peak_bytes(server.pid()).unwrap();
    assert!(peak_bytes < 200 << 20, "{peak_bytes}");
}

#[test]
fn a_command_with_millions_of_arguments_is_refused_before_they_take_memory() {
    let (server, address) = start(&["--maxmemory", "200mb"]);
    let body = format!(r#"["RPUSH","k",{}1]"#, "1,".repeat(7_000_000));
    let response = Http::connect(address).call("POST /", &[], body);
    response.assert(413, "maxmemory-clients");
    let peak_bytes = bailiwick_harness::server::peak_bytes(server.pid()).unwrap();
    assert!(peak_bytes < 150 << 20, "{peak_bytes}");
    let body = format!(r#"["SET","k","\"{}"]"#, ",".repeat(7_000_000));
    Http::connect(address)
        .call("POST /", &[], body)
        .assert(200, "OK");
}
