//! [`Disputes`]: brings the proposals of different lanes together while they need the same keys.
//!
//! A job queue adds with a script, takes with a move, and finishes with a `MULTI`. In three lanes, their
//! batches would make each other fail. In one, all other requests would wait for slow scripts.

use std::collections::{BTreeSet, HashSet};
use std::time::Duration;

use bailiwick_authority::transactions::Key;
use bailiwick_group::proposal::ProposalRequest;
use parking_lot::RwLock;
use xxhash_rust::xxh3::xxh3_64;

use crate::request::named_keys;

/// Time after the last conflict at which all keys are forgotten. Finding them again costs several conflicts.
const DISPUTED_FOR: Duration = Duration::from_secs(30);
/// Number of keys at which they are forgotten earlier.
const MAX_KEYS: usize = 1024;

/// The keys at which central steps have met a conflict.
#[derive(Default)]
pub(crate) struct Disputes(RwLock<DisputedKeys>);

#[derive(Default)]
struct DisputedKeys {
    hashes: HashSet<u64>,
    /// The time at which they are all forgotten.
    until: Duration,
}

impl Disputes {
    pub(crate) fn note(&self, keys: &BTreeSet<Key>, now: Duration) {
        let mut disputed = self.0.write();
        if disputed.until <= now || disputed.hashes.len() >= MAX_KEYS {
            disputed.hashes.clear();
        }
        disputed.until = now + DISPUTED_FOR;
        disputed.hashes.extend(keys.iter().map(|key| xxh3_64(key)));
    }

    /// Whether a proposal names one of the keys.
    pub(crate) fn concern(&self, request: &ProposalRequest, now: Duration) -> bool {
        let disputed = self.0.read();
        let is_disputed = |key| disputed.hashes.contains(&xxh3_64(key));
        now < disputed.until && named_keys(request).into_iter().any(is_disputed)
    }
}
