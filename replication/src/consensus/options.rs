//! Identity and timing of a replica.

use bailiwick_ids::Member;

/// Timing of consensus.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// Length of a tick in nanoseconds.
    pub tick_ns: u64,
    /// Ticks of an election period, which must be longer than any round trip in the group.
    pub election_ticks: u64,
    /// Ticks after which the crate repeats unanswered messages: a few round trips.
    pub resend_ticks: u64,
    /// Ticks without work after which a group falls quiet.
    pub quiet_ticks: u64,
    /// Time for which a follower keeps still for its leader, in nanoseconds.
    pub lease_ns: u64,
    /// Maximum difference in clock speed, in thousandths. Time services slew the clock that
    /// measures leases by up to a tenth in either direction: of two clocks, one may show 18 % more.
    pub drift_permille: u64,
}

impl Timing {
    /// The end of a lease that was requested at this time, on the leader's clock.
    pub(super) fn lease_end(&self, sent_at: u64) -> u64 {
        sent_at + self.lease_ns - self.lease_ns / 1000 * self.drift_permille
    }

    pub(super) fn election_ns(&self) -> u64 {
        self.tick_ns * self.election_ticks
    }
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
