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
fn a_slow_script_gets_time_for_its_keys() {
    for (keys, reply, rehearsals) in [(40_000, ":1|", 2), (2, "-TRYAGAIN", 1)] {
        let mut groups = InstantGroups::new();
        groups.cost("SET near:1 v");
        (groups.delay_ms, groups.timeout) = (1500, Some(Duration::from_secs(1)));
        let answer = remove_keys(&groups, keys);
        assert!(answer.starts_with(reply), "{answer}");
        let effort = groups.effort.get();
        assert_eq!((effort.rehearsals, effort.mismatches), (rehearsals, 0));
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
    let (mut groups, mut extra_time) = (InstantGroups::new(), ExtraTime::full());
    let is_over = Some(Duration::ZERO);
    for (timeout, waits, seconds) in [(None, 100, 50), (is_over, 4, 50), (is_over, 20, 0)] {
        groups.timeout = timeout;
        (0..waits).for_each(|_| extra_time.note_wait(&groups));
        extra_time.grant(&groups, 100_000);
        assert_eq!(groups.extra_time.get().as_secs(), seconds);
    }
}

#[test]
fn a_script_keeps_the_time_for_keys_that_a_setback_has_made_it_forget() {
    let (groups, extra_time) = (InstantGroups::new(), ExtraTime::full());
    extra_time.grant(&groups, 100_000);
    extra_time.grant(&groups, 1);
    assert_eq!(groups.extra_time.get().as_secs(), 50);
}

#[test]
fn a_script_that_creates_many_keys_needs_one_attempt() {
    let groups = InstantGroups::new();
    let script = "for\ti=1,20000\tdo\tredis.call('set','near:'..i,ARGV[1])end;return(1)";
    let line = format!("EVAL {script} 2 here:a here:b {}", "v".repeat(600));
    assert_eq!(groups.cost_after(&line, Some("near:1")).0, ":1|");
    assert_eq!(groups.effort.get().attempts, 1);
    assert_eq!(groups.cost("EXISTS here:a near:1 near:20000").0, ":2|");
}

#[test]
fn an_endless_script_on_many_keys_is_not_logged() {
    let groups = InstantGroups::new();
    let script = "for\ti=1,5000\tdo\tredis.call('set','near:'..i,1)end;while(true)do\tend";
    let (reply, _, entries) = groups.cost_after(&format!("EVAL {script} 1 here:a"), Some("near:1"));
    assert!(reply.starts_with("-ERR the script was ended"), "{reply}");
    assert_eq!(entries, 4, "a hold and its end, in two groups");
}
