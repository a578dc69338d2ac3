//! What commands cost, and how that is divided among their keys.

use std::ops::{AddAssign, Div};

use bailiwick_frame::Args;
use serde::{Deserialize, Serialize};

use super::top_keys::TopKeys;

/// Time of execution, and bytes of requests and replies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    pub nanos: u64,
    pub bytes: u64,
}

impl Usage {
    /// Returns that of a command, whose request counts as libraries encode it.
    #[must_use]
    pub fn of(args: Args<'_>, nanos: u64, reply_bytes: usize) -> Self {
        let header = |len: usize| len.checked_ilog10().unwrap_or(0) as usize + 4;
        let words = args.iter().map(|arg| header(arg.len()) + arg.len() + 2);
        let bytes = (header(args.len()) + words.sum::<usize>() + reply_bytes) as u64;
        Self { nanos, bytes }
    }
}

impl AddAssign for Usage {
    fn add_assign(&mut self, more: Self) {
        self.nanos = self.nanos.saturating_add(more.nanos);
        self.bytes = self.bytes.saturating_add(more.bytes);
    }
}

impl Div<u64> for Usage {
    type Output = Self;

    fn div(self, parts: u64) -> Self {
        Self {
            nanos: self.nanos / parts,
            bytes: self.bytes / parts,
        }
    }
}

/// The reads that a member has answered since its last report to a leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReadReport {
    pub total: Usage,
    /// The hottest keys. A key may occur twice: with its time, and with its bytes.
    pub keys: Vec<(Vec<u8>, Usage)>,
}

#[derive(Default)]
pub(super) struct KeyRankings {
    pub(super) by_time: TopKeys,
    pub(super) by_bytes: TopKeys,
}

impl KeyRankings {
    /// Gives each key an equal share.
    pub(super) fn add(&mut self, keys: &[&[u8]], usage: Usage) {
        let share = usage / keys.len() as u64;
        for key in keys {
            self.by_time.add(key, share.nanos);
            self.by_bytes.add(key, share.bytes);
        }
    }

    /// Returns the first keys of both rankings.
    pub(super) fn top(&self, count: usize) -> Vec<(Vec<u8>, Usage)> {
        let (by_time, by_bytes) = (self.by_time.top(count), self.by_bytes.top(count));
        let times = by_time
            .into_iter()
            .map(|(key, nanos)| (key, Usage { nanos, bytes: 0 }));
        let sizes = by_bytes
            .into_iter()
            .map(|(key, bytes)| (key, Usage { nanos: 0, bytes }));
        times.chain(sizes).collect()
    }
}
