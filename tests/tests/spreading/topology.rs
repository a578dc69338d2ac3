//! What cluster clients see of an empty prefix that is spread over a region.

use std::net::SocketAddr;
use std::process::Command;

use bailiwick_harness::client::{Address, Client, Value};
use bailiwick_harness::cluster::{Cluster, Options, field};
use bailiwick_harness::regions::in_map;
use bailiwick_harness::server::wait_until;
use bailiwick_harness::slots::{HeldSlots, SLOTS, masters, slot_of};

use super::{await_shares, fill, four_nodes_with, order};

fn connect(cluster: &Cluster, node: u32) -> Client {
    Client::connect(&Address::Tcp(cluster.redirecting_address(node))).unwrap()
}

fn leader_of(cluster: &Cluster, group: &str) -> u32 {
    let info = connect(cluster, 1).call(["GROUP", "INFO", group]).unwrap();
    field(&info.text(), "leader").unwrap().parse().unwrap()
}

/// Waits until each node shows each slot at the leader of its group, and returns these.
#[track_caller]
fn await_masters(cluster: &Cluster, ranges: &[HeldSlots]) -> Vec<SocketAddr> {
    let mut expected = Vec::new();
    let waited = wait_until("all nodes show the leaders", || {
        expected.clear();
        for range in ranges {
            let master = cluster.redirecting_address(leader_of(cluster, &range.group).max(1));
            expected.extend(range.slots.clone().map(|_| master));
        }
        (cluster.nodes()).all(|node| masters(&mut connect(cluster, node)).unwrap() == expected)
    });
    let shown = cluster
        .nodes()
        .map(|node| cluster.lines(node).call("CLUSTER NODES"));
    assert!(waited.is_ok(), "{:#?}", Vec::from_iter(shown));
    expected
}

fn masters_by_nodes(client: &mut Client) -> Vec<Option<SocketAddr>> {
    let mut masters = vec![None; SLOTS.into()];
    for line in client.run("CLUSTER NODES").unwrap().text().lines() {
        let words = Vec::from_iter(line.split(' '));
        let address = words[1].split('@').next().unwrap().parse().ok();
        for (first, last) in words[8..].iter().map(|it| it.split_once('-').unwrap()) {
            masters[first.parse().unwrap()..=last.parse().unwrap()].fill(address);
        }
    }
    masters
}

fn ports_by_shards(client: &mut Client) -> Vec<u16> {
    let mut ports = vec![0; SLOTS.into()];
    let number = |value: &Value| value.as_integer().unwrap() as usize;
    for shard in client.run("CLUSTER SHARDS").unwrap().list() {
        let mut nodes = in_map(shard, "nodes").unwrap().list().iter();
        let master = nodes.find(|it| in_map(it, "role").unwrap().text() == "master");
        let port = number(in_map(master.unwrap(), "port").unwrap()) as u16;
        for ends in in_map(shard, "slots").unwrap().list().chunks(2) {
            ports[number(&ends[0])..=number(&ends[1])].fill(port);
        }
    }
    ports
}

#[test]
fn every_node_shows_the_leaders_of_the_ranges_as_masters() {
    let cluster = four_nodes_with(Options::direct(4).steady());
    let keys = fill(&cluster, "key:", 400);
    order(&cluster, "PREFIX SET '' SPREAD REGION here");
    let ranges = await_shares(&cluster, "", 4);
    order(&cluster, "CLUSTER PLAN PAUSE");
    wait_until("no step moves a leader any more", || {
        let plan = cluster.lines(1).call("CLUSTER PLAN");
        plan.contains("|paused|") && !plan.contains("|running|")
    })
    .unwrap();
    let expected = await_masters(&cluster, &ranges);
    let mut counted = 0;
    for node in cluster.nodes() {
        let mut client = connect(&cluster, node);
        assert!(
            masters_by_nodes(&mut client)
                .into_iter()
                .eq(expected.iter().copied().map(Some))
        );
        assert!(
            ports_by_shards(&mut client)
                .into_iter()
                .eq(expected.iter().map(SocketAddr::port))
        );
        for key in &keys[..40] {
            let slot = slot_of(key);
            let master = expected[usize::from(slot)];
            let (reply, count) = match master == cluster.redirecting_address(node) {
                true => (
                    Value::bytes(key),
                    keys.iter().filter(|it| slot_of(it) == slot).count(),
                ),
                false => (Value::Error(format!("MOVED {slot} {master}")), 0),
            };
            // A member that has heard of a new leader only by gossip does not redirect yet.
            let mut answer = Value::bytes(key);
            let waited = wait_until("the node knows the leader", || {
                answer = client.call(["GET", key]).unwrap();
                answer != Value::bytes(key) || answer == reply
            });
            assert_eq!(answer, reply, "{waited:?}");
            let in_slot = client
                .run(&format!("CLUSTER COUNTKEYSINSLOT {slot}"))
                .unwrap();
            assert_eq!(in_slot, Value::Integer(count as i64), "node {node}, {key}");
        }
        counted += client.run("DBSIZE").unwrap().as_integer().unwrap();
    }
    assert_eq!(counted, 400);

    let seed = cluster.redirecting_address(4).to_string();
    let output = Command::new("redis-cli")
        .args(["--cluster", "check", &seed])
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    for line in [
        "[OK] 400 keys in",
        "[OK] All nodes agree",
        "[OK] All 16384 slots covered",
    ] {
        assert!(output.status.success() && text.contains(line), "{text}");
    }

    // The node outside the group learns of a new leader without asking the group for anything.
    let (group, old) = (&ranges[0].group, leader_of(&cluster, &ranges[0].group));
    let transfer = |node| {
        cluster
            .lines(1)
            .call(&format!("GROUP TRANSFER {group} {node}"))
    };
    assert!(
        cluster
            .nodes()
            .any(|node| node != old && transfer(node) == "+OK")
    );
    assert_ne!(await_masters(&cluster, &ranges)[0], expected[0]);
}
