//! Ends a proposal before a request that could overtake one that is not served.
//!
//! A group postpones what follows such a request in its log. It cannot do so below level 7, nor for
//! a read that is not logged, nor in an open prefix. The connection then repeats that request after the
//! whole proposal. In `MGET moving k`, `SET k v`, the MGET would see the new value. So the SET has to
//! wait for the next proposal. Requests with the same keys need not wait, because they are skipped
//! together. A transaction counts as one request with all its keys.
//!
//! A read-only script or SORT may meet any key, so every write waits for it.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use bailiwick_frame::Args;
use bailiwick_group::proposal::Transaction;
use bailiwick_state_machine::commands::{CommandRef, Keys, finds_keys};

use crate::connection::keys_named;

/// What the requests of a proposal use.
pub(crate) struct TiedKeys {
    /// The keys, by their hashes, of those requests that have several.
    ties: BTreeMap<u64, Tie>,
    /// True if there are several groups.
    is_divided: bool,
    /// True if, then, one of the requests reads keys that it does not name.
    reads_any_key: bool,
}

struct Tie {
    /// Hash of all keys of the requests with this key; `None` if it differs between them.
    keys: Option<u64>,
    is_written: bool,
}

impl TiedKeys {
    pub(crate) fn new(is_divided: bool) -> Self {
        Self {
            ties: BTreeMap::new(),
            is_divided,
            reads_any_key: false,
        }
    }

    /// Notes a request for the proposal. False if it could overtake an earlier one; the proposal
    /// has to end before it.
    #[inline]
    pub(crate) fn admit(&mut self, command: CommandRef, args: Args<'_>) -> bool {
        self.ties.is_empty() && !self.reads_any_key && command.keys == Keys::FIRST
            || self.admit_keys(command, args)
    }

    /// Like [`TiedKeys::admit`], for a transaction.
    pub(crate) fn admit_transaction(&mut self, transaction: &Transaction) -> bool {
        let keys = || {
            let commands = transaction.commands();
            commands.flat_map(|(command, _, args)| keys_named(&command, args))
        };
        if !self.admit_access(transaction.has_write(), || transaction.finds_keys()) {
            return false;
        }
        let first = keys().next();
        self.ties.is_empty() && keys().all(|key| Some(key) == first)
            || self.tie(keys(), transaction.has_write() || transaction.runs_script())
    }

    #[inline(never)]
    fn admit_keys(&mut self, command: CommandRef, args: Args<'_>) -> bool {
        let is_written = command.is_write() || command.runs_script();
        self.admit_access(command.is_write(), || finds_keys(&command, args))
            && self.tie(keys_named(&command, args), is_written)
    }

    fn admit_access(&mut self, is_write: bool, finds_keys: impl FnOnce() -> bool) -> bool {
        self.reads_any_key |= !is_write && self.is_divided && finds_keys();
        !(is_write && self.reads_any_key)
    }

    fn tie<'a>(&mut self, keys: impl Iterator<Item = &'a [u8]>, is_written: bool) -> bool {
        let mut hashes: Vec<u64> = keys.map(hash).collect();
        hashes.sort_unstable();
        hashes.dedup();
        let keys = Some(hash(&hashes));
        let mut ties = hashes.iter().filter_map(|key| self.ties.get(key));
        if ties.any(|tie| tie.keys != keys && (tie.is_written || is_written)) {
            return false;
        }
        if hashes.len() > 1 {
            for key in hashes {
                let tie = self.ties.entry(key).or_insert(Tie { keys, is_written });
                tie.keys = keys.filter(|_| tie.keys == keys);
                tie.is_written |= is_written;
            }
        }
        true
    }
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
