//! How long messages take on a congested link, beyond its latency. No I/O, no clock.
//!
//! A session loses no message, so a late answer on a slow line is usually still on its way, behind
//! other bytes. Whoever waits for one adds the link's *allowance* to its timeout.
//!
//! The sender writes a *stamp* ahead of its messages: the time at which they were queued. Whenever
//! bytes of them arrive, the receiver computes their *delay*, which includes all queues in between.
//! The reverse direction of a connection carries no data, and so has no such queue. The receiver
//! uses it to report the delay, and to send readings of its clock, by which stamps are converted.
//!
//! *Invariant: the allowance grows only while bytes arrive.* So a dead peer gets no more time, and
//! steady traffic gets only the time that its queues take.
//!
//! A peer below level 9 sends no stamps or reports. Its messages count from their first byte.

/// Messages that were queued within this time share a stamp.
pub(super) const STAMP_EVERY_MS: u64 = 10;
/// A shorter delay is no sign of congestion. It is also the shortest time between two reports.
const MIN_DELAY_MS: u64 = 25;
/// A delay is remembered for twice as long as it lasted, and this much longer.
const HOLD_MS: u64 = 1000;
/// The peer's clock is taken to fall behind by at most one part in this many. A reading that
/// suggests more was delayed.
const DRIFT_PARTS: u64 = 8;

/// The delays of one session, in both directions. Times are in milliseconds.
#[derive(Debug, Default)]
pub(super) struct Transit {
    /// The lead of this node's clock over the peer's, including the latency.
    lead_ms: Option<i64>,
    clock_read_at_ms: u64,
    /// As the peer has reported it.
    pub(super) outgoing: PeakDelay,
    pub(super) incoming: PeakDelay,
}

impl Transit {
    /// Notes a reading of the peer's clock that has waited in no queue of the link.
    pub(super) fn note_clock(&mut self, reading_ms: u64, now_ms: u64) {
        let drift_ms = now_ms.saturating_sub(self.clock_read_at_ms) / DRIFT_PARTS;
        self.clock_read_at_ms = now_ms;
        self.lead_ms = self.lead_ms.map(|it| it.saturating_add_unsigned(drift_ms));
        self.local_time_ms(reading_ms, now_ms);
    }

    /// Converts a stamp to the time at which it would have arrived on an idle link.
    pub(super) fn local_time_ms(&mut self, stamp_ms: u64, now_ms: u64) -> u64 {
        let seen_ms = now_ms.wrapping_sub(stamp_ms).cast_signed();
        let lead_ms = self.lead_ms.map_or(seen_ms, |it| it.min(seen_ms));
        self.lead_ms = Some(lead_ms);
        now_ms.saturating_sub(seen_ms.abs_diff(lead_ms))
    }

    /// The time that a request and its answer may spend in queues. The factor leaves room for the
    /// work between them, and for queues that are still growing.
    pub(super) fn allowance_ms(&self, now_ms: u64) -> u64 {
        2 * (self.outgoing.at(now_ms) + self.incoming.at(now_ms))
    }
}

/// The longest recent delay in one direction.
#[derive(Debug, Default)]
pub(super) struct PeakDelay {
    delay_ms: u64,
    ends_at_ms: u64,
}

impl PeakDelay {
    pub(super) fn note(&mut self, delay_ms: u64, now_ms: u64) {
        // No message has waited for longer than this node's clock has run.
        let delay_ms = delay_ms.min(now_ms);
        // A similar delay renews the peak, or it would end while that message is still unanswered.
        let peak_ms = self.at(now_ms);
        if delay_ms >= peak_ms / 2 {
            self.delay_ms = peak_ms.max(delay_ms);
            self.ends_at_ms = self.ends_at_ms.max(now_ms + 2 * delay_ms + HOLD_MS);
        }
    }

    fn at(&self, now_ms: u64) -> u64 {
        match now_ms < self.ends_at_ms {
            true => self.delay_ms,
            false => 0,
        }
    }
}

/// Measures the delay of the messages on one incoming connection.
#[derive(Debug, Default)]
pub(super) struct DelayMeter {
    /// The time from which the message that is arriving counts.
    since_ms: Option<u64>,
    has_stamps: bool,
    next_report_at_ms: u64,
}

/// What a read has brought of messages that are not urgent.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReadProgress {
    pub(super) has_ended_message: bool,
    pub(super) is_within_message: bool,
}

impl DelayMeter {
    /// Notes a stamp, as [`Transit::local_time_ms`] has converted it.
    pub(super) fn note_stamp(&mut self, local_time_ms: u64) {
        (self.since_ms, self.has_stamps) = (Some(local_time_ms), true);
    }

    /// Notes that bytes have arrived. Returns their delay, if it is to be reported.
    pub(super) fn note_read(&mut self, progress: ReadProgress, now_ms: u64) -> Option<u64> {
        if !progress.has_ended_message && !progress.is_within_message {
            return None;
        }
        let delay_ms = now_ms.saturating_sub(*self.since_ms.get_or_insert(now_ms));
        if progress.has_ended_message && !self.has_stamps {
            self.since_ms = progress.is_within_message.then_some(now_ms);
        }
        if delay_ms < MIN_DELAY_MS || now_ms < self.next_report_at_ms {
            return None;
        }
        self.next_report_at_ms = now_ms + MIN_DELAY_MS;
        Some(delay_ms)
    }
}

/// The clock of stamps and delays.
pub(super) fn now_ms() -> u64 {
    crate::sys::boot_ns() / 1_000_000
}

#[cfg(test)]
mod tests {
    use super::*;

    const PART: ReadProgress = ReadProgress {
        has_ended_message: false,
        is_within_message: true,
    };
    const END: ReadProgress = ReadProgress {
        has_ended_message: true,
        is_within_message: false,
    };
    const PROBE: ReadProgress = ReadProgress {
        has_ended_message: false,
        is_within_message: false,
    };

    #[test]
    fn a_message_counts_from_when_it_was_queued_whatever_the_clocks_show() {
        for peer_ms in [0, 5000, u64::MAX - 9000] {
            let (mut transit, mut meter) = (Transit::default(), DelayMeter::default());
            transit.note_clock(peer_ms, 1000);
            meter.note_stamp(transit.local_time_ms(peer_ms + 100, 1100));
            assert_eq!(meter.note_read(END, 1100), None);
            assert_eq!(meter.note_read(PROBE, 2000), None);
            meter.note_stamp(transit.local_time_ms(peer_ms + 2000, 7000));
            assert_eq!(meter.note_read(PART, 7000), Some(4000));
            assert_eq!(meter.note_read(END, 9000), Some(6000));
        }
    }

    #[test]
    fn without_stamps_a_message_counts_from_its_first_byte() {
        let mut meter = DelayMeter::default();
        let reads = [(PART, 1000), (PART, 1500), (END, 3000), (END, 9000)];
        let delays = reads.map(|(progress, now_ms)| meter.note_read(progress, now_ms));
        assert_eq!(delays, [None, Some(500), Some(2000), None]);
    }

    #[test]
    fn a_similar_delay_renews_the_peak_and_a_short_one_does_not() {
        let mut peak = PeakDelay::default();
        peak.note(10_000, 10_000);
        peak.note(9900, 30_000);
        assert_eq!(peak.at(40_000), 10_000);
        peak.note(1000, 50_000);
        assert_eq!(peak.at(51_000), 0);
    }

    #[test]
    fn a_slow_clock_is_no_delay() {
        let mut transit = Transit::default();
        for step in 0..1000 {
            transit.note_clock(step * 180, step * 200);
            assert_eq!(transit.local_time_ms(step * 180, step * 200), step * 200);
        }
    }

    #[test]
    fn the_allowance_outlasts_a_slow_request_and_its_slow_answer_and_then_ends() {
        let mut transit = Transit::default();
        for now_ms in (100..=30_000).step_by(100) {
            match now_ms {
                ..=6000 => transit.outgoing.note(now_ms, now_ms),
                9000.. => transit.incoming.note(now_ms - 9000, now_ms),
                _ => {}
            }
            assert!(transit.allowance_ms(now_ms) > now_ms, "{now_ms}");
        }
        assert_eq!(transit.allowance_ms(73_000), 0);
    }
}
