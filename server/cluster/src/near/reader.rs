//! [`GroupReader`]: the receiving end of a stream, and the decision whether its copy may answer a read; and
//! [`Readers`]: those of a node. Neither has I/O.
//!
//! Invariants: the copy has every write that was acknowledged before `as_of_ns`. Until a lease after
//! that, no other write has been logged, except to the keys that its point names.

use std::collections::BTreeMap;

use bailiwick_group::group::LEASE_NS;
use bailiwick_group::proposal::{Freshness, ReadBound};
use bailiwick_keyspace::injected_bug::{self, InjectedBug};
use bailiwick_keyspace::{AccessClock, Garbage};
use bailiwick_replication::{GroupId, NodeId};
use bailiwick_state_machine::commands::Counters;
use bailiwick_state_machine::state::readers::{CopyChanges, ReaderCopy};

use super::{CopyReport, NearMessage, StreamId};

const MS: u64 = 1_000_000;
/// Maximum size of an answer. The rest is asked for again, and a longer reply is left to the group.
pub(super) const ANSWER_BYTES: usize = 8 << 20;
/// After this time without an update, reads do not wait for the next.
const STALLED_NS: u64 = 250 * MS;
/// A read waits for updates during a round trip and this, but never longer than [`MAX_WAIT_NS`].
const SPARE_WAIT_NS: u64 = 100 * MS;
pub(super) const MAX_WAIT_NS: u64 = 700 * MS;
/// Allowance for members whose idea of the group's time is ahead of the leader's.
const CLOCK_MARGIN_MS: i64 = 50;

/// What becomes of a read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReadOutcome {
    /// The outcomes of its first requests, and the connection's position afterwards.
    Answered(Vec<u8>, u64),
    /// The next updates may allow it.
    Wait,
    /// The group has to be asked.
    Declined,
}

/// A copy, with what is known about its age. Times are those of this node's monotonic clock.
pub struct GroupReader {
    source: NodeId,
    stream: StreamId,
    sequence: u64,
    copy: ReaderCopy,
    /// `None` until the copy has all keys.
    as_of_ns: Option<u64>,
    heard_ns: u64,
    /// From a confirmation until it came back.
    round_trip_ns: u64,
    /// By how much this clock may be too slow.
    drift_permille: u64,
}

/// The copies of a node.
pub struct Readers {
    by_group: BTreeMap<GroupId, GroupReader>,
    drift_permille: u64,
    garbage: Vec<Garbage>,
    ended: Vec<GroupReader>,
    has_resigned: bool,
}

impl GroupReader {
    /// An upper bound of the copy's age; `None` until it has all keys.
    #[must_use]
    pub fn age_ns(&self, now_ns: u64) -> Option<u64> {
        Some(self.at_most(now_ns.checked_sub(self.as_of_ns?)?))
    }

    /// Whether updates have stopped coming for longer than a lease.
    #[must_use]
    pub fn is_silent(&self, now_ns: u64) -> bool {
        now_ns > self.heard_ns + LEASE_NS
    }

    /// Answers an encoded proposal of reads that has been on this node since `asked_ns`.
    #[must_use]
    pub fn read(
        &self,
        (bound, proposal): (&ReadBound, &[u8]),
        (asked_ns, now_ns): (u64, u64),
        counters: &Counters,
    ) -> ReadOutcome {
        let Some(age_ns) = self.age_ns(now_ns) else {
            return ReadOutcome::Declined;
        };
        let patience_ns = (self.round_trip_ns + SPARE_WAIT_NS).min(MAX_WAIT_NS);
        let may_wait = now_ns < self.heard_ns + STALLED_NS && now_ns < asked_ns + patience_ns;
        let unanswered = |would_help: bool| match would_help && may_wait {
            true => ReadOutcome::Wait,
            false => ReadOutcome::Declined,
        };
        let Some(point) = self.copy.point() else {
            return unanswered(true);
        };
        if !point.trusts_clocks && bound.freshness != Freshness::Any {
            return ReadOutcome::Declined;
        }
        let index = point.index.0;
        let max_age_ns = match bound.freshness {
            Freshness::Latest => None,
            Freshness::MaxAge(age_ms) => Some(u64::from(age_ms) * MS),
            Freshness::Any => Some(u64::MAX),
        };
        let is_leased = age_ns < LEASE_NS;
        let is_latest = self.as_of_ns > Some(asked_ns);
        // Without a lease, keys may have moved to a group in which the token's owner has written them.
        let is_recent = max_age_ns >= Some(age_ns)
            && (bound.position <= index || injected_bug::is_on(InjectedBug::PositionIgnored))
            && (is_leased || self.at_most(age_ns) <= bound.since_token_ns);
        let needs_lease = !is_latest && !is_recent;
        let may_be_recent = needs_lease && max_age_ns >= Some(self.at_most(self.round_trip_ns));
        let elapsed_ms = (now_ns.saturating_sub(self.heard_ns) / MS) as i64;
        let elapsed_ms = (elapsed_ms, (age_ns / MS) as i64 + CLOCK_MARGIN_MS);
        let view = self.copy.view(needs_lease, elapsed_ms);
        let Some(view) = view.filter(|_| is_leased || !needs_lease) else {
            return unanswered(may_be_recent);
        };
        match view.answer(proposal, (ANSWER_BYTES, now_ns), counters) {
            (outcomes, is_held) if outcomes.is_empty() => unanswered(is_held || may_be_recent),
            // This corrects a position that was unknown or wrong.
            (outcomes, _) if is_latest => ReadOutcome::Answered(outcomes, index),
            (outcomes, _) => ReadOutcome::Answered(outcomes, index.max(bound.position)),
        }
    }

    /// Takes the report of the keys that were read since the last call, with the leader it is for.
    pub(super) fn take_accesses(&self) -> Option<(NodeId, NearMessage)> {
        let notes = self
            .copy
            .keyspace()
            .read_log
            .take(&AccessClock::default())?;
        let (group, notes) = (self.stream.group, notes.into());
        Some((self.source, NearMessage::Accessed { group, notes }))
    }

    /// Describes it.
    #[must_use]
    pub fn report(&self, now_ns: u64) -> CopyReport {
        let prefixes = self.copy.coverage().prefixes();
        CopyReport {
            group: self.stream.group,
            prefixes: prefixes.map(<[u8]>::to_vec).collect(),
            keys: self.copy.keyspace().len() as u64,
            memory_bytes: self.copy.keyspace().memory_bytes() as u64,
            age_ms: self.age_ns(now_ns).map(|it| it / MS),
        }
    }

    /// The longest time that can have passed while this clock has advanced by `measured_ns`.
    fn at_most(&self, measured_ns: u64) -> u64 {
        match injected_bug::is_on(InjectedBug::ReaderDriftIgnored) {
            true => measured_ns,
            false => (u128::from(measured_ns) * 1000).div_ceil((1000 - self.drift_permille).into())
                as u64,
        }
    }

    fn apply(
        &mut self,
        (sequence, as_of_ns): (u64, Option<u64>),
        changes: CopyChanges,
        now_ns: u64,
    ) -> Result<(), &'static str> {
        if sequence != self.sequence + 1 {
            return Err("an update is missing");
        }
        self.copy.apply(changes)?;
        (self.sequence, self.heard_ns) = (sequence, now_ns);
        if let Some(as_of_ns) = as_of_ns.filter(|it| *it <= now_ns) {
            self.round_trip_ns = now_ns - as_of_ns;
            let is_wrong = injected_bug::is_on(InjectedBug::AgeFromArrival);
            self.as_of_ns = Some(if is_wrong { now_ns } else { as_of_ns });
        }
        Ok(())
    }

    fn confirmation(&self, announcement: u64, now_ns: u64) -> NearMessage {
        NearMessage::Confirm {
            stream: self.stream,
            sequence: self.sequence,
            announcement,
            at_ns: now_ns,
            age_ns: self.age_ns(now_ns),
        }
    }
}

impl Readers {
    /// Begins without copies, on a node whose clock may be slower than any other by this much.
    #[must_use]
    pub fn new(drift_permille: u64) -> Self {
        assert!(drift_permille < 1000, "{drift_permille}");
        Self {
            by_group: BTreeMap::new(),
            drift_permille,
            garbage: Vec::new(),
            ended: Vec::new(),
            has_resigned: false,
        }
    }

    /// The reader of a group.
    #[must_use]
    pub fn get(&self, group: GroupId) -> Option<&GroupReader> {
        self.by_group.get(&group)
    }

    /// All readers.
    pub fn iter(&self) -> impl Iterator<Item = (GroupId, &GroupReader)> {
        self.by_group.iter().map(|(group, reader)| (*group, reader))
    }

    /// Handles a message of a stream, and returns the reply. All copies together may take `room_bytes`.
    pub fn receive(
        &mut self,
        from: NodeId,
        message: NearMessage,
        room_bytes: u64,
        now_ns: u64,
    ) -> Option<NearMessage> {
        let decline = |stream, lacks_memory| NearMessage::Decline {
            stream,
            lacks_memory,
        };
        match message {
            NearMessage::Start { stream, head } => {
                let is_later = |it: &GroupReader| it.stream.leadership > stream.leadership;
                let present = self.get(stream.group);
                if self.has_resigned
                    || present.is_some_and(|it| is_later(it) && !it.is_silent(now_ns))
                {
                    return Some(decline(stream, false));
                }
                let reader = GroupReader {
                    source: from,
                    stream,
                    sequence: 0,
                    copy: ReaderCopy::new(head),
                    as_of_ns: None,
                    heard_ns: now_ns,
                    round_trip_ns: 0,
                    drift_permille: self.drift_permille,
                };
                let confirmation = reader.confirmation(0, now_ns);
                self.ended
                    .extend(self.by_group.insert(stream.group, reader));
                Some(confirmation)
            }
            NearMessage::Update {
                stream,
                sequence,
                announcement,
                as_of_ns,
                changes,
            } => {
                let Some(reader) = self.of_stream(from, stream) else {
                    return Some(decline(stream, false));
                };
                let applied = reader.apply((sequence, as_of_ns), *changes, now_ns);
                let confirmation = reader.confirmation(announcement, now_ns);
                let mut garbage = reader.copy.take_garbage();
                self.garbage.append(&mut garbage);
                let lacks_memory = self.memory_bytes() > room_bytes;
                let Some(reason) = applied
                    .err()
                    .or(lacks_memory.then_some("maxmemory is reached"))
                else {
                    return Some(confirmation);
                };
                tracing::warn!(
                    group = stream.group.0,
                    reason,
                    "this node gives up a reader's copy"
                );
                self.remove(stream.group);
                Some(decline(stream, lacks_memory))
            }
            NearMessage::Stop { stream } => {
                self.of_stream(from, stream)?;
                self.remove(stream.group);
                None
            }
            _ => None,
        }
    }

    /// Drops all copies for good, and returns the messages after which no write waits for their leases.
    pub fn resign(&mut self) -> Vec<(NodeId, NearMessage)> {
        self.has_resigned = true;
        let readers = self.by_group.values();
        let told = readers.map(|it| (it.source, NearMessage::Resign { stream: it.stream }));
        let messages = told.collect();
        self.ended
            .extend(std::mem::take(&mut self.by_group).into_values());
        messages
    }

    /// Drops the copy of a group.
    pub fn remove(&mut self, group: GroupId) {
        self.ended.extend(self.by_group.remove(&group));
    }

    /// Takes what may take long to free.
    pub fn take_garbage(&mut self) -> (Vec<Garbage>, Vec<GroupReader>) {
        (
            std::mem::take(&mut self.garbage),
            std::mem::take(&mut self.ended),
        )
    }

    fn of_stream(&mut self, from: NodeId, stream: StreamId) -> Option<&mut GroupReader> {
        let reader = self.by_group.get_mut(&stream.group);
        reader.filter(|it| (it.source, it.stream) == (from, stream))
    }

    fn memory_bytes(&self) -> u64 {
        let copies = self.by_group.values();
        copies
            .map(|it| it.copy.keyspace().memory_bytes() as u64)
            .sum()
    }
}
