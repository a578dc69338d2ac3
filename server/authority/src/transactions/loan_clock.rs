//! [`LoanClock`]: the time of a loan, by which the decider converts the lender's deadlines.

use bailiwick_keyspace::codec::Reader;
use bailiwick_keyspace::{ClockOffset, TimeShift};

/// Times that differ by no more than this count as equal. It covers a message between any regions,
/// and still reveals a clock that is a second off.
const TOLERANCE_MS: i64 = 900;

/// A group's steady time and offset when it lends or borrows keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LoanClock {
    pub steady_ms: i64,
    pub offset: ClockOffset,
}

impl LoanClock {
    /// Encodes it as the `events` of a loan's write set, which deciders of level 7 ignore.
    #[must_use]
    pub fn encode(self) -> Vec<u8> {
        [self.steady_ms.to_le_bytes(), self.offset.0.to_le_bytes()].concat()
    }

    /// Reads it from an encoded loan; `None` if the lender has level 7, or lends nothing.
    #[must_use]
    pub fn of_loan(values: &[u8]) -> Option<Self> {
        let mut set = Reader::new(values);
        let _fence = set.varint().ok()?;
        let mut events = Reader::new(set.string().ok()?);
        Some(Self {
            steady_ms: i64::from_le_bytes(events.array().ok()?),
            offset: ClockOffset(i64::from_le_bytes(events.array().ok()?)),
        })
    }

    /// Returns what the decider adds to this lender's times. `before_ms` is a steady time of the
    /// decider that precedes the loan. Returns `None` if that is missing, and is needed to tell a
    /// late loan from a lender whose time is behind.
    #[must_use]
    pub fn shift_to(self, decider: Self, before_ms: Option<i64>) -> Option<TimeShift> {
        // The true difference plus the delay: with this shift, no key expires early.
        let apparent = decider.steady_ms.saturating_sub(self.steady_ms);
        let delay_with = |shift: i64| apparent.saturating_sub(shift);
        // These are exact if the steady times agree, or the visible ones.
        let exact = [0, self.offset.0.saturating_sub(decider.offset.0)]
            .into_iter()
            .filter(|it| delay_with(*it) >= -TOLERANCE_MS)
            .min_by_key(|it| delay_with(*it).unsigned_abs());
        let Some(exact) = exact else {
            return Some(TimeShift(apparent));
        };
        let excess_ms = delay_with(exact) - TOLERANCE_MS;
        let fits = excess_ms <= 0 || excess_ms <= decider.steady_ms.saturating_sub(before_ms?);
        Some(TimeShift(if fits { exact } else { apparent }))
    }
}
