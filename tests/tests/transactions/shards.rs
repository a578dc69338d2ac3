//! Transactions between the shards of one node: their syncs, and what reaches the disk.

use std::time::Duration;
use std::{fs, thread};

use bailiwick_harness::lines::Lines;
use bailiwick_harness::ports::free_address;
use bailiwick_harness::server::{Launch, Server, wait_until};
use bailiwick_harness::slow_disk::SlowDisk;
use bailiwick_harness::unsynced_log::UnsyncedLog;

use super::exec;
use crate::monitoring::scrape::Scrape;

use crate::process::shards::groups;

/// Waits until the keys 0 to 15 are spread over two shards, and returns one of each.
pub(crate) fn key_of_each_shard(client: &mut Lines) -> [usize; 2] {
    let mut keys = [None; 2];
    wait_until("the keys are in both shards", || {
        let owners = Vec::from_iter((0..16).map(|key| client.call(&format!("PREFIX OWNER {key}"))));
        keys = ["shard-1", "shard-2"].map(|name| owners.iter().position(|it| it.contains(name)));
        !keys.contains(&None) && !owners.concat().contains("root")
    })
    .unwrap();
    keys.map(Option::unwrap)
}

/// The ways in which shards commit.
#[derive(Clone, Copy)]
pub(super) enum Commit {
    Joint,
    /// A joint commit with central steps, once a shard has stored the script.
    JointScript,
    TwoPhase,
}

impl Commit {
    const ALL: [Self; 3] = [Self::Joint, Self::JointScript, Self::TwoPhase];

    /// Runs a transaction in this way, given a key of each shard.
    pub(super) fn run(self, client: &mut Lines, [a, b]: [usize; 2], steps: &[&str]) -> String {
        // No shard can run the second by itself.
        let last = match self {
            Self::Joint => format!("EXISTS {{{a}}}absent {{{b}}}absent"),
            Self::JointScript => format!("EVAL 'return 0' 2 {{{a}}}absent {{{b}}}absent"),
            Self::TwoPhase => format!("SINTERCARD 2 {{{a}}}absent {{{b}}}absent"),
        };
        exec(client, &[steps, &[last.as_str()]].concat())
    }

    /// Gives both keys this value.
    fn set(self, client: &mut Lines, keys @ [a, b]: [usize; 2], value: &str) {
        let write = format!("MSET {a} {value} {b} {value}");
        assert_eq!(self.run(client, keys, &[&write]), "*2|+OK|:0");
    }
}

pub(super) fn joint_commits(client: &mut Lines) -> u64 {
    let count = client.info("transactions", "transaction_joint_commits");
    count.parse().unwrap()
}

fn synced_shards() -> Launch {
    Launch::bailiwick()
        .unwrap()
        .args(["--shards", "2", "--fsync", "always"])
}

#[test]
fn a_transaction_takes_one_sync() {
    let http = free_address().unwrap();
    let launch = synced_shards().args(["--http-port", &http.port().to_string()]);
    let server = launch.start().unwrap();
    let mut client = server.lines();
    let [a, b] = key_of_each_shard(&mut client);
    let syncs = || Scrape::of(http).sum("bailiwick_log_sync_duration_seconds_count");
    wait_until("all slots have moved", || {
        groups(&server).1 == ["shard-1", "shard-2"]
    })
    .unwrap();
    for (rule, commit, expected) in [
        ("PING", Commit::Joint, 50..=100),
        ("PING", Commit::JointScript, 50..=100),
        ("PING", Commit::TwoPhase, 0..=0),
        ("PREFIX SET '' MAXMEMORY 1gb", Commit::Joint, 50..=100),
        ("PING", Commit::TwoPhase, 0..=0),
        ("PREFIX SET other: FEED log:{*}", Commit::TwoPhase, 0..=0),
    ] {
        assert!(client.call(rule).starts_with('+'), "{rule}");
        let (before, joint_before) = (syncs(), joint_commits(&mut client));
        (0..100).for_each(|_| commit.set(&mut client, [a, b], "1"));
        // The end of the last move and the background thread add a few syncs of their own.
        let count = syncs() - before;
        assert!((100.0..150.0).contains(&count), "{count}");
        assert!(expected.contains(&(joint_commits(&mut client) - joint_before)));
    }
}

#[test]
fn a_power_cut_undoes_nothing_that_a_client_or_a_checkpoint_has_seen() {
    let log = UnsyncedLog::new(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let launch = synced_shards().through(log.through());
    let cut_power = |server: &mut Server| {
        server.kill().unwrap();
        log.lose(100).unwrap();
        *server = launch.start().unwrap();
        server.lines()
    };
    let mut server = launch.start().unwrap();
    let mut client = server.lines();
    let [a, b] = key_of_each_shard(&mut client);
    let read = format!("MGET {a} {b}");
    for (value, commit, last) in [
        ("1", Commit::TwoPhase, read.as_str()),
        ("2", Commit::TwoPhase, "SAVE"),
        ("3", Commit::Joint, read.as_str()),
        ("4", Commit::JointScript, "SAVE"),
        ("5", Commit::JointScript, read.as_str()),
    ] {
        commit.set(&mut client, [a, b], value);
        assert!(!client.call(last).starts_with('-'));
        client = cut_power(&mut server);
        assert_eq!(client.call(&read), format!("*2|$1|{value}|$1|{value}"));
    }

    // A repeated release would give the entries of a feed other IDs.
    client.run_all(&["PREFIX SET fed: FEED log:{*}"]);
    let fed = format!("fed:{{{a}}} fed:{{{b}}}");
    let listed = client.call("KEYS log:*");
    let streams = Vec::from_iter(listed.split('|').skip(2).step_by(2));
    let read_feed = format!(
        "XREAD STREAMS {}{}",
        streams.join(" "),
        " 0".repeat(streams.len())
    );
    for write in [
        format!("MSET fed:{{{a}}} 1 fed:{{{b}}} 1"),
        format!("RENAME {fed}"),
    ] {
        Commit::TwoPhase.run(&mut client, [a, b], &[&write]);
        client.run_all(&[&format!("EXISTS {fed}")]);
        let entries = client.call(&read_feed);
        assert!(entries.contains("|fed:"), "{entries}");
        client = cut_power(&mut server);
        client.run_all(&[&format!("EXISTS {fed}")]);
        assert_eq!(client.call(&read_feed), entries, "{write}");
    }

    assert_eq!(client.call(&format!("DEL {a} {b}")), ":2");
    assert_eq!(client.call(&format!("EXISTS {a} {b}")), ":0");
    let mut waiters = [a, b].map(|key| {
        let mut waiter = server.lines();
        waiter.send(&format!("BLPOP {key} 0"));
        waiter
    });
    wait_until("both wait", || {
        client.info("clients", "blocked_clients") == "2"
    })
    .unwrap();
    Commit::TwoPhase.run(
        &mut client,
        [a, b],
        &[&format!("RPUSH {a} job"), &format!("RPUSH {b} job")],
    );
    for waiter in &mut waiters {
        assert!(waiter.read().ends_with("job"));
    }
    assert_eq!(
        cut_power(&mut server).call(&format!("EXISTS {a} {b}")),
        ":0"
    );
}

#[test]
fn an_rdb_file_has_only_whole_transactions() {
    let launch = Launch::unsynced().unwrap().args(["--shards", "2"]);
    let server = launch.start().unwrap();
    let (mut writer, mut saver) = (server.lines(), server.lines());
    let [a, b] = key_of_each_shard(&mut writer);
    let mut write = |round: usize| {
        Commit::ALL[round % 3].set(&mut writer, [a, b], &format!("round-{round:08}"));
    };
    write(0);
    let path = launch.data_path().join("dump.rdb");
    let saves = thread::spawn(move || {
        for _ in 0..20 {
            assert_eq!(saver.call("SAVE"), "+OK");
            let file = fs::read(&path).unwrap();
            let text = String::from_utf8_lossy(&file);
            let rounds = Vec::from_iter(text.split("round-").skip(1).map(|it| &it[..8]));
            assert_eq!(rounds, [rounds[0]; 2]);
        }
    });
    (1..).take_while(|_| !saves.is_finished()).for_each(write);
    saves.join().unwrap();
}

#[test]
fn joint_commits_reply_like_one_shard() {
    let [one, two] = ["1", "2"].map(|shards| {
        let launch = Launch::unsynced().unwrap();
        launch.args(["--shards", shards]).start().unwrap()
    });
    let [a, b] = key_of_each_shard(&mut two.lines());
    let pipelines = [
        format!("MSET {a} 1 {b} x {a} 2\nINCR {b}\nMGET {b} none {a}\nINCR {a}\nDEL {a} {b} {a}"),
        format!("MULTI\nRPUSH {a} x y\nSET {b} 1\nINCR {a}\nLRANGE {a} 0 -1\nMGET {a} {b}\nEXEC"),
        // One shard only reads.
        format!("MULTI\nLLEN {a}\nINCR {b}\nEXEC"),
        format!("MSET {a} 1 {b} 2 {a}"),
        format!("MGET {a} {b} none {b}"),
        format!(
            "DEL {a} {b}\nJSON.SET {a} $ [2]\nJSON.SET {b} $ 1\nJSON.MGET {b} {a} $\nDEL {a} {b}"
        ),
    ];
    for mut clients in [
        [one.lines(), two.lines()],
        [one.lines().resp3(), two.lines().resp3()],
    ] {
        for pipeline in &pipelines {
            let [expected, found] = clients.each_mut().map(|client| {
                client.send(pipeline);
                Vec::from_iter(pipeline.lines().map(|_| client.read()))
            });
            assert_eq!(found, expected, "{pipeline}");
        }
    }
    assert!(joint_commits(&mut two.lines()) > 0);
}

#[test]
fn readers_see_only_whole_commits_of_all_ways() {
    let launch = Launch::unsynced().unwrap().args(["--shards", "2"]);
    let server = launch.start().unwrap();
    let mut reader = server.lines();
    let [a, b] = key_of_each_shard(&mut reader);
    Commit::Joint.set(&mut reader, [a, b], "0");
    let writers = [
        (Commit::Joint, 200),
        (Commit::Joint, 200),
        (Commit::JointScript, 200),
        (Commit::TwoPhase, 50),
    ]
    .map(|(commit, count)| {
        let mut writer = server.lines();
        thread::spawn(move || {
            for _ in 0..count {
                let reply = commit.run(
                    &mut writer,
                    [a, b],
                    &[&format!("INCR {a}"), &format!("INCR {b}")],
                );
                assert_eq!(reply.split('|').nth(1), reply.split('|').nth(2));
            }
        })
    });
    let mut latest = 0;
    while !writers.iter().all(|it| it.is_finished()) {
        for key in [a, b] {
            let reply = reader.call(&format!("GET {key}"));
            let value: u32 = reply.split('|').nth(1).unwrap().parse().unwrap();
            assert!(value >= std::mem::replace(&mut latest, value));
        }
        let both = reader.call(&format!("MGET {a} {b}"));
        assert_eq!(both.split('|').nth(2), both.split('|').nth(4));
    }
    writers.into_iter().for_each(|it| it.join().unwrap());
    assert_eq!(reader.call(&format!("MGET {a} {b}")), "*2|$3|650|$3|650");
}

#[test]
fn a_stalled_or_full_disk_leaves_joint_commits_whole() {
    let disk = SlowDisk::new(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let launch = synced_shards().through(disk.through());
    let server = launch.args(["--request-timeout", "1000"]).start().unwrap();
    let mut client = server.lines();
    let [a, b] = key_of_each_shard(&mut client);
    wait_until("all slots have moved", || {
        groups(&server).1 == ["shard-1", "shard-2"]
    })
    .unwrap();
    // If another write stalls first, there is no round.
    let mut reply = String::new();
    wait_until("a round has stalled", || {
        client.call(&format!("MSET {a} 0 {b} 0"));
        let before = joint_commits(&mut client);
        reply = disk.while_stalled(|| client.call(&format!("MSET {a} 1 {b} 1")));
        joint_commits(&mut client) > before
    })
    .unwrap();
    assert!(reply.starts_with("-UNCERTAIN"), "{reply}");
    let is_applied = || server.lines().call(&format!("MGET {a} {b}")) == "*2|$1|1|$1|1";
    wait_until("the round is applied", is_applied).unwrap();

    assert_eq!(client.call("CONFIG SET disk-reserve 1000000gb"), "+OK");
    assert!(client.call(&format!("MSET {a} 2 {b} 2")).starts_with('-'));
    assert!(is_applied());
}

#[test]
fn a_round_serves_no_client_that_has_left_before_it() {
    let disk = SlowDisk::new(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let server = synced_shards().through(disk.through()).start().unwrap();
    let (mut client, mut other) = (server.lines(), server.lines());
    let [a, b] = key_of_each_shard(&mut client);
    wait_until("all slots have moved", || {
        groups(&server).1 == ["shard-1", "shard-2"]
    })
    .unwrap();
    let mut waiter = server.lines();
    waiter.send(&format!("BLPOP {a} 0"));
    wait_until("it waits", || {
        client.info("clients", "blocked_clients") == "1"
    })
    .unwrap();
    // The shard finds the `_UNBLOCK` and the round of the push in one turn.
    disk.while_stalled(|| {
        other.send(&format!("MSET {{{a}}}x 1 {b} 1"));
        thread::sleep(Duration::from_millis(50));
        drop(waiter);
        thread::sleep(Duration::from_millis(200));
        client.send(&format!("MULTI\nRPUSH {a} job\nINCR {b}\nEXEC"));
        thread::sleep(Duration::from_millis(20));
    });
    let replies = [(); 4].map(|()| client.read());
    assert!(replies[3].starts_with("*2|:1|"), "{replies:?}");
    assert_eq!(client.call(&format!("LLEN {a}")), ":1");
}

#[test]
fn a_quota_refuses_a_write_in_all_shards_or_in_none() {
    let launch = Launch::unsynced().unwrap().args(["--shards", "2"]);
    let server = launch.start().unwrap();
    let client = &mut server.lines();
    let [a, b] = key_of_each_shard(client);
    assert_eq!(client.call("PREFIX SET t: MAXMEMORY 200kb"), "+OK");
    let (value, mut written) = ("x".repeat(500), 0);
    let mut reply = String::new();
    wait_until("the prefix is full", || {
        (0..50).any(|_| {
            reply = client.call(&format!(
                "MSET t:{{{a}}}{written} {value} free{{{b}}}{written} 1"
            ));
            written += usize::from(reply == "+OK");
            reply != "+OK"
        })
    })
    .unwrap();
    assert!(reply.starts_with("-OOM"), "{reply}");
    assert_eq!(client.call("DBSIZE"), format!(":{}", 2 * written));
    assert!(joint_commits(client) > 0);
}

#[test]
fn a_watcher_notices_a_key_that_came_and_went_and_nothing_else() {
    let launch = Launch::unsynced().unwrap().args(["--shards", "2"]);
    let server = launch.start().unwrap();
    let [client, watcher] = &mut [server.lines(), server.lines()];
    let keys = key_of_each_shard(client);
    // A move would look like a change.
    wait_until("all slots have moved", || {
        groups(&server).1 == ["shard-1", "shard-2"]
    })
    .unwrap();
    for (commit, key) in Commit::ALL
        .into_iter()
        .flat_map(|it| keys.map(|key| (it, key)))
    {
        for (first, rest, expected) in [
            ("SET", "1", "*-1"),
            ("LREM", "0 x", "*1|+PONG"),
            ("ZADD", "XX 1 x", "*1|+PONG"),
        ] {
            assert_eq!(watcher.call(&format!("WATCH {key}")), "+OK");
            commit.run(
                client,
                keys,
                &[&format!("{first} {key} {rest}"), &format!("DEL {key}")],
            );
            assert_eq!(exec(watcher, &["PING"]), expected, "{first} {key}");
            assert_eq!(watcher.call(&format!("WATCH {key}")), "+OK");
            exec(client, &[&format!("{first} {key} {rest}"), "FLUSHDB"]);
            assert_eq!(exec(watcher, &["PING"]), expected, "{first} {key}, FLUSHDB");
        }
    }
}
