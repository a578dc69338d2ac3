//! Table rows of the commands on the node.
//!
//! This module only has the rows; the `node` module runs these commands.

use crate::commands::flags::{
    ADMIN, ALLOW_BUSY, ANYTIME, FAST, NO_ASYNC_LOADING, NO_MULTI, NOSCRIPT, READONLY, STALE,
    UNSCRIPTED,
};
use crate::commands::{Category, Command, DEFAULT, Family, Flag, Group, NodeCommand};

/// Common fields of this command's two names.
const REPLICAOF: Family = Family {
    arity: -3,
    flags: Flag::Admin as u64 | NOSCRIPT | STALE | NO_ASYNC_LOADING,
    group: Group::Server,
    summary: "Follows a Redis server, or ends that. A member of the node's group is made its leader.",
    syntax: "<host port | CLUSTER address | NO ONE> [FORCE]",
    ..DEFAULT
};

const ROW: Family = Family {
    group: Group::Server,
    ..DEFAULT
};

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "info",
        arity: -1,
        flags: ANYTIME,
        categories: Category::Dangerous as u32,
        summary: "Reports on the server, in sections.",
        syntax: "[section [section ...]]",
        tips: &[
            "nondeterministic_output",
            "request_policy:all_shards",
            "response_policy:special",
        ],
        ..ROW.node(NodeCommand::Info)
    },
    Command {
        name: "module",
        since: "4.0.0",
        summary: "Tells of Redis's modules, which cannot be loaded.",
        ..ROW.container(MODULE_SUBCOMMANDS)
    },
    Command {
        name: "time",
        flags: FAST | ANYTIME,
        since: "2.6.0",
        summary: "Tells the server's time in seconds and microseconds.",
        tips: &["nondeterministic_output"],
        ..ROW.node(NodeCommand::Time)
    },
    Command {
        name: "lastsave",
        flags: FAST | ANYTIME,
        categories: Category::Admin as u32 | Category::Dangerous as u32,
        summary: "Tells when the last checkpoint was written.",
        tips: &["nondeterministic_output"],
        ..ROW.node(NodeCommand::Lastsave)
    },
    Command {
        name: "save",
        flags: Flag::Admin as u64 | NOSCRIPT | NO_ASYNC_LOADING | NO_MULTI,
        complexity: "O(N) where N is the number of keys",
        summary: "Writes a checkpoint and waits for it.",
        ..ROW.node(NodeCommand::Save)
    },
    Command {
        name: "bgsave",
        arity: -1,
        flags: Flag::Admin as u64 | NOSCRIPT | NO_ASYNC_LOADING,
        summary: "Writes a checkpoint while commands go on.",
        syntax: "[SCHEDULE]",
        ..ROW.node(NodeCommand::Bgsave)
    },
    Command {
        name: "bgrewriteaof",
        flags: Flag::Admin as u64 | NOSCRIPT | NO_ASYNC_LOADING,
        summary: "Shortens the log to what the latest state needs.",
        ..ROW.node(NodeCommand::Bgrewriteaof)
    },
    Command {
        name: "sync",
        flags: Flag::Admin as u64 | NOSCRIPT | NO_ASYNC_LOADING | NO_MULTI,
        complexity: "O(N) where N is the number of keys",
        summary: "Sends all keys as an RDB file, and then their changes.",
        ..ROW.node(NodeCommand::Sync)
    },
    Command {
        name: "psync",
        arity: -3,
        flags: Flag::Admin as u64 | NOSCRIPT | NO_ASYNC_LOADING | NO_MULTI,
        since: "2.8.0",
        summary: "Sends a replica the changes since an offset, or all keys first.",
        syntax: "replicationid offset [arg [arg ...]]",
        ..ROW.node(NodeCommand::Psync)
    },
    Command {
        name: "replconf",
        arity: -1,
        flags: ALLOW_BUSY | ADMIN,
        since: "3.0.0",
        summary: "Takes what a replica or a backup tool says of itself.",
        syntax: "[name value [name value ...]]",
        ..ROW.node(NodeCommand::Replconf)
    },
    Command {
        name: "shutdown",
        arity: -1,
        flags: NO_MULTI | ALLOW_BUSY | ADMIN,
        summary: "Stops the server.",
        syntax: "[NOSAVE | SAVE] [NOW] [FORCE] [ABORT]",
        ..ROW.node(NodeCommand::Shutdown)
    },
    Command {
        name: "debug",
        arity: -2,
        flags: ADMIN,
        complexity: "Depends on subcommand.",
        summary: "Serves tests and developers.",
        syntax: "subcommand [arg [arg ...]]",
        ..ROW.node(NodeCommand::Debug)
    },
    Command {
        name: "monitor",
        flags: ADMIN,
        summary: "Streams every command that the server runs.",
        ..ROW.node(NodeCommand::Monitor)
    },
    Command {
        name: "role",
        flags: FAST | UNSCRIPTED,
        categories: Category::Admin as u32 | Category::Dangerous as u32,
        since: "2.8.12",
        summary: "Tells the node's part in replication.",
        ..ROW.node(NodeCommand::Role)
    },
    Command {
        name: "replicaof",
        since: "5.0.0",
        ..REPLICAOF.node(NodeCommand::Replicaof)
    },
    Command {
        name: "slaveof",
        ..REPLICAOF.node(NodeCommand::Replicaof)
    },
    Command {
        name: "lolwut",
        arity: -1,
        flags: READONLY | FAST,
        since: "5.0.0",
        summary: "Shows a picture and the version.",
        syntax: "[VERSION version]",
        ..ROW.node(NodeCommand::Lolwut)
    },
];

static MODULE_SUBCOMMANDS: &[Command] = &[
    Command {
        name: "help",
        arity: 2,
        flags: ANYTIME,
        group: Group::Server,
        since: "5.0.0",
        summary: "Lists the subcommands.",
        parent: "module",
        ..DEFAULT.node(NodeCommand::Help)
    },
    Command {
        name: "list",
        arity: 2,
        flags: Flag::Admin as u64 | NOSCRIPT,
        group: Group::Server,
        since: "4.0.0",
        summary: "Lists the modules of Redis whose commands are built in.",
        parent: "module",
        ..DEFAULT.node(NodeCommand::ModuleList)
    },
];
