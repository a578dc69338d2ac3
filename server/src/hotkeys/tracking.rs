//! The counts from one `HOTKEYS START` on, and the reply that shows them.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use bailiwick_frame::Encoder;
use bailiwick_keyspace::hash_slot::slot_of;
use bailiwick_settings::clock::now_ms;

use super::usage::{KeyRankings, ReadReport, Usage};

const LAST_SLOT: u16 = 16_383;

/// The options of `HOTKEYS START`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HotkeysOptions {
    pub by_time: bool,
    pub by_bytes: bool,
    /// Number of keys to show.
    pub count: usize,
    pub duration: Option<Duration>,
    /// One in this many commands is counted by key.
    pub sample_ratio: u32,
    /// Empty for all slots.
    pub slots: BTreeSet<u16>,
}

/// Processor time of the process in user code and in the kernel, in milliseconds.
pub type CpuMillis = [u64; 2];

pub(super) struct KeyTracking {
    /// Differs from that of earlier trackings, also in earlier runs of the node.
    pub(super) id: u64,
    options: HotkeysOptions,
    started: Instant,
    started_ms: i64,
    cpu_before: CpuMillis,
    /// Its duration and the processor time at its end, once it is over.
    ended: Option<(Duration, CpuMillis)>,
    rankings: KeyRankings,
    all: Usage,
    selected: Usage,
    sampled: Usage,
    /// Time that the counting itself has taken.
    pub(super) overhead: Duration,
}

impl KeyTracking {
    pub(super) fn new(options: HotkeysOptions, cpu: CpuMillis) -> Self {
        Self {
            id: fastrand::u64(..),
            options,
            started: Instant::now(),
            started_ms: now_ms(),
            cpu_before: cpu,
            ended: None,
            rankings: KeyRankings::default(),
            all: Usage::default(),
            selected: Usage::default(),
            sampled: Usage::default(),
            overhead: Duration::ZERO,
        }
    }

    pub(super) fn is_active(&self) -> bool {
        self.ended.is_none()
    }

    pub(super) fn is_due(&self, now: Instant) -> bool {
        let is_over = |duration| now >= self.started + duration;
        self.is_active() && self.options.duration.is_some_and(is_over)
    }

    pub(super) fn end(&mut self, cpu: CpuMillis) {
        let longest = self.options.duration.unwrap_or(Duration::MAX);
        self.ended = Some((self.started.elapsed().min(longest), cpu));
    }

    pub(super) fn forget(&mut self, head: &[u8]) {
        self.rankings.by_time.forget(head);
        self.rankings.by_bytes.forget(head);
    }

    fn selects(&self, key: &[u8]) -> bool {
        self.options.slots.is_empty() || self.options.slots.contains(&slot_of(key))
    }

    /// Counts a command with these keys, of which there is at least one.
    pub(super) fn count(&mut self, keys: &[&[u8]], usage: Usage) {
        self.all += usage;
        if !self.selects(keys[0]) {
            return;
        }
        self.selected += usage;
        if fastrand::u32(..self.options.sample_ratio) == 0 {
            self.sampled += usage;
            let wanted = Usage {
                nanos: usage.nanos * u64::from(self.options.by_time),
                bytes: usage.bytes * u64::from(self.options.by_bytes),
            };
            self.rankings.add(keys, wanted);
        }
    }

    /// Adds the reads that another member has counted, all of them and in all slots.
    pub(super) fn add_report(&mut self, report: &ReadReport) {
        let ratio = u64::from(self.options.sample_ratio);
        let mut selected = Usage::default();
        for (key, usage) in &report.keys {
            if self.selects(key) {
                selected += *usage;
                self.rankings.add(&[key], *usage / ratio);
            }
        }
        if self.options.slots.is_empty() {
            selected = report.total;
        }
        self.all += report.total;
        self.selected += selected;
        self.sampled += selected / ratio;
    }

    /// Writes the reply of `HOTKEYS GET`.
    pub(super) fn write(&self, cpu: CpuMillis, out: &mut Encoder<'_>) {
        let options = &self.options;
        let (duration, cpu) = self.ended.unwrap_or_else(|| (self.started.elapsed(), cpu));
        let has_slots = !options.slots.is_empty();
        let has_samples = has_slots && options.sample_ratio > 1;
        let micros = |usage: Usage| usage.nanos.div_ceil(1000);
        let cpu_ms = |at: usize| cpu[at].saturating_sub(self.cpu_before[at]);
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
            (true, "collection-duration-ms", duration.as_millis() as u64),
            (options.by_time, "total-cpu-time-user-ms", cpu_ms(0)),
            (options.by_time, "total-cpu-time-sys-ms", cpu_ms(1)),
            (options.by_bytes, "total-net-bytes", self.sampled.bytes),
        ];
        let figures = figures.iter().filter(|(is_shown, ..)| *is_shown);
        let rankings = [
            (
                options.by_time,
                "by-cpu-time-us",
                &self.rankings.by_time,
                1000,
            ),
            (options.by_bytes, "by-net-bytes", &self.rankings.by_bytes, 1),
        ];
        let rankings = rankings.iter().filter(|(is_shown, ..)| *is_shown);
        out.array(1);
        out.map(3 + figures.clone().count() + rankings.clone().count());
        out.bulk(b"tracking-active");
        out.integer(self.is_active().into());
        out.bulk(b"sample-ratio");
        out.integer(options.sample_ratio.into());
        out.bulk(b"selected-slots");
        write_slots(&options.slots, out);
        for (_, name, value) in figures {
            out.bulk(name.as_bytes());
            out.integer(*value as i64);
        }
        for (_, name, keys, unit) in rankings {
            let top = keys.top(options.count);
            out.bulk(name.as_bytes());
            out.array(2 * top.len());
            for (key, sum) in top {
                out.bulk(&key);
                out.integer(sum.div_ceil(*unit) as i64);
            }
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
