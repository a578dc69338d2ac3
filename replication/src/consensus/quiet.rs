//! Groups that have nothing to do: they stop their ticks, and share the heartbeats of their nodes.
//!
//! A leader that has been calm for [`Timing::quiet_ticks`](super::Timing), and whose linked members
//! have applied its whole log, tells them to fall *quiet*. The election stands still then, and
//! [`SharedHeartbeats`] renew the lease. A quiet replica still answers heartbeats, and passes on
//! messages of the layer above. Anything else *stirs* it: it wakes, and wakes the others. So does
//! a member that is not calm when it is told.
//!
//! A group stays awake while a linked member is below level 7.
//!
//! Invariants: a quiet replica neither grants nor uses a lease of its own, and takes its lease
//! back before it proposes, promises or hands over. Its log does not change. To everybody else,
//! quiet is the same as a slow election clock.

use std::collections::BTreeSet;
use std::mem;
use std::sync::Arc;

use super::Replica;
use super::engine::Engine;
use super::heartbeats::{LeaseObserver, Partner, Role, SharedHeartbeats};
use super::message::{LeaseTerms, Message};
use crate::link::Class;
use crate::{Feature, GroupId, LogIndex, NodeId};

/// A replica's way into quiet, and out of it.
#[derive(Default)]
pub(super) struct Quiet {
    /// Without them, it stays awake.
    shared: Option<(GroupId, Arc<SharedHeartbeats>, LeaseObserver)>,
    /// Time since which it is quiet.
    since: Option<u64>,
    /// From waking to the next tick: since when it was quiet, and the members that it heard.
    woken: Option<(u64, Vec<NodeId>)>,
    calm_ticks: u64,
    /// True while the layer above has work that needs ticks.
    is_busy: bool,
    /// The nodes whose links are up.
    linked: BTreeSet<NodeId>,
}

impl Replica {
    /// Allows the group to fall quiet. While it is, `observer` gets [`Replica::lease_until`] each
    /// time that the lease is renewed, on any thread.
    pub fn share_heartbeats(
        &mut self,
        group: GroupId,
        heartbeats: Arc<SharedHeartbeats>,
        observer: LeaseObserver,
    ) {
        self.quiet.shared = Some((group, heartbeats, observer));
    }

    /// Whether it needs no ticks until there is input, or [`SharedHeartbeats::tick`] names it.
    pub fn is_quiet(&self) -> bool {
        self.quiet.since.is_some()
    }

    /// Sets whether the layer above has work that needs ticks.
    pub fn set_busy(&mut self, is_busy: bool) {
        self.quiet.is_busy = is_busy;
        if is_busy {
            self.stir();
        }
    }

    /// Wakes the group if it is quiet, and keeps it awake for a while.
    pub fn stir(&mut self) {
        self.quiet.calm_ticks = 0;
        let Some(since) = self.quiet.since.take() else {
            return;
        };
        if let Some((group, heartbeats, _)) = &self.quiet.shared
            && let Some(lease) = heartbeats.leave(*group)
        {
            // Grants that were in flight when the group fell quiet bridge the time to the next ones.
            let late = mem::replace(&mut self.lease, lease);
            self.lease.receive_all(late);
        }
        let linked = self.linked_members();
        for node in &linked {
            if self.knows(*node, Feature::QUIET_GROUPS) {
                self.push(*node, Class::Urgent, &Message::Wake);
            }
        }
        self.quiet.woken = Some((since, linked));
    }

    /// Notes that a link has come up or gone down, which wakes the group if it leads to a member.
    pub(super) fn note_link(&mut self, node: NodeId, is_up: bool) {
        // It is not told: its next session may be that of an older build.
        let was_heard = self.quiet.linked.remove(&node) && self.is_quiet();
        if self.number_of(node).is_some() {
            self.stir();
        }
        if let Some((_, heard)) = &mut self.quiet.woken {
            heard.extend(was_heard.then_some(node));
        }
        self.quiet.linked.extend(is_up.then_some(node));
    }

    /// Wakes a quiet replica that has a reason to; true if it stays quiet.
    pub(super) fn stays_quiet(&mut self) -> bool {
        let is_alarmed =
            |(group, heartbeats, _): &(_, Arc<SharedHeartbeats>, _)| heartbeats.is_alarmed(*group);
        if self.is_quiet()
            && (!self.is_calm() || self.quiet.shared.as_ref().is_some_and(is_alarmed))
        {
            self.stir();
        }
        self.is_quiet()
    }

    /// Makes up for the ticks that were left out while the replica was quiet.
    pub(super) fn make_up_for_quiet(&mut self, now: u64) {
        // Had one of them fallen silent, its link or the shared heartbeats would have told.
        let (since, heard) = match self.quiet.woken.take() {
            Some(woken) => woken,
            None if self.is_quiet() => (now, self.linked_members()),
            None => return,
        };
        for node in heard {
            if let Some(peer) = self.peers.get_mut(&node).filter(|peer| peer.heard_at > 0) {
                peer.heard_at = now;
            }
        }
        // The last round of heartbeats has long been answered. The next tick begins a new one, so
        // that a dead leader is replaced as soon as if the group had been awake.
        let (timing, period) = (self.options.timing, self.election_ticks());
        if now >= since + self.election_ns()
            && let Engine::Paxos(instance) = &mut self.engine
        {
            self.engine_tick_credit = period - timing.election_ticks;
            while !(self.engine_ticks + 1).is_multiple_of(timing.election_ticks) {
                self.engine_ticks += 1;
                instance.tick();
            }
        }
    }

    /// Counts a leader's tick, and lets the group fall quiet if it is time.
    pub(super) fn tick_calm(&mut self, now: u64) {
        if self.quiet.shared.is_none() || !self.is_leader() || !self.is_calm() {
            self.quiet.calm_ticks = 0;
            return;
        }
        self.quiet.calm_ticks += 1;
        if self.quiet.calm_ticks < self.options.timing.quiet_ticks {
            return;
        }
        let Some(epoch) = self.epoch else {
            // The only member needs no heartbeats.
            self.quiet.since = Some(now);
            return;
        };
        let (linked, majority, end) = (self.linked_members(), self.majority(), self.end());
        let is_ready = |node: &NodeId| {
            self.knows(*node, Feature::QUIET_GROUPS)
                && self.status_of(*node).is_some_and(|(it, _)| {
                    (it.applied, it.durable) == (end, end) && !it.is_idle && !it.is_full
                })
        };
        if linked.len() + 1 < majority
            || self.lease.until(majority) <= now
            || !linked.iter().all(is_ready)
        {
            return;
        }
        let mut followers = Vec::new();
        for node in linked {
            let terms = LeaseTerms {
                ballot: epoch.ballot,
                sent_at: now,
                length_ns: self.peers.get(&node).and_then(|peer| peer.long_lease_ns),
            };
            self.push(node, Class::Urgent, &Message::Quiet { terms, end });
            followers.extend(self.partner(node, terms));
        }
        let observer = self.quiet.shared.as_ref().map(|(.., it)| it.clone());
        let role = Role::Leader {
            followers,
            majority,
            observer: observer.filter(|_| self.reads_under_lease),
        };
        self.fall_quiet(role, now, now);
    }

    /// Handles a leader's call to fall quiet.
    pub(super) fn follow_into_quiet(
        &mut self,
        from: NodeId,
        terms: LeaseTerms,
        end: LogIndex,
        now: u64,
    ) {
        let (ballot, token) = (terms.ballot, terms.sent_at);
        let agrees = self.follows(from, ballot)
            && terms.length_ns.and_then(|it| self.grantable_length(it)) == terms.length_ns
            && self.is_calm()
            && self.end() == end
            && now >= self.quarantined_until;
        match self.partner(from, terms).filter(|_| agrees) {
            Some(leader) => {
                let role = Role::Follower {
                    leader,
                    ballot,
                    differing_beats: 0,
                };
                self.fall_quiet(role, token, now);
            }
            None => self.push(from, Class::Urgent, &Message::Wake),
        }
    }

    /// Time until which a majority keeps still for this leader.
    pub(super) fn granted_until(&self) -> u64 {
        match &self.quiet.shared {
            Some((group, heartbeats, _)) if self.is_quiet() => {
                heartbeats.lease_until(*group, self.majority())
            }
            _ => self.lease.until(self.majority()),
        }
    }

    fn fall_quiet(&mut self, role: Role, token: u64, now: u64) {
        if let Some((group, heartbeats, _)) = &self.quiet.shared {
            heartbeats.enter(*group, token, role, mem::take(&mut self.lease));
            (self.quiet.since, self.quiet.woken) = (Some(now), None);
            self.tell_status();
        }
    }

    /// Whether nothing is under way that a tick would have to repeat, release or give up.
    fn is_calm(&self) -> bool {
        let end = self.end();
        let is_settled = !self.is_writing
            && !self.has_unwritten()
            && [self.applied(), self.durable()] == [end; 2]
            && !self.status.is_full;
        let holds_messages = !self.late.is_empty()
            || !self.held_prepares.is_empty()
            || self.holds_until().is_some()
            || self.peers.values().any(|peer| peer.held_prepare.is_some());
        let is_changing = self.catch_up.is_some()
            || self.healing.is_some()
            || self.doubted_at.is_some()
            || self.sealing.is_some()
            || self.lease.given_up_at.is_some()
            || self.leads_on();
        is_settled
            && self.reads.is_empty()
            && !(self.quiet.is_busy || holds_messages || is_changing)
    }

    fn linked_members(&self) -> Vec<NodeId> {
        let mut members = self.others();
        members.retain(|node| self.quiet.linked.contains(node));
        members
    }

    fn partner(&self, node: NodeId, terms: LeaseTerms) -> Option<Partner> {
        let lease_ns = terms.length_ns.unwrap_or(self.options.timing.lease_ns);
        Some(Partner::new(
            node,
            self.number_of(node)?,
            self.election_ticks(),
            lease_ns,
        ))
    }
}
