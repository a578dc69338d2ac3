//! Histories with one change of the clocks every ten seconds.

use super::*;

const START: i64 = 1_800_000_000_000;
const HOUR: i64 = 3_600_000;
const YEAR: i64 = 8760 * HOUR;

fn at(ms: i64) -> Moment {
    Moment(START + ms)
}

/// Takes the errors of moments, wall time and offset after 10 s, 20 s and so on.
fn history(errors: &[[i64; 3]]) -> ClockHistory {
    let (mut history, mut previous) = (ClockHistory::default(), at(0));
    for (round, &[moments, wall, offset_ms]) in (1..).zip(errors) {
        let (now, lead_ms) = (at(round * 10_000 + moments), moments - wall);
        history.add_sample(
            previous,
            now,
            ClockSample { lead_ms, offset_ms },
            Some(10_000),
        );
        previous = now;
    }
    history
}

#[test]
fn right_clocks_leave_no_records_and_wrong_ones_a_limited_number() {
    assert!(history(&[[0; 3]; 9]).is_empty());
    let drift = Vec::from_iter((0..200).map(|it| [0, it * 100, 0]));
    assert_eq!(history(&drift).0.len(), MAX_RECORDS);
}

#[test]
fn an_error_that_was_undone_changes_neither_times_nor_deadlines() {
    for error in [1000, -1000, HOUR, -YEAR] {
        // Below level 8, moments follow a step forwards.
        for (jump, offset) in [(0, error), (error.max(0), 0)] {
            let history = history(&[[jump, error, offset], [jump, 0, 0]]);
            let last = at(30_000 + jump);
            for (wall, lead) in [(5000, 0), (15_000, jump), (25_000, jump)] {
                let found = history.translate(at(wall), at(0), last);
                assert_eq!((found.moment, found.others.len()), (at(wall + lead), 0));
                assert_eq!(history.wall(found.moment), at(wall));
                assert_eq!(history.offset_ms(found.moment, last, at(40_000)), 0);
            }
        }
    }
}

#[test]
fn a_time_that_occurred_twice_is_the_later_moment() {
    let found = history(&[[0, -8000, -8000]]).translate(at(5000), at(0), at(30_000));
    assert_eq!((found.moment, found.others), (at(13_000), vec![at(5000)]));
}

#[test]
fn the_readers_clock_decides_about_a_step_at_the_end() {
    for step in [HOUR, -HOUR, YEAR] {
        let (history, last) = (history(&[[0, step, step]]), at(30_000));
        for reader in [0, step] {
            for ms in [5000, 15_000] {
                assert_eq!(
                    history.translate(at(ms + reader), at(0), last).moment,
                    at(ms)
                );
            }
            let offset = |ms| history.offset_ms(at(ms), last, at(40_000 + reader));
            assert_eq!([offset(5000), offset(15_000)], [reader.max(0), reader]);
        }
    }
}

#[test]
fn no_single_clock_makes_a_moment_old() {
    let age = Duration::from_secs(25);
    for errors in [[YEAR, 0, 0], [0, YEAR, YEAR], [YEAR, YEAR, 0]] {
        let (history, now) = (history(&[errors]), at(30_000 + errors[0]));
        assert_eq!(history.older_than(age, now), at(5000));
        assert!(history.aliases(now).any(|it| it == at(30_000)));
    }
    let set_back = history(&[[0, -YEAR, -YEAR]]);
    assert!(set_back.older_than(age, at(HOUR)) < at(0));
    assert!(set_back.older_than(age, at(48 * HOUR)) > at(HOUR));
    let mut rebooted = ClockHistory::default();
    rebooted.add_sample(at(30_000), at(YEAR), ClockSample::default(), None);
    assert_eq!(rebooted.older_than(age, at(YEAR)), at(5000));
}
