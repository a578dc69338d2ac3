//! Table rows of the SNAPSHOT commands, which `bailiwick export`, `backup now` and `restore` send.

use super::cluster::SINCE;
use crate::commands::flags::{ANYTIME, LEVEL_7, NO_MULTI, NOSCRIPT};
use crate::commands::{Command, DEFAULT, Family, Flag, Group, NodeCommand};

const ROW: Family = Family {
    flags: LEVEL_7,
    group: Group::Server,
    since: SINCE,
    ..DEFAULT
};

pub(crate) static COMMANDS: &[Command] = &[Command {
    name: "snapshot",
    summary: "Serves the tools for backups.",
    ..ROW.container(SUBCOMMANDS)
}];

const SUB: Family = Family {
    arity: 2,
    flags: ROW.flags | Flag::Admin as u64 | NOSCRIPT | NO_MULTI,
    parent: "snapshot",
    tips: &["nondeterministic_output"],
    ..ROW
};

static SUBCOMMANDS: &[Command] = &[
    Command {
        name: "call",
        arity: 4,
        summary: "Has a node take a step of a snapshot.",
        syntax: "node-id step",
        ..SUB.node(NodeCommand::SnapshotCall)
    },
    Command {
        name: "help",
        flags: ROW.flags | ANYTIME,
        summary: "Lists the subcommands.",
        tips: &[],
        ..SUB.node(NodeCommand::Help)
    },
    Command {
        name: "moment",
        summary: "Returns the moment to which a restore has to go in order to undo what follows.",
        ..SUB.node(NodeCommand::SnapshotMoment)
    },
    Command {
        name: "plan",
        summary: "Lists the groups and open prefixes that a snapshot needs, with their nodes.",
        ..SUB.node(NodeCommand::SnapshotPlan)
    },
];
