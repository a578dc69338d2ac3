//! Scripts on so many keys that each rehearsal and attempt takes long.

use bailiwick_authority::transactions::{MANY_KEYS, TransactionPart};
use bailiwick_state_machine::commands::PartCommand;

use super::super::attempt::part_command;
use super::super::extra_time::ExtraTime;
use super::*;

/// Removes `near:1` and so on, and replies how many there were.
fn remove_keys(groups: &InstantGroups, count: usize) -> String {
    let script = "n=0;for\ti=1,ARGV[1]\tdo\tn=n+redis.call('del','near:'..i)end;return(n)";
    let line = format!("EVAL local\t{script} 2 here:a here:b {count}");
    groups.cost_after(&line, Some("near:1")).0
}

#[test]
fn a_slow_script_gets_time_for_its_keys_and_is_rehearsed_once() {
    for (keys, reply) in [(20_000, ":1|"), (2, "-TRYAGAIN")] {
        let mut groups = InstantGroups::new();
        groups.cost("SET near:1 v");
        (groups.delay_ms, groups.timeout) = (1500, Some(Duration::from_secs(1)));
        let answer = remove_keys(&groups, keys);
        assert!(answer.starts_with(reply), "{answer}");
        let effort = groups.effort.get();
        assert_eq!((effort.rehearsals, effort.mismatches), (1, 0));
    }
}

#[test]
fn late_loans_of_many_keys_are_prepared_once() {
    for (keys, attempts) in [(MANY_KEYS, 1), (100, 2)] {
        let mut groups = InstantGroups::new();
        groups.cost("SET near:1 v");
        groups.delay_ms = 1500;
        assert_eq!(remove_keys(&groups, keys), ":1|");
        assert_eq!(groups.effort.get().attempts, attempts);
    }
}

#[test]
fn a_hold_lasts_as_long_as_the_patience_of_its_attempt() {
    for (patience_ms, lasts_ms) in [(0, 1000), (1000, 1000), (9000, 9000)] {
        let groups = InstantGroups::new();
        let part = TransactionPart {
            patience_ms,
            ..TransactionPart::default()
        };
        let words = part_command(PartCommand::Hold, &part, [&b"here:a"[..]].into_iter(), &[]);
        drop(groups.send(GroupId(1), &words));
        let transactions = &groups.states.borrow()[0].authority.transactions;
        assert!(!transactions.has_lapsed(START_MS + lasts_ms - 1));
        assert!(transactions.has_lapsed(START_MS + lasts_ms));
    }
}

#[test]
fn a_script_that_keeps_waiting_loses_its_extra_time() {
    let (groups, mut extra_time) = (InstantGroups::new(), ExtraTime::FULL);
    for (waits, seconds) in [(0, 50), (4, 50), (20, 0)] {
        (0..waits).for_each(|_| extra_time.note_wait());
        extra_time.grant(&groups, 100_000);
        assert_eq!(groups.extra_time.get().as_secs(), seconds);
    }
}
