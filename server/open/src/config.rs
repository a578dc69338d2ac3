//! What an engine is told: the settings of its prefix, its own limits, and the time.

use crate::codec::{Input, put_bytes, put_numbers};

/// Most copies of a key: a set of owners is a mask of 64 bits.
pub const MAX_COPIES: usize = 63;

/// The number of a node in its cluster.
pub type NodeId = u64;

/// A node that keeps copies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub id: NodeId,
    pub region: String,
    /// Factor for its number of tokens. With 0 the node is leaving: it only hands over its keys.
    pub weight: u32,
}

/// What a read gets if different values were written apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Conflicts {
    Newest,
    Error,
}

/// The settings of an open prefix. They are equal on all nodes that have the same `epoch`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// Constant for the life of the prefix. Seeds the hash of keys.
    pub id: u64,
    /// Rises with every change of the other fields.
    pub epoch: u64,
    pub members: Vec<Member>,
    pub copies: usize,
    pub read: usize,
    pub write: usize,
    pub conflicts: Conflicts,
    /// Writes of clients are refused, because the prefix is about to move.
    pub sealed: bool,
}

impl Config {
    /// The bytes that [`Config::decode`] reads.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![
            (self.conflicts == Conflicts::Error).into(),
            self.sealed.into(),
        ];
        put_numbers(&mut out, &[self.id, self.epoch]);
        put_numbers(
            &mut out,
            &[self.copies, self.read, self.write].map(|it| it as u64),
        );
        for member in &self.members {
            put_numbers(&mut out, &[member.id, member.weight.into()]);
            put_bytes(&mut out, member.region.as_bytes());
        }
        out
    }

    /// Returns `None` for malformed bytes.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut input = Input(bytes);
        Some(Self {
            conflicts: if input.flag()? {
                Conflicts::Error
            } else {
                Conflicts::Newest
            },
            sealed: input.flag()?,
            id: input.number()?,
            epoch: input.number()?,
            copies: input.size()?,
            read: input.size()?,
            write: input.size()?,
            members: input.repeated(|input| {
                Some(Member {
                    id: input.number()?,
                    weight: input.number()?.try_into().ok()?,
                    region: str::from_utf8(input.bytes()?).ok()?.to_owned(),
                })
            })?,
        })
    }

    /// Whether a node is a member that is not leaving.
    pub(crate) fn takes_keys(&self, node: NodeId) -> bool {
        self.members.iter().any(|it| it.id == node && it.weight > 0)
    }

    pub(crate) fn has(&self, node: NodeId) -> bool {
        self.members.iter().any(|member| member.id == node)
    }

    /// Whether reads and writes must overlap, so that no other node can stand in for an owner.
    pub(crate) fn is_strict(&self) -> bool {
        self.read + self.write > self.copies
    }

    /// Whether reads have to see all writes, but need not overlap with those of earlier settings.
    pub(crate) fn could_miss_writes_of(&self, earlier: &Self) -> bool {
        self.is_strict() && !(earlier.is_strict() && self.read + earlier.write > earlier.copies)
    }

    /// Lowers the quorums to what the members can provide.
    pub(crate) fn clamped(mut self) -> Self {
        let owners = self.members.iter().filter(|it| it.weight > 0).count();
        self.copies = self.copies.clamp(1, owners.clamp(1, MAX_COPIES));
        self.read = self.read.clamp(1, self.copies);
        self.write = self.write.clamp(1, self.copies);
        self
    }
}

/// The settings of one engine.
#[derive(Clone, Debug)]
pub struct Options {
    pub node: NodeId,
    pub region: String,
    /// Random, and new for every engine, so that no dot is used twice whatever the disk has lost.
    pub actor: u64,
    /// Equal for engines that have the same [`Now::steady_ms`]: those of one boot of a machine.
    pub boot: Option<u64>,
    /// The sum of the known steps of the node's clock, before the engine's start.
    pub clock_stepped_ms: i64,
    pub request_timeout_ms: u64,
    /// Period of heartbeats and retries. Other background work runs at multiples of it.
    pub period_ms: u64,
    /// Limit for sending hints, ranges and repairs.
    pub transfer_bytes_per_second: u64,
    /// Number of waiting requests and confirmations from which on the node takes no more.
    pub max_waiting: usize,
    /// Size of the changes that wait for the disk, from which on the node takes no more.
    pub max_unpersisted_bytes: u64,
    /// Memory of a key from which on a peer is asked what it lacks, rather than sent all.
    pub large_key_bytes: usize,
    /// There are `16 ^ range_digits` ranges. Equal on all nodes.
    pub range_digits: u32,
    /// Tokens for each unit of weight. Equal on all nodes.
    pub tokens: u32,
}

impl Options {
    /// The defaults.
    pub fn new(node: NodeId, region: &str, actor: u64) -> Self {
        Self {
            node,
            region: region.to_owned(),
            actor,
            boot: None,
            clock_stepped_ms: 0,
            request_timeout_ms: 5000,
            period_ms: 200,
            transfer_bytes_per_second: 64 << 20,
            max_waiting: 1 << 20,
            max_unpersisted_bytes: 64 << 20,
            large_key_bytes: 16 << 10,
            range_digits: 3,
            tokens: 1024,
        }
    }

    /// How long requests wait for a link. The rest of their time is for their execution.
    pub(crate) fn link_wait_ms(&self) -> u64 {
        self.request_timeout_ms / 2
    }
}

/// The clocks of a node.
#[derive(Clone, Copy, Debug, Default)]
pub struct Now {
    /// The wall clock. May jump.
    pub unix_ms: u64,
    /// The boot clock. Never jumps.
    pub steady_ms: u64,
}
