//! [`DestinationNodes`]: what the nodes of a running cluster report that matters to a restore.

use anyhow::{Result, bail};
use bailiwick_backup::restore::Image;
use bailiwick_services::node_client::{NodeClient, NodeError};
use serde_json::Value;

use crate::progress::size;

/// Tables take about one part in this many beside their entries, and clients go on writing.
const MEMORY_MARGIN: u64 = 4;
/// A node in several groups evicts keys to keep one part in this many of its limit free.
const EVICTION_MARGIN: u64 = 50;

/// The `nodes` of `CLUSTER STATUS`.
pub(super) struct DestinationNodes(Vec<Value>);

impl DestinationNodes {
    pub(super) fn ask(client: &mut NodeClient) -> Result<Self, NodeError> {
        let reply = client.expect_bulk("CLUSTER STATUS", &[b"CLUSTER", b"STATUS"])?;
        let status: Value = serde_json::from_slice(&reply).unwrap_or_default();
        let nodes = status["nodes"].as_array().cloned().map(Self);
        nodes.ok_or_else(|| client.refused("CLUSTER STATUS", "something other than a status"))
    }

    /// Refuses if a node could evict present keys to make room, which a failed restore would not bring
    /// back. Any node is taken to get all keys.
    pub(super) fn check_room(&self, image: &Image) -> Result<()> {
        let bytes: u64 = image.stored_keys().map(|it| it.1.booked_bytes()).sum();
        for node in &self.0 {
            let memory = &node["report"]["memory"];
            let [used, limit] =
                ["used_bytes", "max_bytes"].map(|it| memory[it].as_u64().unwrap_or(0));
            let needed = used + bytes + bytes / MEMORY_MARGIN;
            if memory["evicts"] == true && (1..needed).contains(&limit) {
                bail!(
                    "present keys could be evicted, since node {} may need {} for them and the restored \
                     ones. No key was replaced; raise maxmemory, or set maxmemory-policy to noeviction \
                     until it is done",
                    node["id"],
                    size(needed as f64)
                );
            }
        }
        Ok(())
    }

    /// A node whose keys fill this `maxmemory`, or else its own, and cannot go to a disk.
    pub(super) fn full_node(&self, limit: Option<u64>) -> Option<u64> {
        let node = self.0.iter().find(|node| {
            let memory = &node["report"]["memory"];
            let [used, own] =
                ["used_bytes", "max_bytes"].map(|it| memory[it].as_u64().unwrap_or(0));
            let limit = limit.unwrap_or(own);
            memory["spills"] != true && (1..used).contains(&(limit - limit / EVICTION_MARGIN))
        })?;
        node["id"].as_u64()
    }

    pub(super) fn has_failing_backup(&self) -> bool {
        let streams = self
            .0
            .iter()
            .filter_map(|it| it["report"]["backup"]["streams"].as_array());
        streams
            .flatten()
            .any(|it| !it["error"].is_null() || !it["defect"].is_null())
    }
}
