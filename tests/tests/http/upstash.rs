//! Upstash's REST protocol.

use bailiwick_harness::server::wait_until;
use bailiwick_workloads::libraries::run;

use super::client::Http;
use super::{script, start};

#[test]
fn the_library_of_upstash_works() {
    let (server, address) = start(&[]);
    server.lines().call("CONFIG SET requirepass secret");
    run(script("upstash.mjs").args([&format!("http://{address}"), "secret"])).unwrap();
}

#[test]
fn a_command_is_in_the_path_the_body_and_the_query() {
    let (_server, address) = start(&[]);
    let mut http = Http::connect(address);
    for (line, body, result) in [
        ("GET /set/a%2Fb/1+1%20", "", r#""OK""#),
        ("POST /", "\u{feff}[\"GET\", \"a/b\"]", r#""1+1 ""#),
        ("POST /set/k?EXAT=9000000000&NX", "\"v\"\n", r#""OK""#),
        ("GET /expiretime/k", "", "9000000000"),
        ("GET /mget/k/none", "", r#"["\"v\"\n",null]"#),
        (
            "POST /",
            r#"["ECHO", 123456789012345678901.10]"#,
            r#""123456789012345678901.10""#,
        ),
        (
            "POST /",
            r#"["EVAL", "return {{}, {1, {2}}, {err='E x'}}", 0]"#,
            r#"[[],[1,[2]],{"error":"E x"}]"#,
        ),
    ] {
        http.call(line, &[], body)
            .assert(200, &format!("{{\"result\":{result}}}"));
    }
    for body in [
        "",
        "[]",
        "{}",
        "[\"GET\"",
        "[\"GET\"]",
        "[\"GET\",null]",
        "[\"X\"]",
        &"[".repeat(100_000),
    ] {
        http.call("POST /", &[], body)
            .assert(400, "{\"error\":\"ERR ");
    }
    http.call("DELETE /get/k", &[], "")
        .assert(405, "only takes");
}

#[test]
fn hot_keys_are_counted_and_shown() {
    let (_server, address) = start(&[]);
    let mut http = Http::connect(address);
    for line in ["GET /hotkeys/start/metrics/1/net", "GET /set/a/1"] {
        http.call(line, &[], "").assert(200, "OK");
    }
    http.call("GET /hotkeys/get", &[], "")
        .assert(200, r#""by-net-bytes",["a",32]"#);
}

#[test]
fn binary_values_survive_in_base64_and_resp2() {
    let (_server, address) = start(&[]);
    let mut http = Http::connect(address);
    let (base64, resp2) = ("Upstash-Encoding: base64", "Upstash-Response-Format: resp2");
    http.call("POST /set/%ff", &[base64], b"\0\xff")
        .assert(200, "\"OK\"");
    http.call("GET /get/%ff", &[base64], "")
        .assert(200, "\"AP8=\"");
    http.call("GET /get/%ff", &[], "")
        .assert(200, "\\u0000\u{fffd}");
    assert_eq!(
        http.call("GET /get/%ff", &[resp2], "").body,
        b"$2\r\n\0\xff\r\n"
    );
    http.call("GET /ping", &[base64, resp2], "")
        .assert(400, "Upstash-Encoding");

    // SET, and GET, of the key 0xff.
    let encoded = ["Bailiwick-Argument-Encoding: base64", resp2];
    let commands = r#"[["U0VU", "/w==", "/g0K"], ["R0VU", "/w=="]]"#;
    for path in ["POST /pipeline", "POST /multi-exec"] {
        let response = http.call(path, &encoded, commands);
        assert_eq!(response.body, b"+OK\r\n$3\r\n\xfe\r\n\r\n");
    }
    http.call("POST /", &encoded, r#"["R0VU", "!"]"#)
        .assert(400, "not in base64");
}

#[test]
fn a_refused_transaction_changes_nothing() {
    let (server, address) = start(&[]);
    let mut http = Http::connect(address);
    for (second, error) in [("GET", "wrong number"), ("EXEC", "over HTTP")] {
        let body = format!(r#"[["SET","k",1],["{second}"]]"#);
        http.call("POST /multi-exec", &[], body).assert(400, error);
    }
    for rules in ["-multi", "+multi -exec"] {
        assert_eq!(
            server.lines().call(&format!("ACL SETUSER default {rules}")),
            "+OK"
        );
        let response = http.call("POST /multi-exec", &[], r#"[["SET","k",1]]"#);
        assert!(response.status >= 400 && response.text().contains("NOPERM"));
    }
    http.call("GET /exists/k", &[], "").assert(200, ":0}");
}

#[test]
fn a_request_sees_nothing_of_the_one_before() {
    let (server, address) = start(&[]);
    let mut http = Http::connect(address);
    let body = r#"[["SELECT",1],["HELLO",3],["MULTI"],["CLIENT","REPLY","OFF"],["SUBSCRIBE","a"],[],["INCR","k"]]"#;
    let response = http.call("POST /pipeline", &[], body);
    response.assert(200, r#"{"result":1}]"#);
    assert_eq!(response.text().matches("\"error\"").count(), 5);
    http.call("GET /get/k", &[], "").assert(200, "null");
    assert_ne!(server.lines().call("CLIENT KILL TYPE normal"), ":0");
    http.call("GET /ping", &[], "").assert(200, "PONG");
}

#[test]
fn waiting_and_listening_end_with_the_connection() {
    let (server, address) = start(&[]);
    let mut lines = server.lines();
    let (mut waiting, mut listening) = (Http::connect(address), Http::connect(address));
    waiting.send("POST /blpop/queue/0", &[], b"");
    listening.send("GET /subscribe/news", &[], b"");
    listening.read_until("data: subscribe,news,1\n\n");
    assert_eq!(lines.call(r#"PUBLISH news "a\n\nid: 1""#), ":1");
    listening.read_until("data: message,news,a\ndata: \ndata: id: 1\n\n");
    wait_until("it waits", || {
        lines.info("clients", "blocked_clients") == "1"
    })
    .unwrap();
    drop((waiting, listening));
    wait_until("both are gone", || {
        lines.info("clients", "connected_clients") == "1"
    })
    .unwrap();
}

#[test]
fn a_delete_takes_the_context_of_an_open_key() {
    let cluster = super::start_cluster();
    let (mut client, mut http) = (cluster.lines(1), Http::connect(cluster.http_address(1)));
    assert_eq!(client.call("PREFIX CREATE file: OPEN NODES 2"), "+OK");
    let [stale, current] = ["one", "two"].map(|value| {
        assert_eq!(client.call(&format!("SET file:a {value}")), "+OK");
        client
            .call("VERSIONS file:a")
            .rsplit('|')
            .next()
            .unwrap()
            .to_owned()
    });
    http.call(
        "POST /",
        &[],
        format!(r#"["DELEX","file:a","CONTEXT","{stale}"]"#),
    )
    .assert(200, r#""result":0"#);
    assert_eq!(client.call("GET file:a"), "$3|two");
    http.call("POST /delex/file:a/context", &[], current)
        .assert(200, r#""result":1"#);
    assert_eq!(client.call("EXISTS file:a"), ":0");
}
