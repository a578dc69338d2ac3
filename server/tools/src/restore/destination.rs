//! [`DestinationStatus`]: what the nodes of a running cluster report that matters to a restore.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, bail};
use bailiwick_backup::restore::Image;
use bailiwick_services::node_client::{NodeClient, NodeError};
use serde_json::Value;

use super::staging::patiently;
use crate::progress::size;

/// Tables take about one part in this many beside their entries, and clients go on writing.
const MEMORY_MARGIN: u64 = 4;
/// A node in several groups evicts keys to keep one part in this many of its limit free.
const EVICTION_MARGIN: u64 = 50;

/// The reply to `CLUSTER STATUS`.
#[derive(Default)]
pub(super) struct DestinationStatus(Value);

impl DestinationStatus {
    /// Takes a round of reports, of which a node makes only a few in a second.
    pub(super) fn ask(client: &mut NodeClient) -> Result<Self, NodeError> {
        let reply = patiently(|| client.expect_bulk("CLUSTER STATUS", &[b"CLUSTER", b"STATUS"]))?;
        let status: Value = serde_json::from_slice(&reply).unwrap_or_default();
        match status["nodes"].is_array() {
            true => Ok(Self(status)),
            false => Err(client.refused("CLUSTER STATUS", "something other than a status")),
        }
    }

    pub(super) fn is_cluster(&self) -> bool {
        self.0["cluster"].is_string()
    }

    pub(super) fn is_paused(&self) -> bool {
        self.0["plan"]["state"] == "paused"
    }

    pub(super) fn group(&self, name: &str) -> Option<&Value> {
        list(&self.0["groups"]).find(|it| it["name"] == name)
    }

    pub(super) fn region_of(&self, node: u64) -> Option<&str> {
        let node = list(&self.0["nodes"]).find(|it| it["id"] == node)?;
        Some(node["region"].as_str().unwrap_or_default())
    }

    /// The nodes that are up, or those that are down. An order that needs one of these waits in vain.
    pub(super) fn nodes(&self, is_up: bool) -> impl Iterator<Item = u64> {
        list(&self.0["nodes"])
            .filter(move |it| it["connected"] == is_up)
            .filter_map(|it| it["id"].as_u64())
    }

    /// The number of members that a rule asks for, and that are not among these nodes.
    pub(super) fn shortfall(&self, rule: &str, nodes: &BTreeSet<u64>) -> usize {
        let lacking = |word: &str| {
            let (region, count) = word.rsplit_once(':')?;
            let there = nodes
                .iter()
                .filter(|it| self.region_of(**it) == Some(region));
            Some(count.parse::<usize>().ok()?.saturating_sub(there.count()))
        };
        rule.split(' ').filter_map(lacking).sum()
    }

    pub(super) fn regions(&self) -> BTreeMap<u64, String> {
        list(&self.0["nodes"])
            .filter_map(|it| Some((it["id"].as_u64()?, it["region"].as_str()?.to_owned())))
            .collect()
    }

    /// The name, the visible time and the clock offset of each group that reports them.
    pub(super) fn group_clocks(&self) -> impl Iterator<Item = (&str, i64, i64)> {
        let groups = list(&self.0["nodes"]).flat_map(|it| list(&it["report"]["groups"]));
        groups.filter_map(|it| {
            let offset_ms = it["clock_offset_ms"].as_i64().unwrap_or(0);
            Some((it["name"].as_str()?, it["time_ms"].as_i64()?, offset_ms))
        })
    }

    /// Refuses if a node could evict present keys to make room, which a failed restore would not bring
    /// back. Any node is taken to get all keys.
    pub(super) fn check_room(&self, image: &Image) -> Result<()> {
        let bytes: u64 = image.stored_keys().map(|it| it.1.booked_bytes()).sum();
        for node in list(&self.0["nodes"]) {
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
        let node = list(&self.0["nodes"]).find(|node| {
            let memory = &node["report"]["memory"];
            let [used, own] =
                ["used_bytes", "max_bytes"].map(|it| memory[it].as_u64().unwrap_or(0));
            let limit = limit.unwrap_or(own);
            memory["spills"] != true && (1..used).contains(&(limit - limit / EVICTION_MARGIN))
        })?;
        node["id"].as_u64()
    }

    pub(super) fn has_failing_backup(&self) -> bool {
        let streams =
            list(&self.0["nodes"]).filter_map(|it| it["report"]["backup"]["streams"].as_array());
        streams
            .flatten()
            .any(|it| !it["error"].is_null() || !it["defect"].is_null())
    }
}

pub(super) fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}
