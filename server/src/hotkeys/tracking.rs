//! The counts from one `HOTKEYS START` on.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use bailiwick_keyspace::hash_slot::slot_of;
use bailiwick_settings::clock::now_ms;
use serde::{Deserialize, Serialize};

use super::usage::{KeyRankings, ReadReport, Usage};
use super::{RequestRole, TrackingFigures};

/// Number of keys in the figures of one node. A key that is first in their sum need not be first on any.
const FIGURES_KEYS: usize = 256;

/// The options of `HOTKEYS START`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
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
    /// True if all nodes count.
    pub is_shared: bool,
}

/// Processor time of the process in user code and in the kernel, in milliseconds.
pub type CpuMillis = [u64; 2];

pub(super) struct KeyTracking {
    /// Differs from that of earlier trackings, also in earlier runs of the node.
    pub(super) id: u64,
    pub(super) options: HotkeysOptions,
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
    pub(super) fn count(&mut self, keys: &[&[u8]], mut usage: Usage, part: RequestRole) {
        match part {
            RequestRole::Executor if self.options.is_shared => usage.bytes = 0,
            RequestRole::Replica if self.options.is_shared => return,
            _ => {}
        }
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

    pub(super) fn figures(&self, cpu: CpuMillis) -> TrackingFigures {
        let (duration, cpu) = self.ended.unwrap_or_else(|| (self.started.elapsed(), cpu));
        TrackingFigures {
            options: self.options.clone(),
            is_active: self.is_active(),
            started_ms: self.started_ms,
            duration,
            cpu_ms: [0, 1].map(|at| cpu[at].saturating_sub(self.cpu_before[at])),
            all: self.all,
            selected: self.selected,
            sampled: self.sampled,
            by_time: self.rankings.by_time.top(FIGURES_KEYS),
            by_bytes: self.rankings.by_bytes.top(FIGURES_KEYS),
        }
    }
}
