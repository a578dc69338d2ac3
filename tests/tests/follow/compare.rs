//! `bailiwick compare`.

use super::{Redis, node, run, settle};
use crate::backup::expect_tool;

#[test]
fn a_copy_is_equal_and_every_kind_of_difference_is_named() {
    let (redis, ours) = (
        Redis::start(""),
        node().args(["--shards", "2"]).start().unwrap(),
    );
    let (mut master, mut client) = (redis.server.lines(), ours.lines());
    run(
        &mut master,
        "DEBUG POPULATE 600; CONFIG SET hash-max-listpack-entries 0",
    );
    redis.lead(&mut client);
    settle(&mut master);
    run(
        &mut master,
        r##"FUNCTION LOAD "#!lua name=l\nredis.register_function('f', function() return 7 end)";
        SELECT 3; MSET text 1 gone 1; SET timed 1 EX 9999; RPUSH list a b; SADD set a b c;
        HSET hash a 1 b 2 c 3; ZADD zset 1.5 a; PFADD count a b; XADD stream 1-1 f v;
        XGROUP CREATE stream g 0; XREADGROUP GROUP g c STREAMS stream >"##,
    );
    settle(&mut master);
    let (address, port) = (format!("127.0.0.1:{}", redis.port), ours.port().to_string());
    let words = ["compare", &address, "--to", &port];
    expect_tool(&words, 0, "609 keys compared, 0 differences");

    run(
        &mut client,
        "REPLICAOF NO ONE; FUNCTION FLUSH; SELECT 3; INCR text; DEL gone; SET extra 1; PERSIST timed;
        RPOPLPUSH list list; SREM set a; HSET hash a 2; ZADD zset 2 a; XACK stream g 1-1",
    );
    let said = expect_tool(&words, 3, "10 differences");
    for line in [
        "\"gone\" in database 3 is missing on the node",
        "\"extra\" in database 3 exists only on the node",
        "\"timed\" in database 3 has a different expiry time",
        "\"stream\" in database 3 has a different value",
        "the function libraries differ",
    ] {
        assert!(said.contains(line), "{said}");
    }
}
