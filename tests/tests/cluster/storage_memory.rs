//! Nodes of a cluster with `storage memory`, which are new after every restart.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use bailiwick_harness::client::Value;
use bailiwick_harness::cluster::{Cluster, Options, field};
use bailiwick_harness::server::{Directory, Launch, directory, wait_until};

use super::{connect, expect, leader_and_others};

fn in_memory(nodes: u32, memory: &Directory) -> Options {
    Options::direct(nodes)
        .with("--storage", "memory")
        .with("--memory-dir", memory.path().to_str().unwrap())
}

fn directories(memory: &Directory) -> usize {
    fs::read_dir(memory.path()).unwrap().count()
}

fn persistence(cluster: &Cluster, node: u32, name: &str) -> String {
    let info = connect(cluster, node).run("INFO persistence").unwrap();
    field(&info.text(), name).unwrap().to_owned()
}

/// Waits until all members have begun a configuration; before that, they can spare no other one.
fn wait_for_configuration(cluster: &Cluster, number: u32) {
    for node in cluster.nodes() {
        let begun = format!("configuration={number} members");
        cluster.wait_for_output(node, &begun).unwrap();
    }
}

#[test]
fn the_log_is_trimmed_and_a_restarted_member_gets_a_checkpoint() {
    let memory = directory().unwrap();
    let mut options = in_memory(3, &memory);
    options.http = true;
    let mut cluster = Cluster::start(&options).unwrap();
    let (leader, others) = leader_and_others(&cluster);
    expect(&cluster, leader, "SET early 1", &Value::ok());
    let (mut client, filler) = (connect(&cluster, leader), "x".repeat(1 << 20));
    for _ in 0..80 {
        assert_eq!(
            client.call(["SET", "filler", &filler]).unwrap(),
            Value::ok()
        );
    }
    for node in cluster.nodes() {
        let log_bytes = || {
            persistence(&cluster, node, "aof_current_size")
                .parse::<u64>()
                .unwrap()
        };
        wait_until("the log is trimmed", || log_bytes() <= 64 << 20).unwrap();
        assert_eq!(persistence(&cluster, node, "storage"), "memory");
        assert!(!cluster.launch(node).data_path().join("log").exists());
    }
    let (mut http, mut page) = (
        TcpStream::connect(cluster.http_address(1)).unwrap(),
        String::new(),
    );
    let request = "GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
    http.write_all(request.as_bytes()).unwrap();
    http.read_to_string(&mut page).unwrap();
    assert!(
        page.contains("bailiwick_storage_info{storage=\"memory\"} 1"),
        "{page}"
    );

    cluster.kill(others[0]).unwrap();
    cluster.spawn(others[0]).unwrap();
    cluster
        .lines(others[1])
        .await_reply(&format!("GROUP REPLACE root {}", others[0]), "+OK");
    wait_for_configuration(&cluster, 2);
    cluster
        .wait_for_output(others[0], "installed a checkpoint")
        .unwrap();
    // With a rule, no command is needed.
    cluster
        .lines(others[1])
        .await_reply("GROUP SET root REGIONS here:3", "+OK");
    cluster.kill(leader).unwrap();
    cluster.spawn(leader).unwrap();
    wait_for_configuration(&cluster, 3);
    cluster.wait_until_ready(leader).unwrap();
    assert_eq!(directories(&memory), 3);
    // Only members that have restarted are left.
    assert_eq!(cluster.terminate(others[1]).unwrap(), 0);
    assert_eq!(directories(&memory), 2);
    expect(&cluster, leader, "GET early", &Value::bytes("1"));
    expect(&cluster, leader, "SET late 1", &Value::ok());
}

#[test]
fn restarted_members_make_no_majority_and_all_together_begin_empty() {
    let memory = directory().unwrap();
    let options = in_memory(3, &memory).with("--request-timeout", "3000");
    let mut cluster = Cluster::start(&options).unwrap();
    expect(&cluster, 3, "SET k 1", &Value::ok());
    cluster.wait_for_agreement().unwrap();
    for node in [1, 2] {
        cluster.kill(node).unwrap();
    }
    for node in [1, 2] {
        cluster.spawn(node).unwrap();
        cluster.wait_for_output(node, "does not take part").unwrap();
    }
    let refused = connect(&cluster, 3).run("SET other 1").unwrap();
    assert!(matches!(refused, Value::Error(_)), "{refused:?}");
    cluster
        .lines(3)
        .await_reply("GROUP RECOVER root FORCE", "+OK");
    cluster.lines(3).await_reply("GET k", "$1|1");

    for node in cluster.nodes() {
        cluster.kill(node).unwrap();
    }
    for node in cluster.nodes() {
        cluster.spawn(node).unwrap();
    }
    for node in cluster.nodes() {
        cluster.wait_until_ready(node).unwrap();
    }
    cluster.lines(3).await_reply("SET new 1", "+OK");
    cluster.lines(1).await_reply("TYPE k", "+none");
}

#[test]
fn a_node_that_joins_has_a_new_number_after_each_restart() {
    let memory = directory().unwrap();
    let first = Launch::bailiwick()
        .unwrap()
        .args(["--found", "c"])
        .start()
        .unwrap();
    let mut client = first.lines();
    assert_eq!(client.call("SET k 1"), "+OK");
    let launch = Launch::bailiwick()
        .unwrap()
        .args([
            "--storage",
            "memory",
            "--memory-dir",
            memory.path().to_str().unwrap(),
        ])
        .args(["--join", &format!("127.0.0.1:{}", first.port())]);
    launch.start().unwrap().kill().unwrap();
    let again = launch.start().unwrap();
    client.await_reply("GROUP ADD root 3", "+OK");
    assert_eq!(again.lines().call("INCR k"), ":2");
    assert!(!launch.data_path().exists());
}
