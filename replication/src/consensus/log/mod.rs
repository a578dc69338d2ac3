//! The log of one group on one node: what the crate stores, and what must be written to disk for
//! it.
//!
//! It owns the entries behind the last trim, of which the older ones may be on disk only, and the
//! few numbers that consensus keeps beside them. It writes nothing: [`Log::take_write`] returns the
//! changes, and [`Log::persisted`] is called once they are on disk. Older entries are read back
//! through a [`LogSource`].

mod changes;
mod storage;

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use omnipaxos::ballot_leader_election::Ballot;
pub(crate) use storage::SharedLog;

use super::entry::LogSlot;
use super::injected_bug::{self, InjectedBug};
use super::meta::Meta;
use crate::{ConfigurationId, LogIndex};
use bailiwick_ids::Mark;

/// Reads entries that were written earlier and are no longer in memory.
pub trait LogSource: Send {
    /// Reads entries from `from` on, all of which are on disk: as many as take `max_bytes` there,
    /// but at least one, and none beyond `to`. A source that cannot read them ends the process, as
    /// the contents of the disk are then unknown.
    fn read(&self, from: LogIndex, to: LogIndex, max_bytes: usize) -> Vec<Bytes>;
}

/// A write that must be on disk, completely or not at all, before the messages that wait for it are
/// sent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogWrite {
    /// Entries up to this one are no longer needed; they are dropped before the rest is written.
    pub compact: Option<LogIndex>,
    /// Index of the first of `entries`.
    pub first: LogIndex,
    /// Entries that replace the log from `first` on; empty if nothing was appended.
    pub entries: Vec<Bytes>,
    /// The record beside the log, as a whole.
    pub meta: Vec<u8>,
    /// True if the record holds a new promise, round or configuration. Others rely on it from now
    /// on, so it must be synced even where entries are not.
    pub is_binding: bool,
}

/// The parts of the record that others rely on.
#[derive(PartialEq, Eq)]
struct Bound {
    promise: Option<Ballot>,
    accepted_round: Option<Ballot>,
    owes: Option<Ballot>,
    configuration: ConfigurationId,
    longest_grant_ns: u64,
}

/// The log.
///
/// Invariants: `trimmed <= resident <= end` where `resident` is the first index in memory,
/// `decided <= end`, `compacted <= decided`, `durable <= end`. Indexes here count entries:
/// "up to 7" means that entries 1 to 7 are in it.
pub(crate) struct Log {
    /// Consensus and configuration, as stored.
    pub(crate) meta: Meta,
    /// Entries up to here are covered by a checkpoint and may be gone from the log.
    trimmed: u64,
    /// Entries `resident + 1 ..= end`.
    entries: VecDeque<Bytes>,
    resident: u64,
    resident_bytes: usize,
    /// Number of entries that the crate considers part of its snapshot.
    compacted: u64,
    durable: u64,
    /// The accepted round on disk, and the one in the present write.
    durable_round: Option<Ballot>,
    round_in_write: Option<Ballot>,
    /// The configuration on disk.
    durable_configuration: ConfigurationId,
    /// The maximum length of a grant that is stored with it.
    durable_grant_ns: u64,
    /// Those parts of the record in the last write that was handed out.
    bound: Bound,
    first_new: Option<u64>,
    compact: Option<u64>,
    dirty: bool,
    /// True while a snapshot is taken that only moves `compacted`.
    is_compacting: bool,
    /// Mark of the entry at `trimmed`.
    trimmed_mark: Mark,
    source: Box<dyn LogSource>,
}

impl Log {
    /// Opens the log as it was left on disk.
    pub(crate) fn open(meta: Meta, source: Box<dyn LogSource>) -> Log {
        let (trimmed, end) = (meta.trimmed, meta.end);
        let log = Log {
            trimmed,
            entries: VecDeque::new(),
            resident: end,
            resident_bytes: 0,
            compacted: trimmed,
            durable: end,
            durable_round: meta.accepted_round,
            round_in_write: meta.accepted_round,
            durable_configuration: meta.configuration.id,
            durable_grant_ns: meta.longest_grant_ns,
            bound: bound(&meta),
            first_new: None,
            compact: None,
            dirty: false,
            is_compacting: false,
            trimmed_mark: meta.trimmed_mark,
            source,
            meta,
        };
        log.check_invariants();
        log
    }

    /// Number of entries, trimmed ones included.
    pub(crate) fn end(&self) -> u64 {
        self.resident + self.entries.len() as u64
    }

    pub(crate) fn decided(&self) -> u64 {
        self.meta.decided
    }

    pub(crate) fn durable(&self) -> u64 {
        self.durable
    }

    /// The last index whose entries can no longer be read.
    pub(crate) fn trimmed(&self) -> u64 {
        self.trimmed
    }

    /// The entries `range.start + 1 ..= range.end`.
    pub(crate) fn read(&self, range: Range<u64>) -> Vec<Bytes> {
        let wanted = range.end.saturating_sub(range.start);
        let entries = self.read_step(range, usize::MAX);
        let found = entries.len() as u64;
        assert_eq!(found, wanted, "the disk gave {found} of {wanted} entries");
        entries
    }

    /// The first of the entries `range.start + 1 ..= range.end`: about `max_bytes` of them, but at
    /// least one if there is any.
    pub(crate) fn read_step(&self, range: Range<u64>, max_bytes: usize) -> Vec<Bytes> {
        let Range { start, end } = range;
        assert!(
            start >= self.trimmed && end <= self.end(),
            "entries {start}..{end} of a log that holds {}..{}",
            self.trimmed,
            self.end()
        );
        let mut out = Vec::new();
        if start < end.min(self.resident) {
            let upto = end.min(self.resident);
            let source = &self.source;
            out = source.read(LogIndex(start + 1), LogIndex(upto), max_bytes);
            assert!(!out.is_empty(), "the disk gave no entry behind {start}");
            if start + (out.len() as u64) < upto {
                return out;
            }
        }
        let mut bytes: usize = out.iter().map(Bytes::len).sum();
        let from = start.max(self.resident) - self.resident;
        let upto = end.max(self.resident) - self.resident;
        for entry in self.entries.range(from.min(upto) as usize..upto as usize) {
            if bytes >= max_bytes {
                break;
            }
            bytes += entry.len();
            out.push(entry.clone());
        }
        out
    }

    /// Whether the entries `from..=to` take more than `limit` bytes; entries that are not in memory
    /// always count as too many.
    pub(crate) fn is_heavy(&self, from: u64, to: u64, limit: usize) -> bool {
        if from < self.resident {
            return from < to;
        }
        // A member with a full disk asks at each message, about ever more entries.
        if self.resident_bytes <= limit {
            return false;
        }
        let mut bytes = 0;
        let range = (from - self.resident) as usize..(to.max(from) - self.resident) as usize;
        self.entries.range(range).any(|entry| {
            bytes += entry.len();
            bytes > limit
        })
    }

    /// Whether there is anything for the next write.
    pub(crate) fn is_dirty(&self) -> bool {
        self.dirty
    }

    /// Size of the entries that the next write will have.
    pub(crate) fn new_bytes(&self) -> usize {
        let first = self.first_new.unwrap_or(self.end());
        let skipped = first.saturating_sub(self.resident) as usize;
        self.entries.iter().skip(skipped).map(Bytes::len).sum()
    }

    /// Drops entries from memory that are decided, on disk, and not beyond `needed`, until the rest
    /// takes at most `limit_bytes`.
    pub(crate) fn shed(&mut self, limit_bytes: usize, needed: u64) {
        let upto = self.decided().min(self.durable).min(needed);
        while self.resident_bytes > limit_bytes && self.resident < upto {
            if let Some(entry) = self.entries.pop_front() {
                self.resident_bytes -= entry.len();
            }
            self.resident += 1;
        }
    }

    /// The changes that must be written; `None` if there are none.
    pub(crate) fn take_write(&mut self) -> Option<LogWrite> {
        if !self.dirty {
            return None;
        }
        self.dirty = false;
        self.round_in_write = self.meta.accepted_round;
        let first = self.first_new.take().unwrap_or(self.end());
        self.meta.trimmed = self.trimmed;
        self.meta.trimmed_mark = self.trimmed_mark;
        self.meta.end = self.end();
        // Previous checkpoints are removed before a log is opened.
        self.meta.begins_anew = false;
        let before = std::mem::replace(&mut self.bound, bound(&self.meta));
        Some(LogWrite {
            compact: self.compact.take().map(LogIndex),
            first: LogIndex(first + 1),
            entries: self.read(first..self.end()),
            meta: self.meta.encode(),
            is_binding: before != self.bound,
        })
    }

    /// Notes that the last write of [`Log::take_write`] is on disk.
    pub(crate) fn persisted(&mut self) {
        self.durable = self.first_new.unwrap_or(self.end());
        self.durable_round = self.round_in_write;
        self.durable_configuration = self.bound.configuration;
        self.durable_grant_ns = self.bound.longest_grant_ns;
    }

    /// Whether the disk has the present configuration, and all entries that precede it.
    pub(crate) fn has_stored_configuration(&self) -> bool {
        let present = &self.meta.configuration;
        self.durable_configuration == present.id
            && self.durable.min(self.decided()) >= present.begins_after.0
    }

    /// The length up to which a restart would wait for the end of a grant, in nanoseconds.
    pub(crate) fn stored_grant_ns(&self) -> u64 {
        if self.durable_configuration == self.meta.configuration.id {
            self.durable_grant_ns
        } else {
            0
        }
    }

    /// Opens the log again, after this record has replaced it on disk.
    pub(crate) fn reopen(&mut self, meta: Meta) {
        struct Nothing;
        impl LogSource for Nothing {
            fn read(&self, _: LogIndex, _: LogIndex, _: usize) -> Vec<Bytes> {
                Vec::new()
            }
        }
        let source = std::mem::replace(&mut self.source, Box::new(Nothing));
        *self = Log::open(meta, source);
    }

    /// Whether the disk shows that everything up to `index` was accepted in this round. The entries
    /// alone do not suffice: if an older round is stored beside them, they lose against entries of
    /// a round between the two when the next leader chooses.
    pub(crate) fn has_accepted(&self, round: Ballot, index: u64) -> bool {
        let is_round_durable =
            self.durable_round == Some(round) || injected_bug::is_on(InjectedBug::RoundNotSynced);
        index <= self.durable && is_round_durable
    }

    /// Notes in a group of one that the entries up to `upto` are on disk, hence decided. The index
    /// is stored with the next write.
    pub(crate) fn note_decided(&mut self, upto: u64) {
        self.meta.decided = self.meta.decided.max(upto);
        self.check_invariants();
    }

    /// The mark at an index.
    pub(crate) fn mark_at(&self, index: u64) -> Mark {
        match index {
            0 => Mark::Unknown,
            _ if index > self.end() => Mark::Absent,
            _ if index == self.trimmed => self.trimmed_mark,
            _ if index < self.trimmed => Mark::Unknown,
            _ => {
                let entry = self.read(index - 1..index).pop();
                entry.map_or(Mark::Absent, |entry| Mark::of(&entry))
            }
        }
    }

    /// The latest round in which any decided entry here can have been accepted.
    pub(crate) fn lineage(&self) -> Ballot {
        let rounds = self.meta.accepted_round.max(self.meta.source_round);
        rounds.unwrap_or_default()
    }

    /// Notes that a log that was accepted up to this round has all entries that are decided here.
    pub(crate) fn note_source(&mut self, round: Ballot) {
        if self.meta.source_round < Some(round) {
            self.set_source(round);
        }
    }

    /// Notes that the last decided entries come from a log that was accepted up to this round. A
    /// source from a later round, which gave only the entries before them, may have lost them.
    pub(crate) fn set_source(&mut self, round: Ballot) {
        if self.meta.source_round != Some(round) {
            self.meta.source_round = Some(round);
            self.dirty = true;
        }
    }

    /// Takes the mark of the state's last entry, which the log may no longer have.
    pub(crate) fn learn_mark(&mut self, index: u64, mark: Mark) {
        if index == self.trimmed && self.trimmed_mark == Mark::Unknown {
            self.trimmed_mark = mark;
        }
    }

    /// Appends an entry in a group of one.
    pub(crate) fn append(&mut self, entry: Bytes) -> u64 {
        self.push(vec![LogSlot(entry)]);
        self.end()
    }

    /// Takes over an entry that has replaced the one at this index on disk.
    pub(crate) fn replace(&mut self, index: u64, entry: Bytes) {
        assert!(
            index <= self.durable,
            "entry {index} is replaced, durable {}",
            self.durable
        );
        if let Some(at) = index.checked_sub(self.resident + 1) {
            self.resident_bytes += entry.len();
            self.resident_bytes -= std::mem::replace(&mut self.entries[at as usize], entry).len();
        }
    }

    /// Resets the view with which an instance of the crate begins.
    pub(crate) fn reset_view(&mut self) {
        self.compacted = self.trimmed;
    }

    /// Moves the crate's compacted index while there is no instance to do so with a snapshot.
    pub(crate) fn set_compacted(&mut self, upto: u64) {
        self.compacted = self.compacted.max(upto);
    }

    pub(crate) fn set_compacting(&mut self, on: bool) {
        self.is_compacting = on;
    }

    /// Asserts the invariants of this type.
    pub(crate) fn check_invariants(&self) {
        let (trimmed, resident, end) = (self.trimmed, self.resident, self.end());
        assert!(
            trimmed <= resident,
            "trimmed {trimmed} > resident {resident}"
        );
        assert!(
            self.meta.decided <= end,
            "decided {} > end {end}",
            self.meta.decided
        );
        assert!(
            self.compacted <= self.meta.decided.max(trimmed),
            "compacted {} > decided {}",
            self.compacted,
            self.meta.decided
        );
        assert!(self.durable <= end, "durable {} > end {end}", self.durable);
    }
}

fn bound(meta: &Meta) -> Bound {
    Bound {
        promise: meta.promise,
        accepted_round: meta.accepted_round,
        owes: meta.owes,
        configuration: meta.configuration.id,
        longest_grant_ns: meta.longest_grant_ns,
    }
}
