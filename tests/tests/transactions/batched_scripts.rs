//! Scripts share commits although their users are restricted, monitors watch, or their clients cache.

use std::collections::BTreeSet;
use std::thread;

use bailiwick_harness::lines::Lines;
use bailiwick_harness::server::Server;

use super::joint_scripts::{load, start, unsynced_shards};
use super::shards::joint_commits;

/// The number of scripts in a pipeline.
const SCRIPTS: usize = 12;

/// Runs a check on two shards, once with joint steps and once with two phases. It gets a hash tag of
/// each shard, and has to share at least one commit.
fn on_both_paths(check: impl Fn(&Server, &[String; 2])) {
    for is_joint in [true, false] {
        let launch = match is_joint {
            true => unsynced_shards(),
            false => unsynced_shards().through(["env", "BAILIWICK_WITHOUT=joint-steps"]),
        };
        let (server, tags) = start(&launch);
        let admin = &mut server.lines();
        let mut shared = || match is_joint {
            true => joint_commits(admin).to_string(),
            false => admin.info("transactions", "transaction_batch_items"),
        };
        let before = shared();
        check(&server, &tags);
        assert_ne!(shared(), before, "jointly: {is_joint}");
    }
}

/// Sends the lines at once, and returns their replies.
fn run(client: &mut Lines, lines: impl Iterator<Item = String>) -> Vec<String> {
    let lines = Vec::from_iter(lines);
    client.send(&lines.join("\n"));
    lines.iter().map(|_| client.read()).collect()
}

/// The value of a field in an entry of `ACL LOG`.
fn field<'e>(entry: &'e str, name: &str) -> &'e str {
    entry
        .split('|')
        .skip_while(|it| *it != name)
        .nth(2)
        .unwrap()
}

#[test]
fn each_script_has_the_rights_of_its_own_user_who_is_named_for_its_denials() {
    const USERS: [&str; 3] = ["ada", "bob", "eve"];
    on_both_paths(|server, [a, b]| {
        let admin = &mut server.lines();
        let script = "r('incr', KEYS[1]) r('incr', KEYS[2]) return r('incr', ARGV[1])";
        let requests = USERS.map(|user| {
            admin.run_all(&[&format!("ACL SETUSER {user} on >secret ~{user}:* +@all")]);
            load(
                admin,
                script,
                [&format!("{user}:{a}"), &format!("{user}:{b}")],
            )
        });
        // Every third call is for a key of the next user.
        let owner = |user: usize, at: usize| USERS[(user + usize::from(at % 3 == 1)) % USERS.len()];
        thread::scope(|scope| {
            for (user, request) in requests.iter().enumerate() {
                let mut client = server.lines();
                client.run_all(&[&format!("AUTH {} secret", USERS[user])]);
                scope.spawn(move || {
                    let line = |at| format!("{request} {}:{a}{at}", owner(user, at));
                    // The second half comes one by one, and so shares commits only with other users.
                    let mut replies = run(&mut client, (0..SCRIPTS).map(line));
                    replies.extend((SCRIPTS..2 * SCRIPTS).map(|at| client.call(&line(at))));
                    for (at, reply) in replies.iter().enumerate() {
                        let expected = if at % 3 == 1 { "-NOPERM" } else { ":1" };
                        assert!(reply.starts_with(expected), "{at}: {reply}");
                    }
                });
            }
        });
        let log = admin.call("ACL LOG 100");
        let entries = log.split("|count|").skip(1);
        let logged = entries.map(|it| (field(it, "username"), field(it, "object").to_owned()));
        let denied = (0..USERS.len()).flat_map(|user| {
            let calls = (1..2 * SCRIPTS).step_by(3);
            calls.map(move |at| (USERS[user], format!("{}:{a}{at}", owner(user, at))))
        });
        assert_eq!(BTreeSet::from_iter(logged), denied.collect());
        assert_eq!(admin.call(&format!("EXISTS bob:{a}1 bob:{a}2")), ":1");
    });
}

#[test]
fn a_monitor_sees_each_script_before_its_calls() {
    on_both_paths(|server, [a, b]| {
        let [client, monitor] = &mut [server.lines(), server.lines()];
        let script = "r('set', KEYS[1], ARGV[1]) r('set', KEYS[2], ARGV[1])";
        let request = load(client, script, [a, b]);
        monitor.run_all(&["MONITOR"]);
        run(client, (0..SCRIPTS).map(|at| format!("{request} {at}")));
        client.call(&format!("{request} {SCRIPTS}"));
        for at in 0..=SCRIPTS {
            for beginning in [
                "] \"EVALSHA\"",
                &format!("lua] \"set\" \"{a}\""),
                &format!("lua] \"set\" \"{b}\""),
            ] {
                let line = monitor.read();
                assert!(
                    line.contains(beginning) && line.ends_with(&format!("\"{at}\"")),
                    "{at}: {line}"
                );
            }
        }
        client.call("ECHO end");
        assert!(monitor.read().ends_with("\"end\""));
    });
}

#[test]
fn a_client_that_caches_hears_of_the_keys_that_its_scripts_have_read() {
    on_both_paths(|server, [a, b]| {
        let (cache, writer) = (&mut server.lines().resp3(), &mut server.lines());
        let script = "r('incr', KEYS[1]) r('incr', KEYS[2]) return r('get', ARGV[1])";
        let request = load(writer, script, [a, b]);
        cache.run_all(&["CLIENT TRACKING ON"]);
        let key = |at: usize| format!("{}read{at}", [a, b][at % 2]);
        let replies = run(
            cache,
            (0..SCRIPTS).map(|at| format!("{request} {}", key(at))),
        );
        assert_eq!(replies, ["_"; SCRIPTS]);
        for key in (0..SCRIPTS).map(key) {
            writer.run_all(&[&format!("SET {key} 1")]);
            assert_eq!(
                cache.read(),
                format!(">2|$10|invalidate|*1|${}|{key}", key.len())
            );
        }
    });
}

#[test]
fn a_worker_moves_its_jobs_between_shards_in_joint_commits() {
    let (server, [a, b]) = start(&unsynced_shards());
    let client = &mut server.lines();
    let jobs = String::from_iter((0..SCRIPTS).map(|job| format!(" {job:02}")));
    client.run_all(&[&format!("LPUSH {a}waiting{jobs}")]);
    client.run_all(&["CONFIG RESETSTAT"]);
    let before = joint_commits(client);
    for job in 0..SCRIPTS {
        let reply = client.call(&format!("BRPOPLPUSH {a}waiting {b}active 0"));
        assert_eq!(reply, format!("$2|{job:02}"));
    }
    // A stall of the machine cancels a round.
    assert!(joint_commits(client) - before > SCRIPTS as u64 / 2);
    assert_eq!(
        client.call(&format!("LLEN {b}active")),
        format!(":{SCRIPTS}")
    );
    assert_eq!(
        client.call(&format!("LMOVE {a}waiting {b}active LEFT LEFT")),
        "$-1"
    );
    // `LLEN` was the only read.
    let reads = |client: &mut Lines| {
        ["keyspace_hits", "keyspace_misses"].map(|it| client.info("stats", it))
    };
    assert_eq!(reads(client), ["1", "0"]);
}
