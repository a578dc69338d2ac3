//! Table rows of the SNAPSHOT commands, which `bailiwick export`, `backup now` and `restore` send.

use super::cluster::SINCE;
use super::flags::ANYTIME;
use super::{Command, DEFAULT, Flag, Group, Handler, NodeCommand};

const ROW: Command = Command {
    flags: Flag::Level7 as u32,
    group: Group::Server,
    since: SINCE,
    ..DEFAULT
};

pub(super) static COMMANDS: &[Command] = &[Command {
    name: "snapshot",
    arity: -2,
    complexity: "Depends on subcommand.",
    summary: "Serves the tools for backups.",
    subcommands: SUBCOMMANDS,
    ..ROW
}];

const SUB: Command = Command {
    arity: 2,
    flags: ROW.flags | Flag::Admin as u32 | Flag::Noscript as u32 | Flag::NoMulti as u32,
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
        handler: Handler::Node(NodeCommand::SnapshotCall),
        ..SUB
    },
    Command {
        name: "help",
        flags: ROW.flags | ANYTIME,
        summary: "Lists the subcommands.",
        handler: Handler::Node(NodeCommand::Help),
        tips: &[],
        ..SUB
    },
    Command {
        name: "moment",
        summary: "Returns the moment to which a restore has to go in order to undo what follows.",
        handler: Handler::Node(NodeCommand::SnapshotMoment),
        ..SUB
    },
    Command {
        name: "plan",
        summary: "Lists the groups and open prefixes that a snapshot needs, with their nodes.",
        handler: Handler::Node(NodeCommand::SnapshotPlan),
        ..SUB
    },
];
