//! [`TrackingFigures`]: the result of a tracking on one node or on several, and the reply that shows it.

use std::collections::BTreeSet;
use std::time::Duration;

use bailiwick_frame::Encoder;
use serde::{Deserialize, Serialize};

use super::top_keys::{Ranking, add_up};
use super::{CpuMillis, HotkeysOptions, Usage};

const LAST_SLOT: u16 = 16_383;

/// What has been counted so far.
#[derive(Serialize, Deserialize)]
pub struct TrackingFigures {
    pub(super) options: HotkeysOptions,
    pub(super) is_active: bool,
    pub(super) started_ms: i64,
    pub(super) duration: Duration,
    pub(super) cpu_ms: CpuMillis,
    pub(super) all: Usage,
    pub(super) selected: Usage,
    pub(super) sampled: Usage,
    pub(super) by_time: Ranking,
    pub(super) by_bytes: Ranking,
}

impl TrackingFigures {
    /// Whether they are a node's share of a tracking of all nodes.
    #[must_use]
    pub fn is_shared(&self) -> bool {
        self.options.is_shared
    }

    /// Adds the share of another node.
    #[must_use]
    pub fn plus(mut self, other: Self) -> Self {
        self.is_active |= other.is_active;
        self.duration = self.duration.max(other.duration);
        self.cpu_ms = [0, 1].map(|at| self.cpu_ms[at].saturating_add(other.cpu_ms[at]));
        self.all += other.all;
        self.selected += other.selected;
        self.sampled += other.sampled;
        self.by_time = add_up([self.by_time, other.by_time]);
        self.by_bytes = add_up([self.by_bytes, other.by_bytes]);
        self
    }

    /// Writes the reply of `HOTKEYS GET`.
    pub fn write(&self, missing_nodes: Option<String>, out: &mut Encoder<'_>) {
        let options = &self.options;
        let has_slots = !options.slots.is_empty();
        let has_samples = has_slots && options.sample_ratio > 1;
        let micros = |usage: Usage| usage.nanos.div_ceil(1000);
        let figures = [
            (
                has_samples,
                "sampled-commands-selected-slots-us",
                micros(self.sampled),
            ),
            (
                has_slots,
                "all-commands-selected-slots-us",
                micros(self.selected),
            ),
            (true, "all-commands-all-slots-us", micros(self.all)),
            (
                has_samples,
                "net-bytes-sampled-commands-selected-slots",
                self.sampled.bytes,
            ),
            (
                has_slots,
                "net-bytes-all-commands-selected-slots",
                self.selected.bytes,
            ),
            (true, "net-bytes-all-commands-all-slots", self.all.bytes),
            (
                true,
                "collection-start-time-unix-ms",
                self.started_ms.unsigned_abs(),
            ),
            (
                true,
                "collection-duration-ms",
                self.duration.as_millis() as u64,
            ),
            (options.by_time, "total-cpu-time-user-ms", self.cpu_ms[0]),
            (options.by_time, "total-cpu-time-sys-ms", self.cpu_ms[1]),
            (options.by_bytes, "total-net-bytes", self.sampled.bytes),
        ];
        let figures = figures.iter().filter(|(is_shown, ..)| *is_shown);
        let rankings = [
            (options.by_time, "by-cpu-time-us", &self.by_time, 1000),
            (options.by_bytes, "by-net-bytes", &self.by_bytes, 1),
        ];
        let rankings = rankings.iter().filter(|(is_shown, ..)| *is_shown);
        out.array(1);
        let fixed = 3 + usize::from(missing_nodes.is_some());
        out.map(fixed + figures.clone().count() + rankings.clone().count());
        out.bulk(b"tracking-active");
        out.integer(self.is_active.into());
        out.bulk(b"sample-ratio");
        out.integer(options.sample_ratio.into());
        out.bulk(b"selected-slots");
        write_slots(&options.slots, out);
        for (_, name, value) in figures {
            out.bulk(name.as_bytes());
            out.integer(*value as i64);
        }
        for (_, name, keys, unit) in rankings {
            let top = &keys[..keys.len().min(options.count)];
            out.bulk(name.as_bytes());
            out.array(2 * top.len());
            for (key, sum) in top {
                out.bulk(key);
                out.integer(sum.div_ceil(*unit) as i64);
            }
        }
        if let Some(missing) = missing_nodes {
            out.bulk(b"missing-nodes");
            out.bulk(missing.as_bytes());
        }
    }
}

/// Writes slots as ranges; a slot without neighbours is a range of one number.
fn write_slots(slots: &BTreeSet<u16>, out: &mut Encoder<'_>) {
    let mut ranges = Vec::from_iter(slots.is_empty().then_some([0, LAST_SLOT]));
    for &slot in slots {
        match ranges.last_mut() {
            Some([_, last]) if *last + 1 == slot => *last = slot,
            _ => ranges.push([slot, slot]),
        }
    }
    out.array(ranges.len());
    for range in ranges {
        let ends = &range[..if range[0] == range[1] { 1 } else { 2 }];
        out.array(ends.len());
        ends.iter().for_each(|slot| out.integer((*slot).into()));
    }
}
