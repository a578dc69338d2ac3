//! [`GroupReader`]: the receiving end of a stream, and the decision whether its copy may answer a read.
//! It has no I/O.
//!
//! Invariants: the copy has every write that was acknowledged before `as_of_ns`. Until a lease after
//! that, no other write has been logged, except to the keys that its point names.
//!
//! Until a stream's copy is complete, that of the previous stream answers. It does not change, keeps
//! its `as_of_ns`, and has no lease, because the new stream confirms announcements without it.

use bailiwick_group::group::LEASE_NS;
use bailiwick_group::proposal::{Freshness, ReadBound};
use bailiwick_keyspace::AccessClock;
use bailiwick_keyspace::injected_bug::{self, InjectedBug};
use bailiwick_replication::NodeId;
use bailiwick_runtime::rare;
use bailiwick_state_machine::commands::Counters;
use bailiwick_state_machine::state::readers::{CopyChanges, CopyHead, KeyChecksums, ReaderCopy};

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
    pub(super) source: NodeId,
    pub(super) stream: StreamId,
    pub(super) sequence: u64,
    pub(super) copy: ReaderCopy,
    /// The reader of an earlier stream, until `as_of_ns` is set.
    pub(super) previous: Option<Box<GroupReader>>,
    /// True if this is the `previous` of another reader.
    is_superseded: bool,
    /// `None` until the copy has all keys.
    as_of_ns: Option<u64>,
    heard_ns: u64,
    /// From a confirmation until it came back.
    round_trip_ns: u64,
    /// By how much this clock may be too slow.
    drift_permille: u64,
}

impl GroupReader {
    pub(super) fn new(
        source: NodeId,
        stream: StreamId,
        head: CopyHead,
        mut previous: Option<Self>,
        drift_permille: u64,
        now_ns: u64,
    ) -> Self {
        if let Some(previous) = &mut previous {
            assert!(previous.previous.is_none(), "a third copy of {stream:?}");
            previous.is_superseded = true;
            if injected_bug::is_on(InjectedBug::AgeRenewedByStart) {
                previous.as_of_ns = previous.as_of_ns.and(Some(now_ns));
            }
        }
        Self {
            source,
            stream,
            sequence: 0,
            copy: ReaderCopy::new(head),
            previous: previous.map(Box::new),
            is_superseded: false,
            as_of_ns: None,
            heard_ns: now_ns,
            round_trip_ns: 0,
            drift_permille,
        }
    }

    /// Whether the present stream has brought all keys, and an age.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.as_of_ns.is_some()
    }

    /// An upper bound of the copy's age; `None` until it has all keys.
    #[must_use]
    pub fn age_ns(&self, now_ns: u64) -> Option<u64> {
        Some(self.at_most(now_ns.checked_sub(self.answering().as_of_ns?)?))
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
        if let Some(previous) = &self.previous {
            rare::mark("read-met-previous-copy");
            return previous.read((bound, proposal), (asked_ns, now_ns), counters);
        }
        let Some(age_ns) = self.age_ns(now_ns) else {
            return ReadOutcome::Declined;
        };
        let patience_ns = (self.round_trip_ns + SPARE_WAIT_NS).min(MAX_WAIT_NS);
        let may_wait = now_ns < self.heard_ns + STALLED_NS && now_ns < asked_ns + patience_ns;
        let unanswered = |would_help: bool| match would_help && may_wait && !self.is_superseded {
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
        let is_leased = age_ns < LEASE_NS && !self.is_superseded;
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
            .answering()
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
            keys: self.answering().copy.keyspace().len() as u64,
            memory_bytes: self.memory_bytes(),
            age_ms: self.age_ns(now_ns).map(|it| it / MS),
        }
    }

    /// The memory of both copies, in which shared keys count once.
    pub(super) fn memory_bytes(&self) -> u64 {
        let own = self.copy.keyspace().memory_bytes() as u64;
        let previous = self.previous.as_ref();
        previous.map_or(own, |it| {
            own + it.memory_bytes() - self.copy.shared_bytes() as u64
        })
    }

    /// The reader whose copy clients see.
    fn answering(&self) -> &Self {
        self.previous
            .as_deref()
            .filter(|_| !self.is_complete())
            .unwrap_or(self)
    }

    /// The longest time that can have passed while this clock has advanced by `measured_ns`.
    fn at_most(&self, measured_ns: u64) -> u64 {
        match injected_bug::is_on(InjectedBug::ReaderDriftIgnored) {
            true => measured_ns,
            false => (u128::from(measured_ns) * 1000).div_ceil((1000 - self.drift_permille).into())
                as u64,
        }
    }

    /// Reuses the keys of the previous copy that have these checksums, and returns the reply.
    pub(super) fn compare(
        &mut self,
        checksums: &KeyChecksums,
        now_ns: u64,
    ) -> Result<NearMessage, &'static str> {
        self.heard_ns = now_ns;
        rare::mark("reader-compared-copy");
        let previous = self.previous.as_ref().map(|it| &it.copy);
        Ok(NearMessage::Missing {
            stream: self.stream,
            sequence: self.sequence,
            key_hashes: self.copy.reuse(previous, checksums)?,
            age_ns: self.age_ns(now_ns),
        })
    }

    pub(super) fn apply(
        &mut self,
        changes: CopyChanges,
        as_of_ns: Option<u64>,
        now_ns: u64,
    ) -> Result<(), &'static str> {
        self.copy.apply(changes)?;
        self.heard_ns = now_ns;
        if let Some(as_of_ns) = as_of_ns.filter(|it| *it <= now_ns) {
            self.round_trip_ns = now_ns - as_of_ns;
            let is_wrong = injected_bug::is_on(InjectedBug::AgeFromArrival);
            self.as_of_ns = Some(if is_wrong { now_ns } else { as_of_ns });
        }
        Ok(())
    }

    pub(super) fn confirmation(&self, announcement: u64, now_ns: u64) -> NearMessage {
        NearMessage::Confirm {
            stream: self.stream,
            sequence: self.sequence,
            announcement,
            at_ns: now_ns,
            has_previous_copy: self.previous.is_some(),
            age_ns: self.age_ns(now_ns),
        }
    }
}
