//! Table rows of the ACL commands: users and their permissions.
//!
//! This module only has the rows; the `node` module has the users and runs these commands.

use crate::commands::flags::{ADMIN, ANYTIME, UNSCRIPTED};
use crate::commands::{Command, DEFAULT, Family, Group, NodeCommand};

/// Common fields of the subcommands.
const SUB: Family = Family {
    arity: 2,
    flags: ADMIN,
    group: Group::Server,
    since: "6.0.0",
    complexity: "O(N) where N is the number of users",
    parent: "acl",
    ..DEFAULT
};

pub(crate) static COMMANDS: &[Command] = &[Command {
    name: "acl",
    group: Group::Server,
    since: "6.0.0",
    summary: "Looks after users and what they may do.",
    ..DEFAULT.container(SUBCOMMANDS)
}];

static SUBCOMMANDS: &[Command] = &[
    Command {
        name: "cat",
        arity: -2,
        flags: UNSCRIPTED,
        complexity: "O(1)",
        summary: "Lists the categories, or the commands of one.",
        syntax: "[category]",
        ..SUB.node(NodeCommand::AclCat)
    },
    Command {
        name: "deluser",
        arity: -3,
        summary: "Removes users and closes their connections.",
        syntax: "username [username ...]",
        ..SUB.node(NodeCommand::AclDeluser)
    },
    Command {
        name: "dryrun",
        arity: -4,
        since: "7.0.0",
        complexity: "O(1)",
        summary: "Says whether a user may run a command, without running it.",
        syntax: "username command [arg [arg ...]]",
        ..SUB.node(NodeCommand::AclDryrun)
    },
    Command {
        name: "genpass",
        arity: -2,
        flags: UNSCRIPTED,
        complexity: "O(1)",
        summary: "Makes a password that nobody can guess.",
        syntax: "[bits]",
        ..SUB.node(NodeCommand::AclGenpass)
    },
    Command {
        name: "getuser",
        arity: 3,
        complexity: "O(N) where N is the number of the user's rules",
        summary: "Tells the rules of a user.",
        syntax: "username",
        ..SUB.node(NodeCommand::AclGetuser)
    },
    Command {
        name: "help",
        flags: ANYTIME,
        complexity: "O(1)",
        summary: "Lists the subcommands.",
        ..SUB.node(NodeCommand::Help)
    },
    Command {
        name: "list",
        summary: "Lists all users with their rules, as lines of the file.",
        ..SUB.node(NodeCommand::AclList)
    },
    Command {
        name: "load",
        summary: "Reads the users from the file.",
        ..SUB.node(NodeCommand::AclLoad)
    },
    Command {
        name: "log",
        arity: -2,
        complexity: "O(N) where N is the number of entries",
        summary: "Shows what was denied lately, or forgets it.",
        syntax: "[count | RESET]",
        ..SUB.node(NodeCommand::AclLog)
    },
    Command {
        name: "save",
        summary: "Writes the users to the file.",
        ..SUB.node(NodeCommand::AclSave)
    },
    Command {
        name: "setuser",
        arity: -3,
        complexity: "O(N) where N is the number of rules",
        summary: "Makes a user, or changes its rules.",
        syntax: "username [rule [rule ...]]",
        ..SUB.node(NodeCommand::AclSetuser)
    },
    Command {
        name: "users",
        summary: "Lists the names of all users.",
        ..SUB.node(NodeCommand::AclUsers)
    },
    Command {
        name: "whoami",
        flags: UNSCRIPTED,
        complexity: "O(1)",
        summary: "Tells which user the connection is.",
        ..SUB.node(NodeCommand::AclWhoami)
    },
];
