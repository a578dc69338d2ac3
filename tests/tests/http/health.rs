//! Health checks.

use bailiwick_harness::cluster::Cluster;
use bailiwick_harness::server::wait_until;

use super::client::Http;
use super::start_cluster;

#[test]
fn a_leader_without_a_majority_is_alive_but_not_ready() {
    let mut cluster = start_cluster();
    let leader = cluster.wait_for_leader().unwrap();
    let address = cluster.http_address(leader);
    let status = |line| Http::connect(address).call(line, &[], "").status;
    wait_until("it is ready", || status("GET /readyz") == 200).unwrap();
    let others: Vec<u32> = cluster.nodes().filter(|node| *node != leader).collect();
    others.iter().for_each(|node| cluster.kill(*node).unwrap());
    wait_until("it is not ready", || status("GET /readyz") == 503).unwrap();
    assert_eq!(status("GET /healthz"), 200);
    others.iter().for_each(|node| cluster.spawn(*node).unwrap());
    wait_until("it is ready again", || status("GET /readyz") == 200).unwrap();
}

#[test]
fn a_member_that_returns_is_ready_only_when_it_has_caught_up() {
    let mut cluster = start_cluster();
    let leader = cluster.wait_for_leader().unwrap();
    let away = cluster.nodes().find(|node| *node != leader).unwrap();
    cluster.kill(away).unwrap();
    let (mut client, value) = (cluster.connect(leader).unwrap(), "x".repeat(1 << 20));
    for key in 0..30 {
        client.call(["SET", &key.to_string(), &value]).unwrap();
    }
    let applied = |cluster: &Cluster, node| {
        let offset = cluster
            .lines(node)
            .info("replication", "master_repl_offset");
        offset.parse::<u64>().unwrap()
    };
    let needed = applied(&cluster, leader);
    cluster.restart(away).unwrap();
    let address = cluster.http_address(away);
    let status = || Http::connect(address).call("GET /readyz", &[], "").status;
    wait_until("it is ready", || status() == 200).unwrap();
    assert!(applied(&cluster, away) >= needed);
}
