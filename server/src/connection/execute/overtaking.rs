//! Keeps the order of a pipeline's requests for one key while other keys move.
//!
//! A group skips a request if it does not serve one of its keys, and the connection repeats that
//! request after the whole proposal. In `DEL moving k`, `SET k v`, the DEL would then remove the new
//! value. So the SET has to wait for the next proposal. Requests with the same keys need not wait,
//! because they are skipped together. A transaction counts as one request with all its keys.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use bailiwick_cluster::proposal::Transaction;
use bailiwick_frame::Args;
use bailiwick_state_machine::commands::{CommandRef, Keys};

/// The keys, by their hashes, of those requests in a proposal that have several.
#[derive(Default)]
pub(crate) struct TiedKeys(BTreeMap<u64, Tie>);

struct Tie {
    /// Hash of all keys of the requests with this key; `None` if it differs between them.
    keys: Option<u64>,
    is_written: bool,
}

impl TiedKeys {
    /// Notes a request for the proposal. False if it could overtake an earlier one; the proposal
    /// has to end before it.
    #[inline]
    pub(super) fn admit(&mut self, command: CommandRef, args: Args<'_>) -> bool {
        self.0.is_empty() && command.keys == Keys::FIRST || self.admit_keys(command, args)
    }

    /// Like [`TiedKeys::admit`], for a transaction.
    pub(super) fn admit_transaction(&mut self, transaction: &Transaction) -> bool {
        let keys = || {
            let commands = transaction.commands();
            commands.flat_map(|(command, _, args)| keys_of(command, args))
        };
        let first = keys().next();
        self.0.is_empty() && keys().all(|key| Some(key) == first)
            || self.tie(keys(), transaction.has_write() || transaction.runs_script())
    }

    #[inline(never)]
    fn admit_keys(&mut self, command: CommandRef, args: Args<'_>) -> bool {
        let is_written = command.is_write() || command.runs_script();
        self.tie(keys_of(command, args), is_written)
    }

    fn tie<'a>(&mut self, keys: impl Iterator<Item = &'a [u8]>, is_written: bool) -> bool {
        let mut hashes: Vec<u64> = keys.map(hash).collect();
        hashes.sort_unstable();
        hashes.dedup();
        let keys = Some(hash(&hashes));
        let mut ties = hashes.iter().filter_map(|key| self.0.get(key));
        if ties.any(|tie| tie.keys != keys && (tie.is_written || is_written)) {
            return false;
        }
        if hashes.len() > 1 {
            for key in hashes {
                let tie = self.0.entry(key).or_insert(Tie { keys, is_written });
                tie.keys = keys.filter(|_| tie.keys == keys);
                tie.is_written |= is_written;
            }
        }
        true
    }
}

fn keys_of(command: CommandRef, args: Args<'_>) -> impl Iterator<Item = &[u8]> {
    command.keys.indexes(args).map(move |at| args.arg(at))
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
