//! Volumes that are new, missing, mixed up or full, and files that vanish under a running node.

use std::fs;
use std::process::Command;

use bailiwick_harness::client::Value;
use bailiwick_harness::disk::Disk;
use bailiwick_harness::server::{
    ALL_COLD, Launch, Server, bailiwick_program, directory, wait_until,
};

use super::aged::{await_cold_values, founder, order, value};
use super::{assert_filled, files, fill, refused, write_keys};

fn alone_and_in_a_cluster() -> [Launch; 2] {
    [Launch::bailiwick().unwrap(), founder()]
}

pub(super) fn await_status(node: &Server, text: &str) -> String {
    let mut status = Command::new(bailiwick_program().unwrap());
    status.args(["status", "--from", &format!("127.0.0.1:{}", node.port())]);
    let mut output = String::new();
    let waited = wait_until(text, || {
        output = String::from_utf8(status.output().unwrap().stdout).unwrap();
        output.contains(text)
    });
    assert!(waited.is_ok(), "no {text} in: {output}");
    output
}

#[test]
fn a_start_without_the_log_or_with_a_foreign_one_is_refused() {
    let other = Launch::bailiwick().unwrap();
    fill(&other, 100);
    for launch in alone_and_in_a_cluster() {
        fill(&launch, 10);
        order(&mut launch.start().unwrap().lines(), "SAVE");
        fill(&launch, 20);
        let log = launch.data_path().join("log");
        let volume = launch.data_path().with_file_name("volume");
        fs::rename(&log, &volume).unwrap();
        refused(&launch, &[log.to_str().unwrap(), "has no log files"]);
        std::os::unix::fs::symlink(other.data_path().join("log"), &log).unwrap();
        refused(&launch, &["the log of another data directory"]);
        fs::remove_file(&log).unwrap();
        fs::create_dir(&log).unwrap();
        // Earlier versions do not write this file.
        fs::remove_file(launch.data_path().join("LOGFILES")).unwrap();
        refused(&launch, &["has no log files"]);
        fs::rename(&volume, &log).unwrap();
        assert_filled(&launch.start().unwrap(), 20);
    }
}

#[test]
fn a_node_refuses_writes_while_its_files_are_gone() {
    for launch in alone_and_in_a_cluster() {
        let node = launch.start().unwrap();
        let (data, client) = (launch.data_path(), &mut node.lines());
        order(client, "SET key old");
        fs::write(data.join("IDENTITY.spare"), "").unwrap();
        for path in [data.to_owned(), data.join("log"), data.join("IDENTITY")] {
            let away = data.with_file_name("away");
            fs::rename(&path, &away).unwrap();
            await_status(&node, "files of the data directory were removed");
            let reply = client.call("SET key new");
            assert!(reply.starts_with("-MISCONF"), "{reply}");
            let status = await_status(&node, "files of the data directory were removed");
            assert!(
                !status.contains("disk of node") && !status.contains("room"),
                "{status}"
            );
            assert_eq!(client.call("GET key"), "$3|old");
            fs::rename(&away, &path).unwrap();
            client.await_text("SET other 1", "+OK");
            await_status(&node, "healthy");
        }
    }
}

/// Waits until the node has checked all its files. Each check writes a missing manifest again.
fn await_file_check(launch: &Launch) {
    let manifest = launch.data_path().join("LOGFILES");
    for _ in 0..2 {
        fs::remove_file(&manifest).unwrap();
        wait_until("a check of the files", || manifest.exists()).unwrap();
    }
}

#[test]
fn a_log_that_is_overwritten_with_an_older_copy_is_noticed() {
    let launch = Launch::bailiwick().unwrap();
    let node = launch.start().unwrap();
    order(&mut node.lines(), "SET key old");
    let log = files(&launch.data_path().join("log"))
        .into_iter()
        .find(|file| file.extension().is_some_and(|it| it == "raftlog"))
        .unwrap();
    let copy = fs::read(&log).unwrap();
    order(&mut node.lines(), "SET key new");
    await_file_check(&launch);
    fs::write(&log, copy).unwrap();
    await_status(&node, "files of the data directory were removed");
    let reply = node.lines().call("SET key newer");
    assert!(reply.starts_with("-MISCONF"), "{reply}");
    drop(node);
    refused(&launch, &[log.to_str().unwrap()]);
}

#[test]
fn a_node_without_the_files_of_its_membership_is_not_ready() {
    let launch = founder();
    let node = launch.start().unwrap();
    await_file_check(&launch);
    for name in ["NODEKEY", "JOINED"] {
        let path = launch.data_path().join(name);
        let away = path.with_extension("away");
        fs::remove_file(path.with_extension("spare")).unwrap();
        fs::rename(&path, &away).unwrap();
        await_status(&node, "files of the data directory were removed");
        fs::rename(&away, &path).unwrap();
        await_status(&node, "healthy");
    }
}

#[test]
fn a_node_whose_cold_values_are_removed_is_not_ready() {
    let launch = Launch::bailiwick().unwrap().args(ALL_COLD);
    let node = launch.start().unwrap();
    let client = &mut node.lines();
    order(client, &format!("SET key {}", value(1)));
    await_cold_values(client, 1);
    order(client, "SAVE");
    fs::remove_dir_all(launch.data_path().join("checkpoint/group-0/values/0/blobs")).unwrap();
    await_status(&node, "files of the data directory were removed");
}

#[test]
fn removed_checkpoints_and_journals_are_written_again() {
    let launch = founder();
    let node = launch.start().unwrap();
    let client = &mut node.lines();
    order(client, "SET key strong");
    order(client, "PREFIX PURGE gone:");
    client.await_text("PREFIX CREATE open: OPEN COPIES 1", "+OK");
    client.await_text("VERSIONS open:0", "*2|");
    order(client, "SET open:key merged");
    for (folder, renewed) in [("checkpoint", "/checkpoint-"), ("open", "/snapshot-")] {
        let path = launch.data_path().join(folder);
        fs::rename(&path, launch.data_path().with_file_name(folder)).unwrap();
        let is_renewed = || {
            path.exists()
                && files(&path).iter().any(|file| {
                    file.extension().is_none() && file.to_str().unwrap().contains(renewed)
                })
        };
        wait_until(folder, is_renewed).unwrap();
    }
    drop(node);
    let node = launch.start().unwrap();
    node.lines().await_text("GET key", "strong");
    node.lines().await_text("GET open:key", "merged");
}

#[test]
fn entries_of_the_file_system_are_no_log() {
    let source = Launch::bailiwick().unwrap();
    fill(&source, 5);
    order(&mut source.start().unwrap().lines(), "SAVE");
    let launch = Launch::bailiwick().unwrap();
    for entry in [
        "lost+found",
        "log/lost+found",
        "log/.snapshot",
        "checkpoint/lost+found",
    ] {
        fs::create_dir_all(launch.data_path().join(entry)).unwrap();
    }
    fs::copy(
        source.data_path().join("dump.rdb"),
        launch.data_path().join("dump.rdb"),
    )
    .unwrap();
    assert_filled(&launch.start().unwrap(), 5);
}

/// Calls `check` with nodes whose data is on a tmpfs of this size; 0 is unlimited.
fn on_disks(size_mb: u32, check: impl Fn(Launch)) {
    for launch in alone_and_in_a_cluster() {
        let mount = directory().unwrap();
        let Some(disk) = Disk::mount(mount.path(), size_mb).unwrap() else {
            return eprintln!("NOT CHECKED: this takes the right to mount a file system (root)");
        };
        check(
            launch
                .through(disk.through())
                .data(&mount.path().join("data")),
        );
    }
}

#[test]
fn a_file_system_that_reports_no_size_is_not_full() {
    on_disks(0, |launch| {
        let node = launch.start().unwrap();
        write_keys(&mut node.connect().unwrap(), 5);
        order(&mut node.lines(), "PREFIX PURGE gone:");
        assert_filled(&node, 5);
    });
}

#[test]
fn the_first_write_after_flushall_on_a_full_disk_succeeds() {
    on_disks(48, |launch| {
        let launch = launch.args(["--disk-reserve", "8mb", "--request-timeout", "50000"]);
        let node = launch.start().unwrap();
        let (mut client, value) = (node.connect().unwrap(), "v".repeat(100_000));
        let mut replies =
            (0..500).map(|key| client.call(["SET", &key.to_string(), &value]).unwrap());
        let refusal = replies.find(|reply| *reply != Value::ok()).unwrap().text();
        assert!(refusal.starts_with("MISCONF"), "{refusal}");
        // A checkpoint that has failed delays the next one.
        assert_ne!(client.run("SAVE").unwrap(), Value::ok());
        assert_eq!(client.run("FLUSHALL").unwrap(), Value::ok());
        assert_eq!(client.call(["SET", "key", &value]).unwrap(), Value::ok());
    });
}
