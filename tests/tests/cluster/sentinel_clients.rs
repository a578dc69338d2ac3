//! Clients of Redis Sentinel, answered by the nodes themselves.

use std::path::Path;
use std::process::Command;

use bailiwick_harness::client::{Address, Client};
use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::ports::free_address;
use bailiwick_harness::server::{Launch, wait_until};
use bailiwick_workloads::libraries::{self, SCRIPTS, run};

fn master_port(client: &mut Client, name: &str) -> Option<u16> {
    let reply = client
        .call(["SENTINEL", "get-master-addr-by-name", name])
        .unwrap();
    reply.list().get(1)?.text().parse().ok()
}

#[test]
fn libraries_find_the_leader_and_subscribers_hear_of_the_next() {
    let installed = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let (python, node) = (
        libraries::python(installed).unwrap(),
        libraries::node(installed).unwrap(),
    );
    let options = Options {
        sentinel: true,
        ..Options::direct(3)
    };
    let options = options
        .with("--sentinel-master-names", "shop")
        .with("--sentinel-password", "watch");
    let mut cluster = Cluster::start(&options.steady()).unwrap();
    let port = |node| {
        cluster
            .connect(node)
            .unwrap()
            .run("CONFIG GET sentinel-port")
            .unwrap()
            .list()[1]
            .text()
    };
    for protocol in ["2", "3"] {
        run(Command::new(&python).args([
            "-B",
            &format!("{SCRIPTS}/sentinel_py.py"),
            &port(1),
            protocol,
        ]))
        .unwrap();
        run(Command::new("node").current_dir(&node).args([
            &format!("{SCRIPTS}/sentinel.mjs"),
            &port(2),
            protocol,
        ]))
        .unwrap();
    }
    // The first master that a connection is told is the one from which it hears of changes.
    let mut found = None;
    wait_until("a node names another one", || {
        found = cluster.nodes().find_map(|node| {
            let address = Address::Tcp(format!("127.0.0.1:{}", port(node)).parse().unwrap());
            let mut client = Client::connect(&address).unwrap();
            for (line, reply) in [
                ("PING", "NOAUTH"),
                ("AUTH x", "WRONGPASS"),
                ("AUTH watch", "OK"),
            ] {
                assert!(client.run(line).unwrap().text().contains(reply), "{line}");
            }
            let old = master_port(&mut client, "shop")?;
            let leader = cluster
                .nodes()
                .find(|it| *it != node && cluster.address(*it).port() == old)?;
            Some((client, leader, old))
        });
        found.is_some()
    })
    .unwrap();
    let (mut client, leader, old) = found.unwrap();
    client.run("PSUBSCRIBE *").unwrap();
    cluster.lines(leader).call("PUBLISH private news");
    cluster.kill(leader).unwrap();
    let mut message = client.read().unwrap();
    while message.list()[2].text() != "+switch-master" {
        assert!(message.list()[2].text().ends_with("sdown"), "{message:?}");
        message = client.read().unwrap();
    }
    let switch = |node| {
        format!(
            "shop 127.0.0.1 {old} 127.0.0.1 {}",
            cluster.address(node).port()
        )
    };
    assert!(
        cluster
            .nodes()
            .any(|node| node != leader && message.list()[3].text() == switch(node)),
        "{message:?}"
    );
}

#[test]
fn a_node_alone_names_itself_and_its_sentinel_port_has_no_data() {
    let address = free_address().unwrap();
    let launch = Launch::unsynced()
        .unwrap()
        .args(["--sentinel-port", &address.port().to_string()]);
    let server = launch.start().unwrap();
    let mut data = server.connect().unwrap();
    data.run("CONFIG SET requirepass secret").unwrap();
    let mut sentinel = Client::connect(&Address::Tcp(address)).unwrap();
    for client in [&mut data, &mut sentinel] {
        assert_eq!(master_port(client, "mymaster"), Some(server.port()));
        assert_eq!(master_port(client, "other"), None);
    }
    assert_eq!(sentinel.run("ROLE").unwrap().list()[0].text(), "sentinel");
    assert!(
        sentinel
            .run("GET k")
            .unwrap()
            .text()
            .contains("unknown command")
    );
    sentinel.run("SUBSCRIBE +switch-master").unwrap();
    data.run("CONFIG SET sentinel-announce db:7").unwrap();
    let expected = format!("mymaster 127.0.0.1 {} db 7", server.port());
    assert_eq!(sentinel.read().unwrap().list()[2].text(), expected);
}

#[test]
fn a_leader_without_a_majority_names_no_master_and_says_who_is_down() {
    let options = Options {
        sentinel: true,
        ..Options::direct(3)
    };
    let mut cluster = Cluster::start(&options.steady()).unwrap();
    let (leader, others) = super::leader_and_others(&cluster);
    let port = super::connect(&cluster, leader).run("CONFIG GET sentinel-port");
    let address = format!("127.0.0.1:{}", port.unwrap().list()[1].text());
    let connect = || Client::connect(&Address::Tcp(address.parse().unwrap())).unwrap();
    let (mut asker, mut listener) = (connect(), connect());
    let quorum = |client: &mut Client| client.run("SENTINEL CKQUORUM mymaster").unwrap().text();
    wait_until("all are up", || quorum(&mut asker).contains("OK 3")).unwrap();
    listener.run("PSUBSCRIBE *").unwrap();
    let mut hear = |channel: &str, text: &str| loop {
        let message = listener.read().unwrap();
        if message.list()[2].text() == channel && message.list()[3].text().starts_with(text) {
            break;
        }
    };
    let replica = format!("slave {}", cluster.address(others[0]));
    cluster.kill(others[0]).unwrap();
    hear("+sdown", &replica);
    cluster.restart(others[0]).unwrap();
    hear("-sdown", &replica);
    others.iter().for_each(|node| cluster.kill(*node).unwrap());
    hear("+sdown", "master mymaster 127.0.0.1");
    wait_until("no quorum", || quorum(&mut asker).contains("NOQUORUM")).unwrap();
    assert_eq!(master_port(&mut asker, "mymaster"), None);
}
