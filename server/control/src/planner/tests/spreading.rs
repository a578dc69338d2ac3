//! The model with a prefix that is spread over a region.

use bailiwick_directory::cluster_file::SpreadRule;
use bailiwick_keyspace::slot_range::RANGES;

use super::*;

impl Model {
    fn spread_over_eu(nodes: usize) -> Self {
        let mut model = Self::new(&vec!["eu"; nodes]);
        model.add_group(
            &Vec::from_iter(1..=nodes as u64),
            &format!("REGIONS eu:{nodes}"),
        );
        model.state.spreads.push(SpreadState {
            prefix: Vec::new(),
            rule: SpreadRule::Region("eu".to_owned()),
            owners: vec![ROOT_GROUP; RANGES],
            steered: [].into(),
            loads: Some(vec![RangeLoad::default(); RANGES].into()),
        });
        model
    }

    pub(super) fn respread(&mut self, step: &PlannerStep) {
        let before = self.state.clone();
        let groups = &mut self.state.groups;
        match step {
            PlannerStep::Ranges { ranges, to, .. } => {
                let owners = &mut self.state.spreads[0].owners;
                ranges.clone().for_each(|at| owners[usize::from(at)] = *to);
            }
            PlannerStep::SpreadGroup { name, change, .. } => match change {
                SpreadGroupChange::Create(rule) => {
                    let nodes = choose_members(before, rule).unwrap();
                    let id = GroupId(groups.last().unwrap().id.0 + 1);
                    let nodes = Vec::from_iter(nodes.iter().map(|id| id.0));
                    self.add_group(&nodes, &rule.to_string());
                    let group = self.state.groups.last_mut().unwrap();
                    (group.id, group.name) = (id, name.clone());
                }
                SpreadGroupChange::Set(id, rule) => {
                    groups.iter_mut().find(|it| it.id == *id).unwrap().rule = Some(rule.clone());
                }
                SpreadGroupChange::Drop => groups.retain(|it| it.name != *name),
            },
            PlannerStep::Group { .. } | PlannerStep::OpenPrefix { .. } => unreachable!(),
        }
        let owners = self.state.spreads.iter().flat_map(|it| &it.owners);
        let ids = self.state.groups.iter().skip(1).map(|it| it.id);
        self.state.unused_groups = ids.filter(|id| owners.clone().all(|it| it != id)).collect();
    }

    /// Settles, and returns the numbers of ranges and of members that moved.
    fn moves(&mut self) -> (usize, usize) {
        let commands = self.settle();
        let slots = commands
            .iter()
            .filter_map(|it| it.split(' ').nth(4)?.split_once('-'));
        let number = |text: &str| text.parse::<usize>().unwrap();
        let ranges = slots.map(|(first, last)| (number(last) + 1 - number(first)) / 64);
        let members = commands.iter().filter(|it| it.starts_with("GROUP REPLACE"));
        (ranges.sum(), members.count())
    }

    /// The number of ranges that each node leads.
    fn led_ranges(&self) -> Vec<usize> {
        let leader = |id: &GroupId| self.state.groups.iter().find(|it| it.id == *id)?.leader;
        let owners = &self.state.spreads[0].owners;
        let led = |node: &NodeId| owners.iter().filter(|it| leader(it) == Some(*node)).count();
        self.state.nodes.keys().map(led).collect()
    }
}

#[test]
fn three_nodes_grow_to_six_and_shrink_again_without_moving_a_member() {
    let mut model = Model::spread_over_eu(3);
    assert_eq!(model.moves(), (256, 0));
    (0..3).for_each(|_| model.add_node("eu"));
    model.node(6).presence = Presence::Up { for_ms: 0 };
    assert_eq!(model.settle(), [""; 0], "the last node has yet to settle");
    model.node(6).presence = UP;
    assert!(matches!(model.moves(), (126..=130, 0)));
    assert!(model.led_ranges().iter().all(|it| (42..=43).contains(it)));
    for id in 4..=6 {
        model.node(id).is_draining = true;
        assert!(model.turn().iter().all(|(step, _)| step.moves_leader()));
    }
    model.planner = Planner::new(PlannerTiming::default(), 0);
    assert!(matches!(model.moves(), (126..=130, 0)));
    assert_eq!(
        model.planner.plan().draining,
        [4, 5, 6].map(|id| (NodeId(id), 0))
    );
    assert_eq!(
        (model.state.groups.len(), model.unmet()),
        (4, String::new())
    );
}

#[test]
fn one_node_after_the_other_leaves_every_node_an_equal_share() {
    let mut model = Model::spread_over_eu(1);
    for count in 1..=8 {
        model.settle();
        let led = model.led_ranges();
        assert!(
            led.iter().all(|it| it.abs_diff(RANGES / count) <= 3),
            "{led:?}"
        );
        assert!(
            model.state.groups[1..]
                .iter()
                .all(|it| it.members.len() == count.min(3))
        );
        model.add_node("eu");
    }
    model.settle();
    for id in (4..=9).rev() {
        model.node(id).is_draining = true;
        model.settle();
        assert_eq!(model.state.groups.len() as u64, id);
        assert_eq!(model.led_ranges()[id as usize - 1], 0);
    }
}

#[test]
fn groups_go_with_the_last_rule_for_their_region() {
    let mut model = Model::spread_over_eu(3);
    model.settle();
    model.state.spreads[0].rule = SpreadRule::Groups(vec![ROOT_GROUP]);
    assert_eq!(model.moves(), (256, 0));
    assert_eq!(model.state.groups.len(), 1);
}

#[test]
fn a_master_without_a_cluster_port_and_a_gathering_are_reported() {
    let mut model = Model::spread_over_eu(3);
    model.settle();
    assert!(model.planner.plan().unmet.is_empty() && model.planner.plan().notes.is_empty());
    model.state.without_cluster_port.insert(NodeId(2));
    model.state.gathered.push(b"s:".to_vec());
    model.turn();
    let plan = model.planner.plan();
    assert!(
        plan.unmet[0]
            .reason
            .starts_with("node 2 has no cluster-port")
    );
    assert_eq!(plan.notes[0].subject, "s:");
}

#[test]
fn ranges_wait_for_a_group_whose_disks_are_full() {
    let mut model = Model::spread_over_eu(1);
    model.add_node("eu");
    model.add_group(&[2], "");
    model.state.spreads[0].rule = SpreadRule::Groups(vec![GroupId(1)]);
    model.node(2).is_full = true;
    assert_eq!(model.moves(), (0, 0));
    let step = &model.planner.plan().steps[0];
    assert!(step.reason.contains("the disks of group g1 are full"));
    (model.node(1).is_full, model.node(2).is_full) = (true, false);
    assert_eq!(model.moves(), (RANGES, 0));
}
