//! `bailiwick demo`.

use std::io::{BufRead, BufReader};
use std::net::{Ipv4Addr, SocketAddr};
use std::process::{Command, Stdio};

use bailiwick_harness::child::die_with_this_thread;
use bailiwick_harness::client::Address;
use bailiwick_harness::lines::Lines;
use bailiwick_harness::server::{bailiwick_program, directory};

#[test]
fn a_port_serves_as_soon_as_it_is_shown() {
    let holder = directory().unwrap();
    let mut command = Command::new(bailiwick_program().unwrap());
    command
        .args(["demo", "--data"])
        .arg(holder.path().join("demo"));
    command.stdin(Stdio::null()).stdout(Stdio::piped());
    die_with_this_thread(&mut command);
    let mut demo = command.spawn().unwrap();
    let mut output = BufReader::new(demo.stdout.take().unwrap()).lines();
    let port = output.find_map(|it| it.unwrap().split_once("redis-cli -p ")?.1.parse().ok());
    let reply = port.map(|port: u16| {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        Lines::connect(&Address::Tcp(address)).call("SET k v")
    });
    demo.kill().unwrap();
    demo.wait().unwrap();
    assert_eq!(reply.as_deref(), Some("+OK"));
}
