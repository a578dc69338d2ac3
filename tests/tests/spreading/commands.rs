//! Commands on keys whose ranges move.

use bailiwick_harness::server::wait_until;

use super::{move_range, order, three_groups};

const SWAP: &str = "EVAL \"redis.call('rename', KEYS[1], KEYS[2]) \
    return redis.call('get', KEYS[2])\" 2";

#[test]
fn keys_of_one_slot_are_used_together_wherever_their_range_is() {
    let cluster = three_groups();
    order(&cluster, "PREFIX CREATE s: SPREAD GROUPS a b");
    for (group, node) in [("a", 1), ("b", 2), ("root", 3)] {
        move_range(&cluster, "s:", "s:{t}", group);
        let mut client = cluster.lines(node);
        client.send("WATCH s:x{t}\nMULTI\nSET s:{t}a 1\nINCR s:b{t}\nDEL s:b{t}\nEXEC");
        let replies = [(); 6].map(|()| client.read());
        assert_eq!(replies[5], "*3|+OK|:1|:1", "{replies:?}");
        assert_eq!(client.call(&format!("{SWAP} s:{{t}}a s:c{{t}}")), "$1|1");
    }

    // Another range arrives in the group of a watched key.
    let mut client = cluster.lines(2);
    assert_eq!(client.call("MSET s:{u} 2 s:{v} 3"), "+OK");
    move_range(&cluster, "s:", "s:{u}", "a");
    client.send("WATCH s:{u} s:none{u}\nMULTI\nINCR s:{u}");
    assert_eq!([(); 3].map(|()| client.read()), ["+OK", "+OK", "+QUEUED"]);
    move_range(&cluster, "s:", "s:{v}", "a");
    assert_eq!(client.call("EXEC"), "*1|:3");

    // A command whose keys cannot be found fails by itself, in the group of the others.
    client.send("MULTI\nXREAD 1 2 STREAMS\nGET s:{u}\nEXEC");
    let replies = [(); 4].map(|()| client.read());
    assert_eq!(replies[3], "*2|-ERR syntax error|$1|3");

    assert_eq!(client.call("MGET s:c{t} s:{u}"), "*2|$1|1|$1|3");
    assert_eq!(client.call("ROUTE ATOMIC OFF"), "+OK");
    let refusal = client.call(&format!("{SWAP} s:c{{t}} s:{{u}}"));
    assert!(refusal.starts_with("-CROSSSLOT"), "{refusal}");
}

#[test]
fn blocked_clients_and_cached_keys_follow_their_range() {
    let cluster = three_groups();
    order(&cluster, "PREFIX SET s: SPREAD GROUPS a b");
    order(&cluster, "MSET s:{t}cached 1 s:{u}stays 1");
    let mut waiting = [1, 2, 3].map(|node| {
        let mut client = cluster.lines(node);
        client.send("BLPOP s:{t}list 0");
        let is_blocked = || cluster.lines(node).info("clients", "blocked_clients") != "0";
        wait_until("the client waits", is_blocked).unwrap();
        client
    });
    let mut caching = cluster.lines(1).resp3();
    assert_eq!(caching.call("CLIENT TRACKING ON"), "+OK");
    assert_eq!(caching.call("MGET s:{t}cached s:{u}stays"), "*2|$1|1|$1|1");

    move_range(&cluster, "s:", "s:{t}", "a");
    assert_eq!(caching.read(), ">2|$10|invalidate|*1|$11|s:{t}cached");
    assert_eq!(caching.call("PING"), "+PONG");
    move_range(&cluster, "s:", "s:{t}", "b");
    assert_eq!(cluster.lines(1).call("RPUSH s:{t}list x y z"), ":3");
    let mut popped = waiting.each_mut().map(|client| client.read());
    popped.sort_unstable();
    assert_eq!(
        popped,
        ["x", "y", "z"].map(|it| format!("*2|$9|s:{{t}}list|$1|{it}"))
    );
}
