//! Table rows of COMMAND and CONFIG: capabilities and configuration of the server.
//!
//! This module only has the rows; the `node` module runs these commands. The replies of COMMAND are
//! generated in [`docs`](crate::commands::docs), from all tables.

use crate::commands::flags::{ADMIN, ANYTIME};
use crate::commands::{Category, Command, DEFAULT, Flag, Group, NodeCommand};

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
        arity: -2,
        group: Group::Server,
        since: "2.0.0",
        complexity: "Depends on subcommand.",
        summary: "Reads and changes the configuration.",
        ..DEFAULT.container(CONFIG_SUBCOMMANDS)
    },
];

static COMMAND_SUBCOMMANDS: &[Command] = &[
    Command {
        name: "count",
        arity: 2,
        flags: ANYTIME,
        categories: Category::Connection as u32,
        group: Group::Server,
        since: "2.8.13",
        summary: "Counts the commands.",
        parent: "command",
        ..DEFAULT.node(NodeCommand::CommandCount)
    },
    Command {
        name: "docs",
        arity: -2,
        flags: ANYTIME,
        categories: Category::Connection as u32,
        group: Group::Server,
        since: "7.0.0",
        complexity: "O(N) where N is the number of commands asked for",
        summary: "Documents the named commands, or all.",
        syntax: "[command-name [command-name ...]]",
        parent: "command",
        tips: &["nondeterministic_output_order"],
        ..DEFAULT.node(NodeCommand::CommandDocs)
    },
    Command {
        name: "getkeys",
        arity: -4,
        flags: ANYTIME,
        categories: Category::Connection as u32,
        group: Group::Server,
        since: "2.8.13",
        complexity: "O(N) where N is the number of arguments",
        summary: "Finds the keys in a command with its arguments.",
        syntax: "command arg [arg ...]",
        parent: "command",
        ..DEFAULT.node(NodeCommand::CommandGetkeys)
    },
    Command {
        name: "getkeysandflags",
        arity: -4,
        flags: ANYTIME,
        categories: Category::Connection as u32,
        group: Group::Server,
        since: "7.0.0",
        complexity: "O(N) where N is the number of arguments",
        summary: "Finds the keys in a command, and how it uses them.",
        syntax: "command arg [arg ...]",
        parent: "command",
        ..DEFAULT.node(NodeCommand::CommandGetkeysandflags)
    },
    Command {
        name: "help",
        arity: 2,
        flags: ANYTIME,
        categories: Category::Connection as u32,
        group: Group::Server,
        since: "5.0.0",
        summary: "Lists the subcommands.",
        parent: "command",
        ..DEFAULT.node(NodeCommand::Help)
    },
    Command {
        name: "info",
        arity: -2,
        flags: ANYTIME,
        categories: Category::Connection as u32,
        group: Group::Server,
        since: "2.8.13",
        complexity: "O(N) where N is the number of commands asked for",
        summary: "Describes the named commands, or all.",
        syntax: "[command-name [command-name ...]]",
        parent: "command",
        tips: &["nondeterministic_output_order"],
        ..DEFAULT.node(NodeCommand::CommandInfo)
    },
    Command {
        name: "list",
        arity: -2,
        flags: ANYTIME,
        categories: Category::Connection as u32,
        group: Group::Server,
        since: "7.0.0",
        complexity: "O(N) where N is the number of commands",
        summary: "Lists the commands' names.",
        syntax: "[FILTERBY <MODULE module-name | ACLCAT category | PATTERN pattern>]",
        parent: "command",
        tips: &["nondeterministic_output_order"],
        ..DEFAULT.node(NodeCommand::CommandList)
    },
];

static CONFIG_SUBCOMMANDS: &[Command] = &[
    Command {
        name: "cluster",
        arity: -4,
        flags: ADMIN | Flag::Level7 as u64,
        group: Group::Server,
        since: super::cluster::SINCE,
        complexity: "O(N) where N is the number of parameters",
        summary: "Sets, shows or removes the values of parameters for all nodes of the cluster.",
        syntax: "<SET <parameter value [parameter value ...]> | GET pattern [pattern ...] | UNSET \
                 parameter [parameter ...]>",
        parent: "config",
        ..DEFAULT.node(NodeCommand::ConfigCluster)
    },
    Command {
        name: "get",
        arity: -3,
        flags: ADMIN,
        group: Group::Server,
        since: "2.0.0",
        complexity: "O(N) where N is the number of parameters",
        summary: "Shows configuration parameters that match patterns.",
        syntax: "parameter [parameter ...]",
        parent: "config",
        ..DEFAULT.node(NodeCommand::ConfigGet)
    },
    Command {
        name: "help",
        arity: 2,
        flags: ANYTIME,
        group: Group::Server,
        since: "5.0.0",
        summary: "Lists the subcommands.",
        parent: "config",
        ..DEFAULT.node(NodeCommand::Help)
    },
    Command {
        name: "resetstat",
        arity: 2,
        flags: ADMIN,
        group: Group::Server,
        since: "2.0.0",
        summary: "Sets the counters of INFO to zero.",
        parent: "config",
        ..DEFAULT.node(NodeCommand::ConfigResetstat)
    },
    Command {
        name: "rewrite",
        arity: 2,
        flags: ADMIN,
        group: Group::Server,
        since: "2.8.0",
        summary: "Writes the present configuration into the configuration file.",
        parent: "config",
        ..DEFAULT.node(NodeCommand::ConfigRewrite)
    },
    Command {
        name: "set",
        arity: -4,
        flags: ADMIN,
        group: Group::Server,
        since: "2.0.0",
        complexity: "O(N) where N is the number of parameters",
        summary: "Changes configuration parameters while the server runs.",
        syntax: "parameter value [parameter value ...]",
        parent: "config",
        tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
        ..DEFAULT.node(NodeCommand::ConfigSet)
    },
];
