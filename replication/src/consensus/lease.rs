//! Leases: time that followers grant a leader, in which no other member can become leader.
//!
//! A follower grants [`Timing::lease_ns`](super::Timing) to the ballot it accepts under. Until that
//! has passed *on its own clock* it neither handles another member's Prepare of a higher ballot nor
//! sends one itself: either could complete a majority behind the leader's back. The leader counts
//! from the time at which it *sent* the request, less the possible clock drift, so its lease ends
//! before any grant does.
//!
//! Clocks need not agree, only run at about the same speed
//! ([`Timing::drift_permille`](super::Timing)). The clock must not jump and must go on during
//! suspend, which leaves Linux's `CLOCK_BOOTTIME`; time services slew that one, which the drift has
//! to allow for. It stands still while a virtual machine is paused from outside: a leader that
//! resumes after such a pause believes in a lease that has long expired, until it hears of the next
//! leader. Where this cannot be ruled out, reads must not use the lease
//! ([`Replica::set_reads_under_lease`](super::Replica)).
//!
//! A far member is asked for a longer grant. Invariants:
//!
//! * The leader counts only the length that a grant names, or else the minimum.
//! * A grant is never shorter than the minimum, and never ends before an earlier one.
//! * A grant is never longer than the length in the member's synced record. A restarted node has
//!   forgotten its grants, and takes no part for that long.
//!
//! No grant is given while a Prepare is held back in either direction. Otherwise a leader that
//! reaches only some members could renew its lease for ever.

use std::collections::BTreeMap;

use omnipaxos::ballot_leader_election::Ballot;

use super::injected_bug::{self, InjectedBug};

/// Grants given and received.
#[derive(Debug, Default)]
pub(crate) struct Lease {
    granted: Option<(Ballot, u64)>,
    /// Time until which each member has promised to keep still, on this node's clock.
    received: BTreeMap<u64, u64>,
    /// Time at which the leader gave up its lease. It gets no other one in the same ballot: the
    /// release may reach a follower late, and would revoke what was granted after it.
    pub(crate) given_up_at: Option<u64>,
    /// Number of the highest ballot whose leader is known to have given up its lease.
    pub(crate) released: u32,
}

impl Lease {
    /// Grants time to a ballot.
    pub(crate) fn grant(&mut self, ballot: Ballot, until: u64) {
        let earlier = self
            .granted
            .filter(|_| !injected_bug::is_on(InjectedBug::GrantEndsEarlier));
        self.granted = Some((ballot, earlier.map_or(until, |(_, end)| end.max(until))));
    }

    /// Whether a Prepare of this ballot has to wait.
    pub(crate) fn holds_back(&self, ballot: Ballot, now: u64) -> bool {
        if injected_bug::is_on(InjectedBug::LeaseWithoutIncomingHold) {
            return false;
        }
        self.granted.is_some_and(|(granted, until)| {
            until > now && ballot > granted && ballot.pid != granted.pid
        })
    }

    /// Whether a Prepare of this node has to wait.
    pub(crate) fn holds_back_own(&self, own: u64, now: u64) -> bool {
        if injected_bug::is_on(InjectedBug::LeaseWithoutOutgoingHold) {
            return false;
        }
        self.granted
            .is_some_and(|(granted, until)| until > now && granted.pid != own)
    }

    /// Ends the grant to this ballot, whose holder gave its lease up.
    pub(crate) fn release(&mut self, ballot: Ballot) {
        self.released = self.released.max(ballot.n);
        if self.granted.is_some_and(|(granted, _)| granted == ballot) {
            self.granted = None;
        }
    }

    /// Notes that a member keeps still until the given time.
    pub(crate) fn receive(&mut self, member: u64, until: u64) {
        let known = self.received.entry(member).or_default();
        *known = until.max(*known);
    }

    /// Adds the grants that were received elsewhere in the same ballot.
    pub(crate) fn receive_all(&mut self, other: Lease) {
        for (member, until) in other.received {
            self.receive(member, until);
        }
    }

    /// Forgets the members' grants when another ballot leads.
    pub(crate) fn forget_received(&mut self) {
        self.received.clear();
    }

    /// Forgets all grants, given ones included, at the end of a configuration.
    pub(crate) fn forget_all(&mut self) {
        *self = Lease::default();
    }

    /// Time until which `majority` members, this one included, keep still; 0 if they do not.
    pub(crate) fn until(&self, majority: usize) -> u64 {
        if majority <= 1 {
            return u64::MAX;
        }
        // Members are few, and this runs for each quiet group with each heartbeat.
        let ends = || self.received.values().copied();
        let is_reached = |end: &u64| 1 + ends().filter(|other| other >= end).count() >= majority;
        ends().filter(is_reached).max().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_lasts_as_long_as_a_majority_keeps_still() {
        let mut lease = Lease::default();
        assert_eq!(lease.until(2), 0);
        lease.receive(2, 100);
        lease.receive(3, 150);
        lease.receive(2, 90);
        assert_eq!(lease.until(2), 150);
        assert_eq!(lease.until(3), 100);
        lease.forget_received();
        assert_eq!(lease.until(2), 0);
    }

    #[test]
    fn a_grant_holds_back_others_and_ourselves_but_not_its_holder() {
        let ballot = |n, pid| Ballot::with(1, n, 0, pid);
        let mut lease = Lease::default();
        lease.grant(ballot(4, 1), 100);
        assert!(lease.holds_back(ballot(5, 2), 99));
        assert!(!lease.holds_back(ballot(5, 2), 100));
        assert!(!lease.holds_back(ballot(5, 1), 99));
        assert!(!lease.holds_back(ballot(3, 2), 99));
        assert!(lease.holds_back_own(3, 99));
        lease.release(ballot(4, 1));
        assert!(!lease.holds_back_own(3, 99));
    }
}
