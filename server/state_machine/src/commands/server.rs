//! Table rows of the commands on the node.
//!
//! This module only has the rows; the `node` module runs these commands.

use super::flags::{ADMIN, ANYTIME, FAST, READONLY, UNSCRIPTED};
use super::{Category, Command, DEFAULT, Flag, Group, Handler, NodeCommand};

/// Common fields of this command's two names.
const REPLICAOF: Command = Command {
    arity: -3,
    flags: Flag::Admin as u32
        | Flag::Noscript as u32
        | Flag::Stale as u32
        | Flag::NoAsyncLoading as u32,
    group: Group::Server,
    summary: "Follows a Redis server, or ends that. A member of the node's group is made its leader.",
    syntax: "<host port | CLUSTER address | NO ONE> [FORCE]",
    handler: Handler::Node(NodeCommand::Replicaof),
    ..DEFAULT
};

pub(super) static COMMANDS: &[Command] = &[
    Command {
        name: "info",
        arity: -1,
        flags: ANYTIME,
        categories: Category::Dangerous as u32,
        group: Group::Server,
        summary: "Reports on the server, in sections.",
        syntax: "[section [section ...]]",
        handler: Handler::Node(NodeCommand::Info),
        tips: &[
            "nondeterministic_output",
            "request_policy:all_shards",
            "response_policy:special",
        ],
        ..DEFAULT
    },
    Command {
        name: "module",
        arity: -2,
        group: Group::Server,
        since: "4.0.0",
        complexity: "Depends on subcommand.",
        summary: "Tells of Redis's modules, which cannot be loaded.",
        subcommands: &[
            Command {
                name: "help",
                arity: 2,
                flags: ANYTIME,
                group: Group::Server,
                since: "5.0.0",
                summary: "Lists the subcommands.",
                parent: "module",
                handler: Handler::Node(NodeCommand::Help),
                ..DEFAULT
            },
            Command {
                name: "list",
                arity: 2,
                flags: Flag::Admin as u32 | Flag::Noscript as u32,
                group: Group::Server,
                since: "4.0.0",
                summary: "Lists the modules of Redis whose commands are built in.",
                parent: "module",
                handler: Handler::Node(NodeCommand::ModuleList),
                ..DEFAULT
            },
        ],
        ..DEFAULT
    },
    Command {
        name: "time",
        flags: FAST | ANYTIME,
        group: Group::Server,
        since: "2.6.0",
        summary: "Tells the server's time in seconds and microseconds.",
        handler: Handler::Node(NodeCommand::Time),
        tips: &["nondeterministic_output"],
        ..DEFAULT
    },
    Command {
        name: "lastsave",
        flags: FAST | ANYTIME,
        categories: Category::Admin as u32 | Category::Dangerous as u32,
        group: Group::Server,
        summary: "Tells when the last checkpoint was written.",
        handler: Handler::Node(NodeCommand::Lastsave),
        tips: &["nondeterministic_output"],
        ..DEFAULT
    },
    Command {
        name: "save",
        flags: Flag::Admin as u32
            | Flag::Noscript as u32
            | Flag::NoAsyncLoading as u32
            | Flag::NoMulti as u32,
        group: Group::Server,
        complexity: "O(N) where N is the number of keys",
        summary: "Writes a checkpoint and waits for it.",
        handler: Handler::Node(NodeCommand::Save),
        ..DEFAULT
    },
    Command {
        name: "bgsave",
        arity: -1,
        flags: Flag::Admin as u32 | Flag::Noscript as u32 | Flag::NoAsyncLoading as u32,
        group: Group::Server,
        summary: "Writes a checkpoint while commands go on.",
        syntax: "[SCHEDULE]",
        handler: Handler::Node(NodeCommand::Bgsave),
        ..DEFAULT
    },
    Command {
        name: "bgrewriteaof",
        flags: Flag::Admin as u32 | Flag::Noscript as u32 | Flag::NoAsyncLoading as u32,
        group: Group::Server,
        summary: "Shortens the log to what the latest state needs.",
        handler: Handler::Node(NodeCommand::Bgrewriteaof),
        ..DEFAULT
    },
    Command {
        name: "sync",
        flags: Flag::Admin as u32
            | Flag::Noscript as u32
            | Flag::NoAsyncLoading as u32
            | Flag::NoMulti as u32,
        group: Group::Server,
        complexity: "O(N) where N is the number of keys",
        summary: "Sends all keys as an RDB file, and then their changes.",
        handler: Handler::Node(NodeCommand::Sync),
        ..DEFAULT
    },
    Command {
        name: "psync",
        arity: -3,
        flags: Flag::Admin as u32
            | Flag::Noscript as u32
            | Flag::NoAsyncLoading as u32
            | Flag::NoMulti as u32,
        group: Group::Server,
        since: "2.8.0",
        summary: "Sends a replica the changes since an offset, or all keys first.",
        syntax: "replicationid offset [arg [arg ...]]",
        handler: Handler::Node(NodeCommand::Psync),
        ..DEFAULT
    },
    Command {
        name: "replconf",
        arity: -1,
        flags: Flag::AllowBusy as u32 | ADMIN,
        group: Group::Server,
        since: "3.0.0",
        summary: "Takes what a replica or a backup tool says of itself.",
        syntax: "[name value [name value ...]]",
        handler: Handler::Node(NodeCommand::Replconf),
        ..DEFAULT
    },
    Command {
        name: "shutdown",
        arity: -1,
        flags: Flag::NoMulti as u32 | Flag::AllowBusy as u32 | ADMIN,
        group: Group::Server,
        summary: "Stops the server.",
        syntax: "[NOSAVE | SAVE] [NOW] [FORCE] [ABORT]",
        handler: Handler::Node(NodeCommand::Shutdown),
        ..DEFAULT
    },
    Command {
        name: "debug",
        arity: -2,
        flags: ADMIN,
        group: Group::Server,
        complexity: "Depends on subcommand.",
        summary: "Serves tests and developers.",
        syntax: "subcommand [arg [arg ...]]",
        handler: Handler::Node(NodeCommand::Debug),
        ..DEFAULT
    },
    Command {
        name: "monitor",
        flags: ADMIN,
        group: Group::Server,
        summary: "Streams every command that the server runs.",
        handler: Handler::Node(NodeCommand::Monitor),
        ..DEFAULT
    },
    Command {
        name: "role",
        flags: FAST | UNSCRIPTED,
        categories: Category::Admin as u32 | Category::Dangerous as u32,
        group: Group::Server,
        since: "2.8.12",
        summary: "Tells the node's part in replication.",
        handler: Handler::Node(NodeCommand::Role),
        ..DEFAULT
    },
    Command {
        name: "replicaof",
        since: "5.0.0",
        ..REPLICAOF
    },
    Command {
        name: "slaveof",
        ..REPLICAOF
    },
    Command {
        name: "lolwut",
        arity: -1,
        flags: READONLY | FAST,
        group: Group::Server,
        since: "5.0.0",
        summary: "Shows a picture and the version.",
        syntax: "[VERSION version]",
        handler: Handler::Node(NodeCommand::Lolwut),
        ..DEFAULT
    },
];
