//! A key with its database and its position, the hash by which it is placed.

use bailiwick_keyspace::KeyHash;
use smallvec::SmallVec;

use crate::codec::{Input, put_bytes, put_varint};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key {
    pub position: u64,
    pub db: u32,
    pub name: SmallVec<u8, 24>,
}

impl Key {
    pub(crate) fn new(db: u32, name: &[u8], seed: u64) -> Self {
        Self {
            position: KeyHash::of(name, seed).0,
            db,
            name: SmallVec::from(name),
        }
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        put_varint(out, self.db.into());
        put_bytes(out, &self.name);
    }

    pub(crate) fn decode(input: &mut Input<'_>, seed: u64) -> Option<Self> {
        Some(Self::new(
            input.number()?.try_into().ok()?,
            input.bytes()?,
            seed,
        ))
    }
}

/// Hashes two numbers. Tokens and digests depend on it, so it is part of the protocol.
pub(crate) fn mix(first: u64, second: u64) -> u64 {
    let both = u128::from(first) << 64 | u128::from(second);
    KeyHash::of(&both.to_le_bytes(), 0).0
}
