//! The keys and prefixes that get most requests during a moment, for `CLUSTER ACTIVITY`.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::top_keys::{Ranking, TopKeys, add_up};

/// Number of keys, and of prefixes, that a node reports.
const REPORTED: usize = 64;

#[derive(Default)]
pub(super) struct KeySample {
    keys: TopKeys,
    prefixes: TopKeys,
}

/// Requests per second.
#[derive(Default, Serialize, Deserialize)]
pub struct BusiestKeys {
    pub keys: Ranking,
    /// By the beginnings of keys, up to the first colon or slash behind their first byte.
    pub prefixes: Ranking,
}

impl KeySample {
    pub(super) fn add(&mut self, keys: &[&[u8]]) {
        for key in keys {
            let end = key.iter().skip(1).position(|it| b":/".contains(it));
            self.keys.add(key, 1);
            self.prefixes.add(&key[..end.map_or(0, |at| at + 2)], 1);
        }
    }

    /// Keys that were seen only once say nothing about their rates, and are left out.
    pub(super) fn rates(self, duration: Duration) -> BusiestKeys {
        let rates = |counts: TopKeys, least| {
            let counts = counts.top(REPORTED).into_iter().filter(|it| it.1 >= least);
            let rate = |count: u64| (count as f64 / duration.as_secs_f64()).round() as u64;
            counts.map(|(key, count)| (key, rate(count))).collect()
        };
        BusiestKeys {
            keys: rates(self.keys, 2),
            prefixes: rates(self.prefixes, 1),
        }
    }
}

impl BusiestKeys {
    /// Adds the rates of another node.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self {
            keys: add_up([self.keys, other.keys]),
            prefixes: add_up([self.prefixes, other.prefixes]),
        }
    }
}
