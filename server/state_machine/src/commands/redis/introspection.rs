//! Table rows of COMMAND and CONFIG: capabilities and configuration of the server.
//!
//! This module only has the rows; the `node` module runs these commands. The replies of COMMAND are
//! generated in [`docs`](crate::commands::docs), from all tables.

use crate::commands::flags::{ADMIN, ANYTIME, LEVEL_7};
use crate::commands::{Category, Command, DEFAULT, Family, Group, NodeCommand};

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "command",
        arity: -1,
        flags: ANYTIME,
        categories: Category::Connection as u32,
        group: Group::Server,
        since: "2.8.13",
        complexity: "O(N) where N is the number of commands",
        summary: "Describes all commands.",
        subcommands: COMMAND_SUBCOMMANDS,
        tips: &["nondeterministic_output_order"],
        ..DEFAULT.node(NodeCommand::Command)
    },
    Command {
        name: "config",
        group: Group::Server,
        since: "2.0.0",
        summary: "Reads and changes the configuration.",
        ..DEFAULT.container(CONFIG_SUBCOMMANDS)
    },
];

const COMMAND_SUB: Family = Family {
    flags: ANYTIME,
    categories: Category::Connection as u32,
    group: Group::Server,
    parent: "command",
    since: "2.8.13",
    ..DEFAULT
};

static COMMAND_SUBCOMMANDS: &[Command] = &[
    Command {
        name: "count",
        arity: 2,
        summary: "Counts the commands.",
        ..COMMAND_SUB.node(NodeCommand::CommandCount)
    },
    Command {
        name: "docs",
        arity: -2,
        since: "7.0.0",
        complexity: "O(N) where N is the number of commands asked for",
        summary: "Documents the named commands, or all.",
        syntax: "[command-name [command-name ...]]",
        tips: &["nondeterministic_output_order"],
        ..COMMAND_SUB.node(NodeCommand::CommandDocs)
    },
    Command {
        name: "getkeys",
        arity: -4,
        complexity: "O(N) where N is the number of arguments",
        summary: "Finds the keys in a command with its arguments.",
        syntax: "command arg [arg ...]",
        ..COMMAND_SUB.node(NodeCommand::CommandGetkeys)
    },
    Command {
        name: "getkeysandflags",
        arity: -4,
        since: "7.0.0",
        complexity: "O(N) where N is the number of arguments",
        summary: "Finds the keys in a command, and how it uses them.",
        syntax: "command arg [arg ...]",
        ..COMMAND_SUB.node(NodeCommand::CommandGetkeysandflags)
    },
    COMMAND_SUB.help("5.0.0"),
    Command {
        name: "info",
        arity: -2,
        complexity: "O(N) where N is the number of commands asked for",
        summary: "Describes the named commands, or all.",
        syntax: "[command-name [command-name ...]]",
        tips: &["nondeterministic_output_order"],
        ..COMMAND_SUB.node(NodeCommand::CommandInfo)
    },
    Command {
        name: "list",
        arity: -2,
        since: "7.0.0",
        complexity: "O(N) where N is the number of commands",
        summary: "Lists the commands' names.",
        syntax: "[FILTERBY <MODULE module-name | ACLCAT category | PATTERN pattern>]",
        tips: &["nondeterministic_output_order"],
        ..COMMAND_SUB.node(NodeCommand::CommandList)
    },
];

const CONFIG_SUB: Family = Family {
    flags: ADMIN,
    group: Group::Server,
    since: "2.0.0",
    parent: "config",
    ..DEFAULT
};

static CONFIG_SUBCOMMANDS: &[Command] = &[
    Command {
        name: "cluster",
        arity: -4,
        flags: ADMIN | LEVEL_7,
        since: super::cluster::SINCE,
        complexity: "O(N) where N is the number of parameters",
        summary: "Sets, shows or removes the values of parameters for all nodes of the cluster.",
        syntax: "<SET <parameter value [parameter value ...]> | GET pattern [pattern ...] | UNSET \
                 parameter [parameter ...]>",
        ..CONFIG_SUB.node(NodeCommand::ConfigCluster)
    },
    Command {
        name: "get",
        arity: -3,
        complexity: "O(N) where N is the number of parameters",
        summary: "Shows configuration parameters that match patterns.",
        syntax: "parameter [parameter ...]",
        ..CONFIG_SUB.node(NodeCommand::ConfigGet)
    },
    CONFIG_SUB.help("5.0.0"),
    Command {
        name: "resetstat",
        arity: 2,
        summary: "Sets the counters of INFO to zero.",
        ..CONFIG_SUB.node(NodeCommand::ConfigResetstat)
    },
    Command {
        name: "rewrite",
        arity: 2,
        since: "2.8.0",
        summary: "Writes the present configuration into the configuration file.",
        ..CONFIG_SUB.node(NodeCommand::ConfigRewrite)
    },
    Command {
        name: "set",
        arity: -4,
        complexity: "O(N) where N is the number of parameters",
        summary: "Changes configuration parameters while the server runs.",
        syntax: "parameter value [parameter value ...]",
        tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
        ..CONFIG_SUB.node(NodeCommand::ConfigSet)
    },
];
