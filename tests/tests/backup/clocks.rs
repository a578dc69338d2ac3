//! Backups across clock errors.

use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::lines::Lines;
use bailiwick_harness::server::{self, Launch, wait_until};
use bailiwick_harness::wrong_clock::WrongClock;

use super::{
    await_moment, await_status, expect_tool, moment, path_in, quoted_after, restored_node, tool,
};

const DAY: i64 = 86_400;

fn integer(client: &mut Lines, line: &str) -> i64 {
    client.call(line).trim_start_matches(':').parse().unwrap()
}

/// Version 0.2.0 wrote this backup. The MSET of `later` and `us:later` followed a clock error.
#[test]
fn a_torn_moment_is_refused_and_a_consistent_one_is_named() {
    let directory = server::directory().unwrap();
    let [target, file] = ["backup", "keys.rdb"].map(|it| path_in(&directory, it));
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/backup/torn");
    let copied = std::process::Command::new("cp")
        .args(["-r", source, &target])
        .status();
    assert!(copied.unwrap().success());
    expect_tool(&["backup", "verify", &target], 1, "is committed in group");
    let said = expect_tool(
        &["restore", &target, "--rdb", &file],
        1,
        "is committed in group",
    );
    let node = restored_node(
        &[&target, "--at", &quoted_after(&said, "consistent moment")],
        0,
    );
    assert_eq!(integer(&mut node.lines(), "EXISTS later us:later"), 0);
    assert_eq!(integer(&mut node.lines(), "EXISTS early us:early"), 2);
}

#[test]
fn times_and_lifetimes_are_restored_after_a_wrong_clock_is_corrected() {
    for error in [-DAY, DAY] {
        let clock = WrongClock::new(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let directory = server::directory().unwrap();
        let target = path_in(&directory, "backup");
        clock.set_ahead(error).unwrap();
        let launch = Launch::unsynced().unwrap().through(clock.settable());
        let node = launch
            .args(["--backup-to", target.as_str()])
            .start()
            .unwrap();
        let (client, address) = (&mut node.lines(), node.port().to_string());
        client.run_all(&["SET k v EX 3600", "HSET h f v", "HEXPIRE h 3600 FIELDS 1 f"]);
        await_status(client, "ok");
        clock.set_ahead(0).unwrap();
        wait_until("the record of the step", || {
            tool(&["backup", "list", &target]).1.contains("Z@")
        })
        .unwrap();
        await_moment(&[&target], &moment(client));
        let at = UNIX_EPOCH.elapsed().unwrap().as_millis().to_string();
        let file = path_in(&directory, "keys.rdb");
        wait_until("a seal after that time", || {
            tool(&["restore", &target, "--at", &at, "--rdb", &file]).0 == 0
        })
        .unwrap();
        client.run_all(&["DEL k h"]);
        await_moment(&[&target], &moment(client));
        let refuse = |at: &str, code: i32, text: &str| {
            expect_tool(
                &["restore", &target, "--at", at, "--to", &address],
                code,
                text,
            );
        };
        refuse(&format!("{at}@{at}-0001"), 2, "-0001\": expected");
        refuse("-9999M", 1, "reads as minutes");
        if error < 0 {
            refuse("-12h", 1, "clocks skipped");
        }
        let new = restored_node(&[&target, "--at", &at], 0);
        expect_tool(
            &["restore", &target, "--at", &at, "--to", &address],
            0,
            "2 keys",
        );
        for client in [client, &mut new.lines()] {
            for line in ["TTL k", "HTTL h FIELDS 1 f"] {
                let reply = client.call(line);
                let seconds: i64 = reply.rsplit(':').next().unwrap().parse().unwrap();
                assert!((3000..=3601).contains(&seconds), "{error}, {line}: {reply}");
            }
        }
    }
}

#[test]
fn an_open_prefix_that_is_ahead_of_all_groups_shares_their_moments() {
    let clock = WrongClock::new(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let directory = server::directory().unwrap();
    let target = path_in(&directory, "backup");
    let mut options = Options::direct(3);
    options.group = vec![1];
    options
        .through
        .extend([2, 3].map(|it| (it, clock.settable())));
    clock.set_ahead(DAY).unwrap();
    let cluster = Cluster::start(&options).unwrap();
    let client = &mut cluster.lines(1);
    let setting = format!("CONFIG CLUSTER SET backup-to {target}");
    for line in ["PREFIX CREATE open: OPEN", "SET open:k v", &setting] {
        client.await_reply(line, "+OK");
    }
    clock.set_ahead(0).unwrap();
    wait_until("a complete moment", || {
        tool(&["backup", "verify", &target]).0 == 0
    })
    .unwrap();
    let restored = restored_node(&[&target], 0);
    assert_eq!(restored.lines().call("GET open:k"), "$1|v");
}

#[test]
fn a_group_whose_clock_stays_wrong_gets_its_keys_back_by_its_own_undo_moment() {
    for error in [-DAY, DAY] {
        let clock = WrongClock::new(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let directory = server::directory().unwrap();
        let target = path_in(&directory, "backup");
        let mut options = Options::direct(2);
        options.group = vec![1];
        options.through.extend([(2, clock.settable())]);
        clock.set_ahead(error).unwrap();
        let cluster = Cluster::start(&options).unwrap();
        let client = &mut cluster.lines(2);
        for line in [
            "GROUP CREATE us NODES 2",
            "PREFIX CREATE us: GROUP us",
            &format!("CONFIG CLUSTER SET backup-to {target}"),
            "SET us:k v EX 3600",
        ] {
            client.await_reply(line, "+OK");
        }
        await_status(client, "ok");
        await_status(&mut cluster.lines(1), "ok");
        wait_until("the move", || {
            !client.call("PREFIX OWNER us:k").contains("root")
        })
        .unwrap();
        wait_until("an exact moment", || moment(client).contains("Z@")).unwrap();
        let (at, file) = (moment(client), path_in(&directory, "keys.rdb"));
        client.run_all(&["DEL us:k"]);
        wait_until("the upload", || {
            tool(&["restore", &target, "--at", &at, "--rdb", &file]).0 == 0
        })
        .unwrap();
        let restored = restored_node(&[&target, "--at", &at], 0);
        assert!(integer(&mut restored.lines(), "TTL us:k") > 3000, "{error}");
    }
}

#[test]
fn the_files_of_a_node_keep_the_lifetimes_of_a_moment_with_a_wrong_clock() {
    for (first, second) in [(0, -DAY), (-DAY, 0), (0, DAY), (DAY, 0)] {
        let clock = WrongClock::new(env!("CARGO_TARGET_TMPDIR")).unwrap();
        clock.set_ahead(first).unwrap();
        let launch = Launch::unsynced().unwrap().through(clock.settable());
        let mut node = launch.start().unwrap();
        let client = &mut node.lines();
        client.run_all(&["SET k v EX 3600"]);
        let expiry = integer(client, "EXPIRETIME k");
        let written_ms = integer(client, "PEXPIRETIME k") - 3_600_000;
        let early = format!("{0}@{0}-0000", written_ms + 20);
        wait_until("a later moment", || integer(client, "PTTL k") < 3_599_950).unwrap();
        clock.set_ahead(second).unwrap();
        wait_until("the step", || integer(client, "EXPIRETIME k") != expiry).unwrap();
        client.run_all(&["SET later v", "SAVE"]);
        node.kill().unwrap();
        let data = launch.data_path().to_str().unwrap();
        for at in [early.as_str(), "latest"] {
            let restored = restored_node(&["--from-data", data, "--at", at], 0);
            let seconds = integer(&mut restored.lines(), "TTL k");
            assert!((3000..=3601).contains(&seconds), "{first}, {at}: {seconds}");
        }
    }
}

#[test]
fn a_group_that_was_always_behind_keeps_its_keys_even_without_node_heads() {
    let clock = WrongClock::new(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let directory = server::directory().unwrap();
    let target = path_in(&directory, "backup");
    let mut options = Options::direct(2);
    options.group = vec![1];
    options.through.extend([(2, clock.settable())]);
    clock.set_ahead(-DAY).unwrap();
    let cluster = Cluster::start(&options).unwrap();
    let client = &mut cluster.lines(1);
    let setting = format!("CONFIG CLUSTER SET backup-to {target}");
    for line in [
        "GROUP CREATE late NODES 2",
        "PREFIX CREATE late: GROUP late",
        &setting,
    ] {
        client.await_reply(line, "+OK");
    }
    await_moment(&[&target], &moment(client));
    client.run_all(&["SET late:k v EX 3600"]);
    await_moment(&[&target], &moment(client));
    let assert_alive = |words: &[&str], code: i32, key: &str| {
        let node = restored_node(words, code);
        let seconds = integer(&mut node.lines(), &format!("TTL {key}"));
        assert!((3000..3700).contains(&seconds), "{key}: {seconds}");
    };
    assert_alive(&[&target], 0, "late:k");
    clock.set_ahead(0).unwrap();
    wait_until("the offset", || {
        client
            .call("CLUSTER STATUS")
            .contains("clocks were changed")
    })
    .unwrap();
    // A stub is written after the node head of its round.
    for _ in 0..2 {
        client.run_all(&["SET late:last v EX 3600"]);
        await_moment(&[&target], &moment(client));
    }
    drop(cluster);
    std::fs::remove_dir_all(format!("{target}/heads")).unwrap();
    assert_alive(&[&target, "--partial"], 3, "late:last");
}

/// Node 1 has the root group, and node 2, with this clock, the prefix `us:`.
fn two_groups(clock: &WrongClock) -> Cluster {
    let mut options = Options::direct(2);
    options.group = vec![1];
    options.through.extend([(2, clock.settable())]);
    let cluster = Cluster::start(&options).unwrap();
    let client = &mut cluster.lines(1);
    for line in ["GROUP CREATE us NODES 2", "PREFIX CREATE us: GROUP us"] {
        client.await_reply(line, "+OK");
    }
    wait_until("the move", || {
        client.call("PREFIX OWNER us:k").contains("|group|$2|us")
    })
    .unwrap();
    cluster
}

/// Kills both nodes, and returns their data directories.
fn kill_both(cluster: &mut Cluster) -> [String; 2] {
    [1, 2].map(|node| {
        cluster.kill(node).unwrap();
        cluster.launch(node).data_path().display().to_string()
    })
}

#[test]
fn the_files_of_groups_whose_clocks_disagree_keep_times_and_lifetimes() {
    for error in [-DAY, DAY] {
        let clock = WrongClock::new(env!("CARGO_TARGET_TMPDIR")).unwrap();
        clock.set_ahead(error).unwrap();
        let mut cluster = two_groups(&clock);
        // The node that is ahead prints its times without a suffix.
        let client = &mut cluster.lines(if error < 0 { 1 } else { 2 });
        client.run_all(&["SET k v EX 3600", "SET us:k v EX 3600"]);
        let at = moment(client);
        client.run_all(&["DEL us:k", "DEL k"]);
        let [root, us] = kill_both(&mut cluster);
        let node = restored_node(&["--from-data", &root, "--from-data", &us, "--at", &at], 0);
        for (line, extra) in [("TTL k", 0), ("TTL us:k", error.max(0))] {
            let seconds = integer(&mut node.lines(), line);
            assert!(
                (3000..3700 + extra).contains(&seconds),
                "{error}, {line}: {seconds}"
            );
        }
    }
}

#[test]
fn a_time_in_a_downtime_has_the_last_write_although_the_moments_are_ahead() {
    let clock = WrongClock::new(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let directory = server::directory().unwrap();
    let target = path_in(&directory, "backup");
    clock.set_ahead(DAY).unwrap();
    let mut cluster = two_groups(&clock);
    let client = &mut cluster.lines(1);
    let setting = format!("CONFIG CLUSTER SET backup-to {target}");
    for line in [setting.as_str(), "SET us:k v", "SET k early"] {
        client.await_reply(line, "+OK");
        await_moment(&[&target], &moment(client));
    }
    client.run_all(&["SET k last"]);
    kill_both(&mut cluster);
    let killed_ms = UNIX_EPOCH.elapsed().unwrap().as_millis();
    std::thread::sleep(Duration::from_secs(2));
    // The node that has led the moments ahead returns only after the other has uploaded.
    cluster.restart(1).unwrap();
    let client = &mut cluster.lines(1);
    client.await_reply("SET k after", "+OK");
    await_status(client, "ok");
    cluster.restart(2).unwrap();
    await_moment(&[&target], &moment(client));
    let node = restored_node(&[&target, "--at", &(killed_ms + 1000).to_string()], 0);
    assert_eq!(node.lines().call("GET k"), "$4|last");
}

#[test]
fn a_group_that_is_still_behind_keeps_its_keys_without_node_heads() {
    let clock = WrongClock::new(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let directory = server::directory().unwrap();
    let target = path_in(&directory, "backup");
    clock.set_ahead(-DAY).unwrap();
    let mut cluster = two_groups(&clock);
    let client = &mut cluster.lines(1);
    let (setting, write) = (
        format!("CONFIG CLUSTER SET backup-to {target}"),
        "SET us:k v EX 3600",
    );
    // A stub is written after the node head of its round.
    for line in [setting.as_str(), write, write] {
        client.await_reply(line, "+OK");
        await_moment(&[&target], &moment(client));
    }
    kill_both(&mut cluster);
    std::fs::remove_dir_all(format!("{target}/heads")).unwrap();
    let node = restored_node(&[&target, "--partial"], 3);
    let seconds = integer(&mut node.lines(), "TTL us:k");
    assert!((3000..3700).contains(&seconds), "{seconds}");
}

#[test]
fn the_undo_time_of_a_cluster_without_a_backup_is_exact() {
    let clock = WrongClock::new(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let directory = server::directory().unwrap();
    let target = path_in(&directory, "backup");
    let mut cluster = two_groups(&clock);
    let (client, to) = (&mut cluster.lines(2), cluster.address(2).to_string());
    client.run_all(&["SET us:k 1"]);
    expect_tool(&["backup", "now", &target, "--from", &to], 0, "written");
    client.run_all(&["SET us:k 2"]);
    let restore = [
        "restore", &target, "--at", "latest", "--prefix", "us:", "--to", &to,
    ];
    let at = quoted_after(&expect_tool(&restore, 0, "1 keys"), "to undo this");
    assert!(at.contains("Z@"), "{at}");
    let [root, us] = kill_both(&mut cluster);
    let node = restored_node(&["--from-data", &root, "--from-data", &us, "--at", &at], 0);
    assert_eq!(node.lines().call("GET us:k"), "$1|2");
}

#[test]
fn directories_with_half_a_transaction_are_refused() {
    let clock = WrongClock::new(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let directory = server::directory().unwrap();
    let [copy, file] = ["copy", "keys.rdb"].map(|it| path_in(&directory, it));
    let mut cluster = two_groups(&clock);
    // The write waits for the key's lock, so the copy has all of this transaction.
    cluster.lines(1).run_all(&["MSET k 1 us:k 1", "SET us:k 1"]);
    let [root, us] = kill_both(&mut cluster);
    let copied = std::process::Command::new("cp")
        .args(["-a", &us, &copy])
        .status();
    assert!(copied.unwrap().success());
    for node in [1, 2] {
        cluster.restart(node).unwrap();
    }
    let client = &mut cluster.lines(1);
    client.await_reply("MSET k 2 us:k 2", "+OK");
    client.run_all(&["GET k", "SAVE"]);
    kill_both(&mut cluster);
    let source = ["--from-data", &root, "--from-data", &copy];
    let restore = [&["restore", "--rdb", &file], &source[..]].concat();
    let said = expect_tool(&restore, 1, "is committed in group");
    let at = quoted_after(&said, "consistent moment");
    let node = restored_node(&[&source[..], &["--at", &at]].concat(), 0);
    for line in ["GET k", "GET us:k"] {
        assert_eq!(node.lines().call(line), "$1|1");
    }
}

#[test]
fn a_restore_counts_the_keys_that_have_expired_since_its_moment() {
    let clock = WrongClock::new(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let directory = server::directory().unwrap();
    let [target, file] = ["backup", "keys.rdb"].map(|it| path_in(&directory, it));
    clock.set_ahead(-DAY).unwrap();
    let launch = Launch::unsynced().unwrap().through(clock.settable());
    let node = launch.start().unwrap();
    node.lines().run_all(&["SET a v EX 3600", "SET b v"]);
    expect_tool(
        &["backup", "now", &target, "--from", &node.port().to_string()],
        0,
        "written",
    );
    expect_tool(
        &["restore", &target, "--rdb", &file],
        0,
        "expired since that moment: 1.",
    );
}

#[test]
fn the_zone_of_a_time_is_that_of_the_machine_only_if_it_has_its_own_name() {
    let directory = server::directory().unwrap();
    let [target, file] = ["backup", "dump.rdb"].map(|it| path_in(&directory, it));
    let node = Launch::unsynced().unwrap().start().unwrap();
    expect_tool(
        &["backup", "now", &target, "--from", &node.port().to_string()],
        0,
        "",
    );
    for (zone, at) in [
        ("CET-1", "Tue Dec 26 10:14:03 CET 2017"),
        ("UTC+3", "2017-12-26 09:14:03 UTC"),
    ] {
        let mut restore = Command::new(server::bailiwick_program().unwrap());
        restore.args(["restore", &target, "--rdb", &file, "--at", at]);
        // The backup does not reach back that far, and the error names the time.
        let error = String::from_utf8(restore.env("TZ", zone).output().unwrap().stderr).unwrap();
        assert!(
            error.contains("2017-12-26 09:14:03.000Z"),
            "{zone}: {error}"
        );
    }
}
