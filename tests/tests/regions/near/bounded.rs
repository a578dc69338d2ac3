//! `READONLY MAXAGE`, and what a connection may rely on.

use std::thread;
use std::time::Duration;

use super::*;
use crate::http::client::Http;

#[test]
fn a_reader_answers_as_its_home_does_and_holds_nothing_else() {
    let world = start(Layout::three(1), "READERS us");
    let (mut home, mut us) = (lines(&world, "eu"), session(&world, 2, LONG_AGE));
    let script = "return {redis.call('GET', KEYS[1]), redis.call('HLEN', 'cat:hash')}";
    let sha = home.call(&format!("SCRIPT LOAD \"{script}\""));
    let library = "#!lua name=l\\nredis.register_function{function_name='f', flags={'no-writes'}, \
                   callback=function(keys) return redis.call('GET', keys[1]) end}";
    for line in [
        &format!("FUNCTION LOAD \"{library}\""),
        "EVAL \"for i = 1, 3000 do redis.call('HSET', KEYS[1], 'field' .. i, i) end\" 1 cat:hash",
        "MSET cat:a 1 cat:gone 1 eu:secret 2",
        "SET cat:ttl 1 EX 1000",
        "RPUSH cat:list 3 1 2",
        "ZADD cat:zset 1 a 2 b",
        "XADD cat:stream 1-1 f v",
    ] {
        assert!(!home.call(line).starts_with('-'), "{line}");
    }
    wait_for_near(&world, &mut us, "XLEN cat:stream", ":1");
    for line in [
        "HSET cat:hash field7 x",
        "HDEL cat:hash field8",
        "DEL cat:gone",
    ] {
        home.call(line);
    }
    wait_for_near(&world, &mut us, "EXISTS cat:gone", ":0");
    for line in [
        "MGET cat:a cat:gone cat:ttl",
        "HGETALL cat:hash",
        "SORT_RO cat:list GET cat:*",
        "ZRANGE cat:zset 0 -1 WITHSCORES",
        "XRANGE cat:stream - +",
        "EXPIRETIME cat:ttl",
        "LLEN cat:a",
        &format!("EVAL_RO \"{script}\" 1 cat:a"),
        &format!("EVALSHA_RO {} 1 cat:a", &sha[4..]),
        "FCALL_RO f 1 cat:a",
    ] {
        assert_eq!(read(&mut us, line), (home.call(line), true), "{line}");
    }
    // What needs other keys goes to the home, and does not find them absent.
    for line in [
        "MGET cat:a eu:secret",
        "EVAL_RO \"return redis.pcall('GET', 'eu:secret')\" 1 cat:a",
        "SORT_RO cat:list BY nosort GET eu:*",
    ] {
        assert_eq!(read(&mut us, line), (home.call(line), false), "{line}");
    }
    let before = near_reads(&mut us);
    us.send("MULTI\nGET cat:a\nLLEN cat:list\nEXEC\nGET cat:a\nGET eu:secret\nGET cat:a");
    let replies = [(); 7].map(|()| us.read()).join(" ");
    assert_eq!(replies, "+OK +QUEUED +QUEUED *2|$1|1|:3 $1|1 $1|2 $1|1");
    assert!(near_reads(&mut us) > before);
    assert!(us.info("readers", "copy0").starts_with("group=eu,keys=6,"));

    assert_eq!(
        read(&mut lines(&world, "us"), "GET cat:a"),
        (bulk(1), false)
    );
    assert_eq!(
        read(&mut session(&world, 3, LONG_AGE), "GET cat:a"),
        (bulk(1), false)
    );
    assert_eq!(home.call("FLUSHALL"), "+OK");
    wait_for_near(&world, &mut us, "GET cat:a", "$-1");
    assert_eq!(home.call("PREFIX SET cat: READERS NO"), "+OK");
    let is_dropped = || {
        ensure!(us.info("readers", "reader_memory") == "0");
        Ok(())
    };
    world.wait_for("the copy stays", is_dropped).unwrap();
}

#[test]
fn a_reader_that_is_cut_off_answers_only_within_the_bound() {
    let world = start(
        Layout::three(1).with("--request-timeout", "1000"),
        "READERS us",
    );
    let (mut home, mut patient) = (lines(&world, "eu"), session(&world, 2, LONG_AGE));
    home.call("SET cat:a old");
    wait_for_near(&world, &mut patient, "GET cat:a", &bulk("old"));
    world.set_around("us", Rule::HELD);
    assert_eq!(home.call("SET cat:a new"), "+OK");
    thread::sleep(Duration::from_millis(200));
    assert_eq!(read(&mut patient, "GET cat:a"), (bulk("old"), true));
    // Its token does as well on the same node, also when the lease is over.
    thread::sleep(Duration::from_secs(2));
    let mut next = session(&world, 2, LONG_AGE);
    next.call(&format!("ROUTE TOKEN {}", token_of(&mut patient)));
    assert_eq!(read(&mut next, "GET cat:a"), (bulk("old"), true));
    // The bound counts for the requests behind it in a pipeline.
    patient.send("READONLY MAXAGE 200\nGET cat:a\nREADONLY\nGET cat:a");
    let replies = [(); 4].map(|()| patient.read());
    assert!(replies[1].starts_with("-CLUSTERDOWN"), "{replies:?}");
    assert_eq!(replies[3], bulk("old"));
    world.set_around("us", Rule::OPEN);
    wait_for_near(&world, &mut patient, "GET cat:a", &bulk("new"));
}

#[test]
fn a_connection_and_its_token_never_go_back_in_time() {
    let mut layout = Layout::three(1);
    layout.http = true;
    let world = start(layout, "READERS us ap");
    let (mut home, mut us) = (lines(&world, "eu"), session(&world, 2, LONG_AGE));
    let mut ap = session(&world, 3, LONG_AGE);
    wait_for_near(&world, &mut us, "GET cat:n", "$-1");
    wait_for_near(&world, &mut ap, "GET cat:n", "$-1");
    // The reader of ap is far behind everybody else.
    world.cluster.relay().set_both(1, 3, Rule::slow(60, 0));
    let writes = [
        "SET cat:n #",
        "MSET cat:n # us:n #",
        "EVAL \"redis.call('SET', 'cat:n', #)\" 0",
    ];
    for (n, write) in writes.into_iter().enumerate() {
        us.call(&write.replace('#', &n.to_string()));
        assert_eq!(us.call("GET cat:n"), bulk(n), "{write}");
        ap.call(&format!("ROUTE TOKEN {}", token_of(&mut us)));
        assert_eq!(ap.call("GET cat:n"), bulk(n), "{write}");
    }
    home.call("SET cat:n seen");
    wait_for_near(&world, &mut us, "GET cat:n", &bulk("seen"));
    ap.call(&format!("ROUTE TOKEN {}", token_of(&mut us)));
    assert_eq!(ap.call("GET cat:n"), bulk("seen"));

    let [mut eu_http, mut ap_http] = [1, 3].map(|it| Http::connect(world.cluster.http_address(it)));
    let written = eu_http.call("POST /set/cat:n/http", &[], "");
    let token = format!(
        "upstash-sync-token: {}",
        written.header("upstash-sync-token").unwrap()
    );
    let headers = ["bailiwick-max-age: 600000", &token];
    ap_http
        .call("POST /get/cat:n", &headers, "")
        .assert(200, "http");
    let before = near_reads(&mut ap);
    let is_near = || {
        ap_http
            .call("POST /get/cat:n", &headers, "")
            .assert(200, "http");
        ensure!(near_reads(&mut ap) > before);
        Ok(())
    };
    world
        .wait_for("no copy answers over HTTP", is_near)
        .unwrap();
    let wrong = ap_http.call("POST /get/cat:n", &["upstash-sync-token: x"], "");
    wrong.assert(400, "no sync token");

    // A position that the log will not reach costs one slow read.
    ap.call("ROUTE TOKEN v1.0-fffffff.1-fffffff.2-fffffff.3-fffffff");
    assert_eq!(ap.call("GET cat:n"), bulk("http"));
    assert_eq!(token_of(&mut ap).matches("fffffff").count(), 3);
    assert!(
        ap.call("READONLY MAXAGE -1")
            .starts_with("-ERR the maximum age")
    );
}
