//! The order of pipelines whose requests meet locks or keys of other groups, transactions that are
//! undone for such a key, and scripts that run in a decider.

use bailiwick_harness::lines::Lines;
use bailiwick_harness::regions::World;
use bailiwick_harness::server::{Launch, wait_until};

use super::operating::{impatient_world, lock_for_ap};
use super::shards::key_of_each_shard;
use super::{exec, expect_all, layout, three_regions};
use crate::process::shards::groups;

/// Counts in `KEYS[1]` after it has used a key of `us`.
const SCATTERS: &str = "\"redis.call('incr', 'us:n') return redis.call('incr', KEYS[1])\"";

/// Reads as many replies as are expected.
#[track_caller]
pub(super) fn expect_replies(client: &mut Lines, replies: &[&str]) {
    let read: Vec<_> = replies.iter().map(|_| client.read()).collect();
    assert_eq!(read, replies);
}

/// Connects to a node of `ap` once it writes abroad. A new node first waits for the directory of
/// others, which a fault would hold up.
fn informed(world: &World, node: u32) -> Lines {
    let mut client = world.cluster.lines(node);
    client.await_reply("DEL us:none", ":0");
    client
}

#[test]
fn nothing_overtakes_a_request_that_waits_for_a_lock() {
    let mut layout = layout().with("--request-timeout", "120000");
    layout.nodes_each = 2;
    let mut world = World::start(&layout).unwrap();
    let observer = &mut world.cluster.lines(3);
    assert_eq!(observer.call("SET us:lock 1"), "+OK");
    let mut holder = informed(&world, 5);
    // The decider cannot commit, so the lock stays.
    world.cluster.stop(6).unwrap();
    holder.send("MSET us:lock 1 ap:a 1");
    wait_until("the lock", || {
        observer.info("transactions", "transactions_prepared") == "1"
    })
    .unwrap();

    let in_multi = "MULTI\nINCR us:count:@\nEVAL \"return redis.call('get', 'us:lock')\" 0\nEXEC";
    let cases: [(&str, &[&str]); 5] = [
        ("SET us:lock 1", &["+OK"]),
        ("GET us:lock", &["$1|1"]),
        (
            "EVAL_RO \"return redis.call('get', 'us:lock')\" 1 us:x",
            &["$1|1"],
        ),
        (
            "EVAL \"return redis.call('set', 'us:lock', 1)\" 1 us:x",
            &["+OK"],
        ),
        (in_multi, &["+OK", "+QUEUED", "+QUEUED", "*2|:1|$1|1"]),
    ];
    let (mut writers, mut readers) = (Vec::new(), Vec::new());
    // A node outside the group, its leader and its follower.
    for node in [1, 3, 4] {
        let mut reader = world.cluster.lines(node);
        reader.send("GET us:lock\nGET us:late");
        readers.push(reader);
        for (request, replies) in cases {
            let (mut client, name) = (world.cluster.lines(node), writers.len().to_string());
            let pipeline = format!("INCR us:began:@\n{request}\nGET us:late\nINCR us:flag:@");
            client.send(&pipeline.replace('@', &name));
            writers.push((client, name, replies));
        }
    }
    for (_, name, _) in &writers {
        let has_begun = || observer.call(&format!("GET us:began:{name}")) == "$1|1";
        wait_until("the start of a pipeline", has_begun).unwrap();
        assert_eq!(
            observer.call(&format!("EXISTS us:flag:{name} us:count:{name}")),
            ":0",
            "pipeline {name} with {} locks",
            observer.info("transactions", "transactions_prepared")
        );
    }
    assert_eq!(observer.call("SET us:late x"), "+OK");

    world.cluster.cont(6).unwrap();
    assert_eq!(holder.read(), "+OK");
    for (client, _, replies) in &mut writers {
        expect_replies(client, &[&[":1"][..], replies, &["$1|x", ":1"]].concat());
    }
    for reader in &mut readers {
        expect_replies(reader, &["$1|1", "$1|x"]);
    }
}

#[test]
fn a_pipeline_waits_once_for_a_lock_that_stays() {
    let world = impatient_world(2);
    let client = &mut world.cluster.lines(2);
    let _holder = lock_for_ap(&world, &[2], "MSET us:lock 1 ap:a 1");
    // One timeout for each would outlast the test.
    client.send(&["INCR us:lock\nINCR us:free\nGET us:free"; 300].join("\n"));
    for _ in 0..300 {
        let [locked, written, read] = [(); 3].map(|()| client.read());
        assert!(locked.starts_with('-'), "{locked}");
        // A stall of the machine may give other errors.
        assert!(!written.starts_with("-TRYAGAIN") && !read.starts_with("-TRYAGAIN"));
        if let (Some(count), true) = (written.strip_prefix(':'), read.starts_with('$')) {
            assert!(read.ends_with(&format!("|{count}")), "{written} {read}");
        }
    }
}

#[test]
fn pipelines_and_transactions_keep_their_order_when_scripts_meet_other_groups() {
    let world = three_regions();
    assert_eq!(world.cluster.lines(2).call("SET us:w:1 far"), "+OK");
    for node in [1, 3] {
        let (client, key) = (&mut world.cluster.lines(node), format!("eu:{node}"));
        let reads = "\"redis.call('get', 'us:n') return redis.call('get', KEYS[1])\"";
        let round =
            format!("EVAL {SCATTERS} 1 {key}\nINCR {key}\nEVAL_RO {reads} 1 {key}\nGET {key}");
        client.send(&[&*round; 4].join("\n"));
        for count in [2, 4, 6, 8] {
            let value = format!("$1|{count}");
            let (first, second) = (format!(":{}", count - 1), format!(":{count}"));
            expect_replies(client, &[&first, &second, &value, &value]);
        }
        let steps = [
            &format!("INCR {key}"),
            &format!("EVAL {SCATTERS} 1 {key}"),
            &*format!("INCR {key}"),
        ];
        assert_eq!(exec(client, &steps), "*3|:9|:10|:11");
        let read_only = [&format!("GET {key}"), &*format!("EVAL_RO {reads} 1 {key}")];
        assert_eq!(exec(client, &read_only), "*2|$2|11|$2|11");
        let sorts = [
            &format!("RPUSH {key}:l 1"),
            &*format!("SORT {key}:l GET us:w:*"),
        ];
        assert_eq!(client.call(&format!("WATCH {key}")), "+OK");
        assert_eq!(exec(client, &sorts), "*2|:1|*1|$3|far");
    }
    assert_eq!(world.cluster.lines(2).call("GET us:n"), "$2|10");
}

#[test]
fn a_script_in_a_decider_behaves_as_elsewhere() {
    let world = three_regions();
    let [client, listener, monitor] = &mut [1; 3].map(|node| world.cluster.lines(node));
    assert_eq!(
        listener.call("SUBSCRIBE news"),
        "*3|$9|subscribe|$4|news|:1"
    );
    let library = "#!lua name=l\\nredis.register_function('f', function() return redis.call('incr', 'us:f') + redis.call('incr', 'eu:f') end)";
    assert_eq!(client.call(&format!("FUNCTION LOAD \"{library}\"")), "$1|l");
    // With the key of `us` declared, and met.
    for (count, keys) in (1..).zip(["2 eu:a us:a", "1 eu:a"]) {
        let mut eval = |name: &str, text: &str| {
            client.call(&format!(
                "{name} \"redis.call('get', 'us:a') {text}\" {keys}"
            ))
        };
        let publishes = "return redis.call('publish', 'news', redis.call('incr', 'eu:p'))";
        assert_eq!(eval("EVAL", publishes), ":1");
        assert_eq!(listener.read(), format!("*3|$7|message|$4|news|$1|{count}"));
        let frozen = "local t = redis.call('time')[2] for i = 1, 1e6 do end return t == redis.call('time')[2] and redis.call('incr', 'us:t')";
        assert_eq!(eval("EVAL", frozen), format!(":{count}"));
        assert!(eval("EVAL", "return redis.call('info', 'server')").contains("redis_version:"));
        let failed = eval("EVAL", "redis.call('incr', 'us:e') error('half way')");
        assert!(
            failed.starts_with('-') && failed.contains("half way"),
            "{failed}"
        );
        assert_eq!(
            eval("EVAL_RO", "return redis.call('get', 'us:e')"),
            format!("$1|{count}")
        );
        assert_eq!(
            client.call(&format!("FCALL f {keys}")),
            format!(":{}", 2 * count)
        );
        let refused = client.call(&format!("FCALL_RO f {keys}"));
        assert!(
            refused.starts_with("-ERR Can not execute a script with write"),
            "{refused}"
        );
    }

    // Keys of the decider cost no attempt, and monitors see one run.
    assert_eq!(client.call("MSET eu:k0 eu:k1 eu:k1 eu:k2"), "+OK");
    let reruns = client.info("transactions", "transaction_reruns");
    assert_eq!(monitor.call("MONITOR"), "+OK");
    let chain = "local key = KEYS[1] while key do key = redis.call('get', key) end";
    let line = format!("EVAL \"{chain}\" 2 eu:k0 us:a");
    expect_all(client, &[(&line, "$-1"), ("ECHO over", "$4|over")]);
    let shown = std::iter::repeat_with(|| monitor.read()).take_while(|it| !it.contains("over"));
    assert_eq!(shown.filter(|it| it.contains(" lua]")).count(), 3);
    assert_eq!(client.info("transactions", "transaction_reruns"), reruns);

    let few = &mut world.cluster.lines(1);
    expect_all(
        few,
        &[
            ("ACL SETUSER few on nopass +@all ~eu:* ~us:*", "+OK"),
            ("AUTH few x", "+OK"),
        ],
    );
    let script = "EVAL \"redis.call('get', 'us:a') return redis.call('get', 'ap:secret')\" 0";
    let denied = exec(few, &["INCR eu:few", script]);
    assert!(
        denied.starts_with("*2|:1|-NOPERM") && denied.contains("key"),
        "{denied}"
    );
    let log = client.call("ACL LOG");
    assert!(
        log.starts_with("*1|") && log.contains("count|:1|") && log.contains("ap:secret"),
        "{log}"
    );
}

#[test]
fn a_pipeline_that_takes_several_reads_is_committed_once() {
    let launch = Launch::bailiwick().unwrap().args(["--shards", "2"]);
    let server = launch.start().unwrap();
    let (client, value) = (&mut server.lines(), "x".repeat(100));
    let [a, b] = key_of_each_shard(client);
    let commits = |client: &mut Lines| {
        let names = ["transaction_joint_commits", "transaction_batches"];
        let counts = names.map(|name| client.info("transactions", name).parse::<u64>().unwrap());
        counts[0] + counts[1]
    };
    wait_until("all slots have moved", || {
        groups(&server).1 == ["shard-1", "shard-2"]
    })
    .unwrap();
    let before = commits(client);
    // All of it has arrived when the node reads.
    server.signal(libc::SIGSTOP).unwrap();
    client.send(&vec![format!("SET {a} {value}\nSET {b} {value}"); 200].join("\n"));
    server.signal(libc::SIGCONT).unwrap();
    expect_replies(client, &["+OK"; 400]);
    assert_eq!(commits(client), before + 1);
}
