//! The visible time of a prefix, which one wrong clock does not change.
//!
//! Clients' timestamps are in this time. It is the node's own clock as long as that is close to
//! the median of the clocks that it can ask. Otherwise it goes on from the median by the steady
//! clock, also while the node is cut off.
//!
//! A peer has read its clock at some moment between question and answer. So a reading is an
//! interval, and a slow link or a paused process can only widen it, never move the time.
//!
//! *Invariant: once clocks have agreed, the time is within `NEAR_MS` and a round trip of the right
//! clocks, as long as only one is wrong.*
//!
//! All `offset`s are a time minus the steady clock, and so stay constant while time passes.

use std::collections::BTreeMap;

use crate::config::{NodeId, Now};
use crate::injected_bug::Bug;

/// The node's own clock is used as it is while it is this close.
pub(crate) const NEAR_MS: i64 = 250;
/// Clocks agree if they confine the time to an interval of this length.
pub(crate) const AGREED_MS: i64 = 1000;

/// What a time rests on, from the weakest to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Basis {
    /// The last time on disk, because the clock shows an earlier one. The downtime is missing.
    Remembered,
    OwnClock,
    /// Several clocks, at some moment since the start.
    Agreed,
}

impl Basis {
    pub(crate) fn numbered(number: u8) -> Option<Self> {
        let all = [Self::Remembered, Self::OwnClock, Self::Agreed];
        all.get(usize::from(number)).copied()
    }
}

/// A peer's answer to a question for its clock.
pub(crate) struct Reading {
    /// By this node's steady clock.
    pub asked_at_ms: u64,
    pub clock_ms: u64,
    pub time_ms: u64,
    pub basis: Basis,
}

/// What a node keeps on disk, in case it starts without a link.
#[derive(Clone, Copy, Default)]
pub(crate) struct Memory {
    /// The last time on which clocks had agreed.
    pub time_ms: u64,
    /// What had to be added to the node's clock then.
    pub correction_ms: i64,
}

/// The bounds of the offset of a peer's clock.
#[derive(Clone)]
struct Interval {
    earliest: i64,
    latest: i64,
    asked_at_ms: u64,
}

#[derive(Clone)]
pub(crate) struct Clock {
    pub basis: Basis,
    pub memory: Memory,
    /// The clocks as they were last passed in.
    pub own: Now,
    offset: i64,
    /// There is nobody to contradict the node's clock.
    pub is_alone: bool,
    peers: BTreeMap<NodeId, Interval>,
}

impl Clock {
    pub(crate) fn new(own: Now) -> Self {
        Self {
            basis: Basis::OwnClock,
            memory: Memory::default(),
            own,
            offset: offset_of(own.unix_ms, own.steady_ms),
            is_alone: false,
            peers: BTreeMap::new(),
        }
    }

    /// The visible time, with the steady clock.
    pub(crate) fn now(&self) -> Now {
        Now {
            unix_ms: self.own.unix_ms.saturating_add_signed(self.correction_ms()),
            steady_ms: self.own.steady_ms,
        }
    }

    /// What has to be added to the node's clock; 0 while that is right.
    pub(crate) fn correction_ms(&self) -> i64 {
        let correction_ms = self.offset - self.own_offset();
        let is_trusted = self.is_alone || Bug::OwnClockTrusted.is_on();
        if is_trusted || correction_ms.abs() <= NEAR_MS {
            0
        } else {
            correction_ms
        }
    }

    /// Whether a start would now go wrong with what was `recorded`.
    pub(crate) fn has_outdated(&self, recorded: Memory) -> bool {
        (self.memory.correction_ms - recorded.correction_ms).abs() > NEAR_MS
    }

    /// Continues after a start. A clock that was wrong may have been set since, so the shortest
    /// downtime that fits is assumed.
    pub(crate) fn resume(&mut self, memory: Memory) {
        let floor = offset_of(memory.time_ms, self.own.steady_ms);
        let candidates = [0, memory.correction_ms].map(|it| self.own_offset().saturating_add(it));
        // Even a right clock can be this far behind the time that was agreed on.
        let earliest = floor - AGREED_MS - NEAR_MS;
        let fitting = candidates.into_iter().filter(|it| *it >= earliest);
        (self.offset, self.basis) = fitting
            .min()
            .filter(|it| *it >= floor - NEAR_MS)
            .map_or((floor, Basis::Remembered), |it| (it, Basis::OwnClock));
        self.memory = memory;
    }

    /// Takes an answer that has just arrived. [`Clock::steer`] must follow.
    pub(crate) fn add(&mut self, from: NodeId, reading: &Reading) {
        let (asked_at_ms, now_ms) = (reading.asked_at_ms, self.own.steady_ms);
        let known = self.peers.get(&from);
        if asked_at_ms > now_ms || known.is_some_and(|it| it.asked_at_ms >= asked_at_ms) {
            return;
        }
        let interval = |time_ms| Interval {
            earliest: offset_of(time_ms, now_ms),
            latest: offset_of(time_ms, asked_at_ms),
            asked_at_ms,
        };
        self.peers.insert(from, interval(reading.clock_ms));
        // Two clocks cannot outvote each other, so the better founded time counts, or the earlier.
        let time = interval(reading.time_ms);
        if reading.basis > self.basis && time.latest - time.earliest <= AGREED_MS {
            self.offset = self.offset.clamp(time.earliest, time.latest);
            self.basis = reading.basis;
        } else if (reading.basis, self.basis) == (Basis::OwnClock, Basis::OwnClock)
            && reading.time_ms >= self.memory.time_ms
        {
            self.offset = self.offset.min(time.latest);
        }
    }

    /// Moves the time as little as is needed to bring it to the median of the clocks. With an even
    /// number of them, it may be anywhere between the two in the middle.
    pub(crate) fn steer(&mut self, max_age_ms: u64, is_only_member: bool) {
        let (own, now_ms) = (self.own_offset(), self.own.steady_ms);
        self.peers
            .retain(|_, it| it.asked_at_ms + max_age_ms >= now_ms);
        self.is_alone = is_only_member && self.peers.is_empty() && self.basis != Basis::Agreed;
        if self.basis == Basis::Remembered && own >= self.offset {
            (self.offset, self.basis) = (own, Basis::OwnClock);
        } else if self.correction_ms() == 0 {
            self.offset = own;
        }
        if !self.peers.is_empty() {
            let sorted = |bound: fn(&Interval) -> i64| {
                let mut all: Vec<i64> = self.peers.values().map(bound).chain([own]).collect();
                all.sort_unstable();
                all
            };
            let earliest = sorted(|it| it.earliest)[self.peers.len() / 2];
            let latest = sorted(|it| it.latest)[self.peers.len().div_ceil(2)];
            self.offset = self.offset.clamp(earliest, latest);
            if latest - earliest <= AGREED_MS {
                self.basis = Basis::Agreed;
            }
        }
        if self.basis == Basis::Agreed {
            self.memory = Memory {
                time_ms: self.now().unix_ms,
                correction_ms: self.correction_ms(),
            };
        }
    }

    /// Goes by the node's clock again, unless it hears of others.
    pub(crate) fn trust_own_if_cut_off(&mut self) {
        if self.peers.is_empty() {
            self.offset = self.own_offset();
        }
    }

    fn own_offset(&self) -> i64 {
        offset_of(self.own.unix_ms, self.own.steady_ms)
    }
}

/// Absurd times are cut off, so that differences of offsets cannot overflow.
pub(crate) fn offset_of(time_ms: u64, steady_ms: u64) -> i64 {
    time_ms.min(1 << 60) as i64 - steady_ms as i64
}
