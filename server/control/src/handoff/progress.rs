//! Progress reports of the jobs that run on this node.

use std::time::Instant;

use bailiwick_replication::GroupId;
use parking_lot::Mutex;

/// A running job.
#[derive(Debug)]
pub struct Progress {
    /// The group for which it runs.
    pub group: GroupId,
    /// The prefix that changes hands.
    pub prefix: Vec<u8>,
    /// Start time.
    pub since: Instant,
    now: Mutex<Sample>,
}

/// Progress of a job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sample {
    /// The phase, for people.
    pub phase: &'static str,
    /// Number of keys that were sent and still exist.
    pub keys: u64,
    pub bytes: u64,
}

impl Progress {
    /// Creates the progress of a new job.
    #[must_use]
    pub fn new(group: GroupId, prefix: &[u8]) -> Self {
        Self {
            group,
            prefix: prefix.to_vec(),
            since: Instant::now(),
            now: Mutex::default(),
        }
    }

    /// The current progress.
    #[must_use]
    pub fn sample(&self) -> Sample {
        *self.now.lock()
    }

    /// Updates the progress.
    pub fn note(&self, sample: Sample) {
        *self.now.lock() = sample;
    }
}
