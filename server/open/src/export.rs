//! Exports that leave out the values which an earlier export has brought.
//!
//! The coordinator of a key compares the hash of what it would send with the one in the request.

use std::collections::HashMap;

use xxhash_rust::xxh3::xxh3_128;

use crate::codec::{Input, put_bytes, put_numbers};
use crate::resolved::ResolvedKey;

/// The [`ExportedKey::hash`] of keys, by database and name.
pub type ExportHashes = HashMap<(u32, Vec<u8>), u128>;

/// What an export says of a key.
#[derive(Clone, Debug, PartialEq)]
pub enum ExportedKey {
    /// The key is new to the caller, or has changed, or its coordinator is below level 9.
    Resolved(ResolvedKey),
    /// The key with this database and name still has the hash that the caller knows.
    Unchanged(u32, Vec<u8>),
}

impl ExportedKey {
    /// Hashes an encoded [`ResolvedKey`].
    #[must_use]
    pub fn hash(encoded: &[u8]) -> u128 {
        xxh3_128(encoded)
    }

    /// Encodes a key for a caller that may know its hash. An unchanged key ends before its value.
    pub(crate) fn encode(resolved: &ResolvedKey, known_hash: Option<&[u8]>) -> Vec<u8> {
        let mut out = resolved.encode();
        if known_hash.is_some_and(|it| it == Self::hash(&out).to_le_bytes()) {
            out.clear();
            put_numbers(&mut out, &[resolved.db.into(), 0]);
            put_bytes(&mut out, &resolved.key);
        }
        out
    }

    /// Returns `None` for malformed bytes.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let input = &mut Input(bytes);
        let (db, _expiry, key) = (input.number()?, input.number()?, input.bytes()?);
        match input.is_done() {
            true => Some(Self::Unchanged(db.try_into().ok()?, key.to_vec())),
            false => ResolvedKey::decode(bytes).map(Self::Resolved),
        }
    }
}
