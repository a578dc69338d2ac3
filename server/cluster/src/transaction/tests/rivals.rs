//! A transaction waits for the keys of another node's transaction, instead of making attempts.

use bailiwick_authority::transactions::{TransactionPart, Verdict};
use bailiwick_state_machine::commands::PartCommand;

use super::super::attempt::{part_command, release};
use super::*;

const NEAR: GroupId = GroupId(2);
const WRITE: &str = "MSET here:a 1 near:a 2";

/// Has an older transaction lock or reserve `near:a` for ten waits.
fn add_rival(groups: &InstantGroups, command: PartCommand) {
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
        patience_ms: 1000,
        ..TransactionPart::default()
    };
    let keys = std::iter::once(&b"near:a"[..]);
    drop(groups.send(NEAR, &part_command(command, &part, keys, &[])));
    let mut commands = vec![Some(release(id, &Verdict::Abort(priority).encode()))];
    commands.resize_with(10, || None);
    groups.rival_commands.replace(commands);
    groups.entries.set(0);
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
