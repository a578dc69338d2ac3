//! A transaction that waits for a lost group keeps no other transaction waiting.

use super::*;

fn without_group(prefix: &'static str) -> InstantGroups {
    InstantGroups {
        suspected: Some(prefix),
        down: Some(prefix),
        ..InstantGroups::new()
    }
}

/// The events of a command that fails because a group is down.
#[track_caller]
fn events_of_failure(groups: &InstantGroups, line: &str, met: Option<&str>) -> Vec<String> {
    let (reply, ..) = groups.cost_after(line, met);
    assert!(reply.starts_with("-CLUSTERDOWN"), "{reply}");
    groups.events.take()
}

#[test]
fn no_healthy_key_is_locked_while_a_lost_participant_is_awaited() {
    let line = "MSET here:k 1 near:k 1 x:k 1";
    let events = events_of_failure(&without_group("x:"), line, None);
    assert_eq!(events[..2], ["end of turn", "_PREPARE x:"]);
    assert!(
        events[2..].iter().all(|it| it.starts_with("_RELEASE")),
        "{events:?}"
    );
}

#[test]
fn a_participant_that_only_seems_lost_takes_part() {
    for suspected in ["near:", "x:", "y:"] {
        let groups = InstantGroups {
            suspected: Some(suspected),
            ..InstantGroups::new()
        };
        assert_eq!(groups.cost("MSET here:k a near:k b x:k c y:k d").0, "+OK|");
        let script = "return(table.concat(redis.call('mget',unpack(KEYS))))";
        let line = format!("EVAL {script} 4 here:k near:k x:k y:k");
        assert_eq!(groups.cost(&line).0, "$4|abcd|");
    }
}

#[test]
fn a_script_ends_its_holds_before_it_asks_a_lost_group() {
    let script = "for\ti=1,5000\tdo\tredis.call('set','near:'..i,1)end;redis.call('get','x:k')";
    let line = format!("EVAL {script} 1 here:a");
    let events = events_of_failure(&without_group("x:"), &line, Some("near:1"));
    let position = |event: &str| events.iter().position(|it| it == event).expect(event);
    let order = ["_HOLD here:", "end of turn", "_RELEASE here:", "_TRY x:"].map(position);
    assert!(order.is_sorted(), "{events:?}");
}

#[test]
fn a_script_holds_no_healthy_key_while_it_waits_to_hold_a_lost_one() {
    let script = "for\ti=1,5000\tdo\tredis.call('set','near:'..i,1)end";
    let line = format!("EVAL {script} 1 here:a");
    let events = events_of_failure(&without_group("near:"), &line, Some("near:1"));
    assert_eq!(events[..2], ["end of turn", "_HOLD near:"]);
    assert!(!events.contains(&"_HOLD here:".to_owned()), "{events:?}");
}
