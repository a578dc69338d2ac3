//! The page `/metrics`, and `PREFIX STATS`.

use bailiwick_harness::client::{Client, Value};
use bailiwick_harness::regions::{Layout, World, in_map};
use bailiwick_harness::server::{Launch, start, wait_until};

use super::scrape::{Scrape, check_with_parsers, get};
use super::{pipeline, start_with_http};

/// Returns `prefix requests bytes-in bytes-out` for each prefix.
fn stats(client: &mut Client) -> Vec<String> {
    let show = |map: &Value| {
        let number = |name| in_map(map, name).and_then(Value::as_integer).unwrap();
        let [requests, received, sent] = ["requests", "bytes-in", "bytes-out"].map(number);
        let prefix = in_map(map, "prefix").unwrap().text();
        format!("{prefix} {requests} {received} {sent}")
    };
    client
        .run("PREFIX STATS")
        .unwrap()
        .list()
        .iter()
        .map(show)
        .collect()
}

#[test]
fn a_request_counts_once_for_the_prefix_of_its_first_key() {
    let mut layout = Layout::three(1).owning("us:x:", "us");
    layout.http = true;
    let world = World::start(&layout).unwrap();
    let mut client = world.connect("eu").unwrap();
    let cases: [(&[&str], &[&str]); 6] = [
        (&["SET eu:a 1", "PING", "GET eu:a"], &["eu: 2 15 12"]),
        (
            &["INCR us:a", "SET us:x:a 1", "GET us:a"],
            &["us: 2 15 11", "us:x: 1 10 5"],
        ),
        (
            &["MULTI", "INCR eu:a", "INCR eu:a", "EXEC"],
            &["eu: 2 16 12"],
        ),
        (&["EXISTS ap:a eu:a"], &["ap: 1 14 4"]),
        (&["PING", "BLPOP list 0.01"], &[" 1 13 5"]),
        (&["DBSIZE"], &[]),
    ];
    for (lines, expected) in cases {
        pipeline(&mut client, &["CONFIG RESETSTAT"]);
        pipeline(&mut client, lines);
        assert_eq!(stats(&mut client), expected, "{lines:?}");
    }

    pipeline(&mut client, &["GET us:x:a", "PREFIX DROP us:x:"]);
    world.wait_until_gone("us:x:").unwrap();
    assert!(stats(&mut client).is_empty());

    for prefix in ["ü\"}:".as_bytes(), b"\xff\n:", b"\\xff\\n:"] {
        let created = client.call([b"PREFIX", b"CREATE", prefix, b"GROUP", b"eu", b"LITERAL"]);
        assert_eq!(created.unwrap(), Value::ok());
        let known = stats(&mut client)
            .iter()
            .filter(|it| it.contains(':'))
            .count();
        let is_counted = || {
            client.call([b"GET", prefix]).unwrap();
            stats(&mut client)
                .iter()
                .filter(|it| it.contains(':'))
                .count()
                > known
        };
        wait_until("the node knows the prefix", is_counted).unwrap();
    }
    check_with_parsers(
        world.cluster.http_address(1),
        &["ü\"}:", r"\xff\n:", r"\\xff\\n:"],
    );
}

#[test]
fn a_node_without_an_http_port_says_that_it_does_not_count() {
    let reply = start(&[]).unwrap().lines().call("PREFIX STATS");
    assert!(reply.contains("start it with http-port"), "{reply}");
}

#[test]
fn clients_cannot_create_series_without_bound() {
    let (server, http) = start_with_http(Launch::unsynced().unwrap());
    let mut client = server.connect().unwrap();
    for number in 0..250 {
        let script = format!("return redis.error_reply('E{number} failed')");
        client.call(["EVAL_RO", &script, "0"]).unwrap();
    }
    // The first 128 codes, and one for all others.
    assert_eq!(Scrape::of(http).values("redis_errors_total").len(), 129);
}

#[test]
fn metrics_need_a_user_who_may_run_info() {
    let (server, http) = start_with_http(Launch::unsynced().unwrap());
    let users = [
        "ACL SETUSER scraper on >secret +info",
        "ACL SETUSER app on >secret ~* +@read",
        "CONFIG SET requirepass other",
    ];
    pipeline(&mut server.connect().unwrap(), &users);
    for (header, status) in [
        ("Accept: */*", "401"),
        ("Authorization: Bearer app:secret", "403"),
        ("Authorization: Bearer scraper:secret", "200"),
    ] {
        let response = get(http, &[("/metrics", header)]);
        assert_eq!(response.split(' ').nth(1), Some(status), "{response}");
    }
}
