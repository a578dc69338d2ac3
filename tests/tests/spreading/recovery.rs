//! Restarts, backups, and holders of ranges that are lost for good.

use std::fs;
use std::process::Command;

use bailiwick_harness::cluster::Options;
use bailiwick_harness::server::{Launch, bailiwick_program, directory};
use bailiwick_harness::slots::{holder_of, keys_by_group, slot_of};

use super::{
    assert_filled, await_ranges, fill, move_range, order, spread_by_hand, three_groups,
    three_groups_with,
};

#[track_caller]
fn bailiwick(line: &str) {
    let mut command = Command::new(bailiwick_program().unwrap());
    let output = command.args(line.split(' ')).output().unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
}

#[test]
fn ranges_outlast_a_restart_from_checkpoints_and_a_backup_returns_into_them() {
    let mut cluster = three_groups();
    let keys = fill(&cluster, "key:", 500);
    spread_by_hand(&cluster, "");
    let before = await_ranges(&cluster, "", |it| {
        keys_by_group(it).values().sum::<u64>() == 500
    });
    for (node, group) in [(1, "root"), (2, "a"), (3, "b")] {
        assert_eq!(cluster.lines(node).call("SAVE"), "+OK");
        let redis = Launch::redis().unwrap();
        let saved = cluster.launch(node).data_path().join("dump.rdb");
        fs::copy(saved, redis.data_path().join("dump.rdb")).unwrap();
        let loaded = redis.start().unwrap().lines().call("DBSIZE");
        assert_eq!(loaded, format!(":{}", keys_by_group(&before)[group]));
    }
    cluster.nodes().for_each(|node| cluster.kill(node).unwrap());
    cluster.heal().unwrap();
    for node in cluster.nodes() {
        cluster.wait_until_ready(node).unwrap();
        cluster.lines(node).await_reply("DBSIZE", ":500");
    }
    await_ranges(&cluster, "", |it| it == before);
    let in_a = keys.iter().find(|it| slot_of(it) < 512).unwrap();
    move_range(&cluster, "", in_a, "b");
    assert_filled(&cluster, 2, &keys);

    let holder = directory().unwrap();
    let file = holder.path().join("all.rdb").display().to_string();
    let before = await_ranges(&cluster, "", |_| true);
    bailiwick(&format!("export {file} --from {}", cluster.address(2)));
    order(&cluster, "FLUSHALL");
    assert_eq!(cluster.lines(3).call("DBSIZE"), ":0");
    bailiwick(&format!("import {file} --to {}", cluster.address(3)));
    assert_filled(&cluster, 1, &keys);
    await_ranges(&cluster, "", |it| it == before);
}

#[test]
fn the_ranges_of_a_lost_group_are_reclaimed_and_all_others_keep_their_keys() {
    let mut cluster = three_groups_with(Options::direct(3).with("--request-timeout", "5000"));
    let keys = ["s:", ""].map(|prefix| {
        let keys = fill(&cluster, &format!("{prefix}key:"), 300);
        spread_by_hand(&cluster, prefix);
        (prefix, keys)
    });
    cluster.kill(2).unwrap();
    let mut client = cluster.lines(3);
    for (prefix, keys) in keys {
        let (lost, kept): (Vec<_>, Vec<_>) = keys.into_iter().partition(|it| slot_of(it) < 512);
        assert_filled(&cluster, 3, &kept);
        let told = client.call(&format!("PREFIX RECLAIM '{prefix}'"));
        assert!(
            told.contains("(slots 0-511) would go to group 'root', empty"),
            "{told}"
        );
        assert_eq!(
            client.call(&format!("PREFIX RECLAIM '{prefix}' FORCE")),
            "+OK"
        );
        let ranges = await_ranges(&cluster, prefix, |it| holder_of(it, 0) == Some("root"));
        assert_eq!(holder_of(&ranges, 512), Some("b"));
        assert_eq!(client.call(&format!("EXISTS {}", lost.join(" "))), ":0");
        assert_eq!(client.call(&format!("SET {} new", lost[0])), "+OK");
        assert_filled(&cluster, 3, &kept);
    }
}
