//! [`LoanClock`]: the time of a loan, by which the decider converts the lender's deadlines.

use bailiwick_keyspace::codec::Reader;
use bailiwick_keyspace::{ClockOffset, TimeShift};

/// A first loan that suggests a clock error of up to this may just be late.
const MAX_LIKELY_DELAY_MS: i64 = 10_000;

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
        let exact_from =
            |least: i64| TimeShift::exact(least..=apparent, self.offset, decider.offset);
        let if_prompt = exact_from(apparent);
        if let Some(before_ms) = before_ms {
            let least = before_ms.saturating_sub(self.steady_ms).min(apparent);
            let exact = if_prompt.or_else(|| exact_from(least));
            return Some(exact.unwrap_or(TimeShift(apparent)));
        }
        let Some(shift) = if_prompt else {
            return exact_from(i64::MIN)
                .is_none()
                .then_some(TimeShift(apparent));
        };
        let usual = TimeShift::keeping_timestamps(self.offset, decider.offset);
        let may_be_late = (1..=MAX_LIKELY_DELAY_MS).contains(&shift.0.saturating_sub(usual.0));
        (!may_be_late).then_some(shift)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The shift to a decider that is `lead_ms` ahead. A second loan is made 200 ms after the refusal.
    fn shift(lead_ms: i64, offsets: [i64; 2], delays_ms: [i64; 2]) -> i64 {
        let clock = |steady_ms, offset| LoanClock {
            steady_ms,
            offset: ClockOffset(offset),
        };
        let attempt = |delay_ms: i64, before_ms| {
            clock(0, offsets[0]).shift_to(clock(lead_ms + delay_ms, offsets[1]), before_ms)
        };
        let again = || attempt(delays_ms[1], Some(lead_ms - 200));
        attempt(delays_ms[0], None).or_else(again).unwrap().0
    }

    #[test]
    fn a_corrected_group_and_a_wrong_one_exchange_exact_lifetimes() {
        for delay_ms in [0, 150, 600] {
            assert_eq!(shift(1000, [7000, -1000], [delay_ms; 2]), 1000);
            assert_eq!(shift(-1000, [-1000, 7000], [delay_ms; 2]), -1000);
        }
    }

    #[test]
    fn a_delay_does_not_hide_a_second() {
        for lead_ms in [1000, -1000] {
            for offsets in [[0, 6000], [6000, 0], [6000, 6000]] {
                assert_eq!(shift(lead_ms, offsets, [150; 2]), lead_ms + 150);
            }
        }
    }

    #[test]
    fn a_late_loan_is_not_taken_for_a_clock_error() {
        for delay_ms in (0..3000).step_by(100) {
            assert_eq!(shift(-1000, [-1000, 0], [delay_ms, 50]), -1000);
        }
        assert_eq!(shift(0, [-1000, 0], [50; 2]), 0, "a real error");
    }
}
