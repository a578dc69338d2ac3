//! Redis Sentinel beside a cluster: it is not needed, but its orders and reports must be consistent
//! with the cluster.
//!
//! One case is beyond a server's control: if the node that Sentinel promotes dies before Sentinel
//! has finished its failover, Sentinel waits for that node, and names it, until it is back. So the
//! tests wait for the end of a failover.

use std::fs;
use std::net::TcpListener;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use bailiwick_harness::child::die_with_this_thread;
use bailiwick_harness::client::{Address, Client, Value};
use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::server::wait_until;
use tempfile::TempDir;

use super::{connect, expect_error, leader_and_others};

/// A Sentinel process that monitors the cluster.
struct Sentinel {
    process: Child,
    address: Address,
    _directory: TempDir,
}

impl Sentinel {
    fn start(cluster: &Cluster, watched: u32) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let listener = TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let address = listener.local_addr().unwrap();
        drop(listener);
        let file = directory.path().join("sentinel.conf");
        let text = format!(
            "port {}\nbind 127.0.0.1\nsentinel monitor shop 127.0.0.1 {} 1\n\
             sentinel down-after-milliseconds shop 2000\nsentinel failover-timeout shop 5000\n",
            address.port(),
            cluster.address(watched).port()
        );
        fs::write(&file, text).unwrap();
        let mut command = Command::new("redis-server");
        command.arg(&file).arg("--sentinel").stdout(Stdio::null());
        die_with_this_thread(&mut command);
        Self {
            process: command.spawn().unwrap(),
            address: Address::Tcp(address),
            _directory: directory,
        }
    }

    fn ask(&self, line: &str) -> Option<Value> {
        let mut client = Client::connect(&self.address).ok()?;
        client.set_timeout(Duration::from_secs(5)).ok()?;
        client.run(line).ok()
    }

    /// The port of the node that Sentinel names as master.
    fn master(&self) -> Option<u16> {
        let answer = self.ask("SENTINEL get-master-addr-by-name shop")?;
        answer.list().get(1)?.text().parse().ok()
    }

    /// Whether Sentinel names the present leader, and has finished its failover.
    fn agrees_with(&self, cluster: &Cluster) -> bool {
        let master = self.ask("SENTINEL MASTER shop");
        let flags = master.and_then(|master| {
            let words = master.list().iter().map(Value::text);
            words.skip_while(|word| word != "flags").nth(1)
        });
        let port = cluster
            .leader()
            .map(|leader| cluster.address(leader).port());
        flags.is_some_and(|flags| flags == "master") && port.is_some() && self.master() == port
    }

    fn knows_replicas(&self, count: usize) -> bool {
        let answer = self.ask("SENTINEL replicas shop");
        answer.is_some_and(|answer| answer.list().len() == count)
    }
}

impl Drop for Sentinel {
    fn drop(&mut self) {
        // The process may have ended by itself.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Three nodes whose leader stays: Sentinel takes 20 seconds and more to notice a change.
fn steady() -> Cluster {
    Cluster::start(&Options::direct(3).steady()).unwrap()
}

#[test]
fn sentinel_orders_a_failover_and_names_a_leader_that_lives() {
    let mut cluster = steady();
    let (leader, _) = leader_and_others(&cluster);
    let sentinel = Sentinel::start(&cluster, leader);
    wait_until("Sentinel finds the members", || sentinel.knows_replicas(2)).unwrap();
    wait_until("a failover takes place", || {
        // Refused until Sentinel has discovered enough members.
        sentinel.ask("SENTINEL FAILOVER shop");
        cluster.leader().is_some_and(|now| now != leader)
    })
    .unwrap();
    let agree = |cluster: &Cluster| sentinel.agrees_with(cluster);
    wait_until("Sentinel and the group agree", || agree(&cluster)).unwrap();
    // The group replaces a dead leader, and Sentinel then names a live one.
    let leader = cluster.wait_for_leader().unwrap();
    cluster.kill(leader).unwrap();
    wait_until("Sentinel names the next leader", || agree(&cluster)).unwrap();
    cluster.restart(leader).unwrap();
    let told = expect_error(&cluster, leader, "REPLICAOF 127.0.0.1 1", "ERR");
    assert!(told.contains("not a node of this cluster"), "{told}");
}

#[test]
fn sentinel_finds_the_leader_from_any_member() {
    let cluster = steady();
    let (_, others) = leader_and_others(&cluster);
    let sentinel = Sentinel::start(&cluster, others[0]);
    // Sentinel believes that its master is a replica after two of these periods, by default of ten
    // seconds each. Before Redis 7, it refuses the command.
    let hurry = || sentinel.ask("SENTINEL DEBUG INFO-PERIOD 1000").is_some();
    wait_until("Sentinel answers", hurry).unwrap();
    wait_until("Sentinel finds the members", || sentinel.knows_replicas(2)).unwrap();
    let agree = || sentinel.agrees_with(&cluster);
    wait_until("Sentinel names the leader", agree).unwrap();
}

#[test]
fn a_member_that_is_told_to_replicate_nobody_leads() {
    let cluster = Cluster::start(&Options::direct(3)).unwrap();
    let (_, others) = leader_and_others(&cluster);
    for order in ["REPLICAOF NO ONE", "SLAVEOF no one"] {
        let answer = connect(&cluster, others[0]).run(order).unwrap();
        assert_eq!(answer, Value::ok());
        wait_until("it leads", || cluster.leader() == Some(others[0])).unwrap();
    }
    let port = cluster.address(others[1]).port();
    let order = format!("REPLICAOF 127.0.0.1 {port}");
    let answer = connect(&cluster, others[0]).run(&order).unwrap();
    assert_eq!(answer, Value::ok());
    wait_until("the other one leads", || {
        cluster.leader() == Some(others[1])
    })
    .unwrap();
}
