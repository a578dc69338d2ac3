//! Scripts on the keys of several shards, which run once in a joint commit.

use std::{fs, thread};

use bailiwick_harness::disk::Disk;
use bailiwick_harness::lines::Lines;
use bailiwick_harness::server::{Launch, Server, directory, wait_until};

use super::exec;
use super::shards::{joint_commits, key_of_each_shard};
use crate::backup::{await_moment, await_status, moment, path_in, restored_node};
use crate::process::shards::groups;

/// Starts two shards, and returns a hash tag of each.
pub(super) fn start(launch: &Launch) -> (Server, [String; 2]) {
    let server = launch.start().unwrap();
    let tags = key_of_each_shard(&mut server.lines()).map(|key| format!("{{{key}}}"));
    wait_until("all slots have moved", || {
        groups(&server).1 == ["shard-1", "shard-2"]
    })
    .unwrap();
    (server, tags)
}

pub(super) fn unsynced_shards() -> Launch {
    Launch::unsynced().unwrap().args(["--shards", "2"])
}

/// Loads a script whose `r` is `redis.call`, and returns the request that runs it with these keys.
pub(super) fn load(client: &mut Lines, script: &str, keys: [&str; 2]) -> String {
    let reply = client.call(&format!("SCRIPT LOAD \"local r = redis.call {script}\""));
    format!("EVALSHA {} 2 {}", &reply["$40|".len()..], keys.join(" "))
}

#[test]
fn a_restart_repeats_the_random_choices_and_times_of_scripts() {
    let launch = Launch::bailiwick().unwrap().args(["--shards", "2"]);
    let (mut server, [a, b]) = start(&launch);
    let client = &mut server.lines();
    let (set, stream) = (format!("{a}set"), format!("{b}stream"));
    let members = Vec::from_iter((0..2000).map(|it| format!("member-{it}"))).join(" ");
    assert_eq!(client.call(&format!("SADD {set} {members}")), ":2000");
    let script = "local member = r('spop', KEYS[1]) \
        return r('xadd', KEYS[2], '*', member, math.random() .. table.concat(r('time')))";
    let request = load(client, script, [&set, &stream]);
    let before = joint_commits(client);
    let writers = [server.lines(), server.lines().resp3()].map(|mut writer| {
        let request = request.clone();
        thread::spawn(move || (0..50).all(|_| writer.call(&request).starts_with('$')))
    });
    assert!(writers.into_iter().all(|it| it.join().unwrap()));
    assert!(joint_commits(client) > before + 10);

    let overlap = "local n = 0 for _, entry in ipairs(r('xrange', KEYS[2], '-', '+')) do \
        n = n + r('sismember', KEYS[1], entry[2][1]) end return {n, r('scard', KEYS[1])}";
    let overlap = load(client, overlap, [&set, &stream]);
    assert_eq!(client.call(&overlap), "*2|:0|:1900");
    let entries = client.call(&format!("XRANGE {stream} - +"));
    server.kill().unwrap();
    let server = launch.start().unwrap();
    let client = &mut server.lines();
    client.await_reply(&overlap, "*2|:0|:1900");
    assert_eq!(client.call(&format!("XRANGE {stream} - +")), entries);
}

#[test]
fn subscribers_monitors_watchers_and_waiters_notice_a_script_once() {
    // A shard that votes late leaves the script to two-phase commit, which other tests cover.
    wait_until("a round has run the script", check_observers).unwrap();
}

/// Returns false, without any check of its effects, if the script has not run in a round.
fn check_observers() -> bool {
    let launch = unsynced_shards().args(["--notify-keyspace-events", "Kl"]);
    let (server, [a, b]) = start(&launch);
    let [client, subscriber, monitor, watcher, waiter] = &mut [(); 5].map(|()| server.lines());
    let (count, list) = (format!("{a}count"), format!("{b}list"));
    let script = "local n = r('incr', KEYS[1]) r('rpush', KEYS[2], n) \
        return {r('llen', KEYS[2]), r('publish', 'done', n)}";
    let request = load(client, script, [&count, &list]);
    subscriber.call("SUBSCRIBE done");
    subscriber.call(&format!("SUBSCRIBE __keyspace@0__:{list}"));
    assert_eq!(watcher.call(&format!("WATCH {count}")), "+OK");
    waiter.send(&format!("BLPOP {list} 0"));
    let is_blocked = || client.info("clients", "blocked_clients") == "1";
    wait_until("it waits", is_blocked).unwrap();
    let before = joint_commits(client);
    assert_eq!(monitor.call("MONITOR"), "+OK");

    assert_eq!(client.call(&request), "*2|:1|:1");
    if joint_commits(client) == before {
        return false;
    }
    assert!(waiter.read().ends_with("|1"));
    let messages = [(); 3].map(|()| subscriber.read().rsplit('|').next().unwrap().to_owned());
    assert_eq!(messages, ["rpush", "lpop", "1"]);
    assert_eq!(subscriber.call("PING"), "*2|$4|pong|$0");
    client.call("ECHO end");
    let shown = std::iter::repeat_with(|| monitor.read()).take_while(|it| !it.contains("\"end\""));
    assert_eq!(shown.filter(|it| it.contains(" lua]")).count(), 4);
    assert_eq!(exec(watcher, &["PING"]), "*-1");
    let pushes = client.info("commandstats", "cmdstat_rpush");
    assert!(pushes.starts_with("calls=1,"), "{pushes}");
    true
}

#[test]
fn a_waiter_is_served_before_the_next_script_of_a_pipeline() {
    let (server, [a, b]) = start(&unsynced_shards());
    let [client, waiter] = &mut [server.lines(), server.lines()];
    let list = format!("{b}list");
    let push = "r('incr', KEYS[1]) return r('rpush', KEYS[2], 'job')";
    let push = load(client, push, [&a, &list]);
    waiter.send(&format!("BLPOP {list} 0"));
    let is_blocked = || client.info("clients", "blocked_clients") == "1";
    wait_until("it waits", is_blocked).unwrap();
    client.send(&format!("{push}\n{push}"));
    assert_eq!([client.read(), client.read()], [":1", ":1"]);
    assert!(waiter.read().ends_with("job"));
}

#[test]
fn scripts_agree_with_their_shards_while_keys_are_evicted() {
    let limit = ["--maxmemory", "4mb", "--maxmemory-policy", "allkeys-random"];
    let (server, [a, b]) = start(&unsynced_shards().args(limit));
    let client = &mut server.lines();
    // A round that evicted one of its own keys would fail.
    let script = "for i = 1, 40 do for _, tag in ipairs(KEYS) do \
        r('append', tag .. math.random(200), string.rep('x', 500)) end end";
    let request = load(client, script, [&a, &b]);
    for _ in 0..400 {
        assert_eq!(client.call(&request), "$-1");
    }
    assert_ne!(client.info("stats", "evicted_keys"), "0");
    assert!(joint_commits(client) > 50);
}

#[test]
fn keys_that_only_scripts_grow_are_still_evicted() {
    let limit = ["--maxmemory", "8mb", "--maxmemory-policy", "allkeys-lru"];
    let (server, [a, b]) = start(&unsynced_shards().args(limit));
    let client = &mut server.lines();
    let script = "local n = 0 for _, key in ipairs(KEYS) do \
        n = n + r('append', key, string.rep('x', 1e5)) end return n";
    let request = load(client, script, [&a, &b]);
    for _ in 0..150 {
        let reply = client.call(&request);
        let bytes: u32 = reply[1..].parse().expect(&reply);
        assert!(bytes < 10 << 20, "{bytes}");
    }
}

#[test]
fn a_script_has_one_time_in_all_shards() {
    let (server, [a, b]) = start(&unsynced_shards());
    let client = &mut server.lines();
    let script = "for _, key in ipairs(KEYS) do r('set', key, 1, 'px', 9000) end \
        return r('pexpiretime', KEYS[1]) - r('pexpiretime', KEYS[2])";
    let request = load(client, script, [&a, &b]);
    (0..500).for_each(|_| assert_eq!(client.call(&request), ":0"));
    assert!(joint_commits(client) > 50);
}

#[test]
fn a_long_script_leaves_its_batch_and_runs_once() {
    let (server, [a, b]) = start(&unsynced_shards());
    let client = &mut server.lines();
    let script =
        "local n = r('incr', KEYS[1]) for i = 1, ARGV[1] do end r('incr', KEYS[2]) return n";
    let request = load(client, script, [&a, &b]);
    client.send(&format!("{request} 1\n{request} 5e6\n{request} 1"));
    assert_eq!([(); 3].map(|()| client.read()), [":1", ":2", ":3"]);
    assert_eq!(client.call(&format!("MGET {a} {b}")), "*2|$1|3|$1|3");
}

#[test]
fn a_restore_has_the_scripts_up_to_its_moment() {
    let holder = directory().unwrap();
    let target = path_in(&holder, "backup");
    let backup = ["--backup-to", &target, "--backup-interval", "100ms"];
    let (server, [a, b]) = start(&unsynced_shards().args(backup));
    let client = &mut server.lines();
    await_status(client, "ok");
    let script = "r('incr', KEYS[1]) return r('rpush', KEYS[2], math.random(1e6))";
    let (request, read) = (load(client, script, [&a, &b]), format!("LRANGE {b} 0 -1"));
    (1..=100).for_each(|count| assert_eq!(client.call(&request), format!(":{count}")));
    assert!(joint_commits(client) > 10);
    let (list, at) = (client.call(&read), moment(client));
    assert_eq!(client.call(&request), ":101");
    await_moment(&[&target], &at);
    let restored = restored_node(&[&target, "--at", &at], 0);
    let client = &mut restored.lines();
    assert_eq!(client.call(&format!("GET {a}")), "$3|100");
    assert_eq!(client.call(&read), list);
}

#[test]
fn a_full_disk_refuses_a_script_in_all_shards() {
    let holder = directory().unwrap();
    let mount = holder.path().join("mount");
    fs::create_dir(&mount).unwrap();
    let Some(disk) = Disk::mount(&mount, 48).unwrap() else {
        eprintln!("NOT CHECKED: a full disk, which takes the right to mount a file system (root)");
        return;
    };
    let launch = Launch::bailiwick_in(&holder)
        .through(disk.through())
        .data(&mount.join("data"))
        .args(["--shards", "2", "--disk-reserve", "16mb"]);
    let (server, [a, b]) = start(&launch);
    let client = &mut server.lines();
    let script = "local n = r('incr', KEYS[1]) \
        for _, tag in ipairs(KEYS) do r('set', tag .. n, string.rep('x', 3.6e6)) end return n";
    let request = load(client, script, [&a, &b]);
    let mut replies = (0..100).map(|_| client.call(&request)).enumerate();
    let (count, refusal) = replies.find(|it| it.1.starts_with('-')).unwrap();
    assert!(refusal.starts_with("-MISCONF"), "{refusal}");
    assert_eq!(client.call("DBSIZE"), format!(":{}", 1 + 2 * count));
}

#[test]
fn a_script_that_computes_its_keys_stays_in_joint_commits() {
    let (server, [a, b]) = start(&unsynced_shards());
    let client = &mut server.lines();
    // Every other job is in the shard of the counter.
    let script = format!(
        "local id = r('incr', KEYS[1]) return r('hset', (id % 2 == 0 and '{a}' or '{b}') .. id, 'f', 1)"
    );
    let request = load(client, &script, ["counter", "counter"]);
    (0..200).for_each(|_| assert_eq!(client.call(&request), ":1"));
    assert!(joint_commits(client) > 100);
}

#[test]
fn scripts_under_a_quota_commit_jointly_until_it_refuses_them() {
    let (server, tags) = start(&unsynced_shards());
    let client = &mut server.lines();
    client.run_all(&["PREFIX SET t: MAXMEMORY 200kb MAXOPS 1000000"]);
    let [count, text] = tags.map(|tag| format!("t:{tag}"));
    let script = "local n = r('incr', KEYS[1]) r('setrange', KEYS[2], ARGV[1], 'x') return n";
    let script = load(client, script, [&count, &text]);
    let (before, mut written) = (joint_commits(client), 0);
    wait_until("a script commits jointly", || {
        written += 1;
        assert_eq!(client.call(&format!("{script} 0")), format!(":{written}"));
        joint_commits(client) > before
    })
    .unwrap();

    // A round could hold a value of this size, but it is far beyond the quota.
    let refusal = client.call(&format!("{script} 6000000"));
    assert!(refusal.starts_with("-OOM"), "{refusal}");
    assert_eq!(client.call(&format!("STRLEN {text}")), ":1");

    let mut reply = String::new();
    wait_until("the prefix is full", || {
        reply = client.call(&format!("{script} 300000"));
        written += usize::from(reply.starts_with(':'));
        reply.starts_with('-')
    })
    .unwrap();
    assert!(reply.contains("MAXMEMORY of prefix 't:'"), "{reply}");
    let stored = client.call(&format!("GET {count}"));
    assert!(stored.ends_with(&format!("|{written}")), "{stored}");
}
