//! The planner in a simulated cluster: the real one, on whichever nodes take themselves for the root
//! group's leader.
//!
//! It hears only of the nodes to which its own has a link, and its steps may arrive late. Operators
//! set rules, drain nodes and pause it. Checked here:
//!
//! * it keeps its limits, and takes out no silent node before its time;
//! * unless operators interfere, no region ever has fewer members than both before and by the rule.

use std::collections::BTreeMap;
use std::sync::mpsc::{self, Receiver, TryRecvError};

use bailiwick_control::planner::{
    COPIES_MAX, ClusterState, NodeState, Planner, PlannerStep, PlannerTiming, Presence, observe,
};
use bailiwick_directory::cluster_file::GroupRule;
use bailiwick_directory::directory::ROOT_GROUP;
use bailiwick_frame::ChangeRefusal;
use bailiwick_group::group::Change;
use bailiwick_replication::{GroupId, NodeId};

use super::internal_requests::Purpose;
use super::{ClusterEvent, World};
use crate::cluster::MS;
use crate::cluster::network::Links;

pub(super) const REPLACE_AFTER_MS: u64 = 700;
pub(super) const TIMING: PlannerTiming = PlannerTiming {
    settled_ms: 300,
    news_ms: 500,
    retry_ms: 200,
    failure_ms: 100,
    at_once_ms: 2000,
};
/// Time between two turns of the planners.
const TURN_NS: u64 = 50 * MS;
const REGIONS: [&str; 3] = ["eu", "us", "ap"];

/// The planner of a node.
pub(super) struct NodePlanner {
    starts: u64,
    pub(super) planner: Planner,
    /// Whether there is a link to each node, and since when that has been so.
    links: BTreeMap<u64, (bool, u64)>,
    steps: Vec<SentStep>,
}

/// A step on its way to a member, or carried out by it.
struct SentStep {
    step: PlannerStep,
    arrives_at: u64,
    outcome: Option<Receiver<Result<(), String>>>,
}

/// The planners, and what the checks remember.
#[derive(Default)]
pub(super) struct Planning {
    pub(super) planners: BTreeMap<u64, NodePlanner>,
    /// The rule that operators want for each group.
    pub(super) rules: BTreeMap<GroupId, GroupRule>,
    /// The members that each group had in each region at the last look.
    counts: BTreeMap<GroupId, (u32, BTreeMap<&'static str, usize>)>,
    /// Time of the last step, and of the last one that changed members.
    pub(super) last_step_at: u64,
    pub(super) last_change_at: u64,
}

impl World {
    pub(super) fn region_of(&self, node: u64) -> &'static str {
        REGIONS[((node - 1) % self.plan.regions) as usize]
    }

    pub(super) fn count_by_region(&self, group: GroupId) -> BTreeMap<&'static str, usize> {
        let mut counts = BTreeMap::new();
        for member in self.newest_configuration(group).members {
            *counts.entry(self.region_of(member.node.0)).or_default() += 1;
        }
        counts
    }

    /// Draws a rule that the nodes can meet.
    fn draw_rule(&mut self) -> GroupRule {
        let mut nodes = Vec::from_iter(1..=self.plan.nodes);
        self.rng.shuffle(&mut nodes);
        let mut counts = BTreeMap::<_, usize>::new();
        for node in &nodes[..[1, 2, 3, 3, 3, 3, 5][self.rng.usize(..7)]] {
            *counts.entry(self.region_of(*node)).or_default() += 1;
        }
        let regions = counts
            .iter()
            .map(|(name, count)| format!(" {name}:{count}"));
        let mut text = format!("REGIONS{}", String::from_iter(regions));
        if self.rng.bool() {
            text += &format!(" LEADER {}", self.region_of(nodes[0]));
        }
        text.parse().expect("a rule")
    }

    pub(super) fn begin_planning(&mut self) {
        for group in self.groups() {
            let rule = self.draw_rule();
            self.case.planning.rules.insert(group, rule);
        }
        self.agenda.own_at(TURN_NS, ClusterEvent::Plan);
    }

    pub(super) fn tell_root(&mut self, words: &[&str]) {
        let (node, ticket) = (self.any_node(), self.next_ticket());
        self.tell(|| format!("node {node}: {}", words.join(" ")));
        let command = Vec::from_iter(words.iter().map(|word| word.as_bytes().to_vec()));
        self.send_internal_request((node, ticket), ROOT_GROUP, &command, Purpose::Report);
    }

    pub(super) fn send_rule(&mut self, group: GroupId) {
        let rule = self.case.planning.rules[&group].to_string();
        self.tell_root(&["_RULE", &group.0.to_string(), &rule]);
    }

    /// Sends an operator's order for the planner.
    fn instruct_planner(&mut self) {
        let (group, node) = (self.any_group(), self.any_node().to_string());
        match self.rng.u32(..20) {
            0..3 => self.tell_root(&["_NODEDRAIN", &node, "1"]),
            3..8 => self.tell_root(&["_NODEDRAIN", &node, "0"]),
            8 => self.tell_root(&["_PLANPAUSE", "1"]),
            9..13 => self.tell_root(&["_PLANPAUSE", "0"]),
            13 if self.plan.weights.change > 0 => {
                let rule = self.draw_rule();
                self.case.planning.rules.insert(group, rule);
            }
            _ => self.send_rule(group),
        }
    }

    /// Gives each planner a turn.
    pub(super) fn plan(&mut self) {
        self.agenda.own_at(self.now + TURN_NS, ClusterEvent::Plan);
        if self.faults && self.rng.bool() {
            self.instruct_planner();
        }
        self.check_regions();
        for id in 1..=self.plan.nodes {
            let (starts, now_ms) = (self.nodes[&id].starts, self.now / MS);
            let root = self.nodes[&id].group_replica(ROOT_GROUP);
            let leads = root.is_some_and(|root| root.shared.standing().leads());
            let known = self.case.planning.planners.remove(&id);
            let mut own = match known.filter(|it| it.starts == starts) {
                Some(known) if leads || !known.steps.is_empty() => known,
                None if leads => NodePlanner {
                    starts,
                    planner: Planner::new(TIMING, now_ms),
                    links: BTreeMap::new(),
                    steps: Vec::new(),
                },
                _ => continue,
            };
            // Its orders are on their way whatever becomes of it.
            self.carry_steps(&mut own);
            if leads && self.is_awake(id) {
                self.take_turn(id, &mut own);
            }
            self.case.planning.planners.insert(id, own);
        }
    }

    fn take_turn(&mut self, id: u64, own: &mut NodePlanner) {
        let Some(state) = self.observe(id, &mut own.links) else {
            return;
        };
        for (step, shown) in own.planner.turn(&state) {
            self.tell(|| {
                format!(
                    "the planner of node {id}: {}, as {}",
                    shown.command, shown.reason
                )
            });
            self.check_step(&state, &step, &own.steps);
            self.counts.planned_steps += 1;
            self.case.planning.last_step_at = self.now;
            if !step.moves_leader() {
                self.case.planning.last_change_at = self.now;
            }
            let is_late = self.faults && self.rng.u32(..8) == 0;
            own.steps.push(SentStep {
                step,
                arrives_at: self.now
                    + if is_late {
                        self.rng.u64(..1500 * MS)
                    } else {
                        0
                    },
                outcome: None,
            });
        }
    }

    /// The cluster as a node sees it.
    fn observe(&self, id: u64, links: &mut BTreeMap<u64, (bool, u64)>) -> Option<ClusterState> {
        let (process, now_ms) = (self.nodes[&id].running.as_ref()?, self.now / MS);
        let root = process.group_replicas.get(&ROOT_GROUP)?;
        let placement = root.shared.state().authority.placement().clone();
        let is_heard = |other: u64| other == id || process.sessions.contains_key(&other);
        let mut nodes = BTreeMap::new();
        for (&other, node) in &self.nodes {
            let link = links.entry(other).or_insert((is_heard(other), now_ms));
            if link.0 != is_heard(other) {
                *link = (is_heard(other), now_ms);
            }
            let for_ms = now_ms - link.1;
            let state = NodeState {
                region: self.region_of(other).to_owned(),
                zone: ["a", "b", ""][(other / 2 % 3) as usize].to_owned(),
                disk: node.disk,
                presence: match link.0 {
                    true => Presence::Up { for_ms },
                    false => Presence::Down { for_ms },
                },
                is_draining: false,
                is_full: false,
            };
            nodes.insert(NodeId(other), state);
        }
        observe::mark_draining(&mut nodes, &placement);
        let view = process.services.cluster_node.directory().snapshot();
        let mut groups = observe::groups(&view, &placement);
        for group in &mut groups {
            let heard = self.nodes.values().filter(|node| is_heard(node.id));
            let claims = heard.filter_map(|node| {
                let standing = node.group_replica(group.id)?.shared.standing();
                Some((standing.leadership()?, NodeId(node.id)))
            });
            if let Some((leadership, leader)) = claims.max() {
                (group.leadership, group.leader) = (leadership, Some(leader));
            }
        }
        Some(ClusterState {
            now_ms,
            replace_after_ms: REPLACE_AFTER_MS,
            is_paused: placement.is_paused,
            nodes,
            groups,
            open_prefixes: Vec::new(),
            ..ClusterState::default()
        })
    }

    /// Delivers steps to members, and tells the planner their outcomes.
    fn carry_steps(&mut self, own: &mut NodePlanner) {
        for mut sent in std::mem::take(&mut own.steps) {
            if sent.outcome.is_none() && self.now >= sent.arrives_at {
                sent.outcome = Some(self.deliver(&sent.step));
            }
            let outcome = match sent.outcome.as_ref().map(Receiver::try_recv) {
                None | Some(Err(TryRecvError::Empty)) => {
                    own.steps.push(sent);
                    continue;
                }
                Some(Ok(outcome)) => outcome,
                Some(Err(_)) => Err(ChangeRefusal::Unreached.to_string()),
            };
            self.tell(|| format!("{:?}: {outcome:?}", sent.step));
            let is_swap = matches!(
                sent.step,
                PlannerStep::Group {
                    change: Change::Swap { .. },
                    ..
                }
            );
            self.counts.replacements += u64::from(is_swap && outcome.is_ok());
            own.planner
                .finish(sent.step.subject(), outcome, self.now / MS);
        }
    }

    fn deliver(&mut self, step: &PlannerStep) -> Receiver<Result<(), String>> {
        let (reply, outcome) = mpsc::channel();
        let &PlannerStep::Group {
            group,
            change,
            guard,
        } = step
        else {
            return outcome;
        };
        let (any, now) = (self.any_node(), self.now);
        let takes_part = |id: &u64| {
            let replica = self.nodes[id].group_replica(group);
            replica.is_some_and(|it| it.shared.standing().takes_part())
        };
        let by = Some(any).filter(takes_part).or(self.leader_of(group));
        if let Some(node) = by.and_then(|by| self.nodes.get_mut(&by)) {
            let (id, clock) = (node.id, node.clocks.clock(now));
            if let Some(replica) = node.group_replica_mut(group) {
                replica
                    .member
                    .order_guarded(change, Some(guard), reply, clock);
                self.wake(id, group, 100);
            }
        }
        outcome
    }

    fn check_step(&mut self, state: &ClusterState, step: &PlannerStep, running: &[SentStep]) {
        let &PlannerStep::Group { group, change, .. } = step else {
            return;
        };
        let mut copies = running
            .iter()
            .map(|it| &it.step)
            .filter(|it| !it.moves_leader());
        let is_over_limit = copies.clone().count() >= COPIES_MAX
            || copies.any(|it| it.receiver().is_some() && it.receiver() == step.receiver());
        if state.is_paused || !step.moves_leader() && is_over_limit {
            self.fail(format!(
                "the planner is paused or busy, and begins {step:?}"
            ));
        }
        let seen = state.groups.iter().find(|it| it.id == group);
        let (Some(seen), Some(old)) = (seen, change.leaver()) else {
            return;
        };
        let node = &state.nodes[&old];
        let members = seen.members.iter();
        let in_region = members.filter(|it| state.nodes[&it.node].region == node.region);
        let wanted = seen.rule.as_ref().map(|rule| rule.count_in(&node.region));
        let is_early =
            matches!(node.presence, Presence::Down { for_ms } if for_ms < REPLACE_AFTER_MS);
        if wanted.is_none() || is_early && !node.is_draining && Some(in_region.count()) <= wanted {
            self.fail(format!(
                "the planner takes out a member that is to stay: {step:?}"
            ));
        }
    }

    fn check_regions(&mut self) {
        for group in self
            .groups()
            .filter(|_| self.plan.weights.change == 0)
            .collect::<Vec<_>>()
        {
            let (id, counts) = (
                self.newest_configuration(group).id.0,
                self.count_by_region(group),
            );
            let planning = &mut self.case.planning;
            // The nodes that know the newest configuration may be down.
            if planning
                .counts
                .get(&group)
                .is_some_and(|(known, _)| *known >= id)
            {
                continue;
            }
            let before = planning.counts.insert(group, (id, counts.clone()));
            let (before, rule) = (before.unwrap_or_default().1, &planning.rules[&group]);
            let is_weaker = |(region, wanted): (&str, usize)| {
                counts.get(region) < before.get(region).min(Some(&wanted))
            };
            if rule.regions().any(is_weaker) {
                let text =
                    format!("{group} with the rule {rule} went from {before:?} to {counts:?}");
                self.fail(text);
            }
        }
    }
}
