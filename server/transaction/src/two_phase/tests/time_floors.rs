//! The time that scripts read, if the clocks of their groups differ.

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
