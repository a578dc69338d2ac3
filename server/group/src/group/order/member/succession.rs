//! The choice of the leader.
//!
//! An election picks the first candidate, so that a group is without a leader for as short as
//! possible. Afterwards the leader hands over to a member that the cluster's file prefers
//! (`priority`), once that member has served for [`SETTLED_MS`] and has the whole log: a member
//! that has just come (back) has cold caches and its clients elsewhere, and may go again. If such a
//! new member leads all the same, it hands over to one that has served that long, unless that
//! runs an earlier release. A member that has lost the lead first has to pass its `probation`.
//!
//! **When members change**, the previous leader continues to lead. Consensus then holds a new
//! election, and the first member to check could take the lead; a new member would be told that the
//! leader lacks a majority, which is true until the leader has heard from a majority for a whole
//! election period. So for all members but the previous leader the election clock runs slower at
//! first ([`Member::tick`]).
//!
//! A leader that an operator has chosen by `GROUP TRANSFER` keeps leading, whatever the file says,
//! until it loses the lead. The planner moves neither such a leader nor one that has a priority.

use bailiwick_replication::link::Class;
use bailiwick_replication::{ConfigurationId, Feature, NodeId};
use bailiwick_runtime::rare;

use super::Member;
use super::bootstrap::FIRST;
use super::message::Message;
use super::probation::LeaderTrust;

/// Time that a member must have served before it is preferred, in milliseconds.
const SETTLED_MS: u64 = 10_000;
/// A leader that has served for less than this hands over to any member that has settled, in
/// milliseconds. It is so much shorter that members which started together are not told apart.
const NEW_MS: u64 = SETTLED_MS / 2;
/// Time that a leader leads before it looks for a better one, and pause between attempts, in
/// nanoseconds.
const REST_NS: u64 = 10_000_000_000;
/// The same for a new leader.
const SHORT_REST_NS: u64 = REST_NS / 10;
/// Number of a member's ticks in the four election periods after a change of members, unless it led
/// before; normally there would be twenty.
const SLOW_TICKS: u64 = 7;

/// The speed of time for elections.
#[derive(Debug, Default)]
pub(super) struct ElectionClock {
    /// The configuration for which the speed was decided.
    pub(super) configuration: ConfigurationId,
    slow_until: u64,
    ticked_at: u64,
    /// The leader at the last tick.
    leader: Option<NodeId>,
}

/// The fitness of a member to lead: higher is better.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Fitness {
    is_close: bool,
    trust: LeaderTrust,
    has_settled: bool,
    priority: u32,
    durable: u64,
    node: NodeId,
    /// False for an earlier release. That is about to be restarted, and may not keep the lead over long
    /// distances.
    is_upgraded: bool,
}

impl Fitness {
    /// Whether a leader of this priority should hand over to the member.
    fn replaces(self, priority: u32, is_new: bool) -> bool {
        // A leader is new only briefly, so it cannot wait for a probation to end.
        let relieves = is_new && self.is_upgraded && self.trust > LeaderTrust::Unreliable;
        let is_preferred = self.priority > priority && self.trust == LeaderTrust::Full;
        self.is_close && self.has_settled && (relieves || is_preferred)
    }
}

impl Member {
    /// Advances the replica's clock: slowly if the members have just changed and another node led
    /// before. So the replica first checks for a leader when the leader has heard from all members.
    /// It must not run even slower, because meanwhile the group takes longer to notice that its
    /// leader has died.
    pub(super) fn tick(&mut self, now: u64) {
        let (slow_ns, slow_tick_ns) = (
            self.answer_timeout_ns(),
            self.options.resend_after_ns / SLOW_TICKS,
        );
        let (present, leader) = (self.replica.configuration_id(), self.replica.leader());
        // This has not been updated since the members changed.
        let has_led = self.leading.leads();
        let clock = &mut self.election_clock;
        if std::mem::replace(&mut clock.configuration, present) != present {
            let is_slow = present != FIRST && !has_led && !self.replica.is_leader();
            clock.slow_until = if is_slow { now + slow_ns } else { 0 };
        }
        // Requests that wait for a leader are sent to it with a tick.
        let has_news = std::mem::replace(&mut clock.leader, leader) != leader;
        if now >= clock.slow_until || now >= clock.ticked_at + slow_tick_ns || has_news {
            clock.ticked_at = now;
            self.replica.tick(now);
        }
    }

    /// The member that should lead instead of this one: the fittest of those that are up and have
    /// space.
    pub(super) fn best_successor(&self, now: u64) -> Option<NodeId> {
        self.fittest(now, |_| true).map(|fitness| fitness.node)
    }

    fn fittest(&self, now: u64, is_eligible: impl Fn(&Fitness) -> bool) -> Option<Fitness> {
        let members = self.replica.configuration().members;
        let candidates = members
            .iter()
            .filter_map(|member| self.fitness(member.node, now));
        candidates.filter(is_eligible).max()
    }

    /// The fitness of a member; `None` if it cannot lead now, and for this node.
    fn fitness(&self, node: NodeId, now: u64) -> Option<Fitness> {
        let (status, _) = self.replica.status_of(node)?;
        if !self.peers.contains_key(&node) || status.is_idle || status.is_full {
            return None;
        }
        // Older builds do not report this.
        let (priority, serves_ms) = match self.report_of(node, now) {
            Some((report, serves_ms)) => (report.priority, serves_ms),
            None => (0, SETTLED_MS),
        };
        let durable = status.durable.0;
        Some(Fitness {
            is_close: self.is_close_at(node, durable.min(status.applied.0)),
            trust: self.probations.trust_in(node, now),
            has_settled: serves_ms >= SETTLED_MS,
            priority,
            durable,
            node,
            is_upgraded: self.replica.knows(node, Feature::LEADER_CHECKS_REMOVAL),
        })
    }

    /// Whether this leader was chosen by the cluster's file, or by an operator whose choice counts.
    pub(super) fn is_leader_chosen(&self, overrides_choice: bool, now: u64) -> bool {
        let members = self.replica.configuration().members;
        let mut others = members.iter().filter_map(|it| self.fitness(it.node, now));
        self.reports.is_chosen && !overrides_choice
            || self.replica.priority() > 0
            || others.any(|it| it.priority > 0)
    }

    /// Whether another member is up to date, and could lead.
    pub(super) fn has_caught_up(&self, node: NodeId, now: u64) -> bool {
        self.fitness(node, now).is_some_and(|it| it.is_close)
    }

    /// Whether another member could take over, is not on probation, and would not hand over again
    /// for being new.
    pub(super) fn would_keep_lead(&self, node: NodeId, now: u64) -> bool {
        let is_new = self.serves_ms(now) < NEW_MS;
        let fitness = self.fitness(node, now);
        let fitness = fitness.filter(|it| it.trust == LeaderTrust::Full);
        fitness.is_some_and(|it| it.is_close && (it.has_settled || is_new))
    }

    /// Whether [`Member::give_way`] may find a reason as time passes.
    pub(super) fn may_give_way(&self, now: u64) -> bool {
        let members = self.replica.configuration().members;
        let mut others = members.iter().filter_map(|it| self.fitness(it.node, now));
        !self.reports.is_chosen
            && others
                .any(|it| it.priority > self.replica.priority() || self.serves_ms(now) < NEW_MS)
    }

    /// As leader, hands over to a preferred member.
    pub(super) fn give_way(&mut self, now: u64) {
        let is_new = self.serves_ms(now) < NEW_MS;
        if !self.replica.is_leader() {
            self.gives_way_at = now + if is_new { SHORT_REST_NS } else { REST_NS };
            return;
        }
        if now < self.gives_way_at || self.change.is_some() {
            return;
        }
        // Soon another member may be preferred; a failed attempt is not repeated at once.
        self.gives_way_at = now + REST_NS / 10;
        if self.reports.is_chosen {
            return;
        }
        let better = self.fittest(now, |it| it.replaces(self.replica.priority(), is_new));
        if let Some(better) = better {
            self.gives_way_at = now + REST_NS;
            let reason = if is_new {
                "this node has not served for long, and another member has"
            } else {
                "a member that the cluster's file prefers can lead"
            };
            let group = self.shared.name();
            rare::mark("leader-handed-over");
            tracing::info!(group, to = better.node.0, "{reason}; handing over");
            self.hand_over_to(better.node, now);
        }
    }

    /// Handles an operator's choice of this member as leader.
    pub(super) fn choose(&mut self, node: NodeId) {
        if node == self.replica.member().node {
            self.reports.is_chosen = true;
        } else if self.replica.knows(node, Feature::MEMBER_REPORTS) {
            self.send(node, Class::Ordered, &Message::Chosen);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_leader_hands_over_to_an_earlier_release_only_for_its_priority() {
        let member = |is_upgraded, priority| Fitness {
            is_close: true,
            trust: LeaderTrust::Full,
            has_settled: true,
            priority,
            durable: 0,
            node: NodeId(2),
            is_upgraded,
        };
        assert!(member(true, 0).replaces(0, true));
        assert!(!member(true, 0).replaces(0, false));
        assert!(!member(false, 0).replaces(0, true));
        assert!(member(false, 1).replaces(0, true));
    }

    #[test]
    fn a_member_on_probation_has_no_priority_and_ranks_below_other_members() {
        let member = |trust, priority| Fitness {
            is_close: true,
            trust,
            has_settled: true,
            priority,
            durable: 0,
            node: NodeId(2),
            is_upgraded: true,
        };
        let failed_once = member(LeaderTrust::FailedOnce, 2);
        assert!(!failed_once.replaces(0, false));
        assert!(failed_once.replaces(0, true));
        assert!(failed_once < member(LeaderTrust::Full, 1));
        assert!(!member(LeaderTrust::Unreliable, 2).replaces(0, true));
    }
}
