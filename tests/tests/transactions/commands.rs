//! Commands, transactions and scripts with keys of several groups, one client at a time.

use bailiwick_harness::client::Value;

use super::{exec, expect_all, three_regions};
use crate::spreading::{move_range, order, three_groups};

const TRANSFER: &str =
    "redis.call('decrby', KEYS[1], ARGV[1]) return redis.call('incrby', KEYS[2], ARGV[1])";

#[test]
fn commands_and_transactions_use_keys_of_any_groups_through_any_node() {
    let world = three_regions();
    for node in world.cluster.nodes() {
        let client = &mut world.cluster.lines(node);
        expect_all(
            client,
            &[
                ("MSET eu:a 1 us:a 2 ap:a 3 a 4", "+OK"),
                ("MGET ap:a none us:a eu:a a", "*5|$1|3|$-1|$1|2|$1|1|$1|4"),
                ("MSETNX eu:b 1 us:a 1", ":0"),
                ("EXISTS eu:b us:a us:a", ":2"),
                ("EXPIREAT eu:a 33177117420", ":1"),
                ("RENAME eu:a ap:b", "+OK"),
                ("EXPIRETIME ap:b", ":33177117420"),
                ("RENAME eu:a ap:b", "-ERR no such key"),
                ("COPY ap:b us:b DB 3", ":1"),
                ("SADD eu:s 1 2 3", ":3"),
                ("SADD us:s 2 3 4", ":3"),
                ("SINTERSTORE ap:s eu:s us:s", ":2"),
                ("SINTERCARD 3 eu:s us:s ap:s", ":2"),
                (
                    "SUNION eu:s us:a",
                    "-WRONGTYPE Operation against a key holding the wrong kind of value",
                ),
                ("MSET us:w2 b eu:w2 9 us:w3 c eu:w3 8", "+OK"),
                ("SORT ap:s BY eu:w* GET us:w*", "*2|$1|c|$1|b"),
                ("SORT_RO ap:s GET us:w*", "*2|$1|b|$1|c"),
            ],
        );
        let steps = [
            "RPUSH eu:l x y",
            "LMOVE eu:l us:l LEFT LEFT",
            "INCR us:l",
            "PING",
            "LRANGE us:l 0 -1",
            "SELECT 3",
            "GETDEL us:b",
            "SELECT 0",
            "BLPOP ap:l eu:l 0",
        ];
        assert_eq!(
            exec(client, &steps),
            "*9|:2|$1|x|-WRONGTYPE Operation against a key holding the wrong kind of value|+PONG|*1|$1|x|+OK|$1|1|+OK|*2|$4|eu:l|$1|y"
        );
        assert_eq!(exec(client, &["GET us:a", "GET ap:a"]), "*2|$1|2|$1|3");
        let all = "DEL us:a ap:a a ap:b eu:s us:s ap:s us:l eu:l us:w2 us:w3 eu:w2 eu:w3";
        assert_eq!(client.call(all), ":12");
    }
    let client = &mut world.cluster.lines(2).resp3();
    client.call("HSET eu:h f v");
    assert_eq!(
        exec(
            client,
            &["HGETALL eu:h", "MGET ap:x us:x", "ZINCRBY ap:z 1.5 m"]
        ),
        "*3|%1|$1|f|$1|v|*2|_|_|,1.5"
    );
}

#[test]
fn a_change_of_a_watched_key_in_any_group_stops_the_transaction() {
    let world = three_regions();
    let (client, other) = (&mut world.cluster.lines(3), &mut world.cluster.lines(1));
    for (round, changed) in (1..).zip(["eu:w", "us:w", "ap:w", "w"]) {
        for steps in [
            &["INCR eu:n", "INCR us:n"][..],
            &["GET eu:n", "GET us:n"],
            &["INCR us:n"],
            &["PING"],
        ] {
            expect_all(
                client,
                &[("WATCH eu:w us:w ap:w", "+OK"), ("WATCH w", "+OK")],
            );
            other.call(&format!("INCR {changed}"));
            assert_eq!(exec(client, steps), "*-1", "{changed}: {steps:?}");
        }
        // Its own last write is no change, although that may not have been applied yet.
        expect_all(
            client,
            &[
                ("MSET eu:w 0 us:w 0", "+OK"),
                ("WATCH eu:w us:w ap:w w", "+OK"),
            ],
        );
        assert_eq!(
            exec(client, &["INCR eu:n", "INCR us:n"]),
            format!("*2|:{round}|:{round}")
        );
    }
}

#[test]
fn scripts_and_functions_find_their_keys_in_any_groups() {
    let world = three_regions();
    let client = &mut world.cluster.lines(3);
    let sha = client.call(&format!("SCRIPT LOAD \"{TRANSFER}\""));
    let sha = sha.split('|').nth(1).unwrap();
    let library = format!(
        "#!lua name=bank\\nredis.register_function('transfer', function(KEYS, ARGV) {TRANSFER} end)"
    );
    let chain = "local n = redis.call('incr', KEYS[1]) redis.call('set', 'us:job:' .. n, 'ap:next:' .. n) \
        return redis.call('incr', redis.call('get', 'us:job:' .. n))";
    expect_all(
        client,
        &[
            (&format!("EVAL \"{TRANSFER}\" 2 eu:a us:a 5"), ":5"),
            (&format!("EVALSHA {sha} 2 us:a ap:a 2"), ":2"),
            (&format!("FUNCTION LOAD \"{library}\""), "$4|bank"),
            ("FCALL transfer 2 ap:a eu:a 1", ":-4"),
            (
                "EVAL_RO \"return redis.call('mget', 'eu:a', 'us:a', 'ap:a')\" 0",
                "*3|$2|-4|$1|3|$1|1",
            ),
            // Only the last run counts.
            (&format!("EVAL \"{chain}\" 1 eu:id"), ":1"),
            (
                "MGET eu:id us:job:1 ap:next:1 us:job:2",
                "*4|$1|1|$9|ap:next:1|$1|1|$-1",
            ),
        ],
    );
    let refused = client.call(&format!("EVAL_RO \"{TRANSFER}\" 2 eu:a us:a 5"));
    assert!(
        refused.starts_with("-ERR Write commands are not allowed"),
        "{refused}"
    );
    // As in Redis, what a script has done before its error stays.
    let failed = client.call(&format!("EVAL \"{TRANSFER}\" 2 eu:a us:job:1 1"));
    assert!(
        failed.starts_with("-ERR value is not an integer"),
        "{failed}"
    );
    assert_eq!(client.call("GET eu:a"), "$2|-5");

    let endless = "local key = KEYS[1] while true do key = redis.call('getset', key, 'x') if not key then return end end";
    let link = |n: usize| {
        format!(
            " {0}:{n} {1}:{2}",
            ["eu", "us"][n % 2],
            ["us", "eu"][n % 2],
            n + 1
        )
    };
    assert_eq!(
        client.call(&format!("MSET{}", (0..100).map(link).collect::<String>())),
        "+OK"
    );
    expect_all(
        client,
        &[
            (&format!("EVAL \"{endless}\" 1 eu:0"), "$-1"),
            ("MGET eu:0 us:99", "*2|$1|x|$1|x"),
        ],
    );

    expect_all(
        client,
        &[
            ("ACL SETUSER few on nopass +@all ~eu:* ~us:*", "+OK"),
            ("AUTH few x", "+OK"),
            (&format!("EVALSHA {sha} 2 eu:b us:b 2"), ":2"),
        ],
    );
    let denied =
        client.call("EVAL \"redis.call('get', 'us:b') return redis.call('get', 'ap:a')\" 1 eu:b");
    assert!(
        denied.starts_with("-NOPERM") && denied.contains("key"),
        "{denied}"
    );
}

#[test]
fn with_atomic_off_requests_are_split_or_refused() {
    let world = three_regions();
    let client = &mut world.cluster.lines(3);
    expect_all(
        client,
        &[("MSET eu:a 1 us:a 2", "+OK"), ("ROUTE ATOMIC off", "+OK")],
    );
    let transfer = format!("EVAL \"{TRANSFER}\" 2 eu:a us:a 5");
    let undeclared = "EVAL \"redis.call('incr', KEYS[1]) redis.call('incr', 'us:a')\" 1 eu:a";
    for line in [
        "MSET eu:a 3 us:a 3",
        "RENAME eu:a us:a",
        "WATCH eu:a us:a",
        &transfer,
        undeclared,
    ] {
        let reply = client.call(line);
        assert!(reply.starts_with("-CROSSSLOT"), "{line}: {reply}");
    }
    assert!(exec(client, &["INCR eu:a", "INCR us:a"]).starts_with("-CROSSSLOT"));
    assert!(
        client
            .call("ROUTE ATOMIC maybe")
            .starts_with("-ERR expected on")
    );
    expect_all(
        client,
        &[
            ("MGET eu:a us:a", "*2|$1|1|$1|2"),
            ("DEL eu:a us:a", ":2"),
            ("RESET", "+RESET"),
            (&transfer, ":5"),
        ],
    );
}

#[test]
fn large_values_are_used_and_renamed_across_groups() {
    let world = three_regions();
    let client = &mut world.cluster.lines(3);
    let length = "EVAL \"return redis.call('append', KEYS[2], redis.call('strlen', KEYS[1]))\" 2";
    expect_all(
        client,
        &[
            ("SETRANGE eu:huge 19999999 x", ":20000000"),
            ("SETRANGE us:large 299999 x", ":300000"),
            ("SETRANGE ap:large 299999 x", ":300000"),
            (&format!("{length} eu:huge ap:small"), ":8"),
            (&format!("{length} eu:huge us:large"), ":300008"),
            (&format!("{length} us:large ap:large"), ":300006"),
        ],
    );
    assert_eq!(
        exec(client, &["APPEND eu:huge x", "INCR ap:n"]),
        "*2|:20000001|:1"
    );
    assert_eq!(client.call("RENAME eu:huge us:huge"), "+OK");
    assert_eq!(client.call("STRLEN us:huge"), ":20000001");
    assert_eq!(client.call("DEL eu:huge us:huge"), ":1");

    let keys = (0..9000).map(|n| format!("{}:{n}", ["eu", "us", "ap"][n % 3]));
    let words = ["MSET".to_owned()]
        .into_iter()
        .chain(keys.clone().flat_map(|key| [key.clone(), key]));
    let mut client = world.connect("us").unwrap();
    assert_eq!(client.call(words).unwrap(), Value::ok());
    let values = client
        .call(["MGET".to_owned()].into_iter().chain(keys.clone()))
        .unwrap();
    assert!(values == Value::List(keys.map(Value::bytes).collect()));
}

#[test]
fn a_script_without_declared_keys_finds_them_from_any_group_of_a_spread_prefix() {
    let cluster = three_groups();
    order(&cluster, "PREFIX SET '' SPREAD GROUPS root a b");
    // Such a script begins in the group of the empty key, which knows nothing of other ranges.
    move_range(&cluster, "", "", "a");
    for (count, group) in (0..).step_by(3).zip(["b", "a", "root"]) {
        move_range(&cluster, "", "key", group);
        for node in cluster.nodes() {
            let reply = cluster
                .lines(node)
                .call("EVAL \"return redis.call('incr', 'key')\" 0");
            assert_eq!(reply, format!(":{}", count + node), "in {group}");
        }
    }
}
