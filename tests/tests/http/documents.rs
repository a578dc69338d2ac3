//! JSON documents as resources.

use super::client::Http;
use super::start;

#[test]
fn a_document_is_read_and_changed_as_a_whole_or_by_paths() {
    let (_server, address) = start(&[]);
    let mut http = Http::connect(address);
    for (request, body, status, text) in [
        ("GET /v1/json/k", "", 404, "no such key"),
        ("PUT /v1/json/k", "{", 400, "line 1 column 1"),
        ("PUT /v1/json/k", r#"{"b": 1.0, "a": [], "c": 3}"#, 204, ""),
        ("PATCH /v1/json/k", r#"{"c": null, "d": "<b>"}"#, 204, ""),
        ("GET /v1/json/k", "", 200, r#"{"b":1.0,"a":[],"d":"<b>"}"#),
        ("GET /v1/json/k?path=.a", "", 200, "[]"),
        ("PUT /v1/json/k?path=$.a", "\u{feff}7\r\n", 204, ""),
        ("PUT /v1/json/k?pat=$.a", "8", 400, "only parameter"),
        ("PUT /v1/json/k?path=$.x.y", "8", 404, ""),
        ("GET /v1/json/k?path=$.a", "", 200, "[7]"),
        ("DELETE /v1/json/k?path=$.a", "", 204, ""),
        ("GET /v1/json/k?path=$.a", "", 404, ""),
        ("GET /v1/json/k?path=.a", "", 404, ""),
        ("GET /json.get/k/$.b", "", 200, r#"{"result":"[1.0]"}"#),
        ("DELETE /v1/json/k", "", 204, ""),
        ("DELETE /v1/json/k", "", 404, ""),
    ] {
        http.call(request, &[], body).assert(status, text);
    }
    http.call(
        "PATCH /v1/json/k",
        &["Content-Type: application/json-patch+json"],
        "[]",
    )
    .assert(415, "");
}

#[test]
fn a_write_can_demand_the_document_that_was_read() {
    let (_server, address) = start(&[]);
    let mut http = Http::connect(address);
    for status in [201, 412] {
        http.call("PUT /v1/json/k", &["If-None-Match: *"], "1")
            .assert(status, "");
    }
    let read = http.call("GET /v1/json/k", &[], "");
    let condition = format!("If-Match: {}", read.header("etag").unwrap());
    for (body, status) in [("[", 400), ("2", 204), ("3", 412)] {
        http.call("PATCH /v1/json/k", &[&condition], body)
            .assert(status, "");
    }
    http.call("GET /v1/json/k", &[], "").assert(200, "2");
}
