//! The way to a node alone that divides its keys among several groups.

use anyhow::{Result, ensure};
use bailiwick_frame::Protocol;
use bailiwick_harness::client::{Address, Client};
use bailiwick_harness::server::{Launch, Server, wait_until};
use bailiwick_harness::slots::{held_slots, holder_of, keys_by_group};

use super::{Connection, Deployment, nodes, speaking};

struct Sharded(Server);

pub(super) fn start() -> Result<Box<dyn Deployment>> {
    let launch = Launch::bailiwick()?
        .args(nodes::FLAGS)
        .args(["--shards", "3"]);
    let sharded = Sharded(launch.start()?);
    let mut client = sharded.0.connect()?;
    // Several waits, since all moves together take long on a busy machine.
    for slot in (0..16_384).step_by(1024) {
        wait_until("a range has left the root group", || {
            let ranges = held_slots(&mut client, "").unwrap_or_default();
            holder_of(&ranges, slot).is_some_and(|it| it != "root")
        })?;
    }
    wait_until("the shards have their slots", || sharded.confirm().is_ok())?;
    Ok(Box::new(sharded))
}

impl Deployment for Sharded {
    fn connect(&self, protocol: Protocol) -> Result<Box<dyn Connection>> {
        speaking(self.0.connect()?, protocol)
    }

    fn connect_to_copy(&self) -> Result<Option<Client>> {
        Ok(None)
    }

    fn nodes(&self) -> Vec<Address> {
        vec![self.0.address().clone()]
    }

    fn confirm(&self) -> Result<()> {
        let ranges = held_slots(&mut self.0.connect()?, "")?;
        let groups = Vec::from_iter(keys_by_group(&ranges).into_keys());
        ensure!(
            groups == ["shard-1", "shard-2", "shard-3"],
            "the slots are in {groups:?}"
        );
        ensure!(!ranges.iter().any(|it| it.is_moving), "slots are moving");
        Ok(())
    }
}
