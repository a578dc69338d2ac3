//! A node alone, or a group of three that begins with one member down. All writes are synced.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Error, Result, anyhow};
use bailiwick_harness::server::{Launch, Server, peak_bytes, wait_until};

use crate::admin::Admin;
use crate::cluster::{Cluster, Place};
use crate::node_program::NodeProgram;

const CATCH_UP_LIMIT: Duration = Duration::from_secs(600);
/// Three busy nodes share one disk, and an election or a timeout would end the run.
const PATIENT: [&str; 6] = [
    "--election-period",
    "1000",
    "--lease-duration",
    "1000",
    "--request-timeout",
    "30000",
];

pub(super) struct Nodes {
    setup: NodeSetup,
    peak_bytes: usize,
}

enum NodeSetup {
    Alone {
        server: Server,
        launch: Box<Launch>,
    },
    Group {
        cluster: Box<Cluster>,
        leader: Place,
        absent: Place,
    },
}

impl Nodes {
    pub(super) fn start(program: &NodeProgram, count: usize) -> Result<Self> {
        let program = program.with("--fsync", "always");
        let setup = if count == 1 {
            let launch = Launch::bailiwick_in(&Arc::new(program.disk_dir()?));
            let launch = Box::new(
                launch
                    .program(Some(program.path()))
                    .args(program.arguments()),
            );
            NodeSetup::Alone {
                server: launch.start()?,
                launch,
            }
        } else {
            let mut cluster = Box::new(Cluster::start(&program, &PATIENT)?);
            let leader = cluster.wait_for_leader()?;
            let absent = cluster.others(leader)[0];
            cluster.kill(absent);
            NodeSetup::Group {
                cluster,
                leader,
                absent,
            }
        };
        Ok(Self {
            setup,
            peak_bytes: 0,
        })
    }

    /// That of the leader.
    pub(super) fn address(&self) -> SocketAddr {
        match &self.setup {
            NodeSetup::Alone { server, .. } => (Ipv4Addr::LOCALHOST, server.port()).into(),
            NodeSetup::Group {
                cluster, leader, ..
            } => cluster.address(*leader),
        }
    }

    pub(super) fn pids(&self) -> Vec<u32> {
        match &self.setup {
            NodeSetup::Alone { server, .. } => vec![server.pid()],
            NodeSetup::Group { cluster, .. } => cluster.pids(),
        }
    }

    pub(super) fn store_on_disk(&self) -> Result<()> {
        insist(self.address(), &["PREFIX", "SET", "", "STORE", "disk"])
    }

    /// Returns the most resident memory that any process has had, including the killed ones.
    pub(super) fn note_peak(&mut self) -> Result<usize> {
        for pid in self.pids() {
            self.peak_bytes = self.peak_bytes.max(peak_bytes(pid)?);
        }
        Ok(self.peak_bytes)
    }

    /// Kills the leader, and waits until it is back.
    pub(super) fn kill_and_restart(&mut self) -> Result<()> {
        self.note_peak()?;
        match &mut self.setup {
            NodeSetup::Alone { server, launch } => {
                server.kill()?;
                *server = launch.start()?;
            }
            NodeSetup::Group {
                cluster, leader, ..
            } => {
                cluster.kill(*leader);
                restart_as_leader(cluster, *leader)?;
            }
        }
        Ok(())
    }

    /// Returns the time that it takes to catch up. It leads afterwards, so replies show its data.
    pub(super) fn hand_over_to_absent_member(&mut self) -> Result<Duration> {
        let NodeSetup::Group {
            cluster,
            leader,
            absent,
        } = &mut self.setup
        else {
            return Ok(Duration::ZERO);
        };
        *leader = *absent;
        restart_as_leader(cluster, *absent)
    }

    /// Adds the output of the nodes to an error.
    pub(super) fn explain(&self, error: Error) -> Error {
        match &self.setup {
            NodeSetup::Alone { server, .. } => anyhow!("{error:#}\n{}", server.output()),
            NodeSetup::Group { cluster, .. } => cluster.explain(error),
        }
    }
}

/// Returns the time until it had caught up.
fn restart_as_leader(cluster: &mut Cluster, place: Place) -> Result<Duration> {
    let began = Instant::now();
    cluster.restart(place)?;
    cluster.wait_until_level(place, CATCH_UP_LIMIT)?;
    let (time, address) = (began.elapsed(), cluster.address(place));
    insist(
        address,
        &["GROUP", "TRANSFER", "root", &(place + 1).to_string()],
    )?;
    insist(address, &["DBSIZE"])?;
    Ok(time)
}

fn insist(address: SocketAddr, words: &[&str]) -> Result<()> {
    wait_until(&words.join(" "), || {
        Admin::connect(address)
            .and_then(|mut it| it.ask(words))
            .is_ok()
    })
}
