//! Orders that reach the former owner of a parent prefix.

use bailiwick_authority::authority::NotServed;
use bailiwick_cluster::routing::internal_request::Failure;
use bailiwick_frame::ErrorCode;
use bailiwick_replication::GroupId;

use super::{Chance, Faults, World};
use crate::handoff::order::run_or_redirect;

#[test]
fn only_the_owner_of_the_parent_says_that_a_prefix_does_not_exist() {
    let mut world = World::new(Chance::new(7), Faults::NONE);
    for (order, prefix, group) in [
        ("_DELEGATE", "a:", 1),
        ("_DELEGATE", "a:b", 1),
        ("_MOVE", "a:", 2),
    ] {
        world.decide(order, prefix.as_bytes(), Some(group));
        world.settle();
    }
    let mut refusal = |group, line: &str| {
        let words = Vec::from_iter(line.split(' ').map(|it| it.as_bytes().to_vec()));
        run_or_redirect(&words, |it| world.execute(GroupId(group), it)).unwrap_err()
    };
    for line in ["_MOVE a:b 0", "_DROP a:b"] {
        for former in [0, 1] {
            let Failure::NotServed(NotServed::Gone { group, .. }) = refusal(former, line) else {
                panic!("group {former} does not redirect {line}");
            };
            assert_eq!(group, Some(GroupId(2)));
        }
    }
    assert_eq!(refusal(2, "_MOVE a:c 0").code(), ErrorCode::NoPrefix);
    assert_eq!(refusal(0, "_DROP c").code(), ErrorCode::NoPrefix);
}
