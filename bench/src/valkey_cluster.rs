//! [`ValkeyCluster`]: three primaries with two replicas each, on this machine.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use bailiwick_harness::ports::free_addresses;

use crate::admin::Admin;
use crate::interrupt;
use crate::servers::{Binaries, Class, Kind, Server};
use crate::target::Target;

pub(crate) const PRIMARIES: usize = 3;
const COPIES: usize = 3;
const SLOTS: usize = 16_384;
const PATIENCE: Duration = Duration::from_secs(90);
const LOOK: Duration = Duration::from_millis(100);

/// The primaries come first.
pub(crate) struct ValkeyCluster(Vec<Server>);

impl ValkeyCluster {
    /// Starts the servers, and waits until all slots are served and all replicas are online.
    pub(crate) fn start(binaries: &Binaries, class: Class) -> Result<Self> {
        let mut servers: Vec<Server> = Vec::new();
        for _ in 0..PRIMARIES * COPIES {
            let bus_port = free_addresses(1)?[0].port().to_string();
            let binaries = binaries.with_peer_arguments(&[
                "--cluster-enabled",
                "yes",
                "--cluster-port",
                &bus_port,
                "--repl-diskless-sync-delay",
                "0",
            ]);
            let server = Server::start(&binaries, Kind::Redis, class)?.expect_valkey()?;
            let port = server.address().port().to_string();
            for earlier in &servers {
                ask(earlier, &["CLUSTER", "MEET", "127.0.0.1", &port, &bus_port])?;
            }
            servers.push(server);
        }
        let cluster = Self(servers);
        cluster.assign_roles().map_err(|it| cluster.explain(it))?;
        Ok(cluster)
    }

    pub(crate) fn version(&self) -> Result<String> {
        self.0[0].version()
    }

    fn assign_roles(&self) -> Result<()> {
        let (primaries, replicas) = self.0.split_at(PRIMARIES);
        for (at, primary) in primaries.iter().enumerate() {
            let first = (at * SLOTS / PRIMARIES).to_string();
            let last = ((at + 1) * SLOTS / PRIMARIES - 1).to_string();
            ask(primary, &["CLUSTER", "ADDSLOTSRANGE", &first, &last])?;
        }
        for (replica, primary) in replicas.iter().zip(primaries.iter().cycle()) {
            let id = ask(primary, &["CLUSTER", "MYID"])?;
            await_text(replica, &["CLUSTER", "NODES"], &id, 1)?;
            ask(replica, &["CLUSTER", "REPLICATE", &id])?;
            await_text(replica, &["INFO", "replication"], "link_status:up", 1)?;
        }
        for server in &self.0 {
            await_text(server, &["CLUSTER", "INFO"], "cluster_state:ok", 1)?;
            await_text(server, &["CLUSTER", "NODES"], "slave", replicas.len())?;
        }
        Ok(())
    }
}

impl Target for ValkeyCluster {
    fn address(&self) -> SocketAddr {
        self.0[0].address()
    }

    fn pids(&self) -> Vec<u32> {
        self.0.iter().map(Server::pid).collect()
    }

    fn explain(&self, error: anyhow::Error) -> anyhow::Error {
        self.0[0].explain(error)
    }
}

fn ask(server: &Server, words: &[&str]) -> Result<String> {
    Admin::connect(server.address())?.ask(words)
}

/// Waits until the reply to a command has a text so many times.
fn await_text(server: &Server, words: &[&str], text: &str, count: usize) -> Result<()> {
    let start = Instant::now();
    loop {
        let reply = ask(server, words)?;
        if reply.matches(text).count() >= count {
            return Ok(());
        }
        interrupt::check()?;
        ensure!(
            start.elapsed() < PATIENCE,
            "Valkey Cluster has not formed; {} says:\n{reply}",
            words.join(" ")
        );
        std::thread::sleep(LOOK);
    }
}
