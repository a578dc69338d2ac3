//! What `PREFIX INFO` shows.

use crate::config::NodeId;

/// The state of a prefix on one node.
#[derive(Clone, Debug, Default)]
pub struct Status {
    pub members: Vec<MemberStatus>,
    /// All members have the current settings, and nothing to hand over or take.
    pub settled: bool,
    /// All members are sealed and all keys are with their owners, so an export misses nothing.
    pub drained: bool,
    /// Includes expired keys that are not removed yet.
    pub keys: u64,
    pub tombstones: u64,
    /// Keys that other owners have missed, counted once for each.
    pub hints: u64,
    /// Keys held as a stand-in or former owner.
    pub keys_to_hand_over: u64,
    pub ranges: u64,
    pub ranges_to_take: u64,
    /// An estimate.
    pub memory_bytes: u64,
    /// The node's copies were emptied, damaged or set back, and not all is repaired yet.
    pub has_lost_copies: bool,
    /// Several clocks have confirmed the time of the prefix since the start.
    pub is_time_agreed: bool,
    /// How far the node's clock is ahead of that time; 0 if it is close enough to be used.
    pub clock_ahead_ms: i64,
    /// Changes that wait for the disk.
    pub unpersisted_bytes: u64,
    /// The disk has confirmed nothing for a whole request timeout.
    pub is_disk_stalled: bool,
    pub counters: Counters,
}

/// The length of a queue and its limit, in entries or bytes.
#[derive(Clone, Copy, Debug)]
pub struct Queue {
    pub name: &'static str,
    pub len: u64,
    pub limit: u64,
}

/// A member, with the numbers of its last heartbeat.
#[derive(Clone, Debug, Default)]
pub struct MemberStatus {
    pub id: NodeId,
    pub tokens: u32,
    /// The fraction of all keys of which it owns a copy.
    pub share: f64,
    pub reachable: bool,
    pub keys: u64,
    pub hints: u64,
    pub keys_to_hand_over: u64,
    pub ranges_to_take: u64,
}

/// Events on one node since its start.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counters {
    /// Keys that a comparison of digest trees has repaired.
    pub differences: u64,
    pub read_repairs: u64,
    pub hints_delivered: u64,
    pub keys_handed_over: u64,
    /// Values, records and frames with a wrong checksum, and files that are missing or cut.
    pub damaged: u64,
    /// Tombstones that were dropped.
    pub forgotten: u64,
    /// Times that the node found itself on an older copy of its disk.
    pub rollbacks: u64,
    pub bytes_sent: u64,
    /// The part of `bytes_sent` that is hints, ranges and repairs.
    pub transfer_bytes: u64,
}
