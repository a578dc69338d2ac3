//! [`Census`]: where the keys are, for a transaction about all of them.

use std::collections::BTreeMap;

use bailiwick_authority::transactions::Key;
use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::CommandError;

/// The error of a transaction that would have to list or change the keys of an open prefix.
pub const HAS_OPEN_KEYS: CommandError = CommandError::text(
    "CROSSSLOT The request concerns all keys, and those of open prefixes cannot be part of a \
     transaction. Nothing was done",
);

/// The groups and open prefixes that have all keys between them.
#[derive(Default)]
pub struct Census {
    /// The encoded share of each group. The shares fit together
    /// ([`judge`](bailiwick_cluster::routing::listing::judge)), so the census is complete while each group still has
    /// its own.
    pub shares: BTreeMap<GroupId, Vec<u8>>,
    /// These have no locks, so no listing of the transaction may reach them.
    pub open_prefixes: Vec<Key>,
}

impl FromIterator<(GroupId, Vec<u8>)> for Census {
    fn from_iter<I: IntoIterator<Item = (GroupId, Vec<u8>)>>(shares: I) -> Self {
        Self {
            shares: shares.into_iter().collect(),
            open_prefixes: Vec::new(),
        }
    }
}
