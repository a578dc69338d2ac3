//! [`RangeWeights`]: how much each range of a spread prefix burdens its group.
//!
//! A range weighs its share of the bytes; a hot one also its share of the requests. What a single key
//! causes is left out and reported, since the key would take it to any group.

use bailiwick_keyspace::SlotRange;
use bailiwick_keyspace::slot_range::RANGES;

use super::state::RangeLoad;
use crate::handoff::ranges::fits_batch;

/// Bytes that each range is taken to have beyond its own. So a small prefix is divided by slots,
/// and its first keys move nothing.
const BASE_BYTES: f64 = 65_536.0;
/// A range whose keys are so many times as large as usual has a huge one among them...
const HUGE_FACTOR: f64 = 4.0;
/// ...unless more than so many ranges are like that.
const HUGE_MAX: usize = 4;
/// Number of samples below which requests do not matter: about a thousand a second.
const SAMPLES_MIN: u64 = 500;
/// A range is hot with so many times the mean number of samples, and at least [`HOT_SAMPLES_MIN`].
const HOT_FACTOR: u64 = 3;
const HOT_SAMPLES_MIN: u64 = 25;
/// A key is hot with one in so many of all samples.
const HOT_KEY_PART: u64 = 20;

/// The weights of the ranges of a prefix.
pub(super) struct RangeWeights {
    pub(super) of: Vec<f64>,
    pub(super) is_hot: Vec<bool>,
    /// The ranges that cost much more to move than they weigh.
    pub(super) is_huge: Vec<bool>,
    /// The ranges that can move in a batch.
    pub(super) is_small: Vec<bool>,
    /// The keys that were left out, for people.
    pub(super) notes: Vec<String>,
}

impl RangeWeights {
    /// Weighs the ranges for so many groups.
    pub(super) fn new(loads: &[RangeLoad], groups: usize) -> Self {
        let mut weights = Self {
            of: Vec::new(),
            is_hot: vec![false; RANGES],
            is_huge: vec![false; RANGES],
            is_small: loads.iter().map(|it| fits_batch(it.bytes)).collect(),
            notes: Vec::new(),
        };
        weights.add_bytes(loads);
        weights.add_requests(loads, groups);
        weights
    }

    fn add_bytes(&mut self, loads: &[RangeLoad]) {
        let mut sizes = Vec::from_iter(loads.iter().map(|it| it.bytes / it.keys.max(1)));
        sizes.sort_unstable();
        let usual = |load: &RangeLoad| (load.keys * sizes[sizes.len() / 2]) as f64;
        let is_huge = |it: &RangeLoad| it.bytes as f64 > HUGE_FACTOR * (usual(it) + BASE_BYTES);
        if loads.iter().filter(|it| is_huge(it)).count() <= HUGE_MAX {
            self.is_huge = loads.iter().map(is_huge).collect();
        }
        for (range, load) in SlotRange::all().zip(loads) {
            let mut bytes = load.bytes as f64;
            if self.is_huge[range.index()] {
                bytes = usual(load);
                self.notes.push(format!(
                    "slots {}-{} have {} MB, mostly in keys that cannot be divided; see redis-cli --bigkeys",
                    range.first(),
                    range.last(),
                    load.bytes.div_ceil(1 << 20)
                ));
            }
            self.of.push(bytes + BASE_BYTES);
        }
        let all: f64 = self.of.iter().sum();
        self.of.iter_mut().for_each(|weight| *weight /= all);
    }

    fn add_requests(&mut self, loads: &[RangeLoad], groups: usize) {
        let all: u64 = loads.iter().map(|it| it.samples.count).sum();
        if all < SAMPLES_MIN {
            return;
        }
        let mut counts = Vec::new();
        for samples in loads.iter().map(|it| &it.samples) {
            let is_one_key = 2 * samples.lead > samples.count && samples.count > all / HOT_KEY_PART;
            if is_one_key {
                self.notes.push(format!(
                    "key '{}' gets about {} % of the requests, and would in any group; see HOTKEYS",
                    samples.key.escape_ascii(),
                    (samples.count + samples.lead) * 50 / all
                ));
            }
            counts.push(if is_one_key { 0 } else { samples.count });
        }
        let least = (HOT_FACTOR * all / RANGES as u64).max(HOT_SAMPLES_MIN);
        for (at, count) in counts.into_iter().enumerate().filter(|it| it.1 >= least) {
            self.is_hot[at] = true;
            // One range cannot be divided, and must not drive all others out of its group.
            self.of[at] += (count as f64 / all as f64).min(0.5 / groups.max(1) as f64);
        }
    }
}
