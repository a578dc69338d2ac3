//! How often this node's clients use keys of several groups, and of which prefixes.
//!
//! Each runtime thread has a table of its own, so only readers contend for its lock.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bailiwick_authority::transactions::LockCounts;
use bailiwick_group::proposal::Proposal;
use bailiwick_replication::GroupId;
use bailiwick_transaction::Effort;
use parking_lot::Mutex;

use super::Node;

/// Maximum number of pairs in a thread's table. Further ones are only counted together.
const MAX_PAIRS: usize = 1000;
/// Maximum number of groups that the slow log and a span name.
const MAX_NAMED_GROUPS: usize = 16;

/// Two prefixes, in byte order. They are the same for keys in different groups of a spread prefix.
pub type PrefixPair<'a> = (&'a [u8], &'a [u8]);

/// Counters of transactions across groups.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TransactionCounts {
    pub transactions: u64,
    /// Those that have read without locks.
    pub snapshots: u64,
    /// Those that have ended with an error of their own.
    pub failures: u64,
    /// Attempts that have met another transaction or a write.
    pub conflicts: u64,
    /// Attempts and rehearsals that have met keys that were not named.
    pub reruns: u64,
    pub rehearsals: u64,
    /// Attempts whose rehearsal was wrong.
    pub mismatches: u64,
    /// Requests of one group that have found a key locked.
    pub lock_waits: u64,
    pub batches: u64,
    /// Items that batches have answered.
    pub batch_items: u64,
    /// Proposals of which a batch has left items unanswered.
    pub batch_returns: u64,
    pub joint_commits: u64,
    /// Batches that have had a turn among the nodes of their region.
    pub shared_turns: u64,
    /// Uses of pairs for which there was no room.
    pub unlisted_pairs: u64,
}

/// The table of one runtime thread.
#[derive(Default)]
pub struct TransactionStats(Mutex<TransactionTable>);

#[derive(Default)]
struct TransactionTable {
    counts: TransactionCounts,
    /// Nested, so that a pair is found without a copy of its prefixes.
    pairs: BTreeMap<Vec<u8>, BTreeMap<Vec<u8>, u64>>,
    /// The number of pairs.
    len: usize,
}

impl TransactionCounts {
    fn add_attempts(&mut self, effort: Effort) {
        self.conflicts += u64::from(effort.conflicts);
        self.reruns += u64::from(effort.discoveries);
        self.rehearsals += u64::from(effort.rehearsals);
        self.mismatches += u64::from(effort.mismatches);
    }
}

impl TransactionStats {
    /// Counts a transaction that has ended.
    pub fn add(&self, effort: Effort, pairs: &[PrefixPair<'_>]) {
        let mut table = self.0.lock();
        let counts = &mut table.counts;
        counts.transactions += 1;
        counts.snapshots += u64::from(effort.is_snapshot && !effort.has_failed);
        counts.failures += u64::from(effort.has_failed);
        counts.add_attempts(effort);
        pairs.iter().for_each(|pair| table.add_pair(*pair));
    }

    /// Counts a batch that has ended.
    pub fn add_batch(&self, effort: Effort, proposals: &[Box<Proposal>]) {
        let counts = &mut self.0.lock().counts;
        counts.batches += 1;
        counts.add_attempts(effort);
        for proposal in proposals {
            counts.batch_items += proposal.outcome.answered as u64;
            counts.batch_returns += u64::from(!proposal.is_answered());
        }
    }

    /// Counts a joint commit of shards.
    pub fn add_joint_commit(&self) {
        self.0.lock().counts.joint_commits += 1;
    }

    /// Counts a turn at busy keys.
    pub fn add_shared_turn(&self) {
        self.0.lock().counts.shared_turns += 1;
    }

    /// Counts a request that has found a key locked.
    pub fn add_lock_wait(&self) {
        self.0.lock().counts.lock_waits += 1;
    }

    /// Forgets everything.
    pub fn reset(&self) {
        *self.0.lock() = TransactionTable::default();
    }
}

impl TransactionTable {
    fn add_pair(&mut self, (first, second): PrefixPair<'_>) {
        if let Some(count) = (self.pairs.get_mut(first)).and_then(|it| it.get_mut(second)) {
            *count += 1;
        } else if self.len < MAX_PAIRS {
            let seconds = self.pairs.entry(first.to_vec()).or_default();
            seconds.insert(second.to_vec(), 1);
            self.len += 1;
        } else {
            self.counts.unlisted_pairs += 1;
        }
    }

    fn retain(&mut self, exists: impl Fn(&[u8]) -> bool) {
        self.pairs.retain(|first, seconds| {
            seconds.retain(|second, _| exists(second));
            exists(first) && !seconds.is_empty()
        });
        self.len = self.pairs.values().map(BTreeMap::len).sum();
    }
}

impl Node {
    /// Names the groups of a transaction as `eu,us`, or with `...` for those beyond the first ones.
    #[must_use]
    pub fn group_names(&self, groups: &[GroupId]) -> String {
        let first = groups.iter().take(MAX_NAMED_GROUPS);
        let mut names = Vec::from_iter(first.map(|it| self.core.group_name(*it)));
        names.extend((groups.len() > MAX_NAMED_GROUPS).then(|| "...".to_owned()));
        names.join(",")
    }

    /// Returns the counters, summed over all threads.
    #[must_use]
    pub fn transaction_counts(&self) -> TransactionCounts {
        let mut sum = TransactionCounts::default();
        for worker in self.workers() {
            let counts = worker.transactions.0.lock().counts;
            sum.transactions += counts.transactions;
            sum.snapshots += counts.snapshots;
            sum.failures += counts.failures;
            sum.conflicts += counts.conflicts;
            sum.reruns += counts.reruns;
            sum.rehearsals += counts.rehearsals;
            sum.mismatches += counts.mismatches;
            sum.lock_waits += counts.lock_waits;
            sum.batches += counts.batches;
            sum.batch_items += counts.batch_items;
            sum.batch_returns += counts.batch_returns;
            sum.joint_commits += counts.joint_commits;
            sum.shared_turns += counts.shared_turns;
            sum.unlisted_pairs += counts.unlisted_pairs;
        }
        sum
    }

    /// Returns the most frequent pairs of prefixes, with their numbers of transactions. Dropped
    /// prefixes are removed from the tables on the way.
    #[must_use]
    pub fn frequent_pairs(&self, limit: usize) -> Vec<([Vec<u8>; 2], u64)> {
        let mut sums = BTreeMap::<_, u64>::new();
        for worker in self.workers() {
            let mut table = worker.transactions.0.lock();
            if let Some(cluster_node) = self.core.cluster_node() {
                let view = cluster_node.directory.view();
                table.retain(|prefix| view.owner_of_prefix(prefix).is_some());
            }
            for (first, seconds) in &table.pairs {
                for (second, count) in seconds {
                    *sums.entry([first.clone(), second.clone()]).or_default() += count;
                }
            }
        }
        let mut sums = Vec::from_iter(sums);
        sums.sort_by_key(|(_, count)| Reverse(*count));
        sums.truncate(limit);
        sums
    }

    /// Returns what this node's groups hold for transactions, by their names. A group is left out
    /// while a script holds its state.
    #[must_use]
    pub fn lock_counts(&self) -> Vec<(String, LockCounts)> {
        let groups = self.core.group_replicas.all();
        let own = groups.values().filter(|it| it.standing().takes_part());
        own.filter_map(|group| {
            let counts = group.state_unless_held().map(|state| {
                let now_ms = group.time_ms(&state);
                state.authority.transactions.counts(now_ms)
            });
            Some((self.core.group_name(group.id()), counts?))
        })
        .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_table_counts_new_pairs_together_until_prefixes_are_dropped() {
        let mut table = TransactionTable::default();
        for number in (0..MAX_PAIRS + 3).chain([7]) {
            table.add_pair((b"", number.to_string().as_bytes()));
        }
        assert_eq!((table.len, table.counts.unlisted_pairs), (MAX_PAIRS, 3));
        assert_eq!(table.pairs[&b""[..]][&b"7"[..]], 2);
        table.retain(|prefix| prefix != b"7");
        table.add_pair((b"a", b"b"));
        assert_eq!((table.len, table.counts.unlisted_pairs), (MAX_PAIRS, 3));
    }
}
