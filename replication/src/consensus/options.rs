//! Identity and timing of a replica.

use bailiwick_ids::Member;

/// Timing of consensus.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// Length of a tick in nanoseconds.
    pub tick_ns: u64,
    /// Ticks of an election period in a group whose members are near each other.
    pub election_ticks: u64,
    /// Ticks after which the crate repeats unanswered messages: a few round trips.
    pub resend_ticks: u64,
    /// Ticks without work after which a group falls quiet.
    pub quiet_ticks: u64,
    /// Minimum time for which a follower keeps still for its leader, in nanoseconds.
    pub lease_ns: u64,
    /// Maximum difference in clock speed, in thousandths. Time services slew the clock that
    /// measures leases by up to a tenth in either direction: of two clocks, one may show 18 % more.
    pub drift_permille: u64,
    /// True if the election period does not follow the round trips.
    pub is_period_fixed: bool,
    /// True if leases do not follow the round trips.
    pub is_lease_fixed: bool,
}

impl Timing {
    /// The end of a lease of this length that was requested at this time, on the leader's clock.
    pub(super) fn lease_end(&self, sent_at: u64, length_ns: u64) -> u64 {
        sent_at.saturating_add(length_ns - length_ns / 1000 * self.drift_permille)
    }

    /// The election period for a round trip, in ticks. A far member may answer as late as a near one,
    /// and a quarter of its round trip later for jitter.
    pub(super) fn election_ticks_for(&self, round_trip_ns: u64) -> u64 {
        if self.is_period_fixed || 3 * round_trip_ns <= self.tick_ns * self.election_ticks {
            return self.election_ticks;
        }
        self.election_ticks + with_jitter(round_trip_ns) / self.tick_ns
    }

    /// The length of a lease for a round trip; `None` if the minimum applies. A grant takes one round
    /// trip, and those of another are lost when the group wakes or falls quiet. The length grows in
    /// steps, since a member syncs each increase.
    pub(super) fn long_lease_for(&self, round_trip_ns: u64) -> Option<u64> {
        let extension_ns =
            (round_trip_ns + with_jitter(round_trip_ns)) / (1000 - self.drift_permille) * 1000;
        (!self.is_lease_fixed && 4 * round_trip_ns > self.lease_ns)
            .then(|| self.lease_ns + extension_ns.next_multiple_of(self.lease_ns / 4))
    }

    /// Whether a fixed election period can end before a member at this distance has answered.
    #[must_use]
    pub fn is_period_too_short(&self, round_trip_ns: u64) -> bool {
        self.is_period_fixed && with_jitter(round_trip_ns) > self.tick_ns * self.election_ticks
    }

    /// Whether a fixed lease ends before a member at this distance has renewed it.
    #[must_use]
    pub fn is_lease_too_short(&self, round_trip_ns: u64) -> bool {
        self.is_lease_fixed && round_trip_ns + self.tick_ns > self.lease_end(0, self.lease_ns)
    }
}

fn with_jitter(round_trip_ns: u64) -> u64 {
    round_trip_ns + round_trip_ns / 4
}

impl Default for Timing {
    fn default() -> Timing {
        Timing {
            tick_ns: 25_000_000,
            election_ticks: 5,
            resend_ticks: 20,
            quiet_ticks: 40,
            lease_ns: 200_000_000,
            drift_permille: 200,
            is_period_fixed: false,
            is_lease_fixed: false,
        }
    }
}

/// Options of a replica.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// This node with its data directory.
    pub member: Member,
    /// Number of this start of the node; rises with each start.
    pub incarnation: u64,
    /// Preference for leading when several members could; the highest leads.
    pub priority: u32,
    pub timing: Timing,
    /// Time to wait for enough others when this node's disk has forgotten something, in
    /// nanoseconds; see [`Replica::is_healing`](super::Replica::is_healing).
    pub healing_timeout_ns: u64,
}
