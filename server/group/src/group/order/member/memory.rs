//! What members tell each other for the sake of `maxmemory`: the [pressure](MemoryPressure) on their
//! nodes, and the keys that were read there.
//!
//! Both go to all members, so that a new leader knows as much as the old one. Both are hints: the
//! leader's decision is in the log. Members below level 7 are told nothing, and tell nothing.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use bailiwick_keyspace::AccessClock;
use bailiwick_replication::link::Class;
use bailiwick_replication::{Feature, NodeId};

use super::Member;
use super::message::Message;
use crate::group::Tuning;
use crate::group::memory::{Allowance, MemoryPressure};

/// Longest time between two reports of pressure, in nanoseconds.
const REPORT_NS: u64 = 1_000_000_000;
/// A report of this age no longer counts, in nanoseconds: a member that hangs must not block writes.
const STALE_NS: u64 = 5 * REPORT_NS;
/// Shortest time between two messages about reads, in nanoseconds.
const READS_NS: u64 = 2_000_000;

/// The reports of pressure, and this member's own progress.
#[derive(Default)]
pub(super) struct MemoryReports {
    /// The last report of each member, and when it came.
    of: BTreeMap<NodeId, (MemoryPressure, u64)>,
    told: Option<(MemoryPressure, u64)>,
    reads_told_at: u64,
    notes_reads: bool,
}

impl MemoryReports {
    /// The pressure in this member's last report.
    pub(super) fn told_pressure(&self) -> Option<MemoryPressure> {
        self.told.map(|(pressure, _)| pressure)
    }
}

impl Member {
    /// Tells the other members what is new, and notes what their nodes allow.
    pub(super) fn exchange_memory(&mut self, now: u64) {
        let is_idle = self.memory.told.is_none() && self.memory.of.is_empty();
        if is_idle && self.shared.tuning().max_memory_bytes == 0 {
            if self.shared.has_policies() || self.memory.notes_reads {
                self.report_reads(&self.shared.tuning.load_full(), now);
            }
            return;
        }
        let tuning = self.shared.tuning.load_full();
        self.report_pressure(&tuning, now);
        self.report_reads(&tuning, now);
        let reports = &mut self.memory.of;
        reports.retain(|_, (_, at)| now < *at + STALE_NS);
        let allowances = reports
            .values()
            .map(|(it, _)| Allowance::under(&tuning, *it));
        let smallest = allowances.fold(Allowance::UNLIMITED, Allowance::min);
        let memory = &self.shared.memory;
        memory.note_others(smallest);
        let limited = || {
            reports
                .values()
                .map(|it| it.0)
                .filter(|it| it.limit_bytes > 0)
        };
        let sharers = limited().map(|it| it.sharers).max().unwrap_or(0);
        memory.others_sharers.store(sharers, Ordering::Relaxed);
        memory
            .has_member_without_disk
            .store(limited().any(|it| it.lacks_disk), Ordering::Relaxed);
        // One whose log is full takes no more writes anyway, and no removals that would relieve it.
        let is_overfull = reports.iter().any(|(node, (it, _))| {
            it.is_overfull
                && self.shared.has_cold_values()
                && it.limit_bytes >= tuning.max_memory_bytes
                && self
                    .replica
                    .status_of(*node)
                    .is_some_and(|it| !it.0.is_full)
        });
        self.shared
            .memory
            .has_overfull_member
            .store(is_overfull, Ordering::Relaxed);
    }

    /// Handles a member's report of pressure.
    pub(super) fn note_pressure(&mut self, from: NodeId, pressure: MemoryPressure, now: u64) {
        self.memory.of.insert(from, (pressure, now));
    }

    /// Counts the reads of another member's clients, unless a script holds the state.
    pub(super) fn note_reads(&self, notes: &[u8], now: u64) -> Result<(), String> {
        let Some(state) = self.shared.state_unless_held() else {
            return Ok(());
        };
        let now_ms = self.shared.time_ms(&state, now);
        let clock = AccessClock::new(self.shared.tuning().access, now_ms, 0);
        let merged = state.keyspace.merge_reads(notes, &clock);
        merged.map_err(|error| error.to_string())
    }

    fn report_pressure(&mut self, tuning: &Tuning, now: u64) {
        let pressure = self.shared.pressure(tuning);
        let is_known = self
            .memory
            .told
            .is_some_and(|(told, at)| told.is_like(pressure) && now < at + REPORT_NS);
        let has_limit = pressure.limit_bytes > 0;
        if !is_known && (has_limit || self.memory.told.is_some()) {
            self.memory.told = has_limit.then_some((pressure, now));
            self.tell_members(&Message::Pressure(pressure));
        }
    }

    fn report_reads(&mut self, tuning: &Tuning, now: u64) {
        let has_limit = tuning.max_memory_bytes > 0;
        if now < self.memory.reads_told_at + READS_NS {
            return;
        }
        let goes_by_use = tuning.eviction.counts_frequency().is_some();
        let Some(state) = self.shared.state_unless_held() else {
            return;
        };
        let read_log = &state.keyspace.read_log;
        let is_wanted = has_limit && goes_by_use || state.keyspace.ledger.has_clocks();
        self.memory.notes_reads = is_wanted && !self.peers.is_empty();
        read_log.switch(self.memory.notes_reads);
        let notes = read_log.take(&AccessClock::new(tuning.access, 0, 0));
        drop(state);
        self.memory.reads_told_at = now;
        if let Some(notes) = notes {
            self.tell_members(&Message::Reads(notes.into()));
        }
    }

    fn tell_members(&mut self, message: &Message) {
        if !self.replica.is_member() {
            return;
        }
        let payload = message.encode();
        for member in self.replica.configuration().members {
            let node = member.node;
            if self.reaches(node, Feature::MEMBER_MEMORY_REPORTS) {
                self.replica.send(node, Class::Ordered, payload.clone());
            }
        }
    }
}
