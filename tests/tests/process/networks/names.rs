//! Name servers that are slow or down, and names with several addresses.

use std::fs;
use std::net::{TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use bailiwick_harness::name_server::NameServer;
use bailiwick_harness::ports::free_address;
use bailiwick_harness::server::{Directory, Launch, Server, directory, wait_until};

use super::{free_port, node};

const NAME: &str = "db.test";

fn name_server(answer: &str) -> NameServer {
    let names = NameServer::new(env!("CARGO_TARGET_TMPDIR")).unwrap();
    names.set(NAME, answer).unwrap();
    names
}

#[track_caller]
fn await_output(server: &Server, text: &str) {
    wait_until(text, || server.output().contains(text)).unwrap();
}

#[test]
fn links_try_every_address_and_return_without_a_name_server() {
    // The first address refuses connections, and the second accepts them but says nothing.
    let (names, port) = (name_server("127.0.0.2 127.0.0.3 127.0.0.1"), free_port());
    let _mute = TcpListener::bind(("127.0.0.3", port)).unwrap();
    let named = node(&format!(
        "--found test --advertise {NAME} --peer 127.0.0.1:{port}"
    ))
    .through(names.through());
    let mut first = named.start().unwrap();
    let second = node(&format!("--join 127.0.0.1:{port}"))
        .through(names.through())
        .start()
        .unwrap();
    second.lines().await_text("SET k 1", "+OK");
    for answer in [NameServer::SILENT, NameServer::DOWN, "127.0.0.2"] {
        names.set(NAME, answer).unwrap();
        first.kill().unwrap();
        first = named.start().unwrap();
        second.lines().await_text("SET k 1", "+OK");
    }
    await_output(&second, "cannot resolve db.test");
    await_output(&second, "cannot connect to another node");
}

#[test]
fn a_node_waits_for_its_own_names_and_listens_on_all_their_addresses() {
    let (names, home) = (name_server(NameServer::DOWN), directory().unwrap());
    let (client, peer) = (free_address().unwrap(), free_port());
    let file = home.path().join("cluster.toml");
    let addresses = format!(
        "client = '{NAME}:{}'\npeer = 'peer.test:{peer}'",
        client.port()
    );
    fs::write(
        &file,
        format!("cluster = 'test'\n[[node]]\nid = 1\nregion = 'eu'\n{addresses}"),
    )
    .unwrap();
    let mut server = Launch::member_in(&home, &file, 1, client)
        .through(names.through())
        .spawn()
        .unwrap();
    for name in [NAME, "peer.test"] {
        await_output(&server, &format!("cannot resolve {name}"));
        names.set(name, "127.0.0.2 127.0.0.1").unwrap();
    }
    server.wait_until_ready().unwrap();
    for ip in ["127.0.0.1", "127.0.0.2"] {
        TcpStream::connect((ip, peer)).unwrap();
    }
}

#[test]
fn a_node_waits_for_the_names_in_join_peer_and_bind() {
    let (names, seed) = (name_server(NameServer::DOWN), node("").start().unwrap());
    let home = directory().unwrap();
    let file = home.path().join("redis.conf");
    fs::write(
        &file,
        format!("bind {NAME}\ndir \"{}\"", home.path().display()),
    )
    .unwrap();
    let file_first = [
        "sh",
        "-c",
        r#"p=$1; shift; exec "$p" "$0" "$@""#,
        file.to_str().unwrap(),
    ];
    let launches = [
        node(&format!("--join {NAME}:{}", seed.port())).through(names.through()),
        node(&format!("--found test --peer {NAME}:{}", free_port())).through(names.through()),
        node("")
            .at(free_address().unwrap())
            .through(names.through())
            .through(file_first),
    ];
    let servers = launches.map(|launch| launch.spawn().unwrap());
    for server in &servers {
        await_output(server, "cannot resolve db.test");
    }
    names.set(NAME, "127.0.0.1").unwrap();
    for mut server in servers {
        server.wait_until_ready().unwrap();
        server.lines().await_text("SET k 1", "+OK");
    }
}

#[test]
fn the_timeout_of_migrate_does_not_include_the_lookup() {
    let (names, target) = (name_server(NameServer::SILENT), node("").start().unwrap());
    let source = node("").through(names.through()).start().unwrap();
    let mut client = source.lines();
    client.call("SET k 1");
    client.send(&format!("MIGRATE {NAME} {} k 0 3000", target.port()));
    thread::sleep(Duration::from_millis(3500));
    names.set(NAME, "127.0.0.2 127.0.0.1").unwrap();
    assert_eq!(client.read(), "+OK");
}

/// Starts a node on an address of the loopback network, with ports for clients and for peers.
fn pod(home: &Directory, names: &NameServer, ip: &str, ports: [u16; 2], way: &str) -> Server {
    let [client, peer] = ports;
    let flags = format!("--fsync never --bind {ip} --advertise {ip} --peer {ip}:{peer} {way}");
    let launch = Launch::bailiwick_in(home).at(format!("{ip}:{client}").parse().unwrap());
    let launch = launch.args(flags.split(' ')).through(names.through());
    launch.spawn().unwrap()
}

#[test]
fn nodes_join_and_move_by_one_name_whose_first_address_is_their_own() {
    for through in 0..2 {
        let ports = [free_port(), free_port()];
        let join = format!("--join {NAME}:{}", ports[through]);
        let homes = [(); 2].map(|()| directory().unwrap());
        let names = ["127.0.0.1 127.0.0.2", "127.0.0.2 127.0.0.1"].map(name_server);
        let mut first = pod(&homes[0], &names[0], "127.0.0.1", ports, "--found test");
        first.wait_until_ready().unwrap();
        let mut second = pod(&homes[1], &names[1], "127.0.0.2", ports, &join);
        second.wait_until_ready().unwrap();
        second.lines().await_text("SET k value", "+OK");
        first.kill().unwrap();
        second.kill().unwrap();

        names[0].set(NAME, "127.0.0.3 127.0.0.4").unwrap();
        names[1].set(NAME, "127.0.0.4 127.0.0.3").unwrap();
        let _first = pod(&homes[0], &names[0], "127.0.0.3", ports, &join);
        let mut second = pod(&homes[1], &names[1], "127.0.0.4", ports, &join);
        second.wait_until_ready().unwrap();
        second.lines().await_text("GET k", "value");
    }
}

#[test]
fn a_member_meets_the_nodes_at_all_addresses_of_a_name() {
    let (names, ports) = (
        name_server("127.0.0.1 127.0.0.2"),
        [free_port(), free_port()],
    );
    let homes = [(); 2].map(|()| directory().unwrap());
    let mut member = pod(&homes[0], &names, "127.0.0.1", ports, "--found test");
    let mut other = pod(&homes[1], &names, "127.0.0.2", ports, "--threads 1");
    member.wait_until_ready().unwrap();
    other.wait_until_ready().unwrap();
    let meet = format!("CLUSTER MEET {NAME} {}", ports[0]);
    assert_eq!(member.lines().call(&meet), "+OK");
    assert_eq!(other.lines().info("cluster", "cluster_name"), "test");
}
