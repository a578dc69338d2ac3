//! The chart's scripts add and remove pods, which here differ in their loopback addresses.

use std::fs;
use std::net::SocketAddr;
use std::process::Command;

use bailiwick_harness::client::{Client, Value};
use bailiwick_harness::ports::free_addresses;
use bailiwick_harness::regions::in_map;
use bailiwick_harness::server::wait_until;

use super::health::{PASSWORD, Pod};
use super::{packaging, run};

/// Returns `node@zone` for all nodes.
fn nodes(client: &mut Client) -> String {
    let members = client.run("CLUSTER MEMBERS").unwrap();
    let shown = |member: &Value| {
        let node = in_map(member, "node").and_then(Value::as_integer).unwrap();
        format!(
            "{node}@{}",
            in_map(member, "zone").map(Value::text).unwrap_or_default()
        )
    };
    Vec::from_iter(members.list().iter().map(shown)).join(" ")
}

#[test]
fn pods_join_are_drained_and_come_back_on_their_old_volumes() {
    let free = free_addresses(2).unwrap();
    let (port, peer_port) = (free[0].port(), free[1].port());
    let pods = |bind: &str| {
        format!(
            "founders=1 region=eu zones='a b' host_prefix=127.0.0.1 host_suffix= bind={bind} \
             client_port={port} peer_port={peer_port}\n"
        )
    };
    let cluster = format!(
        "cluster = 'shop'\n[[node]]\nid = 1\nregion = 'eu'\nclient = '127.0.0.10:{port}'\n\
         peer = '127.0.0.10:{peer_port}'\n[[group]]\nname = 'root'\nregions = ['eu:1']\n"
    );
    let start = |ordinal: usize| {
        let address: SocketAddr = format!("127.0.0.1{ordinal}:{port}").parse().unwrap();
        let pods = pods(&address.ip().to_string());
        let files = [
            ("cluster.toml", &*cluster),
            ("bailiwick.toml", "fsync = 'never'\n"),
            ("pods.sh", &pods),
        ];
        let pod = Pod::start_with(ordinal, address, &files);
        pod.expect_health(0, "PONG");
        pod
    };
    let scale = |arguments: &str| {
        let script = pods("") + &fs::read_to_string(packaging("helm/scale.sh")).unwrap();
        let mut command = Command::new("sh");
        command
            .args(["-c", &script, "scale.sh"])
            .args(arguments.split(' '));
        command.env("REDISCLI_AUTH", PASSWORD);
        command
    };
    let first = start(0);
    let mut client = first.node.connect().unwrap();
    client.call(["AUTH", PASSWORD]).unwrap();
    client.run("SET key value").unwrap();
    let wait_for = |client: &mut Client, all: &str, regions: &str| {
        let is_so = || {
            let groups = client.run("GROUP LIST").unwrap();
            let is_placed = in_map(&groups.list()[0], "regions") == Some(&Value::bytes(regions));
            is_placed && nodes(client) == all
        };
        let waited = wait_until(regions, is_so);
        assert!(
            waited.is_ok(),
            "{}: {:?}",
            nodes(client),
            client.run("CLUSTER PLAN")
        );
    };

    run(&mut scale("2 30 root:2"));
    let mut second = start(1);
    wait_for(&mut client, "1@a 2@b", "eu:2");
    assert!(!run(&mut scale("2 30 root:2")).contains("draining"));

    // The rule needs the node, so it stays.
    let refused = scale("1 0").output().unwrap();
    assert!(!refused.status.success(), "{refused:?}");
    let plan = client.run("CLUSTER PLAN").unwrap();
    assert_eq!(in_map(&plan, "draining").unwrap().list(), [], "{refused:?}");

    assert!(run(&mut scale("1 30 root:1")).contains("node 2 is forgotten"));
    wait_for(&mut client, "1@a", "eu:1");
    assert_eq!(second.node.wait_for_end().unwrap(), 0);

    run(&mut scale("2 30 root:2"));
    second.recreate();
    wait_for(&mut client, "1@a 3@b", "eu:2");
    assert_eq!(client.run("GET key").unwrap(), Value::bytes("value"));
}
