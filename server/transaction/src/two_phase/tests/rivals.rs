//! A transaction waits for the keys of another node's transaction, instead of making attempts.

use bailiwick_authority::transactions::{TransactionPart, Verdict};
use bailiwick_state_machine::commands::PartCommand;

use super::super::attempt::{part_command, release};
use super::*;

const NEAR: GroupId = GroupId(2);
const WRITE: &str = "MSET here:a 1 near:a 2";

/// Has an older transaction lock or reserve `near:a` for ten waits.
fn add_rival(groups: &InstantGroups, command: PartCommand) {
    drop(groups.send(NEAR, &rival(groups, command)));
    groups.entries.set(0);
}

/// Returns the command with which it does that, and schedules its release.
fn rival(groups: &InstantGroups, command: PartCommand) -> RequestBuf {
    let id = TransactionId {
        node: 2,
        ..groups.next_id()
    };
    let priority = Priority {
        since_us: 0,
        first: id,
    };
    let part = TransactionPart {
        id,
        priority,
        patience_ms: 600_000,
        ..TransactionPart::default()
    };
    let mut commands = vec![Some(release(id, &Verdict::Abort(priority).encode()))];
    commands.resize_with(10, || None);
    groups.rival_commands.replace(commands);
    part_command(command, &part, std::iter::once(&b"near:a"[..]), &[])
}

#[test]
fn only_the_first_rival_costs_an_attempt() {
    let groups = InstantGroups::new();
    let (_, _, usual_entries) = groups.cost(WRITE);
    add_rival(&groups, PartCommand::Prepare);
    assert_eq!(groups.cost(WRITE).0, "+OK|");
    assert_eq!(groups.effort.get().attempts, 2);
    // The further entries are the rival's release, and a reservation behind its lock.
    for (command, further_entries) in [(PartCommand::Prepare, 2), (PartCommand::Reserve, 1)] {
        add_rival(&groups, command);
        let (reply, _, entries) = groups.cost(WRITE);
        assert_eq!(
            (&*reply, entries),
            ("+OK|", usual_entries + further_entries)
        );
        assert_eq!(groups.effort.get().attempts, 1);
    }
}

#[test]
fn with_late_loans_the_first_attempt_after_a_conflict_commits() {
    let run = |conflict_at: Option<usize>| {
        let mut groups = InstantGroups::new();
        groups.cost("SET x:a 1");
        groups.delay_ms = 2000;
        groups.events.take();
        let intrusion = conflict_at.map(|at| (at, rival(&groups, PartCommand::Prepare)));
        groups.intrusion.replace(intrusion);
        assert_eq!(groups.cost("RENAME x:a near:a").0, "+OK|");
        (groups.effort.get(), groups.events.take())
    };
    let (effort, events) = run(None);
    assert_eq!((effort.attempts, effort.conflicts), (2, 0), "{events:?}");
    let (effort, events) = run(events.iter().rposition(|it| it == "_DECIDE near:"));
    assert_eq!((effort.attempts, effort.conflicts), (3, 1), "{events:?}");
}
