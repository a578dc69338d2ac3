//! Leadership: noticing its beginning and end, renewing the lease, handing over, and urging a
//! leader to a higher ballot.
//!
//! The crate elects; this module only watches the outcome. Reads are served within an [`Epoch`],
//! which ends with its ballot.

use omnipaxos::ballot_leader_election::Ballot;

use super::Replica;
use super::engine::Engine;
use super::injected_bug::{self, InjectedBug};
use super::message::{LeaseTerms, Message};
use super::round_trips::MAX_ROUND_TRIP_NS;
use crate::link::Class;
use crate::{Feature, NodeId};

/// A leadership: its ballot, and the index that must be applied before reads are served.
#[derive(Clone, Copy, Debug)]
pub(super) struct Epoch {
    pub(super) ballot: Ballot,
    pub(super) barrier: u64,
}

impl Replica {
    /// Time until which reads of the applied state are linearizable without asking other members; 0
    /// if they are not. It is on the clock that other methods take as `now`.
    ///
    /// It must be published *before* the messages of the next [`Replica::ready`] are sent, together
    /// with [`Replica::decided`]: a state that has not applied that much must not be read, because
    /// another member may have answered a client by then.
    pub fn lease_until(&self) -> u64 {
        if self.sealing.is_some() {
            return 0;
        }
        match &self.engine {
            Engine::Paxos(_) if !self.reads_under_lease => 0,
            Engine::Idle => 0,
            Engine::Solo => u64::MAX,
            Engine::Paxos(instance) => match self.epoch {
                Some(epoch)
                    if epoch.ballot == instance.get_promise()
                        && (self.applied >= epoch.barrier
                            || injected_bug::is_on(InjectedBug::NoBarrier)) =>
                {
                    self.granted_until()
                }
                _ => 0,
            },
        }
    }

    /// Sets whether reads use the lease; otherwise a majority confirms each of them. Members grant
    /// the lease in either case, so nodes may differ in this setting.
    pub fn set_reads_under_lease(&mut self, reads_under_lease: bool) {
        if std::mem::replace(&mut self.reads_under_lease, reads_under_lease) != reads_under_lease {
            self.stir();
        }
    }

    /// Lets this node, as leader, request long leases. The members must no longer be able to go back
    /// to a build below level 8, which cannot read their records then.
    pub fn allow_long_leases(&mut self) {
        self.allows_long_leases = true;
    }

    /// Hands leadership to another member: gives up the lease and asks that member to take over. If
    /// it does not do so within two election periods, this node leads on in a new ballot. Further
    /// calls within that time do nothing.
    pub fn transfer(&mut self, to: NodeId, now: u64) {
        let Some(epoch) = self.epoch else {
            return;
        };
        self.stir();
        let election_ns = self.election_ns();
        let given_up_at = self.lease.given_up_at;
        if given_up_at.is_some_and(|at| now < at + 2 * election_ns) {
            return;
        }
        self.lease.given_up_at = Some(now);
        self.lease.released = epoch.ballot.n;
        self.lease.forget_received();
        let release = Message::LeaseRelease {
            ballot: epoch.ballot,
        };
        for node in self.others() {
            self.push(node, Class::Ordered, &release);
        }
        let above = epoch.ballot.n;
        self.push(to, Class::Ordered, &Message::Lead { above });
    }

    /// Number of the highest ballot in this configuration whose leader has begun to hand over, as far
    /// as this node knows; 0 if there is none.
    pub fn released_ballot(&self) -> u32 {
        self.lease.released
    }

    /// The leader whose proposals this node accepts, and the number of its ballot. Unlike
    /// [`Replica::leader`], it is never a mere candidate.
    pub fn established_leader(&self) -> Option<(NodeId, u32)> {
        let Engine::Paxos(instance) = &self.engine else {
            return None;
        };
        let (number, _) = instance
            .get_current_leader()
            .filter(|(_, accepts)| *accepts)?;
        Some((self.node_of(number)?, instance.get_promise().n))
    }

    /// Notices that this node has become leader or has ceased to be.
    pub(super) fn note_epoch(&mut self, now: u64) {
        let Engine::Paxos(instance) = &self.engine else {
            return;
        };
        let ballot = instance.get_promise();
        let leads = instance.get_current_leader() == Some((instance.get_pid(), true));
        match self.epoch {
            Some(epoch) if leads && epoch.ballot == ballot => return,
            None if !leads => return,
            _ => {}
        }
        self.lease.forget_received();
        self.lease.given_up_at = None;
        self.reads.depose();
        self.sealing = None;
        self.epoch = leads.then(|| Epoch {
            ballot,
            barrier: instance.get_accepted_idx() as u64,
        });
        if leads {
            self.renew_lease(now);
        }
    }

    pub(super) fn renew_lease(&mut self, now: u64) {
        let Some(epoch) = self.epoch else {
            return;
        };
        // The grants of a stalled leader must run out, or nobody could replace it.
        if self.sealing.is_some() || self.is_stalled {
            return;
        }
        if let Some(at) = self.lease.given_up_at {
            // Nobody took over: a new ballot may have a lease again.
            if now >= at + 2 * self.election_ns() {
                self.lease.given_up_at = Some(now);
                self.lead(epoch.ballot.n);
            }
            return;
        }
        for node in self.others() {
            let terms = LeaseTerms {
                ballot: epoch.ballot,
                sent_at: now,
                length_ns: self.long_lease_of(node),
            };
            self.push(node, Class::Urgent, &Message::LeaseRequest(terms));
        }
    }

    /// The length of the lease to request from a member, if that is not the minimum.
    fn long_lease_of(&self, node: NodeId) -> Option<u64> {
        let length_ns = self
            .options
            .timing
            .long_lease_for(self.round_trip_ns(node))?;
        (self.allows_long_leases && self.knows(node, Feature::LONG_LEASES)).then_some(length_ns)
    }

    /// Asks the leader for a higher ballot. A node that durably promised a ballot above the
    /// leader's is otherwise ignored until the next election, as the crate's leader does not take
    /// it back.
    pub(super) fn urge_leader(&mut self, now: u64) {
        let Engine::Paxos(instance) = &self.engine else {
            return;
        };
        let (promise, timing) = (instance.get_promise(), &self.options.timing);
        let (recent, timeout) = (
            3 * self.election_ns() / timing.election_ticks,
            2 * self.election_ns(),
        );
        let claims = self.peers.iter().filter_map(|(node, peer)| {
            let (ballot, at) = peer.claim?;
            (now < at + recent).then_some((ballot, *node))
        });
        // A leader in the promised ballot needs no higher one. Without this check, a member between
        // two leaders that do not see each other would urge them by turns, for ever.
        let highest = claims.max().filter(|_| self.epoch.is_none());
        let Some((_, node)) = highest.filter(|(ballot, _)| *ballot < promise) else {
            self.outdated_since = None;
            return;
        };
        // A leader that is just being replaced keeps claiming for a little longer, which is no
        // reason to act.
        let since = *self.outdated_since.get_or_insert(now);
        if now >= since + timeout && now >= self.quarantined_until {
            self.outdated_since = None;
            let above = promise.n;
            self.push(node, Class::Ordered, &Message::Lead { above });
        }
    }

    /// Takes over as leader, above this ballot number.
    pub(super) fn lead(&mut self, above: u32) {
        /// Ballots are counted up one by one.
        const MAX_STEPS: u32 = 32;
        if let Engine::Paxos(instance) = &mut self.engine
            && !self.is_stalled
        {
            // Does nothing if a higher ballot is promised already, be it this node's own or
            // another's.
            let next = above.saturating_add(1);
            let steps = next.saturating_sub(instance.get_promise().n);
            for _ in 0..steps.min(MAX_STEPS) {
                instance.try_become_leader();
            }
        }
    }

    /// Handles the held Prepares of others that need not wait any longer.
    pub(super) fn release_prepares(&mut self, now: u64) {
        if now < self.quarantined_until {
            return;
        }
        let nodes: Vec<NodeId> = self.peers.keys().copied().collect();
        for node in nodes {
            let ready = self.peers.get_mut(&node).and_then(|peer| {
                let ballot = peer.held_prepare.as_ref().map(|(ballot, _)| *ballot)?;
                if self.lease.holds_back(ballot, now) {
                    return None;
                }
                peer.held_prepare.take()
            });
            if let Some((_, message)) = ready {
                self.handle_consensus(node, message, now);
            }
        }
    }

    pub(super) fn leads_in(&self, ballot: Ballot) -> bool {
        self.epoch.is_some_and(|epoch| epoch.ballot == ballot)
    }

    /// Whether this member accepts `leader`'s proposals in this ballot. Before it does, its log may
    /// lack entries that the leader counts on.
    pub(super) fn follows(&self, leader: NodeId, ballot: Ballot) -> bool {
        let Engine::Paxos(instance) = &self.engine else {
            return false;
        };
        instance.get_promise() == ballot
            && instance.get_current_leader() == self.number_of(leader).map(|number| (number, true))
    }

    pub(super) fn grant(&mut self, to: NodeId, requested: LeaseTerms, now: u64) {
        let follows = self.follows(to, requested.ballot);
        let holds = !self.held_prepares.is_empty()
            || self.peers.values().any(|peer| peer.held_prepare.is_some());
        if follows && !holds && now >= self.quarantined_until {
            let length_ns = requested.length_ns.and_then(|it| self.grantable_length(it));
            self.lease.grant(
                requested.ballot,
                now + length_ns.unwrap_or(self.options.timing.lease_ns),
            );
            let granted = LeaseTerms {
                length_ns,
                ..requested
            };
            self.push(to, Class::Urgent, &Message::LeaseGrant(granted));
        }
    }

    /// Returns the part of a long lease that can be granted now, if that exceeds the minimum. The rest
    /// can be after the next write.
    pub(super) fn grantable_length(&mut self, requested_ns: u64) -> Option<u64> {
        let timing = self.options.timing;
        let length_ns = requested_ns.min(timing.long_lease_for(MAX_ROUND_TRIP_NS)?);
        let mut log = self.log.lock();
        if !self.status.is_full {
            log.store_grant_length(length_ns);
        }
        Some(length_ns.min(log.stored_grant_ns())).filter(|it| *it > timing.lease_ns)
    }

    /// Counts a grant, unless the lease was given up or the request lies in the future.
    pub(super) fn take_grant(
        &mut self,
        from: NodeId,
        number: u64,
        mut terms: LeaseTerms,
        now: u64,
    ) {
        if injected_bug::is_on(InjectedBug::CountsRequestedLease) {
            terms.length_ns = self.long_lease_of(from);
        }
        if self.lease.given_up_at.is_none() && terms.sent_at <= now {
            let timing = self.options.timing;
            let until = timing.lease_end(terms.sent_at, terms.length_ns.unwrap_or(timing.lease_ns));
            self.lease.receive(number, until);
            self.peers.entry(from).or_default().long_lease_ns = terms.length_ns;
        }
    }
}
