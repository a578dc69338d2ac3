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

/// A script on so many keys that it is rehearsed under a hold. It ends by reading `last`.
fn script_on_many_keys(last: &str) -> String {
    let script = "for\ti=1,5000\tdo\tredis.call('set','near:'..i,1)end";
    format!("EVAL {script};redis.call('get','{last}');return(1) 1 here:a")
}

#[test]
fn no_healthy_key_is_locked_while_a_lost_group_is_awaited() {
    // The destination of a move has to decide.
    for line in [
        "MSET here:k 1 near:k 1 x:k 1",
        "LMOVE here:k x:k LEFT RIGHT",
    ] {
        let events = events_of_failure(&without_group("x:"), line, None);
        let (withdrawals, wait) = events.split_at(events.len() - 3);
        assert_eq!(wait, ["end of turn", "_RESERVE x:", "_RELEASE x:"]);
        assert!(
            withdrawals.iter().all(|it| it.starts_with("_RELEASE")),
            "{events:?}"
        );
    }
}

#[test]
fn a_group_that_only_seems_lost_takes_part() {
    for suspected in ["here:", "near:", "x:", "y:"] {
        let groups = InstantGroups {
            suspected: Some(suspected),
            ..InstantGroups::new()
        };
        assert_eq!(groups.cost("MSET here:k a near:k b x:k c y:k d").0, "+OK|");
        assert!(groups.has_turn.get(), "it has lined up again");
        let script = "return(table.concat(redis.call('mget',unpack(KEYS))))";
        let line = format!("EVAL {script} 4 here:k near:k x:k y:k");
        assert_eq!(groups.cost(&line).0, "$4|abcd|");
    }
}

#[test]
fn a_script_ends_its_holds_before_it_waits_for_a_lost_group() {
    // The rehearsal has to ask the far group, and reads a replica of the near one.
    for (lost, last) in [("x:", "x:k"), ("near:", "here:k")] {
        let line = script_on_many_keys(last);
        let events = events_of_failure(&without_group(lost), &line, Some("here:k"));
        let position = |event: &str| events.iter().rposition(|it| it == event).expect(event);
        let probe = format!("_RESERVE {lost}");
        let order = ["_HOLD here:", "_RELEASE here:", "end of turn", &probe].map(position);
        assert!(order.is_sorted(), "{events:?}");
        let is_attempt = |it: &String| it.starts_with("_PREPARE") || it.starts_with("_TRY");
        assert!(!events.iter().any(is_attempt), "{events:?}");
    }
}

#[test]
fn a_script_that_has_ended_its_holds_pins_its_time_again() {
    let groups = InstantGroups {
        suspected: Some("x:"),
        ..InstantGroups::new()
    };
    let (reply, ..) = groups.cost_after(&script_on_many_keys("x:k"), Some("here:k"));
    assert_eq!(reply, ":1|");
    let events = groups.events.take();
    let after_wait = events.iter().skip_while(|it| *it != "_RESERVE x:");
    let mut before_attempt = after_wait.take_while(|it| !it.starts_with("_PREPARE"));
    assert!(before_attempt.any(|it| it == "_HOLD here:"), "{events:?}");
}
