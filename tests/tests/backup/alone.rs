//! A node that runs alone.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use bailiwick_harness::relay::{Relay, Rule};
use bailiwick_harness::server::{self, Launch, wait_until};

use super::{
    await_moment, await_status, expect_tool, moment, path_in, quoted_after, restored_node, s3,
    start_s3,
};

const KEYS: &[&str] = &[
    "SET text hello EXAT 4000000000",
    "EVAL \"for i = 1, 2000 do redis.call('HSET', 'hash', i, math.random(9)) redis.call('SADD', 'set', 'm' .. i) redis.call('ZADD', 'zset', i, i) end\" 0",
    "HEXPIREAT hash 4000000000 FIELDS 1 7",
    "SPOP set 5",
    "XADD stream * a 1",
    "XGROUP CREATE stream readers 0",
    "SELECT 3",
    "RPUSH list a b",
    "SELECT 0",
];

fn backing_up(target: &str) -> Launch {
    let flags = [
        "--backup-to",
        target,
        "--backup-interval",
        "100ms",
        "--enable-debug-command",
        "yes",
    ];
    Launch::unsynced().unwrap().args(flags)
}

#[test]
fn a_flush_is_undone_by_the_moment_in_the_log_and_so_is_the_restore() {
    let directory = server::directory().unwrap();
    let target = path_in(&directory, "backup");
    let node = backing_up(&target).start().unwrap();
    let (client, port) = (&mut node.lines(), node.port().to_string());
    await_status(client, "ok");
    client.run_all(KEYS);
    for flush in ["FLUSHALL", "MULTI\nFLUSHDB\nEXEC"] {
        let (digest, lines) = (
            client.call("DEBUG DIGEST"),
            node.output().matches("restore_at").count(),
        );
        client.send(&format!("SET last 1\n{flush}\nSET later 1"));
        (0..flush.lines().count() + 2).for_each(|_| drop(client.read()));
        wait_until("the log line", || {
            node.output().matches("restore_at").count() > lines
        })
        .unwrap();
        let at = quoted_after(&node.output(), "restore_at=");
        for _ in 0..2 {
            let said = expect_tool(
                &["restore", &target, "--at", &at, "--to", &port],
                0,
                "7 keys",
            );
            assert_eq!(client.call("DEL last later"), ":1");
            assert_eq!(client.call("DEBUG DIGEST"), digest);
            let undone = restored_node(&[&target, "--at", &quoted_after(&said, "to undo")], 0);
            assert_eq!(undone.lines().call("EXISTS last"), ":0");
        }
    }
}

#[test]
fn backups_and_saves_go_on_while_writes_wait_for_the_disk() {
    let directory = server::directory().unwrap();
    let target = path_in(&directory, "backup");
    let node = server::start(&["--backup-to", &target, "--backup-interval", "100ms"]).unwrap();
    let mut client = node.lines();
    await_status(&mut client, "ok");
    let saves = std::thread::spawn(move || client.run_all(&["SAVE"; 20]));
    let mut writers = [(); 8].map(|()| node.lines());
    while !saves.is_finished() {
        writers.iter_mut().for_each(|it| it.send("INCR n"));
        writers.iter_mut().for_each(|it| drop(it.read()));
    }
    saves.join().unwrap();
    assert!(!node.output().contains("the backup fails"));
}

#[test]
fn a_repeated_restore_does_not_send_a_large_collection_again() {
    let directory = server::directory().unwrap();
    let target = path_in(&directory, "backup");
    let node = backing_up(&target).start().unwrap();
    let (client, port) = (&mut node.lines(), node.port().to_string());
    await_status(client, "ok");
    let fill = "EVAL \"for i = 1, 2500 do redis.call('SET', 'k' .. i, i) redis.call('RPUSH', 'list', ('x'):rep(2000)) end\" 0";
    client.run_all(&[fill]);
    let at = moment(client);
    client.run_all(&["DEL list k1", "ACL SETUSER default -stagecommit"]);
    await_moment(&[&target], &at);
    let words = ["restore", &target, "--at", &at, "--to", &port];
    let output = super::tool(&words).1;
    assert!(output.contains("NOPERM"), "{output}");
    client.run_all(&["ACL SETUSER default +@all", "CONFIG RESETSTAT"]);
    expect_tool(&words, 0, "continuing after 2501 keys");
    let received = client.info("stats", "total_net_input_bytes");
    assert!(received.parse::<u64>().unwrap() < 1 << 20, "{received}");
    assert_eq!(client.call("LLEN list"), ":2500");
    assert_eq!(client.call("DBSIZE"), ":2501");
}

#[test]
fn a_restore_keeps_the_stream_of_a_feed_and_tells_its_consumers() {
    let directory = server::directory().unwrap();
    let [target, data] = ["backup", "data"].map(|it| path_in(&directory, it));
    let node = backing_up(&target).start().unwrap();
    let (client, port) = (&mut node.lines(), node.port().to_string());
    await_status(client, "ok");
    client.run_all(&["PREFIX SET doc: FEED changes", "SET doc:1 old"]);
    let at = moment(client);
    client.run_all(&["SET doc:1 new", "XGROUP CREATE changes mirror $"]);
    expect_tool(
        &["restore", &target, "--at", &at, "--to", &port],
        0,
        "to undo",
    );
    assert_eq!(client.call("GET doc:1"), "$3|old");
    let unread = client.call("XREADGROUP GROUP mirror one STREAMS changes >");
    assert!(
        unread.contains("restored") && !unread.contains("doc:1"),
        "{unread}"
    );
    expect_tool(
        &["restore", &target, "--data", &data],
        0,
        "PREFIX SET \"doc:\" FEED",
    );
    let (other, at) = (server::start(&[]).unwrap(), moment(client));
    expect_tool(
        &[
            "restore",
            &target,
            "--at",
            &at,
            "--to",
            &other.port().to_string(),
        ],
        0,
        "FEED",
    );
    let unread = other
        .lines()
        .call("XREADGROUP GROUP mirror one STREAMS changes >");
    assert!(
        unread.contains("start") && !unread.contains("doc:1"),
        "{unread}"
    );
}

#[test]
fn a_restore_neither_evicts_keys_nor_falls_back_to_older_users() {
    let directory = server::directory().unwrap();
    let target = path_in(&directory, "backup");
    let node = backing_up(&target).start().unwrap();
    let (client, port) = (&mut node.lines(), node.port().to_string());
    await_status(client, "ok");
    client.run_all(&[
        "ACL SETUSER app on",
        "CONFIG SET maxmemory 5mb maxmemory-policy allkeys-lru",
        "SETRANGE large 3000000 x",
    ]);
    // A round that is under way may have read the users before.
    (0..2).for_each(|_| await_moment(&[&target], &moment(client)));
    expect_tool(
        &["restore", &target, "--at", "latest", "--to", &port],
        1,
        "could be evicted",
    );
    client.run_all(&["CONFIG SET maxmemory 1gb"]);
    expect_tool(
        &["restore", &target, "--at", "latest", "--to", &port],
        0,
        "1 keys",
    );
    drop(node);
    let users = fs::read_dir(Path::new(&target).join("users")).unwrap();
    let newest = users.map(|it| it.unwrap().path()).max().unwrap();
    fs::remove_file(&newest).unwrap();
    expect_tool(&["backup", "verify", &target], 3, "users/0");
}

#[test]
fn a_lost_node_comes_back_from_an_encrypted_backup_and_does_not_overwrite_it() {
    let directory = server::directory().unwrap();
    let [target, key, wrong] = ["backup", "key", "wrong"].map(|it| path_in(&directory, it));
    fs::write(&key, "k".repeat(32))
        .and(fs::write(&wrong, "w".repeat(32)))
        .unwrap();
    let launch = backing_up(&target).args(["--backup-key-file", &key]);
    let mut node = launch.start().unwrap();
    node.lines().run_all(KEYS);
    await_status(&mut node.lines(), "ok");
    node.kill().unwrap();
    let node = launch.start().unwrap();
    let library =
        r##"FUNCTION LOAD "#!lua name=l\nredis.register_function('f', function() return 7 end)""##;
    node.lines()
        .run_all(&[library, "ACL SETUSER app on >secret ~* +get"]);
    let backup = [&*target, "--backup-key-file", &key];
    await_moment(&backup, &moment(&mut node.lines()));
    drop(node);
    assert_eq!(
        fs::read_dir(Path::new(&target).join("group-0"))
            .unwrap()
            .count(),
        1
    );
    expect_tool(&["backup", "list", &target], 1, "is encrypted");
    expect_tool(
        &["backup", "list", &target, "--backup-key-file", &wrong],
        1,
        "another key",
    );

    let restored = restored_node(&backup, 0);
    let client = &mut restored.lines();
    let replies = [
        "FCALL f 0",
        "HEXPIRETIME hash FIELDS 1 7",
        "SCARD set",
        "ZRANK zset 9",
        "INCR new",
    ];
    assert_eq!(
        replies.map(|it| client.call(it)),
        [":7", "*1|:4000000000", ":1995", ":8", ":1"]
    );
    client.run_all(&[&format!(
        "CONFIG SET backup-key-file '{key}' backup-to '{target}'"
    )]);
    await_status(client, "err");
    expect_tool(
        &["status", "--from", &restored.port().to_string()],
        3,
        "another database",
    );
    client.run_all(&["CLUSTER FOUND", "AUTH app secret"]);
    assert_eq!(client.call("GET text"), "$5|hello");
}

#[test]
fn damage_is_named_with_the_last_good_moment() {
    let directory = server::directory().unwrap();
    let [target, data] = ["backup", "data"].map(|it| path_in(&directory, it));
    let node = backing_up(&target).start().unwrap();
    for _ in 0..3 {
        node.lines().run_all(&["INCR n"]);
        await_moment(&[&target], &moment(&mut node.lines()));
    }
    drop(node);
    expect_tool(&["backup", "verify", &target], 0, "Nothing is damaged");
    let last_in = |folder: &Path| {
        fs::read_dir(folder)
            .unwrap()
            .map(|it| it.unwrap().path())
            .max()
            .unwrap()
    };
    let segment = last_in(&last_in(&Path::new(&target).join("group-0")).join("log"));
    fs::write(&segment, "BWBK").unwrap();
    expect_tool(&["backup", "verify", &target], 3, segment.to_str().unwrap());
    let said = expect_tool(
        &["restore", &target, "--data", &data],
        1,
        "truncated or altered",
    );
    expect_tool(&["--port", "0", "--data", &data], 1, "is not complete");
    let at = quoted_after(&said, "last good moment");
    expect_tool(
        &["restore", &target, "--at", &at, "--data", &data],
        0,
        "1 keys",
    );
    expect_tool(
        &["restore", &target, "--at", &at, "--data", &data],
        1,
        "is not empty",
    );
}

#[test]
fn a_target_that_hangs_or_is_gone_stops_no_write_and_is_caught_up_with() {
    let s3 = start_s3();
    let relay = Relay::start(&BTreeMap::from([(1, s3.address), (2, s3.address)])).unwrap();
    let environment = ["env", "AWS_TIMEOUT=2s"].into_iter().chain(s3::ENVIRONMENT);
    let node = backing_up(&s3::target(relay.address(1, 2)))
        .through(environment)
        .start()
        .unwrap();
    let (client, target) = (&mut node.lines(), s3::target(s3.address));
    await_status(client, "ok");
    relay.set(1, 2, Rule::HELD);
    // More than a node keeps in memory for its backup.
    for at in 0..24 {
        node.connect()
            .unwrap()
            .call(["SET", &at.to_string(), &"x".repeat(1 << 20)])
            .unwrap();
    }
    let at = moment(client);
    relay.set(1, 2, Rule::CUT);
    await_status(client, "err");
    client.run_all(&["FLUSHALL"]);
    relay.heal();
    await_moment(&[&target], &at);
    assert_eq!(
        restored_node(&[&target, "--at", &at], 0)
            .lines()
            .call("DBSIZE"),
        ":24"
    );
    expect_tool(
        &["backup", "list", &target.replace("bucket", "other")],
        1,
        "NoSuchBucket",
    );
}

#[test]
fn without_a_backup_the_files_of_a_node_go_back() {
    let launch = Launch::unsynced().unwrap();
    let mut node = launch.start().unwrap();
    let client = &mut node.lines();
    let early = moment(client);
    client.run_all(&["SET a 1", "SAVE", "SET b 1"]);
    let at = moment(client);
    client.run_all(&["FLUSHALL", "SAVE"]);
    node.kill().unwrap();
    let data = launch.data_path().to_str().unwrap();
    assert_eq!(
        restored_node(&["--from-data", data, "--at", &at], 0)
            .lines()
            .call("DBSIZE"),
        ":2"
    );
    let file = format!("{data}.rdb");
    expect_tool(
        &[
            "restore",
            "--from-data",
            data,
            "--at",
            &early,
            "--rdb",
            &file,
        ],
        1,
        "reach back to",
    );
}

#[test]
fn a_cache_is_backed_up_and_a_user_with_few_rights_gets_no_snapshot() {
    let directory = server::directory().unwrap();
    let [target, single, file] = ["backup", "single", "file"].map(|it| path_in(&directory, it));
    let node = server::start(&["--storage", "memory", "--backup-to", &target]).unwrap();
    let (client, port) = (&mut node.lines(), node.port().to_string());
    await_status(client, "ok");
    client.run_all(&["MSET a:1 1 b:1 1", "ACL SETUSER app on nopass ~a:* +@all"]);
    expect_tool(
        &["backup", "now", &single, "--from", &port, "--user", "app"],
        1,
        "NOPERM",
    );
    expect_tool(
        &[
            "export", &file, "--from", &port, "--user", "app", "--match", "a:*",
        ],
        0,
        "one by one",
    );
    expect_tool(&["backup", "now", &single, "--from", &port], 0, "written");
    await_moment(&[&target], &moment(client));
    for backup in [&target, &single] {
        expect_tool(&["restore", backup, "--rdb", &file], 0, "2 keys");
    }
}

#[test]
fn each_moment_between_two_uploads_has_its_own_users() {
    let directory = server::directory().unwrap();
    let target = path_in(&directory, "backup");
    let launch = Launch::unsynced().unwrap().args(["--backup-to", &target]);
    let node = launch.start().unwrap();
    let client = &mut node.lines();
    client.run_all(&["SET key value"]);
    let mut past = Vec::new();
    for change in [
        "ACL SETUSER old on >first",
        "ACL SETUSER app on >first",
        "ACL SETUSER app resetpass >second",
        "ACL DELUSER old",
    ] {
        client.run_all(&[change]);
        past.push((moment(client), client.call("ACL LIST")));
    }
    client.run_all(&["ACL SETUSER later"]);
    for (at, users) in past {
        await_moment(&[&target], &at);
        let restored = restored_node(&[&target, "--at", &at], 0);
        assert_eq!(restored.lines().call("ACL LIST"), users);
    }
}
