//! Keys as resources.

use std::net::SocketAddr;
use std::thread;

use super::client::Http;
use super::{start, start_cluster};

#[test]
fn a_key_holds_bytes_or_json_and_may_expire() {
    let (server, address) = start(&[]);
    let mut http = Http::connect(address);
    let (sends_json, wants_json) = ("Content-Type: application/json", "Accept: application/json");
    http.call("GET /v1/keys/a/b", &[], "")
        .assert(404, "no such key");
    http.call("PUT /v1/keys/a/b?ttl=9000", &[], b"<html>\xff")
        .assert(204, "");
    let read = http.call("GET /v1/keys/a%2Fb", &["Accept: text/html"], "");
    assert_eq!(read.body, b"<html>\xff");
    assert_eq!(
        read.header("content-type"),
        Some("application/octet-stream")
    );
    http.call("GET /v1/keys/a/b", &[wants_json], "")
        .assert(406, "not JSON");
    http.call("PUT /v1/keys/a/b", &[sends_json], "{")
        .assert(400, "not JSON");
    http.call("PUT /v1/keys/a/b?ttl=keep", &[sends_json], "[1]")
        .assert(204, "");
    let read = http.call("GET /v1/keys/a/b", &[wants_json], "");
    assert_eq!(read.header("content-type"), Some("application/json"));
    assert!((8000..=9000).contains(&read.header("ttl").unwrap().parse().unwrap()));
    for query in ["ttl=0", "ttl=soon", "ttl", "tll=5"] {
        http.call(&format!("PUT /v1/keys/a/b?{query}"), &[], "")
            .assert(400, "ERR");
    }
    assert_eq!(server.lines().call("GET a/b"), "$3|[1]");
    http.call("DELETE /v1/keys/a/b", &[], "").assert(204, "");
    http.call("DELETE /v1/keys/a/b", &[], "").assert(404, "");
    server.lines().call("RPUSH list a");
    http.call("GET /v1/keys/list", &[], "")
        .assert(400, "WRONGTYPE");
}

#[test]
fn conditions_compare_entity_tags() {
    let (_server, address) = start(&[]);
    let mut http = Http::connect(address);
    let other = http.call("PUT /v1/keys/other", &[], "one");
    let tag = other.header("etag").unwrap();
    for (method, condition, body, status) in [
        ("PUT", "If-Match: *", "one", 412),
        ("PUT", "If-Match: TAG", "one", 412),
        ("PUT", "If-None-Match: *", "one", 201),
        ("PUT", "If-None-Match: *", "two", 412),
        ("GET", "If-None-Match: W/TAG", "", 304),
        ("PUT", "If-Match: W/TAG", "two", 412),
        ("PUT", "If-Match: é", "two", 412),
        ("PUT", "If-Match: \"x\", TAG", "two", 204),
        ("GET", "If-None-Match: TAG", "", 200),
        ("GET", "If-Match: TAG", "", 412),
        ("DELETE", "If-Match: TAG", "", 412),
        ("DELETE", "If-None-Match: *", "", 412),
        ("PUT", "If-Match: *", "one", 204),
        ("DELETE", "If-Match: TAG", "", 204),
    ] {
        let header = condition.replace("TAG", tag);
        let response = http.call(&format!("{method} /v1/keys/k"), &[&header], body);
        assert_eq!(response.status, status, "{method} {condition}");
    }
}

fn increment(address: SocketAddr, mut times: u32) {
    let mut http = Http::connect(address);
    while times > 0 {
        let read = http.call("GET /v1/keys/n", &[], "");
        let condition = format!("If-Match: {}", read.header("etag").unwrap());
        let next = read.text().parse::<u32>().unwrap() + 1;
        let written = http.call("PUT /v1/keys/n", &[&condition], next.to_string());
        match written.status {
            204 => times -= 1,
            _ => written.assert(412, ""),
        }
    }
}

#[test]
fn compare_and_set_on_all_nodes_at_once_loses_no_update() {
    let cluster = start_cluster();
    assert_eq!(cluster.lines(1).call("SET n 0"), "+OK");
    thread::scope(|scope| {
        for address in cluster.nodes().map(|node| cluster.http_address(node)) {
            scope.spawn(move || increment(address, 20));
        }
    });
    assert_eq!(cluster.lines(1).call("GET n"), "$2|60");
}
