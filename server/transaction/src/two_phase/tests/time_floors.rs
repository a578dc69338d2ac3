//! The time that scripts read, if the clocks of their groups differ.

use bailiwick_frame::RequestBuf;

use super::{InstantGroups, START_MS};

/// Adds an entry to the stream `x:s`, and returns the time in microseconds and the entry's ID.
const LOG: &str = "EVAL local\tt=redis.call('time');redis.call('incr',KEYS[2]);\
    return{t[1]*1e6+t[2],redis.call('xadd',KEYS[1],'*','f','v')} 2 x:s";

/// Runs that script with a key of another group. Returns the time, and that of the ID.
fn log(groups: &InstantGroups, other: &str) -> (i64, i64) {
    let reply = groups.cost(&format!("{LOG} {other}k")).0;
    let words = Vec::from_iter(reply.split(['|', ':', '-']));
    (words[2].parse().expect(&reply), words[4].parse().unwrap())
}

#[test]
fn time_does_not_go_back_along_a_key_whichever_group_decides() {
    let mut groups = InstantGroups::new();
    groups.delay_ms = 1;
    *groups.times_ms.get_mut() = [400, 0, 200, 0, 0].map(|it| START_MS + it);
    let mut last_us = 0;
    for other in ["here:", "near:", "x:", "near:", "here:", "y:"].repeat(30) {
        let (time_us, id_ms) = log(&groups, other);
        assert!(
            time_us > std::mem::replace(&mut last_us, time_us),
            "{other}"
        );
        assert!(id_ms >= time_us / 1000, "{other}");
    }
}

#[test]
fn a_wrong_clock_changes_the_time_of_no_other_group() {
    let mut groups = InstantGroups::new();
    groups.times_ms.get_mut()[0] += 3_600_000;
    assert_eq!(log(&groups, "here:").0 / 1000, START_MS + 3_600_000);
    for other in ["x:", "near:"] {
        assert_eq!(log(&groups, other).0 / 1000, START_MS);
    }
}

/// A script that begins with the time `us`, and with the key `k` and its prefix `p` for so many
/// milliseconds ago. These keys alternate between two groups.
fn with_key_of_time(ago_ms: u32, body: &str) -> String {
    format!(
        "EVAL local\tr=redis.call;local\tt=r('time');local\tus=t[1]*1e6+t[2];\
        local\tms=math.floor(us/1000)-{ago_ms};local\tp=ms%6<3\tand'here:'or'near:';\
        local\tk=p..ms;{body}"
    )
}

/// Writes the key of the present millisecond, and appends the time to large lists, which takes pins.
/// `rival` runs ahead of the command with that index. Returns the groups, the script's time and its key.
fn write_key_of_time(start_ms: i64, rival: Option<(usize, &str)>) -> (InstantGroups, i64, String) {
    let mut groups = InstantGroups::new();
    for key in ["x:l", "y:l"] {
        groups.cost(&format!("RPUSH {key} {}", "v".repeat(9000)));
    }
    groups.delay_ms = 1;
    groups.times_ms.get_mut().fill(start_ms);
    *groups.intrusion.get_mut() =
        rival.map(|(at, line)| (at, RequestBuf::of(line.split(' ').map(str::as_bytes))));
    let body = "r('rpush',KEYS[1],us);r('rpush',KEYS[2],us);r('set',k,1);return{us,k} 2 x:l y:l";
    let reply = groups.cost(&with_key_of_time(0, body)).0;
    let words = Vec::from_iter(reply.split('|'));
    let time_us = words[1][1..].parse().expect(&reply);
    (groups, time_us, words[3].to_owned())
}

/// The indexes of the commands of the last attempt that check its pins.
fn last_checks(groups: &InstantGroups) -> Vec<usize> {
    let events = groups.events.borrow();
    let last_hold = events.iter().rposition(|it| it.starts_with("_HOLD"));
    let is_check =
        |at: &usize| events[*at].starts_with("_PREPARE") || events[*at].starts_with("_DECIDE");
    Vec::from_iter((last_hold.unwrap()..events.len()).filter(is_check))
}

/// Lets a rival run these commands on a key that the script is about to find.
fn check_unheld_key(commands: &str) {
    let body = format!("{commands};r('set',k..':time',string.format('%d',us)) 0");
    let mut meetings = 0;
    for start_ms in START_MS..START_MS + 6 {
        let (alone, _, planned) = write_key_of_time(start_ms, None);
        for at in last_checks(&alone) {
            for ago_ms in 0..8 {
                let rival = with_key_of_time(ago_ms, &body);
                let (groups, time_us, key) = write_key_of_time(start_ms, Some((at, &rival)));
                let rival_us = |key: &str| {
                    let reply = groups.cost(&format!("GET {key}:time")).0;
                    reply.split('|').nth(1)?.parse::<i64>().ok()
                };
                meetings += usize::from(rival_us(&planned).is_some());
                assert!(rival_us(&key) < Some(time_us), "{key} at {time_us}");
            }
        }
    }
    assert!(meetings >= 6, "{meetings}");
}

#[test]
fn time_does_not_go_back_along_a_key_whose_name_changes() {
    check_unheld_key("r('set',k,2)");
}

#[test]
fn time_does_not_go_back_along_such_a_key_that_was_deleted() {
    check_unheld_key("r('set',k,2);r('del',k)");
}

#[test]
fn writes_to_other_keys_do_not_spoil_a_pin() {
    let churn = "for\ti=1,5000\tdo\tr('set',p..i,us);r('del',p..i)\tend 0";
    let (rival, (alone, ..)) = (
        with_key_of_time(0, churn),
        write_key_of_time(START_MS, None),
    );
    for at in last_checks(&alone) {
        let (groups, ..) = write_key_of_time(START_MS, Some((at, &rival)));
        assert_eq!(groups.effort.get().attempts, alone.effort.get().attempts);
    }
}
