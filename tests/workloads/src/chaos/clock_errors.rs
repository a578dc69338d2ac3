//! The periods in which nodes had wrong wall clocks.
//!
//! They excuse no failed request and no changed lifetime. Only timestamps are wrong during them.

use std::time::UNIX_EPOCH;

use fastrand::Rng;

/// Time for which a report of a wrong clock may still be in use after the correction.
const AFTERMATH_MS: i64 = 3000;

/// All times are Unix times by the machine's own clock.
#[derive(Default)]
pub(crate) struct ClockErrors(Vec<ClockError>);

struct ClockError {
    ahead_ms: i64,
    began_ms: i64,
    /// When all groups showed the right time again.
    ended_ms: Option<i64>,
}

impl ClockErrors {
    pub(crate) fn begin(&mut self, ahead_seconds: i64, now_ms: i64) {
        self.0.push(ClockError {
            ahead_ms: ahead_seconds * 1000,
            began_ms: now_ms,
            ended_ms: None,
        });
    }

    pub(crate) fn end_all(&mut self, now_ms: i64) {
        for error in &mut self.0 {
            error.ended_ms.get_or_insert(now_ms);
        }
    }

    pub(crate) fn is_lasting(&self) -> bool {
        self.0.iter().any(|it| it.ended_ms.is_none())
    }

    /// Whether a group may have shown a wrong time since then.
    pub(crate) fn has_any_since(&self, since_ms: i64) -> bool {
        let mut ends = self.0.iter().map(|it| it.ended_ms);
        ends.any(|end| end.is_none_or(|it| since_ms <= it + AFTERMATH_MS))
    }

    /// Whether a clock was wrong at this time, or has wrongly shown it.
    pub(crate) fn is_ambiguous(&self, at_ms: i64, now_ms: i64) -> bool {
        self.0.iter().any(|it| {
            let period = it.began_ms..=it.ended_ms.unwrap_or(now_ms) + AFTERMATH_MS;
            period.contains(&at_ms) || period.contains(&(at_ms - it.ahead_ms))
        })
    }
}

/// Draws by how much a clock is ahead. Small errors show times that the round also has.
pub(crate) fn draw_seconds(rng: &mut Rng) -> i64 {
    const DAY: i64 = 86_400;
    const SIZES: [i64; 8] = [1, 2, 7, 40, 3600, DAY, 30 * DAY, 365 * DAY];
    SIZES[rng.usize(..SIZES.len())] * if rng.bool() { 1 } else { -1 }
}

/// The right Unix time.
pub(crate) fn now_ms() -> i64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as i64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_covers_only_its_period_and_the_times_that_it_has_shown() {
        let mut errors = ClockErrors::default();
        errors.begin(-50, 100_000);
        assert!(errors.is_lasting() && errors.has_any_since(200_000));
        errors.end_all(110_000);
        assert!(!errors.is_lasting() && !errors.has_any_since(120_000));
        assert!(errors.has_any_since(90_000));
        let ambiguous = [45, 55, 95, 105, 155].map(|it| errors.is_ambiguous(it * 1000, 200_000));
        assert_eq!(ambiguous, [false, true, false, true, false]);
    }
}
