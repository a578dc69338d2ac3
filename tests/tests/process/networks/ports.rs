//! The addresses of the peer port, and the ports that a node advertises.

use std::collections::BTreeMap;
use std::fs;
use std::net::{SocketAddr, TcpListener};

use bailiwick_harness::client::Address;
use bailiwick_harness::lines::Lines;
use bailiwick_harness::ports::free_address;
use bailiwick_harness::relay::Relay;
use bailiwick_harness::server::wait_until;

use super::{free_port, node};

#[test]
fn nodes_join_at_every_address_of_bind() {
    let first = node("--found test --bind 127.0.0.1,127.0.0.2,-::1")
        .at(free_address().unwrap())
        .start()
        .unwrap();
    let peer: SocketAddr = first
        .lines()
        .info("cluster", "cluster_peer_address")
        .parse()
        .unwrap();
    let ipv6 = TcpListener::bind("[::1]:0").is_ok().then_some("[::1]");
    for host in ipv6.into_iter().chain(["127.0.0.2"]) {
        let other = node(&format!("--join {host}:{}", peer.port()))
            .start()
            .unwrap();
        other.lines().await_text("SET k 1", "+OK");
    }
}

#[test]
fn nodes_and_clients_are_told_the_published_ports_also_after_a_restart() {
    let inner = free_address().unwrap();
    let nat = Relay::start(&BTreeMap::from([(1, inner), (2, free_address().unwrap())])).unwrap();
    let (peer, client, cluster) = (nat.address(2, 1), free_port(), free_port());
    let flags = format!(
        "--found test --peer {inner} --cluster-port {} --advertise-peer-port {} \
         --advertise-port {client} --advertise-cluster-port {cluster}",
        free_port(),
        peer.port()
    );
    let bare = node("");
    bare.clone()
        .args(flags.split(' '))
        .start()
        .unwrap()
        .kill()
        .unwrap();
    // Earlier versions do not start with unknown settings in this file.
    let joined = fs::read_to_string(bare.data_path().join("JOINED")).unwrap();
    assert!(!joined.contains("advertise-"), "{joined}");
    let first = bare.start().unwrap();
    let redirecting = free_address().unwrap();
    let flags = format!(
        "--join 127.0.0.1:{} --cluster-port {}",
        first.port(),
        redirecting.port()
    );
    let second = node(&flags).start().unwrap();
    second.lines().await_text("SET k 1", "+OK");
    second
        .lines()
        .await_text("CLUSTER LINKS", &peer.to_string());
    second.lines().await_text(
        "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster",
        &format!("|{client}"),
    );
    let mut redirected = Lines::connect(&Address::Tcp(redirecting));
    wait_until("a redirect to the published port", || {
        redirected
            .call("SET k 2")
            .ends_with(&format!("127.0.0.1:{cluster}"))
    })
    .unwrap();
}

#[test]
fn a_configuration_file_decides_about_published_ports() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("bailiwick.toml");
    let launch = node(&format!(
        "--found test --peer {} --config {}",
        free_address().unwrap(),
        file.display()
    ));
    for (text, port) in [("advertise-port = 30001", "|30001"), ("", "|0")] {
        fs::write(&file, text).unwrap();
        let server = launch.clone().start().unwrap();
        server.lines().await_text("SET k 1", "+OK");
        server.lines().await_text("CONFIG GET advertise-port", port);
    }
}
