//! The keys with the largest sums, in bounded memory (the summary of Misra and Gries).
//!
//! When the table is full, the median score is taken from every key, and those with nothing left
//! go. So a key that turns hot late displaces keys that are lukewarm for ever.
//!
//! Invariant: a sum is never too high, and too low by at most 2 / [`MAX_KEYS`] of all that was added.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};

/// Maximum number of keys in a table.
const MAX_KEYS: usize = 2048;
/// Keys are told apart by this many bytes at their start.
const KEY_BYTES_MAX: usize = 1024;

/// Keys with their sums, the largest first.
pub type Ranking = Vec<(Vec<u8>, u64)>;

/// Joins rankings, in which a key may occur several times.
pub(super) fn add_up(rankings: impl IntoIterator<Item = Ranking>) -> Ranking {
    let mut sums = BTreeMap::<_, u64>::new();
    for (key, amount) in rankings.into_iter().flatten() {
        let sum = sums.entry(key).or_default();
        *sum = sum.saturating_add(amount);
    }
    let mut all = Vec::from_iter(sums);
    all.sort_by_key(|it| Reverse(it.1));
    all
}

#[derive(Default)]
pub(super) struct TopKeys(HashMap<Box<[u8]>, KeyTally>);

#[derive(Default)]
struct KeyTally {
    /// What was added since the key last entered the table.
    sum: u64,
    score: u64,
}

impl TopKeys {
    pub(super) fn add(&mut self, key: &[u8], amount: u64) {
        if amount == 0 {
            return;
        }
        let key = &key[..key.len().min(KEY_BYTES_MAX)];
        if let Some(tally) = self.0.get_mut(key) {
            tally.sum = tally.sum.saturating_add(amount);
            tally.score = tally.score.saturating_add(amount);
            return;
        }
        if self.0.len() == MAX_KEYS {
            self.make_room();
        }
        self.0.insert(
            key.into(),
            KeyTally {
                sum: amount,
                score: amount,
            },
        );
    }

    /// Drops the keys that begin with these bytes.
    pub(super) fn forget(&mut self, head: &[u8]) {
        self.0
            .retain(|key, _| !key.starts_with(&head[..head.len().min(KEY_BYTES_MAX)]));
    }

    fn make_room(&mut self) {
        let mut scores: Vec<u64> = self.0.values().map(|tally| tally.score).collect();
        let median = *scores.select_nth_unstable(MAX_KEYS / 2).1;
        self.0.retain(|_, tally| {
            tally.score = tally.score.saturating_sub(median);
            tally.score > 0
        });
    }

    /// Returns up to `count` keys with their sums, the largest first.
    pub(super) fn top(&self, count: usize) -> Ranking {
        let mut all: Vec<_> = self.0.iter().map(|(key, tally)| (key, tally.sum)).collect();
        all.sort_unstable_by_key(|&(key, sum)| (Reverse(sum), key));
        let top = all.into_iter().take(count);
        top.map(|(key, sum)| (key.to_vec(), sum)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_that_turns_hot_late_is_found_among_many() {
        let (mut keys, mut total) = (TopKeys::default(), 0);
        for round in 0..100_000_u32 {
            keys.add(&(round % 20_000).to_le_bytes(), 10);
            let is_hot = round >= 50_000 && round % 50 == 0;
            keys.add(b"hot", if is_hot { 10 } else { 0 });
            total += if is_hot { 20 } else { 10 };
            assert!(keys.0.len() <= MAX_KEYS);
        }
        let (key, sum) = keys.top(1).remove(0);
        assert_eq!(key, b"hot");
        assert!(
            (10_000 - 2 * total / MAX_KEYS as u64..=10_000).contains(&sum),
            "{sum}"
        );
    }

    #[test]
    fn long_keys_are_cut() {
        let mut keys = TopKeys::default();
        keys.add(&[7; 1 << 20], 1);
        keys.add(&[7; KEY_BYTES_MAX], 2);
        assert_eq!(keys.top(9), [(vec![7; KEY_BYTES_MAX], 3)]);
    }
}
