//! [`RangeTraffic`]: samples of the requests that a node routes to the ranges of spread prefixes.
//!
//! The planner collects them to find hot ranges. Each range also keeps the key that leads a vote
//! among its samples (after Boyer and Moore), since moving a range does not help against one key.

use std::collections::BTreeMap;

use bailiwick_keyspace::SlotRange;
use parking_lot::Mutex;

/// One of so many look-ups is sampled.
const SAMPLE_EVERY: u32 = 64;
/// Keys are told apart by this many bytes at their start.
const KEY_BYTES_MAX: usize = 128;
/// Maximum number of prefixes with samples, if nobody collects them.
const PREFIXES_MAX: usize = 256;

/// The samples of one range.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RangeSamples {
    pub count: u64,
    /// The key that may have most of them.
    pub key: Vec<u8>,
    /// It has at least so many.
    pub lead: u64,
}

impl RangeSamples {
    /// Adds samples, of which `key` has `lead` more than all others.
    pub fn add(&mut self, count: u64, key: &[u8], lead: u64) {
        self.count += count;
        if self.key == key {
            self.lead += lead;
        } else if lead > self.lead {
            self.lead = lead - self.lead;
            key.clone_into(&mut self.key);
        } else {
            self.lead -= lead;
        }
    }
}

/// Samples by prefix and range.
pub type SamplesByRange = BTreeMap<Vec<u8>, BTreeMap<SlotRange, RangeSamples>>;

/// The samples since they were last taken.
#[derive(Debug, Default)]
pub struct RangeTraffic(Mutex<SamplesByRange>);

impl RangeTraffic {
    /// Notes that a key was looked up.
    #[inline]
    pub fn note(&self, prefix: &[u8], range: SlotRange, key: &[u8]) {
        if fastrand::u32(..).is_multiple_of(SAMPLE_EVERY) {
            self.sample(prefix, range, key);
        }
    }

    /// Returns the samples, and begins anew.
    pub fn take(&self) -> SamplesByRange {
        std::mem::take(&mut self.0.lock())
    }

    #[cold]
    fn sample(&self, prefix: &[u8], range: SlotRange, key: &[u8]) {
        let mut all = self.0.lock();
        if all.len() < PREFIXES_MAX || all.contains_key(prefix) {
            let samples = all.entry(prefix.to_vec()).or_default().entry(range);
            samples
                .or_default()
                .add(1, &key[..key.len().min(KEY_BYTES_MAX)], 1);
        }
    }
}
