//! Keeps the lead from a member that has lost it, until that member looks reliable.
//!
//! A member that drops packets, or whose disk stalls under a leader's load, looks fit as a follower.
//! If it were handed the lead each time, the group would go from one election to the next.
//!
//! So a leader that is replaced without handing over is put on *probation*, and so is a member that
//! fails to take over. The probation lasts longer each time that the member is handed the lead and
//! loses it. It also continues while the leader sees *lapses*: silences that would have cost the
//! member the lead. Every member keeps these records by itself, since any of them may lead next.
//!
//! *Invariant: neither a priority nor the planner moves the lead to a member on probation.*
//!
//! Not here: elections, which any member may win, and `GROUP TRANSFER`, which is always obeyed. A
//! leader that has to go prefers other members, but takes one on probation rather than none.

use std::collections::BTreeMap;

use bailiwick_replication::{ConfigurationId, NodeId};

use super::Member;

const SECOND_NS: u64 = 1_000_000_000;
/// Length of a probation after the first loss, the second, and so on.
const LENGTHS_NS: [u64; 4] = [
    5 * SECOND_NS,
    20 * SECOND_NS,
    80 * SECOND_NS,
    320 * SECOND_NS,
];
/// Time without a lapse that is required after repeated trouble. It does not grow, so that a repaired
/// member soon leads again.
const STEADY_NS: u64 = 20 * SECOND_NS;
/// Time after which a loss is forgotten, unless its probation continues.
const MEMORY_NS: u64 = 900 * SECOND_NS;
/// Number of lapses that one crash or partition does not explain.
const MANY_LAPSES: u32 = 4;

/// How far a member is trusted to keep the lead, the least first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum LeaderTrust {
    /// It is on probation after repeated trouble, which an operator should hear of.
    Unreliable,
    /// It is on probation after a single failure.
    FailedOnce,
    Full,
}

/// The members that have recently lost the lead.
#[derive(Debug, Default)]
pub(super) struct Probations {
    of: BTreeMap<NodeId, Probation>,
    term: Option<Term>,
    /// True if the leader of `term` was handed the lead, and did not win it in an election.
    is_term_handed: bool,
    /// The member that this node has asked to take over from `term`.
    successor: Option<NodeId>,
    /// Time of the last look for lapses.
    watched_at: u64,
    /// Time since which there was no pause between such looks.
    watched_since: u64,
}

/// A leadership that has been established.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Term {
    configuration: ConfigurationId,
    ballot: u32,
    leader: NodeId,
}

#[derive(Debug, Default)]
struct Probation {
    /// An index into [`LENGTHS_NS`].
    repeats: usize,
    lost_at: u64,
    /// Number of lapses since the member last looked reliable.
    lapses: u32,
    silent_at: u64,
    is_silent: bool,
}

impl Probation {
    fn lasts(&self, now: u64) -> bool {
        let steady_ns = match self.is_repeated() {
            true => STEADY_NS,
            false => LENGTHS_NS[0],
        };
        now < self.lost_at + LENGTHS_NS[self.repeats] || now < self.silent_at + steady_ns
    }

    /// Whether the member has had more than a single failure.
    fn is_repeated(&self) -> bool {
        self.repeats > 0 || self.lapses >= MANY_LAPSES
    }

    fn note_silence(&mut self, is_silent: bool, now: u64) {
        if !self.lasts(now) {
            self.lapses = 0;
        }
        if is_silent {
            self.lapses = self.lapses.saturating_add((!self.is_silent).into());
            self.silent_at = now;
        }
        self.is_silent = is_silent;
    }
}

impl Probations {
    pub(super) fn trust_in(&self, node: NodeId, now: u64) -> LeaderTrust {
        match self.of.get(&node).filter(|it| it.lasts(now)) {
            Some(probation) if probation.is_repeated() => LeaderTrust::Unreliable,
            Some(_) => LeaderTrust::FailedOnce,
            None => LeaderTrust::Full,
        }
    }

    /// Notes the present term. `released` is the highest ballot whose leader has handed over.
    fn note_term(&mut self, term: Term, released: u32, now: u64) {
        let Some(previous) = self.term.replace(term).filter(|it| *it != term) else {
            return;
        };
        let successor = self.successor.take();
        if previous.configuration != term.configuration {
            self.is_term_handed = false;
            return;
        }
        let has_handed_over = released >= previous.ballot;
        if let Some(failed) = successor.filter(|it| *it != term.leader) {
            self.note_loss(failed, true, now);
        }
        if previous.leader != term.leader {
            if !has_handed_over {
                self.note_loss(previous.leader, self.is_term_handed, now);
            }
            self.is_term_handed = has_handed_over;
        }
    }

    fn note_loss(&mut self, node: NodeId, was_handed: bool, now: u64) {
        self.forget_old(now);
        // A longer probation would not keep a member from winning elections.
        let lengthen = |it: &mut Probation| {
            it.repeats = (it.repeats + usize::from(was_handed)).min(LENGTHS_NS.len() - 1);
        };
        self.of
            .entry(node)
            .and_modify(lengthen)
            .or_default()
            .lost_at = now;
    }

    fn forget_old(&mut self, now: u64) {
        self.of
            .retain(|_, it| it.lasts(now) || now < it.lost_at + MEMORY_NS);
    }

    /// Looks for silences of over `period_ns`. `heard_at` is `None` for a member without a link.
    fn watch(&mut self, heard_at: impl Fn(NodeId) -> Option<u64>, period_ns: u64, now: u64) {
        // A pause of this node, or of a quiet group, says nothing about the others.
        if now > std::mem::replace(&mut self.watched_at, now) + period_ns / 2 {
            self.watched_since = now;
        }
        self.forget_old(now);
        for (node, probation) in &mut self.of {
            let is_late = |at: u64| now > at.max(self.watched_since) + period_ns;
            probation.note_silence(heard_at(*node).is_none_or(is_late), now);
        }
    }
}

impl Member {
    /// Notices leaders that lose the lead and, as leader, their lapses.
    pub(super) fn review_probations(&mut self, now: u64) {
        let (replica, probations) = (&self.replica, &mut self.probations);
        if let Some((leader, ballot)) = replica.established_leader() {
            let term = Term {
                configuration: replica.configuration_id(),
                ballot,
                leader,
            };
            probations.note_term(term, replica.released_ballot(), now);
        }
        if probations.of.is_empty() || !replica.is_leader() || replica.is_quiet() {
            return;
        }
        let members = replica.configuration();
        let is_other = |node: NodeId| node != replica.member().node;
        (probations.of).retain(|node, _| is_other(*node) && members.member(*node).is_some());
        let heard_at = |node| {
            let (_, heard_at) = replica.status_of(node)?;
            self.peers.contains_key(&node).then_some(heard_at)
        };
        probations.watch(heard_at, replica.election_ns(), now);
    }

    /// Whether another member keeps losing the lead, or falling silent.
    pub(super) fn is_unreliable(&self, node: NodeId, now: u64) -> bool {
        self.probations.trust_in(node, now) == LeaderTrust::Unreliable
    }

    /// Asks a member to take over, and puts it on probation unless it leads next.
    pub(super) fn hand_over_to(&mut self, node: NodeId, now: u64) {
        self.probations.successor = Some(node);
        self.replica.transfer(node, now);
    }
}

#[cfg(test)]
mod tests;
