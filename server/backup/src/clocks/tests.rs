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
                assert_eq!(history.offset_ms(found.moment, last, at(40_000), None), 0);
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
            let offset = |ms| history.offset_ms(at(ms), last, at(40_000 + reader), None);
            assert_eq!([offset(5000), offset(15_000)], [reader; 2]);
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

#[test]
fn a_slow_reader_does_not_undo_a_large_correction() {
    let (history, last) = (history(&[[0, YEAR, YEAR]]), at(30_000));
    for lag in [20_000, HOUR] {
        assert_eq!(
            history.offset_ms(last, last, at(30_000 + YEAR - lag), None),
            YEAR
        );
    }
}

#[test]
fn a_backup_from_within_an_error_keeps_the_offset_that_its_group_had_before() {
    for lag_ms in [0, 60_000] {
        let sample = ClockSample {
            lead_ms: -HOUR,
            offset_ms: lag_ms + HOUR,
        };
        let clocks = ClockHistory::of(at(0), sample);
        assert_eq!(clocks.offset_ms(at(0), at(0), at(5000), None), lag_ms);
    }
}

#[test]
fn a_time_far_inside_a_step_is_marked_as_skipped() {
    let history = history(&[[0, YEAR, YEAR]]);
    let skipped = |ms| history.translate(at(ms), at(0), at(30_000)).skipped;
    assert_eq!(skipped(HOUR), Some([at(HOUR), at(HOUR - YEAR)]));
    assert_eq!(
        [-HOUR, 5000, 15_000, YEAR, 2 * YEAR].map(skipped),
        [None; 5]
    );
}

#[test]
fn an_offset_into_the_future_is_ignored_even_if_it_is_refined_or_old() {
    let history = history(&[[0, YEAR, 0], [0, YEAR, YEAR - 1], [0, YEAR, YEAR - 5]]);
    for last in [at(40_000), at(2 * HOUR)] {
        for moment in [at(5000), at(25_000), last] {
            assert_eq!(history.offset_ms(moment, last, last, None), 0);
        }
    }
}

#[test]
fn a_stream_that_began_during_an_error_gets_the_corrected_offset() {
    let root = history(&[[0, HOUR, HOUR], [0, HOUR, HOUR], [0; 3]]);
    let sample = ClockSample {
        lead_ms: -HOUR,
        offset_ms: HOUR,
    };
    let mut late = ClockHistory::of(at(20_000), sample);
    late.add_sample(at(20_000), at(30_000), ClockSample::default(), Some(10_000));
    for (now, witness) in [(50_000, None), (2 * HOUR, Some(&root))] {
        assert_eq!(late.offset_ms(at(25_000), at(40_000), at(now), witness), 0);
    }
}

#[test]
fn a_stream_that_began_during_an_error_does_not_confirm_it() {
    let (root, last) = (history(&[[0, -HOUR, -HOUR]]), at(30_000));
    let late = ClockHistory::of(at(15_000), root.last_sample());
    assert_eq!(root.offset_ms(last, last, last, Some(&late)), 0);
}

#[test]
fn a_witness_that_has_missed_a_jump_moves_no_deadline() {
    let (jumped, last) = (history(&[[YEAR, 0, 0]]), at(YEAR + 30_000));
    assert!(jumped.has_jump_between(at(5000), last));
    assert!(!jumped.has_jump_between(at(YEAR + 5000), last));
    let (own, idle) = (ClockHistory::of(last, jumped.last_sample()), history(&[]));
    assert_eq!(own.offset_ms(at(0), last, at(40_000), Some(&idle)), 0);
}

#[test]
fn a_step_back_below_level_8_moves_no_deadline() {
    let errors = [[0, -HOUR, 0], [0; 3], [0, -24 * HOUR, 0]];
    let (witness, last) = (history(&errors[..2]), at(40_000));
    for known in 1..=3 {
        let own = history(&errors[..known]);
        assert_eq!(own.offset_ms(at(15_000), last, last, Some(&witness)), 0);
    }
}

#[test]
fn a_time_that_occurs_again_in_a_downtime_has_both_moments() {
    let mut history = history(&[[0, -7000, 0]]);
    history.add_sample(at(10_000), at(14_000), ClockSample::default(), None);
    let found = history.translate(at(9990), at(0), at(30_000));
    assert_eq!((found.moment, found.others), (at(10_000), vec![at(9990)]));
}
