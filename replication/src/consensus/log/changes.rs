//! Changes of the log beyond appending: by catching up, checkpoints, configurations and the crate's
//! snapshots.
//!
//! Each keeps the invariants of [`Log`] and marks what has to be written; none writes.

use bailiwick_ids::Mark;
use bytes::Bytes;
use omnipaxos::ballot_leader_election::Ballot;

use super::Log;
use crate::ConfigurationId;
use crate::consensus::Configuration;
use crate::consensus::entry::{LogSlot, Prefix};
use crate::consensus::mark::Tail;
use crate::consensus::meta::promise_to;

impl Log {
    /// Takes entries that are decided at a peer, the first of them behind `from`, which must not
    /// leave a gap. Entries that this log has accepted behind them are kept, as this member's vote
    /// may have helped to choose them, unless they follow upon a different entry than the last of
    /// these.
    pub(crate) fn install_decided(&mut self, from: u64, entries: Vec<Bytes>) {
        let upto = from + entries.len() as u64;
        if from > self.decided() || upto <= self.decided() {
            return;
        }
        let skip = self.decided() - from;
        let last = entries
            .last()
            .map_or(Mark::Unknown, |entry| Mark::of(entry));
        let keep = self.keep_behind(upto, last);
        let start = self.decided();
        self.truncate(start);
        let new = entries.into_iter().skip(skip as usize).chain(keep);
        self.push(new.map(LogSlot).collect());
        self.meta.decided = upto;
        self.dirty = true;
        self.check_invariants();
    }

    /// The entries accepted behind `index`, if the entry at `index` is the decided one.
    fn keep_behind(&self, index: u64, decided: Mark) -> Vec<Bytes> {
        if index >= self.end() || self.mark_at(index).contradicts(decided) {
            return Vec::new();
        }
        self.read(index..self.end())
    }

    /// Continues the log behind a received checkpoint that is on disk and covers the entries up to
    /// `index`, beyond all that is decided here. `mark` is the mark of its last entry.
    pub(crate) fn install_checkpoint(&mut self, index: u64, mark: Mark) {
        assert!(
            index > self.decided(),
            "a checkpoint at {index} for a log decided up to {}",
            self.decided()
        );
        let keep = self.keep_behind(index, mark);
        self.trimmed_mark = mark;
        self.entries.clear();
        self.resident_bytes = 0;
        (self.trimmed, self.resident, self.compacted) = (index, index, index);
        self.meta.decided = index;
        self.durable = index;
        self.compact = Some(index);
        self.first_new = None;
        self.push(keep.into_iter().map(LogSlot).collect());
        self.dirty = true;
        self.check_invariants();
    }

    /// Drops the entries up to `index`, which are covered by checkpoints.
    pub(crate) fn trim(&mut self, index: u64) {
        if index <= self.trimmed {
            return;
        }
        assert!(
            index <= self.compacted && index <= self.durable,
            "trim to {index}, compacted {}, durable {}",
            self.compacted,
            self.durable
        );
        self.trimmed_mark = self.mark_at(index);
        while self.resident < index {
            if let Some(entry) = self.entries.pop_front() {
                self.resident_bytes -= entry.len();
            }
            self.resident += 1;
        }
        self.trimmed = index;
        self.compact = Some(index);
        if let Some(first) = &mut self.first_new {
            *first = (*first).max(index);
        }
        self.dirty = true;
        self.check_invariants();
    }

    /// Notes that this member has forgotten votes, and possibly its promise of this ballot.
    pub(crate) fn owe(&mut self, promise: Ballot) {
        self.meta.promise = self.meta.promise.max(Some(promise));
        self.meta.owes.get_or_insert_default();
        self.dirty = true;
    }

    /// Prepares for grants of this length.
    pub(crate) fn store_grant_length(&mut self, length_ns: u64) {
        if length_ns > self.meta.longest_grant_ns {
            self.meta.longest_grant_ns = length_ns;
            self.dirty = true;
        }
    }

    /// Notes that no votes are missing any more.
    pub(crate) fn settle(&mut self) {
        self.meta.owes = None;
        self.dirty = true;
    }

    /// Whether another member's log, sent from this one's decided index on, has the same entry
    /// there. That member may have less of the same log; then its last entry is compared. A log
    /// from a round after this one's lineage cannot be a shorter part of it: that round would hold
    /// all that is decided here, unless the group has lost it.
    pub(crate) fn agrees_with(&self, tail: &Tail) -> bool {
        match tail.end.0 < self.decided() {
            true if tail.round > self.lineage() => false,
            true => !self.mark_at(tail.end.0).contradicts(tail.end_mark),
            false => !self.mark_at(self.decided()).contradicts(tail.mark),
        }
    }

    /// Replaces everything behind the decided index by another member's entries, which makes this
    /// log as good as that one.
    pub(crate) fn adopt(&mut self, tail: &Tail) {
        self.truncate(self.decided());
        self.push(tail.entries.iter().cloned().map(LogSlot).collect());
        self.meta.decided = self.meta.decided.max(tail.decided.0.min(self.end()));
        self.meta.accepted_round = Some(tail.round).filter(|round| *round != Ballot::default());
        self.meta.promise = self.meta.promise.max(self.meta.accepted_round);
        self.dirty = true;
        self.check_invariants();
    }

    /// Begins the log of the next configuration: entries behind `applied` are void, and no promise
    /// has been made yet.
    pub(crate) fn begin_configuration(&mut self, configuration: Configuration, applied: u64) {
        let sealed_at = configuration.begins_after.0;
        assert!(
            sealed_at <= applied && applied <= self.decided(),
            "configuration {} begins after {sealed_at}, applied is {applied}, decided {}",
            configuration.id.0,
            self.decided()
        );
        self.truncate(applied);
        self.meta.decided = self.meta.decided.min(self.end());
        self.meta.promise = None;
        self.meta.accepted_round = None;
        self.meta.source_round = None;
        self.meta.owes = None;
        self.meta.retired = None;
        self.meta.longest_grant_ns = 0;
        self.meta.configuration = configuration;
        self.compacted = self.trimmed;
        self.dirty = true;
        self.check_invariants();
    }

    /// Promises never to accept anything in this configuration's era or an earlier one.
    pub(crate) fn promise_to_era(&mut self, later: ConfigurationId) {
        self.meta.promise = Some(promise_to(later));
        self.dirty = true;
    }

    pub(super) fn truncate(&mut self, upto: u64) {
        assert!(
            upto >= self.trimmed,
            "truncation to {upto}, trimmed {}",
            self.trimmed
        );
        if upto >= self.end() {
            return;
        }
        if upto < self.resident {
            self.entries.clear();
            self.resident_bytes = 0;
            self.resident = upto;
        } else {
            for entry in self.entries.drain((upto - self.resident) as usize..) {
                self.resident_bytes -= entry.len();
            }
        }
        self.durable = self.durable.min(upto);
        self.first_new = Some(self.first_new.map_or(upto, |first| first.min(upto)));
        self.dirty = true;
    }

    pub(super) fn push(&mut self, entries: Vec<LogSlot>) {
        if entries.is_empty() {
            return;
        }
        let end = self.end();
        self.first_new = Some(self.first_new.map_or(end, |first| first.min(end)));
        self.dirty = true;
        for LogSlot(entry) in entries {
            self.resident_bytes += entry.len();
            self.entries.push_back(entry);
        }
    }

    /// Takes over the crate's snapshot up to `compacted`. Entries that are decided here are the
    /// same everywhere; behind them, the snapshot's tail is taken over.
    pub(super) fn take_snapshot(&mut self, snapshot: Prefix, compacted: u64, old_decided: u64) {
        if self.is_compacting {
            self.compacted = compacted;
            return;
        }
        assert!(
            snapshot.end() == compacted,
            "a snapshot of {} entries for an index of {compacted}",
            snapshot.end()
        );
        assert!(
            snapshot.known <= old_decided,
            "a snapshot names {} entries as known, only {old_decided} are",
            snapshot.known
        );
        if compacted > old_decided {
            self.truncate(old_decided);
            let skip = (old_decided - snapshot.known) as usize;
            self.push(snapshot.tail.into_iter().skip(skip).collect());
        }
        self.compacted = compacted;
        self.dirty = true;
    }
}
