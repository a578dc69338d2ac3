//! The sizes of ranges and the samples of their requests, which the planner's node collects
//! from all nodes while a prefix is spread.
//!
//! ```text
//! report = (prefix | range u8 | keys + 1, or 0 if not led here | bytes | samples | lead | key)*
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;

use bailiwick_cluster::node_core::NodeCore;
use bailiwick_cluster::remote::RemoteRequest;
use bailiwick_cluster::routing::internal_request::{self, Reply};
use bailiwick_directory::directory::range_traffic::RangeSamples;
use bailiwick_frame::Protocol;
use bailiwick_keyspace::SlotRange;
use bailiwick_keyspace::codec::{DecodeError, Reader, put_bytes, put_varint};
use bailiwick_keyspace::slot_range::RANGES;
use bailiwick_replication::NodeId;

use super::state::RangeLoad;

/// Samples lose one in so many with each round, so those of half a minute count.
const FADE: u64 = 16;

/// The loads of all ranges, by prefix.
#[derive(Clone, Default)]
pub(super) struct Loads(BTreeMap<Vec<u8>, Arc<[RangeLoad]>>);

impl Loads {
    pub(super) fn of(&self, prefix: &[u8]) -> Option<Arc<[RangeLoad]>> {
        self.0.get(prefix).cloned()
    }

    /// Asks these nodes, and returns the new loads of these prefixes. Blocks. A range of which
    /// nobody reports keeps its size.
    pub(super) fn collect(&self, node: &NodeCore, nodes: &[NodeId], prefixes: &[Vec<u8>]) -> Self {
        let faded = |prefix: &Vec<u8>| {
            let mut loads =
                (self.0.get(prefix)).map_or(vec![RangeLoad::default(); RANGES], |it| it.to_vec());
            for samples in loads.iter_mut().map(|it| &mut it.samples) {
                samples.count -= samples.count.div_ceil(FADE);
                samples.lead -= samples.lead.div_ceil(FADE);
            }
            (prefix.clone(), loads)
        };
        let mut all = BTreeMap::from_iter(prefixes.iter().map(faded));
        for id in nodes {
            let reply = node
                .remote
                .ask(*id, RemoteRequest::RangeLoads, Protocol::Resp2);
            if let Ok(Ok(Reply::Bulk(Some(report)))) = reply.map(|it| internal_request::parse(&it))
            {
                // What could be read of it counts.
                let _ = add(&mut all, &report);
            }
        }
        Self(
            all.into_iter()
                .map(|(prefix, it)| (prefix, it.into()))
                .collect(),
        )
    }
}

fn add(all: &mut BTreeMap<Vec<u8>, Vec<RangeLoad>>, report: &[u8]) -> Result<(), DecodeError> {
    let mut reader = Reader::new(report);
    while !reader.is_done() {
        let (prefix, [range]) = (reader.string()?, reader.array()?);
        let (keys, bytes) = (reader.varint()?.checked_sub(1), reader.varint()?);
        let (count, lead, key) = (reader.varint()?, reader.varint()?, reader.string()?);
        if let Some(load) = all.get_mut(prefix).map(|it| &mut it[usize::from(range)]) {
            load.samples.add(count, key, lead);
            if let Some(keys) = keys {
                (load.keys, load.bytes) = (keys, bytes);
            }
        }
    }
    Ok(())
}

/// This node's report: the sizes of the ranges that it leads, and its samples since the last one.
#[must_use]
pub fn report(node: &NodeCore) -> Vec<u8> {
    let mut out = Vec::new();
    let mut put =
        |prefix: &[u8], range: SlotRange, size: (usize, usize), samples: &RangeSamples| {
            put_bytes(&mut out, prefix);
            out.push(range.0);
            for number in [size.0 as u64, size.1 as u64, samples.count, samples.lead] {
                put_varint(&mut out, number);
            }
            put_bytes(&mut out, &samples.key);
        };
    let groups = Vec::from_iter(node.group_replicas.all().values().cloned());
    for group in groups.iter().filter(|group| group.standing().leads()) {
        let Some(state) = group.state_unless_held() else {
            continue;
        };
        for prefix in state.authority.spread_prefixes() {
            for range in state.authority.held_ranges(prefix) {
                let (name, keyspace) = (range.name(prefix), &state.keyspace);
                let size = (
                    keyspace.partition_len(&name) + 1,
                    keyspace.partition_bytes(&name),
                );
                if !keyspace.is_being_sorted(&name) {
                    put(prefix, range, size, &RangeSamples::default());
                }
            }
        }
    }
    let samples = node
        .cluster_node()
        .map(|it| it.directory.view().traffic().take());
    for (prefix, ranges) in samples.into_iter().flatten() {
        for (range, samples) in ranges {
            put(&prefix, range, (0, 0), &samples);
        }
    }
    out
}
