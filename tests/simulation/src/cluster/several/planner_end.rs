//! What the planner has to achieve when faults are over: all rules are met, and it comes to rest. Then
//! it is tried once more, with one node that stays away, or with many.

use bailiwick_authority::authority::Placement;
use bailiwick_control::planner::Plan;
use bailiwick_directory::directory::ROOT_GROUP;
use bailiwick_replication::{GroupId, NodeId};

use super::World;
use super::planner::{REPLACE_AFTER_MS, TIMING};
use crate::cluster::end::RECOVERY_NS;
use crate::cluster::{MS, SECOND};

/// Time without a step after which none is to come: longer than any pause after a failure.
const REST_NS: u64 = 40 * TIMING.failure_ms * MS;

impl World {
    pub(super) fn check_planner(&mut self) {
        // A late order from the time of the faults would undo the last ones.
        self.run_until(RECOVERY_NS, |world| !world.awaits_internal_requests());
        let until = self.now + RECOVERY_NS;
        while self.violation.is_none() && self.now < until {
            self.send_instructions();
            self.run_until(SECOND, |_| false);
            if self.is_instructed() && !self.awaits_internal_requests() {
                break;
            }
        }
        self.await_rest();
        if self.violation.is_none() && !self.has_lost_a_group() {
            match self.rng.bool() {
                true => self.lose_one_node(),
                false => self.lose_many_nodes(),
            }
            self.await_rest();
        }
    }

    /// The groups that have been created.
    fn created(&self) -> Vec<GroupId> {
        let root = self.case.truth.get(&ROOT_GROUP).into_iter();
        root.flat_map(|it| it.authority.groups().map(|(id, _)| id))
            .collect()
    }

    fn placement(&self) -> Placement {
        let root = self.case.truth.get(&ROOT_GROUP);
        root.map_or_else(Placement::default, |it| it.authority.placement().clone())
    }

    fn is_instructed(&self) -> bool {
        let rule = |id: GroupId| (id, self.case.planning.rules[&id].to_string());
        let wanted = Placement {
            rules: self.created().into_iter().map(rule).collect(),
            ..Placement::default()
        };
        self.has_lost_a_group() || !wanted.rules.is_empty() && self.placement() == wanted
    }

    fn send_instructions(&mut self) {
        self.tell_root(&["_PLANPAUSE", "0"]);
        for node in self.placement().draining {
            self.tell_root(&["_NODEDRAIN", &node.to_string(), "0"]);
        }
        self.created().into_iter().for_each(|id| self.send_rule(id));
    }

    /// Whether directories were emptied faster than anybody could replace them.
    fn has_lost_a_group(&self) -> bool {
        self.counts.wipes > 0 && self.groups().any(|group| !self.has_quorum(group))
    }

    fn last_plan(&self) -> Option<&Plan> {
        let planner = self
            .case
            .planning
            .planners
            .get(&self.leader_of(ROOT_GROUP)?)?;
        Some(planner.planner.plan())
    }

    fn meets_rule(&self, group: GroupId) -> bool {
        let (rule, configuration) = (
            &self.case.planning.rules[&group],
            self.newest_configuration(group),
        );
        let mut members = configuration.members.iter();
        let led_in = self.leader_of(group).map(|leader| self.region_of(leader));
        self.count_by_region(group) == rule.regions().collect()
            && members.all(|it| !self.is_stranger(it.node.0, &configuration))
            && rule
                .leader()
                .first()
                .is_none_or(|first| led_in == Some(first))
    }

    fn await_rest(&mut self) {
        let since = self.now;
        let is_at_rest = |world: &Self| {
            world.now >= world.case.planning.last_step_at.max(since) + REST_NS
                && (world.has_lost_a_group()
                    || world.last_plan() == Some(&Plan::default())
                        && world.created().into_iter().all(|id| world.meets_rule(id)))
        };
        self.run_until(2 * RECOVERY_NS, is_at_rest);
        let text = format!("the planner does not come to rest: {:?}", self.last_plan());
        self.demand(&text, is_at_rest);
    }

    fn groups_of(&self, node: u64) -> Vec<GroupId> {
        let has = |id: &GroupId| {
            self.newest_configuration(*id)
                .member(NodeId(node))
                .is_some()
        };
        self.created().into_iter().filter(has).collect()
    }

    /// A node that can be done without is replaced in all its groups.
    fn lose_one_node(&mut self) {
        let is_dispensable = |node: &u64| {
            let region = self.region_of(*node);
            let nodes = (1..=self.plan.nodes)
                .filter(|it| self.region_of(*it) == region)
                .count();
            let groups = self.groups_of(*node);
            let mut rules = groups.iter().map(|id| &self.case.planning.rules[id]);
            !groups.is_empty() && rules.all(|it| it.size() >= 3 && it.count_in(region) < nodes)
        };
        let Some(node) = (1..=self.plan.nodes).find(is_dispensable) else {
            return;
        };
        self.crash(node);
        let is_replaced = |world: &Self| world.groups_of(node).is_empty();
        self.run_until(RECOVERY_NS, is_replaced);
        let text = format!("node {node} is not replaced: {:?}", self.last_plan());
        self.demand(&text, is_replaced);
        self.counts.nodes_replaced += 1;
        self.start(node);
    }

    /// While a third of the nodes with members is away, none is moved.
    fn lose_many_nodes(&mut self) {
        let holders = (1..=self.plan.nodes).filter(|node| !self.groups_of(*node).is_empty());
        let mut holders = Vec::from_iter(holders);
        if holders.len() < 2 {
            return;
        }
        self.rng.shuffle(&mut holders);
        holders.truncate(holders.len().div_ceil(3).max(2));
        let began = self.now;
        holders.iter().for_each(|node| self.crash(*node));
        self.run_until(3 * REPLACE_AFTER_MS * MS, |_| false);
        self.demand("members are moved while many nodes are away", |world| {
            world.case.planning.last_change_at < began
        });
        holders.iter().for_each(|node| self.start(*node));
    }
}
