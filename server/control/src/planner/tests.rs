//! The planner against a model in which every step succeeds at once. The simulator runs it against
//! real members under faults.

mod residency;
mod spreading;

use std::collections::BTreeMap;

use bailiwick_directory::directory::record::DirectoryMember;
use bailiwick_frame::ChangeRefusal;

use super::*;

const MINUTE_MS: u64 = 60_000;
const UP: Presence = Presence::Up { for_ms: u64::MAX };

struct Model {
    state: ClusterState,
    planner: Planner,
}

impl Model {
    /// Nodes are numbered from 1, and named as `region` or `region/zone`.
    fn new(nodes: &[&str]) -> Self {
        let mut model = Self {
            state: ClusterState {
                now_ms: MINUTE_MS,
                replace_after_ms: 10 * MINUTE_MS,
                ..ClusterState::default()
            },
            planner: Planner::new(PlannerTiming::default(), 0),
        };
        nodes.iter().for_each(|place| model.add_node(place));
        model
    }

    fn add_node(&mut self, place: &str) {
        let (region, zone) = place.split_once('/').unwrap_or((place, ""));
        let node = NodeState {
            region: region.to_owned(),
            zone: zone.to_owned(),
            disk: 0,
            presence: UP,
            is_draining: false,
            is_full: false,
        };
        let id = NodeId(self.state.nodes.len() as u64 + 1);
        self.state.nodes.insert(id, node);
    }

    fn node(&mut self, id: u64) -> &mut NodeState {
        self.state.nodes.get_mut(&NodeId(id)).unwrap()
    }

    fn silence(&mut self, id: u64, minutes: u64) {
        let for_ms = minutes * MINUTE_MS;
        self.node(id).presence = Presence::Down { for_ms };
    }

    /// Adds a group that its first node leads; an empty rule is none.
    fn add_group(&mut self, nodes: &[u64], rule: &str) {
        let number = self.state.groups.len() as u32;
        let member = |id: &u64| DirectoryMember {
            node: NodeId(*id),
            disk: 0,
        };
        self.state.groups.push(GroupState {
            id: GroupId(number),
            name: format!("g{number}"),
            configuration: 1,
            members: nodes.iter().map(member).collect(),
            leader: Some(NodeId(nodes[0])),
            leadership: 1,
            rule: rule.parse().ok(),
        });
    }

    fn add_open(&mut self, nodes: &[u64], copies: usize, spans_regions: bool) {
        self.state.open_prefixes.push(OpenPrefixState {
            prefix: b"o:".to_vec(),
            version: 1,
            weights: nodes.iter().map(|id| (NodeId(*id), 1)).collect(),
            copies,
            spans_regions,
            is_moving: false,
        });
    }

    fn turn(&mut self) -> Vec<(PlannerStep, StepDescription)> {
        self.state.now_ms += 200;
        self.planner.turn(&self.state)
    }

    fn carry_out(&mut self, step: &PlannerStep) {
        match step {
            PlannerStep::Group {
                group,
                change,
                guard,
            } => {
                let group = self.state.groups.iter_mut().find(|it| it.id == *group);
                let (group, nodes) = (group.unwrap(), &self.state.nodes);
                assert_eq!(guard.configuration, group.configuration);
                if let Change::Transfer(node) = change {
                    group.leader = Some(*node);
                } else {
                    let named = [change.leaver(), change.joiner()];
                    group.members.retain(|it| !named.contains(&Some(it.node)));
                    group
                        .members
                        .extend(change.joiner().map(|node| DirectoryMember {
                            node,
                            disk: nodes[&node].disk,
                        }));
                    group.configuration += 1;
                }
                if !group
                    .leader
                    .is_some_and(|id| group.has(id) && nodes[&id].is_up())
                {
                    group.leader = group
                        .members
                        .iter()
                        .map(|it| it.node)
                        .find(|id| nodes[id].is_up());
                }
                group.leadership += 1;
            }
            PlannerStep::OpenPrefix { weights, .. } => {
                let open = &mut self.state.open_prefixes[0];
                (open.weights, open.version) = (weights.clone(), open.version + 1);
            }
            PlannerStep::Ranges { .. } | PlannerStep::SpreadGroup { .. } => self.respread(step),
        }
        self.planner
            .finish(step.subject(), Ok(()), self.state.now_ms);
    }

    /// Carries out steps until there are none, and returns their commands.
    fn settle(&mut self) -> Vec<String> {
        let mut commands = Vec::new();
        loop {
            let steps = self.turn();
            let is_newly_drained =
                |id: &NodeId| self.planner.memory.is_newly_drained(&self.state, *id);
            if steps.is_empty() && !self.state.nodes.keys().any(is_newly_drained) {
                return commands;
            }
            assert!(commands.len() < 1000, "no end: {:?}", &commands[980..]);
            for (step, shown) in steps {
                self.carry_out(&step);
                commands.push(shown.command);
            }
        }
    }

    fn unmet(&self) -> String {
        String::from_iter(self.planner.plan().unmet.iter().map(|it| &*it.reason))
    }

    /// The difference between the most and the least that the nodes of a region have of something.
    fn spread(&self, region: &str, has: fn(&GroupState, NodeId) -> bool) -> usize {
        let nodes = self.state.nodes.iter();
        let nodes = nodes.filter(|(_, it)| it.region == region && it.is_usable());
        let counts =
            nodes.map(|(id, _)| self.state.groups.iter().filter(|it| has(it, *id)).count());
        counts.clone().max().unwrap() - counts.min().unwrap()
    }
}

#[test]
fn a_silent_member_is_waited_for_and_then_replaced_in_one_step() {
    let mut model = Model::new(&["eu"; 4]);
    model.add_group(&[1, 2, 3], "REGIONS eu:3");
    model.silence(3, 9);
    assert_eq!(model.settle(), [""; 0]);
    assert!(model.unmet().contains("node 3 has been silent for 540 s"));
    model.silence(3, 10);
    assert_eq!(model.settle(), ["GROUP REPLACE g0 3 WITH 4"]);
    assert_eq!(*model.planner.plan(), Plan::default());
}

#[test]
fn a_member_stays_while_its_region_has_no_other_node() {
    let mut model = Model::new(&["eu", "eu", "us", "eu"]);
    model.add_group(&[1, 2, 3], "REGIONS eu:2 us:1");
    model.node(3).is_draining = true;
    assert_eq!(model.settle(), [""; 0]);
    assert!(
        model
            .unmet()
            .starts_with("node 3 is drained; it lacks 1 of 1 members in 'us'")
    );
    assert_eq!(model.planner.plan().draining, [(NodeId(3), 1)]);
    model.add_node("us");
    assert_eq!(model.settle(), ["GROUP REPLACE g0 3 WITH 5"]);
    assert_eq!(model.planner.plan().draining, [(NodeId(3), 0)]);
}

#[test]
fn a_group_without_a_rule_keeps_its_members_and_is_led_where_most_are() {
    let mut model = Model::new(&["ap", "eu", "eu", "eu"]);
    model.add_group(&[1, 2, 3], "");
    model.node(3).disk = 9;
    assert_eq!(model.settle(), ["GROUP TRANSFER g0 2"]);
    assert!(
        model
            .unmet()
            .ends_with("see GROUP SET g0 REGIONS ap:1 eu:2")
    );
    model.state.groups[0].rule = "REGIONS ap:1 eu:2".parse().ok();
    assert_eq!(model.settle(), ["GROUP REPLACE g0 3"]);
}

#[test]
fn a_rule_is_not_half_met_if_that_loses_the_survival_of_a_region() {
    let mut model = Model::new(&["eu", "us", "ap", "eu"]);
    model.add_group(&[1, 2, 3], "REGIONS eu:2 us:2 ap:1");
    assert_eq!(model.settle(), [""; 0]);
    assert!(model.unmet().contains("would weaken the group"));
    model.add_node("us");
    assert_eq!(model.settle(), ["GROUP ADD g0 4", "GROUP ADD g0 5"]);
}

#[test]
fn nothing_moves_while_a_third_is_silent_nor_while_it_comes_back() {
    let mut model = Model::new(&["eu"; 7]);
    model.add_group(&[1, 2, 3], "REGIONS eu:3");
    model.add_group(&[4, 5, 6], "REGIONS eu:3");
    model.silence(3, 60);
    model.silence(6, 61);
    assert_eq!(model.settle(), [""; 0]);
    assert_eq!(model.planner.plan().state, PlanState::Halted);
    model.node(3).presence = UP;
    assert_eq!(model.settle(), [""; 0]);
    model.state.now_ms += 10 * MINUTE_MS;
    assert_eq!(model.settle(), ["GROUP REPLACE g1 6 WITH 7"]);
}

#[test]
fn draining_the_lost_ends_a_halt() {
    let mut model = Model::new(&["eu"; 7]);
    model.add_group(&[1, 2, 3, 4, 5], "REGIONS eu:5");
    for id in [4, 5] {
        model.silence(id, 1);
    }
    assert_eq!(model.settle(), [""; 0]);
    for id in [4, 5] {
        model.node(id).is_draining = true;
    }
    assert_eq!(model.settle().len(), 2);
}

#[test]
fn a_paused_planner_only_shows_its_steps() {
    let mut model = Model::new(&["eu", "eu"]);
    model.add_group(&[1], "REGIONS eu:1");
    (model.node(1).is_draining, model.state.is_paused) = (true, true);
    assert_eq!(model.settle(), [""; 0]);
    let steps = &model.planner.plan().steps;
    assert!(steps.len() == 2 && steps.iter().all(|it| it.state == StepState::Waiting));
    model.state.is_paused = false;
    assert_eq!(model.settle(), ["GROUP ADD g0 2", "GROUP REMOVE g0 1"]);
}

#[test]
fn members_go_to_different_zones_before_they_are_even() {
    let mut model = Model::new(&["eu/a", "eu/a", "eu/b", "eu/c"]);
    model.add_group(&[1, 2, 3], "REGIONS eu:3");
    assert_eq!(model.settle().len(), 1);
    let rule = "REGIONS eu:3".parse().unwrap();
    let chosen = choose_members(model.state.clone(), &rule).unwrap();
    for nodes in [chosen, model.state.groups[0].nodes().collect()] {
        assert!(nodes.contains(&NodeId(3)) && nodes.contains(&NodeId(4)));
    }
    let error = choose_members(model.state, &"REGIONS eu:5".parse().unwrap());
    assert!(error.unwrap_err().contains("needs 5 nodes"));
}

#[test]
fn after_a_failure_another_node_is_tried_and_a_chosen_leader_stays() {
    let mut model = Model::new(&["us", "eu", "eu", "eu", "eu"]);
    model.add_group(&[1, 2, 3], "REGIONS us:1 eu:2");
    let refuse = |model: &mut Model, error: String| {
        let (step, shown) = model.turn().remove(0);
        let now_ms = model.state.now_ms;
        model.planner.finish(step.subject(), Err(error), now_ms);
        shown.command
    };
    assert_eq!(
        refuse(&mut model, ChangeRefusal::Chosen.to_string()),
        "GROUP TRANSFER g0 2"
    );
    assert_eq!(model.settle(), [""; 0]);
    model.silence(3, 10);
    assert_eq!(
        refuse(&mut model, "full".to_owned()),
        "GROUP REPLACE g0 3 WITH 4"
    );
    assert_eq!(
        refuse(&mut model, "full".to_owned()),
        "GROUP REPLACE g0 3 WITH 5"
    );
    assert_eq!(model.settle(), [""; 0]);
    assert!(
        model
            .unmet()
            .ends_with("node 4 could not join, and is tried again: full")
    );
    model.state.now_ms += MINUTE_MS;
    assert_eq!(model.settle()[0], "GROUP REPLACE g0 3 WITH 4");
}

#[test]
fn a_node_that_was_gone_is_filled_only_after_it_has_stayed() {
    let mut model = Model::new(&["eu"; 4]);
    (0..4).for_each(|_| model.add_group(&[1, 2, 3], "REGIONS eu:3"));
    model.silence(4, 10);
    model.settle();
    model.node(4).presence = Presence::Up { for_ms: MINUTE_MS };
    assert_eq!(model.settle(), [""; 0]);
    model.node(4).presence = UP;
    let moves = model
        .settle()
        .into_iter()
        .filter(|it| it.contains("WITH 4"));
    assert_eq!(moves.count(), 3);
}

#[test]
fn an_open_prefix_forgets_a_silent_node_only_if_it_is_drained_or_has_lost_its_data() {
    for is_drained in [true, false] {
        let mut model = Model::new(&["eu"; 4]);
        model.add_open(&[1, 2, 3], 3, true);
        model.silence(3, 1000);
        assert_eq!(model.settle(), [""; 0]);
        assert!(model.unmet().ends_with("CLUSTER DRAIN 3 gives them up"));
        match is_drained {
            true => model.node(3).is_draining = true,
            false => model.node(3).presence = Presence::Superseded,
        }
        assert_eq!(model.settle(), ["PREFIX SET o: NODES 1 2 4 FORGET 3"]);
    }
}

#[test]
fn an_open_prefix_waits_for_a_drained_node_only_if_that_has_begun_to_hand_over() {
    for (weight, expected) in [(1, &["PREFIX SET o: NODES 1 2 FORGET 3"][..]), (0, &[])] {
        let mut model = Model::new(&["eu"; 3]);
        model.add_open(&[1, 2, 3], 2, true);
        model.state.open_prefixes[0]
            .weights
            .insert(NodeId(3), weight);
        model.silence(3, 1);
        model.node(3).is_draining = true;
        assert_eq!(model.settle(), expected);
        assert_eq!(model.unmet().contains("fell silent while"), weight == 0);
    }
}

#[test]
fn an_open_prefix_takes_new_nodes_unless_it_has_named_ones() {
    for (spans_regions, expected) in [(true, &["PREFIX SET o: NODES 1 2 3"][..]), (false, &[])] {
        let mut model = Model::new(&["eu", "eu", "eu", "us"]);
        model.add_open(&[1, 2], 2, spans_regions);
        assert_eq!(model.settle(), expected);
        model.node(1).is_draining = true;
        assert_eq!(model.settle(), ["PREFIX SET o: NODES 2 3"]);
        model.node(2).is_draining = true;
        assert_eq!(model.settle(), [""; 0]);
        assert!(model.unmet().contains("COPIES 2 needs as many nodes"));
    }
}

#[test]
fn from_any_layout_members_and_leaders_become_even() {
    const REGIONS: [&str; 3] = ["eu", "us", "ap"];
    for seed in 0..60 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let each = rng.usize(3..6);
        let mut model = Model::new(&REGIONS.repeat(each));
        let shape = [(1, 1, 1), (2, 2, 1), (2, 1, 0), (3, 0, 0), (1, 0, 0)][rng.usize(..5)];
        for _ in 0..rng.usize(1..25) {
            let mut regions = REGIONS;
            rng.shuffle(&mut regions);
            let counts = regions.iter().zip(<[usize; 3]>::from(shape));
            let counts = counts.filter(|(_, count)| *count > 0);
            let counts = String::from_iter(counts.map(|(name, count)| format!(" {name}:{count}")));
            let mut nodes = Vec::from_iter(1..=6);
            rng.shuffle(&mut nodes);
            let rule = format!("REGIONS{counts} LEADER {}", regions[0]);
            model.add_group(&nodes[..rng.usize(1..6)], &rule);
        }
        model.settle();
        assert_eq!(*model.planner.plan(), Plan::default(), "seed {seed}");
        for group in &model.state.groups {
            let (rule, mut counts) = (group.rule.as_ref().unwrap(), BTreeMap::new());
            let region = |id: NodeId| model.state.nodes[&id].region.as_str();
            group
                .nodes()
                .for_each(|id| *counts.entry(region(id)).or_insert(0) += 1);
            assert_eq!(counts, rule.regions().collect(), "seed {seed}");
            assert_eq!(
                region(group.leader.unwrap()),
                rule.leader()[0],
                "seed {seed}"
            );
        }
        for region in REGIONS {
            assert!(model.spread(region, GroupState::has) <= 1, "seed {seed}");
            let leads = |group: &GroupState, id| group.leader == Some(id);
            assert!(model.spread(region, leads) <= 1, "seed {seed}");
        }
    }
}

#[test]
fn a_node_that_cannot_lead_for_long_is_passed_over() {
    let mut model = Model::new(&["eu"; 2]);
    (0..2).for_each(|_| model.add_group(&[1, 2], ""));
    for _ in 0..300 {
        for (step, _) in model.turn() {
            let refusal = Err(ChangeRefusal::TooEarly.to_string());
            model
                .planner
                .finish(step.subject(), refusal, model.state.now_ms);
        }
    }
    assert_eq!(model.planner.plan().state, PlanState::Idle);
}

#[test]
fn an_unreliable_node_is_asked_for_at_a_steady_pace() {
    let mut model = Model::new(&["eu", "us"]);
    model.add_group(&[1, 2], "REGIONS eu:1 us:1 LEADER us");
    let mut asked_at_ms = Vec::new();
    for _ in 0..300 {
        for (step, _) in model.turn() {
            let (refusal, now_ms) = (ChangeRefusal::Unreliable.to_string(), model.state.now_ms);
            model.planner.finish(step.subject(), Err(refusal), now_ms);
            asked_at_ms.push(now_ms);
        }
    }
    let pause_ms = PlannerTiming::default().failure_ms;
    assert!(asked_at_ms.len() > 3, "{asked_at_ms:?}");
    for pair in asked_at_ms.windows(2) {
        assert!(
            (pause_ms..2 * pause_ms).contains(&(pair[1] - pair[0])),
            "{asked_at_ms:?}"
        );
    }
}

#[test]
fn no_leader_goes_to_a_full_node_nor_moves_in_a_full_group() {
    let mut model = Model::new(&["eu", "eu", "eu", "us"]);
    (0..3).for_each(|_| model.add_group(&[1, 2, 3], ""));
    model.add_group(&[1, 2, 4], "REGIONS eu:2 us:1 LEADER us");
    let mut settle_with_full = |full: &[u64]| {
        (1..=4).for_each(|id| model.node(id).is_full = full.contains(&id));
        let receivers = model.settle().into_iter().filter_map(|mut it| it.pop());
        let receivers = String::from_iter(receivers);
        assert_eq!(*model.planner.plan(), Plan::default(), "{full:?}");
        receivers
    };
    assert_eq!(settle_with_full(&[1, 2]), "");
    assert_eq!(settle_with_full(&[3, 4]), "22");
    let receivers = settle_with_full(&[]);
    assert!(receivers.contains('3') && receivers.contains('4'));
}
