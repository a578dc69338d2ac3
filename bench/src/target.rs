//! What load is sent to: a server alone, or the leader of three nodes.

use std::net::SocketAddr;

use anyhow::Result;

use crate::cluster::{Cluster, Place};
use crate::load::{Generator, LoadSpec};
use crate::node_program::NodeProgram;
use crate::servers::{Class, Server};

/// Running processes with one address for clients.
pub(crate) trait Target {
    /// Where it takes clients without TLS.
    fn address(&self) -> SocketAddr;

    /// The processes whose costs count.
    fn pids(&self) -> Vec<u32>;

    /// Opens the connections of a load.
    fn connect(&self, spec: LoadSpec) -> Result<Generator> {
        Generator::connect(spec)
    }

    /// Adds what the processes wrote to an error.
    fn explain(&self, error: anyhow::Error) -> anyhow::Error;
}

impl Target for Server {
    fn address(&self) -> SocketAddr {
        self.address()
    }

    fn pids(&self) -> Vec<u32> {
        vec![self.pid()]
    }

    fn connect(&self, spec: LoadSpec) -> Result<Generator> {
        self.connect(spec)
    }

    fn explain(&self, error: anyhow::Error) -> anyhow::Error {
        self.explain(error)
    }
}

/// Three nodes in one group, asked at their leader.
pub(crate) struct Leader {
    cluster: Cluster,
    place: Place,
}

impl Leader {
    /// # Errors
    /// As [`Cluster::start`].
    pub(crate) fn start(program: &NodeProgram, class: Class) -> Result<Self> {
        let mut cluster = Cluster::start(program, &class.node_arguments())?;
        let place = cluster.wait_for_leader()?;
        Ok(Self { cluster, place })
    }
}

impl Target for Leader {
    fn address(&self) -> SocketAddr {
        self.cluster.address(self.place)
    }

    fn pids(&self) -> Vec<u32> {
        self.cluster.pids()
    }

    fn explain(&self, error: anyhow::Error) -> anyhow::Error {
        self.cluster.explain(error)
    }
}
