//! The way to keys that are scattered over three groups by their hash slots, without tags. Most
//! commands with several keys, and most transactions, run across groups. The connections go to the
//! nodes by turns.

use std::cell::Cell;

use anyhow::{Result, ensure};
use bailiwick_frame::Protocol;
use bailiwick_harness::client::{Address, Client};
use bailiwick_harness::cluster::Cluster;
use bailiwick_harness::slots::{held_slots, scattered};

use super::{Connection, Deployment, LeftOut, nodes, speaking};

pub(super) static LEFT_OUT: &[LeftOut] = &[
    LeftOut {
        commands: &["SWAPDB"],
        only_in_transaction: false,
        reason: "it is refused if several groups have keys",
    },
    LeftOut {
        commands: &["FLUSHDB", "FLUSHALL"],
        only_in_transaction: true,
        reason: "they are refused beside SCAN or RANDOMKEY",
    },
];

struct Scattered {
    cluster: Cluster,
    connections: Cell<u32>,
}

pub(super) fn start() -> Result<Box<dyn Deployment>> {
    Ok(Box::new(Scattered {
        cluster: scattered(nodes::options(3))?,
        connections: Cell::new(0),
    }))
}

impl Deployment for Scattered {
    fn connect(&self, protocol: Protocol) -> Result<Box<dyn Connection>> {
        let count = self.connections.replace(self.connections.get() + 1);
        speaking(self.cluster.connect(1 + count % 3)?, protocol)
    }

    fn connect_to_copy(&self) -> Result<Option<Client>> {
        Ok(None)
    }

    fn nodes(&self) -> Vec<Address> {
        [3, 2, 1]
            .map(|node| Address::Tcp(self.cluster.address(node)))
            .into()
    }

    fn has_outsiders(&self) -> bool {
        true
    }

    fn confirm(&self) -> Result<()> {
        let ranges = held_slots(&mut self.cluster.connect(1)?, "")?;
        let groups = Vec::from_iter(ranges.iter().map(|it| &it.group));
        ensure!(groups == ["a", "b", "root"], "the slots are in {groups:?}");
        Ok(())
    }
}
