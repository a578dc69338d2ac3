//! The model with a rule `WITHIN`.

use bailiwick_authority::policy::{Policies, PolicyChange};
use bailiwick_directory::cluster_file::SpreadRule;
use bailiwick_keyspace::slot_range::RANGES;

use super::*;

/// Two nodes in eu and one in us. The first group has the keys of `eu:`, which stay in eu.
fn confined() -> Model {
    let mut model = Model::new(&["eu", "eu", "us"]);
    let change = PolicyChange::parse(&[b"WITHIN", b"eu"], &|_| false).unwrap();
    model.state.policies = Policies::default().with(b"eu:", &change).unwrap().into();
    model.state.bound_groups = [(GroupId(0), vec![b"eu:".to_vec()])].into();
    model
}

#[test]
fn a_rule_of_a_group_is_met_only_within_that_of_its_keys() {
    let mut model = confined();
    model.add_group(&[1], "REGIONS eu:2 us:1");
    assert_eq!(model.settle(), ["GROUP ADD g0 2"]);
    assert!(
        model
            .unmet()
            .contains("'us', which is outside WITHIN eu of 'eu:'")
    );
}

#[test]
fn no_range_goes_to_a_group_with_a_member_outside() {
    let mut model = confined();
    [1, 2, 3]
        .into_iter()
        .for_each(|node| model.add_group(&[node], ""));
    model.state.spreads.push(SpreadState {
        prefix: b"eu:".to_vec(),
        rule: SpreadRule::Groups([0, 1, 2].map(GroupId).into()),
        owners: vec![GroupId(0); RANGES],
        steered: [].into(),
        loads: Some(vec![RangeLoad::default(); RANGES].into()),
    });
    model.settle();
    let owners = &model.state.spreads[0].owners;
    assert!(owners.contains(&GroupId(1)) && !owners.contains(&GroupId(2)));
    assert!(model.unmet().contains("group g2 gets no slots"));
}
