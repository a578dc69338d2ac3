//! A group is dropped while prefixes are created and moved between any two steps of the order.

use bailiwick_cluster::routing::internal_request::Failure;
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_harness::seeds::seeds;
use bailiwick_replication::GroupId;

use super::{Chance, Faults, GROUPS, World};
use crate::handoff::{Answer, DropError, drop_group};

const SPARE: GroupId = GroupId(2);

impl World {
    /// Gives the order. With `is_silent`, the spare group is not reached.
    fn drop_spare(&mut self, is_silent: bool) -> Result<GroupId, DropError> {
        let mut ask = |groups: &[GroupId], command: &[Vec<u8>]| -> Vec<Answer> {
            let ask_one = |&group: &GroupId| {
                for _ in 0..self.chance.below(20) {
                    self.step();
                }
                match is_silent && group == SPARE {
                    true => Err(Failure::Refused("CLUSTERDOWN".to_owned())),
                    false => self.execute(group, command),
                }
            };
            groups.iter().map(ask_one).collect()
        };
        drop_group(&mut ask, b"spare")
    }
}

#[test]
fn a_group_is_either_dropped_or_gets_the_prefix_that_is_decided_at_the_same_time() {
    let (mut dropped, mut lifted) = (0, 0);
    let seeds = seeds(150, 3000);
    for seed in seeds.clone() {
        let mut world = World::new(Chance::new(seed), Faults::NONE);
        for name in ["other", "spare"] {
            let command = ["_GROUP", name, "1:1"].map(|word| word.as_bytes().to_vec());
            world.execute(ROOT_GROUP, &command).unwrap();
        }
        world.decide("_DELEGATE", b"a", Some(1));
        let outcome = world.drop_spare(seed % 4 == 0);
        for _ in 0..100 {
            world.step();
        }
        world.settle();
        world.check_all_keys();
        let authorities = || (0..GROUPS).map(|group| &world.groups[group][0].authority);
        let root = &world.groups[0][0].authority;
        assert_eq!(root.has_dropped(SPARE), outcome.is_ok(), "seed {seed}");
        match outcome {
            Ok(_) => {
                let found = authorities().find_map(|it| it.use_of(&[SPARE]));
                assert_eq!(found, None, "seed {seed}");
                assert_eq!(world.drop_spare(false), Ok(SPARE), "seed {seed}");
                dropped += 1;
            }
            Err(error) => {
                assert!(matches!(error, DropError::InUse(_)), "seed {seed}");
                let is_open = authorities().all(|it| !it.is_cordoned(SPARE));
                assert!(is_open, "seed {seed}");
                lifted += u32::from(root.cordon_stamp(SPARE) > 0);
            }
        }
    }
    assert!(
        dropped > 0 && lifted > 0 || seeds.count() < 100,
        "{dropped} {lifted}"
    );
}
