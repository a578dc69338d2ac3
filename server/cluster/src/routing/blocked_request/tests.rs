//! Tests of blocked requests.

use std::sync::Arc;

use bailiwick_frame::ArgRange;
use bailiwick_group::group::NodeTier;
use bailiwick_group::group::wakeups::Wakeups;
use bailiwick_state_machine::commands::lookup;
use bytes::Bytes;

use super::*;
use crate::routing::abandoned_waiter::GIVE_UP_AGAIN;

const WAITS: &[u8] = b"+BLOCKED 17 0\r\n";
const KEPT: &[u8] = b"+BLOCKED 17 1\r\n";
const NULL: &[u8] = b"*-1\r\n";
const DROPPED: GroupId = GroupId(99);

/// All keys belong to one group, of which this node may or may not be a member.
struct Place {
    owner: GroupId,
    is_member: bool,
    waits: bool,
}

impl BlockingContext for Place {
    fn is_dropped(&self, group: GroupId) -> bool {
        group == DROPPED
    }

    fn owner_of(&self, _: &[u8]) -> GroupId {
        self.owner
    }

    fn waits_in(&self, _: GroupId, _: WaiterId) -> bool {
        self.waits
    }

    fn takes_part(&self, _: GroupId) -> bool {
        self.is_member
    }
}

const MEMBER: Place = Place {
    owner: GroupId(1),
    is_member: true,
    waits: true,
};
const STRANGER: Place = Place {
    owner: GroupId(1),
    is_member: false,
    waits: false,
};

fn blocked_request(line: &str) -> BlockedRequest {
    let (mut bytes, mut ranges) = (Vec::new(), Vec::new());
    for word in line.split(' ') {
        let start = bytes.len() as u32;
        bytes.extend_from_slice(word.as_bytes());
        let end = bytes.len() as u32;
        ranges.push(ArgRange { start, end });
    }
    let args = Args::new(&bytes, &ranges);
    let wakeups = Arc::<Wakeups>::default();
    wakeups.set_incarnation(3, 9);
    let wakeup = wakeups.register(0).expect("it knows who it is");
    let command = lookup(args).expect("it exists");
    BlockedRequest::new(wakeup, Protocol::Resp2, command, (args, args.arg(1)))
}

fn shown(step: &WaitStep) -> String {
    let text = |bytes: &[u8]| bytes.escape_ascii().to_string();
    match step {
        WaitStep::Ask { words, group } => {
            let words: Vec<String> = words.get(0).iter().map(text).collect();
            format!("{group:?} {}", words.join(" "))
        }
        WaitStep::Await { .. } => "await".to_owned(),
        WaitStep::AwaitLog => "await log".to_owned(),
        WaitStep::Reply(reply) => text(reply),
        WaitStep::Close => "close".to_owned(),
    }
}

#[test]
fn who_was_served_before_its_time_was_over_gets_the_reply() {
    let mut blocked_request = blocked_request("BLPOP l 1");
    let first = blocked_request.begin(false, &STRANGER);
    assert_eq!(shown(&first), "None _BLOCK 3 9 1 2 0 BLPOP l 1");
    assert_eq!(
        shown(&blocked_request.answered(GroupId(1), KEPT, &STRANGER)),
        "await"
    );
    assert!(!blocked_request.is_looked_after(&STRANGER));
    let leaves = blocked_request.happened(WaitEvent::TimeOut, &STRANGER);
    assert_eq!(shown(&leaves), "Some(GroupId(1)) _UNBLOCK 3 9 1");
    let served = blocked_request.answered(GroupId(1), b"$1\r\nx\r\n", &STRANGER);
    assert_eq!(shown(&served), "$1\\r\\nx\\r\\n");
    assert!(blocked_request.left_behind().is_none());
}

#[test]
fn a_wakeup_that_rings_while_the_waiting_ends_is_heard() {
    let mut blocked_request = blocked_request("BLPOP l 1");
    blocked_request.begin(false, &MEMBER);
    blocked_request.answered(GroupId(1), WAITS, &MEMBER);
    assert!(blocked_request.is_looked_after(&MEMBER));
    blocked_request.happened(WaitEvent::TimeOut, &MEMBER);
    let reply = Bytes::from_static(b"$1\r\nx\r\n");
    blocked_request
        .wakeup()
        .wake_unless_woken(WakeReason::Done(reply));
    let served = blocked_request.answered(GroupId(1), b"+GONE\r\n", &MEMBER);
    assert_eq!(shown(&served), "$1\\r\\nx\\r\\n");
}

#[test]
fn a_request_is_made_anew_where_its_keys_are_now_with_the_time_of_its_arrival() {
    let mut blocked_request = blocked_request("BLPOP l 0");
    blocked_request.begin(false, &MEMBER);
    blocked_request.answered(GroupId(1), WAITS, &MEMBER);
    let again = blocked_request.happened(WaitEvent::Woken(WakeReason::Again), &MEMBER);
    assert_eq!(shown(&again), "None _BLOCK 3 9 1 2 17 BLPOP l 0");
    assert_eq!(blocked_request.asks(), 2);
}

#[test]
fn a_late_call_to_look_does_not_make_a_served_request_wait_again() {
    let looking = || {
        let mut blocked_request = blocked_request("BLPOP l 0");
        blocked_request.begin(false, &MEMBER);
        blocked_request.answered(GroupId(1), WAITS, &MEMBER);
        blocked_request.happened(WaitEvent::Woken(WakeReason::Look), &MEMBER);
        blocked_request
    };
    let not_applied = looking().answered(GroupId(1), b"+GONE\r\n", &MEMBER);
    assert_eq!(shown(&not_applied), "await");
    let mut served = looking();
    let reply = WakeReason::Done(Bytes::from_static(b"$1\r\nx\r\n"));
    served.wakeup().wake_unless_woken(reply);
    let applied = Place {
        waits: false,
        ..MEMBER
    };
    let step = served.answered(GroupId(1), b"+GONE\r\n", &applied);
    assert_eq!(shown(&step), "$1\\r\\nx\\r\\n");
    assert!(served.left_behind().is_none());
}

#[test]
fn who_cannot_be_found_is_looked_for_where_the_key_is() {
    let mut blocked_request = blocked_request("BLPOP l 1");
    blocked_request.begin(false, &STRANGER);
    blocked_request.answered(GroupId(1), KEPT, &STRANGER);
    blocked_request.happened(WaitEvent::TimeOut, &STRANGER);
    let moved = Place {
        owner: GroupId(2),
        ..STRANGER
    };
    let elsewhere = blocked_request.answered(GroupId(1), b"+GONE\r\n", &moved);
    assert_eq!(shown(&elsewhere), "Some(GroupId(2)) _UNBLOCK 3 9 1");
    let over = blocked_request.answered(GroupId(2), b"+REMOVED\r\n", &moved);
    assert_eq!(shown(&over), NULL.escape_ascii().to_string());
    assert!(blocked_request.left_behind().is_none());
}

#[test]
fn what_nobody_knows_leaves_a_waiter_that_is_given_up_until_it_is_gone() {
    let mut refused = blocked_request("BLPOP l 0");
    refused.begin(false, &MEMBER);
    refused.answered(GroupId(1), b"-CLUSTERDOWN no\r\n", &MEMBER);
    assert!(refused.left_behind().is_none());
    let mut unknown = blocked_request("BLPOP l 0");
    unknown.begin(false, &MEMBER);
    let step = unknown.answered(GroupId(1), b"-UNCERTAIN why\r\n", &MEMBER);
    assert!(matches!(step, WaitStep::Reply(_)));
    let mut abandoned_waiter = unknown.left_behind().expect("it may wait");
    let timeout = Duration::from_secs(5);
    let rest = abandoned_waiter.rest(b"-CLUSTERDOWN no\r\n", timeout);
    assert_eq!(rest, Some(GIVE_UP_AGAIN));
    let rest = abandoned_waiter.rest(b"+GONE\r\n", timeout);
    assert_eq!(rest, Some(2 * timeout), "it may be on its way");
    assert_eq!(abandoned_waiter.rest(b"+GONE\r\n", timeout), None);
}

#[test]
fn what_only_reads_waits_in_the_log_only_if_there_is_nothing() {
    let line = "XREAD BLOCK 0 STREAMS s 5-0";
    let mut blocked_request = blocked_request(line);
    let first = blocked_request.begin(false, &STRANGER);
    assert_eq!(shown(&first), format!("None {line}"));
    assert!(
        blocked_request.left_behind().is_none(),
        "a read leaves nothing"
    );
    let second = blocked_request.answered(GroupId(1), NULL, &STRANGER);
    assert_eq!(shown(&second), format!("None _BLOCK 3 9 1 2 0 {line}"));
    assert!(blocked_request.left_behind().is_some());
    assert_eq!(
        shown(&blocked_request.answered(GroupId(1), KEPT, &STRANGER)),
        "await"
    );
}

#[test]
fn what_a_read_finds_at_once_is_the_reply() {
    let mut blocked_request = blocked_request("XREAD BLOCK 0 STREAMS s 5-0");
    blocked_request.begin(false, &STRANGER);
    let reply = b"-CLUSTERDOWN no\r\n";
    assert_eq!(
        shown(&blocked_request.answered(GroupId(1), reply, &STRANGER)),
        reply.escape_ascii().to_string()
    );
    assert!(blocked_request.left_behind().is_none());
}

#[test]
fn a_read_that_has_found_nothing_or_cannot_does_not_look_again() {
    let mixed = blocked_request("XREAD BLOCK 0 STREAMS s t 0 $").begin(false, &MEMBER);
    assert_eq!(shown(&mixed), "None XREAD BLOCK 0 STREAMS s t 0 $");
    for (line, has_looked) in [
        ("XREAD BLOCK 0 STREAMS s 5-0", true),
        ("XREAD BLOCK 0 STREAMS s $", false),
    ] {
        let step = blocked_request(line).begin(has_looked, &MEMBER);
        assert_eq!(shown(&step), format!("None _BLOCK 3 9 1 2 0 {line}"));
    }
}

#[test]
fn a_lost_group_is_asked_again_but_a_dropped_one_is_not() {
    for (group, step) in [(GroupId(1), "await"), (DROPPED, "-UNCERTAIN")] {
        let mut blocked_request = blocked_request("BLPOP l 0");
        blocked_request.begin(false, &STRANGER);
        blocked_request.answered(group, KEPT, &STRANGER);
        blocked_request.happened(WaitEvent::Look, &STRANGER);
        let next = blocked_request.answered(group, b"-CLUSTERDOWN\r\n", &STRANGER);
        assert!(shown(&next).starts_with(step), "{next:?}");
    }
}

/// A request of a member's client, whose `_UNBLOCK` is under way.
fn leaving(event: WaitEvent) -> BlockedRequest {
    let mut blocked_request = blocked_request("BLPOP l 1");
    blocked_request.begin(false, &MEMBER);
    blocked_request.answered(GroupId(1), WAITS, &MEMBER);
    blocked_request.happened(event, &MEMBER);
    blocked_request
}

#[test]
fn a_member_that_is_behind_learns_from_its_log_how_a_wait_has_ended() {
    let done = WakeReason::Done(Bytes::from_static(b"+x\r\n"));
    for (event, end) in [
        (WaitEvent::Woken(done), "+x"),
        (WaitEvent::Woken(WakeReason::Again), "*-1"),
        (WaitEvent::Woken(WakeReason::Lost), "-UNCERTAIN"),
        (WaitEvent::TimeOut, "-UNCERTAIN"),
        (WaitEvent::Shutdown, "close"),
    ] {
        let mut request = leaving(WaitEvent::TimeOut);
        let step = request.answered(GroupId(1), b"+GONE\r\n", &MEMBER);
        assert_eq!(shown(&step), "await log");
        let step = request.happened(WaitEvent::Woken(WakeReason::Look), &MEMBER);
        assert_eq!(shown(&step), "await log");
        let step = request.happened(event, &MEMBER);
        assert!(shown(&step).starts_with(end), "{step:?}");
        assert!(request.left_behind().is_none());
    }
}

#[test]
fn neither_a_removed_member_nor_a_shutdown_waits_for_the_log() {
    let removed = Place {
        is_member: false,
        ..MEMBER
    };
    let step = leaving(WaitEvent::TimeOut).answered(GroupId(1), b"+GONE\r\n", &removed);
    assert!(shown(&step).starts_with("-UNCERTAIN"), "{step:?}");
    let step = leaving(WaitEvent::Shutdown).answered(GroupId(1), b"+GONE\r\n", &MEMBER);
    assert_eq!(shown(&step), "close");
}

#[test]
fn a_reply_from_the_log_is_delivered_although_the_group_no_longer_answers() {
    let mut request = leaving(WaitEvent::TimeOut);
    let done = WakeReason::Done(Bytes::from_static(b"+x\r\n"));
    request.wakeup().wake_unless_woken(done);
    let step = request.answered(GroupId(1), b"-UNCERTAIN why\r\n", &MEMBER);
    assert_eq!(shown(&step), "+x\\r\\n");
    assert!(request.left_behind().is_none());
}

/// Errors with which a node can refuse any request, although they do not ask for a retry.
fn refusals() -> [String; 4] {
    [
        NodeTier::TIMEOUT,
        "ERR the leader of the group cannot run this",
        "STRAY another group serves the key",
        "NEWCODE of a later version",
    ]
    .map(|text| format!("-{text}\r\n"))
}

/// A request of a non-member's client, whose reply the group keeps.
fn kept(event: WaitEvent) -> BlockedRequest {
    let mut request = blocked_request("BLPOP l 1");
    request.begin(false, &STRANGER);
    request.answered(GroupId(1), KEPT, &STRANGER);
    request.happened(event, &STRANGER);
    request
}

#[test]
fn a_kept_reply_is_fetched_again_after_any_refusal() {
    for refusal in refusals() {
        let mut request = kept(WaitEvent::Woken(WakeReason::Look));
        let step = request.answered(GroupId(1), refusal.as_bytes(), &STRANGER);
        assert_eq!(shown(&step), "await", "{refusal}");
        assert!(request.left_behind().is_some());
        let step = request.happened(WaitEvent::Look, &STRANGER);
        assert_eq!(shown(&step), "Some(GroupId(1)) _LOOK 3 9 1");
        let step = request.answered(GroupId(1), b"$1\r\nx\r\n", &STRANGER);
        assert_eq!(shown(&step), "$1\\r\\nx\\r\\n");
    }
}

#[test]
fn a_kept_error_that_could_be_a_refusal_is_met_again() {
    for error in refusals() {
        let mut request = kept(WaitEvent::Woken(WakeReason::Look));
        request.answered(GroupId(1), error.as_bytes(), &STRANGER);
        request.happened(WaitEvent::Look, &STRANGER);
        let step = request.answered(GroupId(1), b"+GONE\r\n", &STRANGER);
        assert_eq!(shown(&step), "None _BLOCK 3 9 1 2 17 BLPOP l 1");
        let step = request.answered(GroupId(1), error.as_bytes(), &STRANGER);
        assert_eq!(shown(&step), error.as_bytes().escape_ascii().to_string());
        assert!(request.left_behind().is_none());
    }
}

#[test]
fn a_refusal_to_end_a_wait_leaves_its_outcome_open() {
    for refusal in refusals() {
        let mut request = kept(WaitEvent::TimeOut);
        let step = request.answered(GroupId(1), refusal.as_bytes(), &STRANGER);
        assert!(shown(&step).starts_with("-UNCERTAIN"), "{refusal}");
        let mut waiter = request.left_behind().expect("it may wait");
        let rest = waiter.rest(refusal.as_bytes(), Duration::from_secs(5));
        assert_eq!(rest, Some(GIVE_UP_AGAIN));
    }
}

#[test]
fn a_kept_error_about_the_keys_is_the_reply() {
    for event in [WaitEvent::Woken(WakeReason::Look), WaitEvent::TimeOut] {
        let mut request = kept(event);
        let step = request.answered(GroupId(1), b"-WRONGTYPE no list\r\n", &STRANGER);
        assert!(shown(&step).starts_with("-WRONGTYPE"), "{step:?}");
        assert!(request.left_behind().is_none());
    }
}
