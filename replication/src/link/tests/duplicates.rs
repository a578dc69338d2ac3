//! Second processes with the identity of a peer.

use super::*;

/// A node whose links outlast any stall of a busy machine.
fn patient(mut config: LinkConfig) -> Node {
    config.limits.dead_after = PATIENCE;
    node_with(config)
}

/// Starts a process that dials node 1, but whose address node 1 does not know.
fn claimant(config: LinkConfig, of: &Node) -> Node {
    let claimant = patient(config);
    claimant
        .links
        .set_peers(vec![peer(1, of.links.local_address())]);
    claimant
}

#[test]
fn a_second_process_is_refused_and_the_session_of_the_first_goes_on() {
    let (a, original) = (patient(config(1, 1)), patient(config(2, 7)));
    introduce(&[&a, &original]);
    a.recorder.until_up(2);
    original.recorder.until_up(1);
    for (disk, is_copy) in [(2, true), (99, false)] {
        let second = claimant(
            LinkConfig {
                disk,
                ..config(2, 8)
            },
            &a,
        );
        let Event::Refused(1, reason) = second.recorder.next() else {
            panic!("not refused");
        };
        assert!(reason.contains("is already running"), "{reason}");
        assert_eq!(is_refused_as_copy(&reason), is_copy);
        assert!(original.links.send(NodeId(1), frame(Class::Urgent, "x")));
        assert_eq!(
            a.recorder.next(),
            Event::Received(2, Class::Urgent, "x".into())
        );
    }
    drop(original);
    a.recorder.until_down(2);
    let copy = claimant(config(2, 8), &a);
    assert!(matches!(copy.recorder.next(), Event::Refused(1, _)));
    let restarted = patient(config(2, 9));
    introduce(&[&a, &restarted]);
    a.recorder.until_up(2);
}
