//! Table rows of MEMORY, SLOWLOG, LATENCY and HOTKEYS: diagnostics of the node.
//!
//! This module only has the rows; the `node` module runs these commands, except MEMORY USAGE, which
//! reads a key.

use super::flags::{ADMIN, ANYTIME, READONLY};
use super::memory_usage::memory_usage;
use super::{Command, DEFAULT, Flag, Group, Handler, Keys, NodeCommand};
use crate::commands::key_uses;

pub(super) static COMMANDS: &[Command] = &[
    Command {
        name: "memory",
        arity: -2,
        group: Group::Server,
        since: "4.0.0",
        complexity: "Depends on subcommand.",
        summary: "Reports on memory.",
        subcommands: MEMORY_SUBCOMMANDS,
        ..DEFAULT
    },
    Command {
        name: "slowlog",
        arity: -2,
        group: Group::Server,
        since: "2.2.12",
        complexity: "Depends on subcommand.",
        summary: "Looks after the log of slow commands.",
        subcommands: SLOWLOG_SUBCOMMANDS,
        ..DEFAULT
    },
    Command {
        name: "latency",
        arity: -2,
        group: Group::Server,
        since: "2.8.13",
        complexity: "Depends on subcommand.",
        summary: "Reports on delays.",
        subcommands: LATENCY_SUBCOMMANDS,
        ..DEFAULT
    },
    Command {
        name: "hotkeys",
        arity: -2,
        group: Group::Server,
        since: "8.6.0",
        complexity: "Depends on subcommand.",
        summary: "Finds the keys that take most time and traffic.",
        subcommands: HOTKEYS_SUBCOMMANDS,
        ..DEFAULT
    },
];

static MEMORY_SUBCOMMANDS: &[Command] = &[
    Command {
        name: "doctor",
        arity: 2,
        group: Group::Server,
        since: "4.0.0",
        summary: "Says whether the memory figures look sound.",
        parent: "memory",
        handler: Handler::Node(NodeCommand::MemoryDoctor),
        tips: &[
            "nondeterministic_output",
            "request_policy:all_shards",
            "response_policy:special",
        ],
        ..DEFAULT
    },
    Command {
        name: "help",
        arity: 2,
        flags: ANYTIME,
        group: Group::Server,
        since: "4.0.0",
        summary: "Lists the subcommands.",
        parent: "memory",
        handler: Handler::Node(NodeCommand::Help),
        ..DEFAULT
    },
    Command {
        name: "malloc-stats",
        arity: 2,
        group: Group::Server,
        since: "4.0.0",
        summary: "Shows the allocator's own figures.",
        parent: "memory",
        handler: Handler::Node(NodeCommand::MemoryMallocStats),
        tips: &[
            "nondeterministic_output",
            "request_policy:all_shards",
            "response_policy:special",
        ],
        ..DEFAULT
    },
    Command {
        name: "purge",
        arity: 2,
        group: Group::Server,
        since: "4.0.0",
        complexity: "Depends on the allocator",
        summary: "Asks the allocator to give memory back.",
        parent: "memory",
        handler: Handler::Node(NodeCommand::MemoryPurge),
        tips: &["request_policy:all_shards", "response_policy:all_succeeded"],
        ..DEFAULT
    },
    Command {
        name: "stats",
        arity: 2,
        group: Group::Server,
        since: "4.0.0",
        summary: "Lists memory figures.",
        parent: "memory",
        handler: Handler::Node(NodeCommand::MemoryStats),
        tips: &[
            "nondeterministic_output",
            "request_policy:all_shards",
            "response_policy:special",
        ],
        ..DEFAULT
    },
    Command {
        name: "usage",
        arity: -3,
        flags: READONLY,
        keys: Keys::Range {
            first: 2,
            last: 2,
            step: 1,
        },
        group: Group::Server,
        since: "4.0.0",
        summary: "Estimates the bytes that a key and its value take.",
        syntax: "key [SAMPLES count]",
        parent: "memory",
        handler: Handler::Read(memory_usage),
        key_uses: &[key_uses::INSPECT],
        ..DEFAULT
    },
];

static SLOWLOG_SUBCOMMANDS: &[Command] = &[
    Command {
        name: "get",
        arity: -2,
        flags: Flag::Admin as u32 | ANYTIME,
        group: Group::Server,
        since: "2.2.12",
        complexity: "O(N) where N is the number of entries shown",
        summary: "Shows the log's latest entries.",
        syntax: "[count]",
        parent: "slowlog",
        handler: Handler::Node(NodeCommand::SlowlogGet),
        tips: &["request_policy:all_nodes", "nondeterministic_output"],
        ..DEFAULT
    },
    Command {
        name: "help",
        arity: 2,
        flags: ANYTIME,
        group: Group::Server,
        since: "6.2.0",
        summary: "Lists the subcommands.",
        parent: "slowlog",
        handler: Handler::Node(NodeCommand::Help),
        ..DEFAULT
    },
    Command {
        name: "len",
        arity: 2,
        flags: Flag::Admin as u32 | ANYTIME,
        group: Group::Server,
        since: "2.2.12",
        summary: "Counts the log's entries.",
        parent: "slowlog",
        handler: Handler::Node(NodeCommand::SlowlogLen),
        tips: &[
            "request_policy:all_nodes",
            "response_policy:agg_sum",
            "nondeterministic_output",
        ],
        ..DEFAULT
    },
    Command {
        name: "reset",
        arity: 2,
        flags: Flag::Admin as u32 | ANYTIME,
        group: Group::Server,
        since: "2.2.12",
        complexity: "O(N) where N is the number of entries",
        summary: "Empties the log.",
        parent: "slowlog",
        handler: Handler::Node(NodeCommand::SlowlogReset),
        tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
        ..DEFAULT
    },
];

static HOTKEYS_SUBCOMMANDS: &[Command] = &[
    Command {
        name: "get",
        arity: 2,
        flags: Flag::Admin as u32 | Flag::Noscript as u32,
        group: Group::Server,
        since: "8.6.0",
        summary: "Shows the hottest keys, and the totals.",
        complexity: "O(K) where K is the number of keys shown",
        parent: "hotkeys",
        handler: Handler::Node(NodeCommand::HotkeysGet),
        tips: &[
            "nondeterministic_output",
            "request_policy:special",
            "response_policy:special",
        ],
        ..DEFAULT
    },
    Command {
        name: "help",
        arity: 2,
        flags: ANYTIME,
        group: Group::Server,
        since: "8.6.1",
        summary: "Lists the subcommands.",
        parent: "hotkeys",
        handler: Handler::Node(NodeCommand::Help),
        ..DEFAULT
    },
    Command {
        name: "reset",
        arity: 2,
        flags: Flag::Admin as u32 | Flag::Noscript as u32,
        group: Group::Server,
        since: "8.6.0",
        summary: "Drops the counts, after they were stopped.",
        parent: "hotkeys",
        handler: Handler::Node(NodeCommand::HotkeysReset),
        tips: &["request_policy:special"],
        ..DEFAULT
    },
    Command {
        name: "start",
        arity: -2,
        flags: Flag::Admin as u32 | Flag::Noscript as u32,
        group: Group::Server,
        since: "8.6.0",
        summary: "Begins to count time and bytes by key.",
        syntax: "<METRICS count [CPU] [NET]> [COUNT k] [DURATION seconds] [SAMPLE ratio] \
                 [SLOTS count slot [slot ...]]",
        parent: "hotkeys",
        handler: Handler::Node(NodeCommand::HotkeysStart),
        tips: &["request_policy:special"],
        ..DEFAULT
    },
    Command {
        name: "stop",
        arity: 2,
        flags: Flag::Admin as u32 | Flag::Noscript as u32,
        group: Group::Server,
        since: "8.6.0",
        summary: "Ends the counting, and keeps the counts.",
        parent: "hotkeys",
        handler: Handler::Node(NodeCommand::HotkeysStop),
        tips: &["request_policy:special"],
        ..DEFAULT
    },
];

static LATENCY_SUBCOMMANDS: &[Command] = &[
    Command {
        name: "doctor",
        arity: 2,
        flags: ADMIN,
        group: Group::Server,
        since: "2.8.13",
        summary: "Says what the recorded delays may mean.",
        parent: "latency",
        handler: Handler::Node(NodeCommand::LatencyDoctor),
        tips: &[
            "nondeterministic_output",
            "request_policy:all_nodes",
            "response_policy:special",
        ],
        ..DEFAULT
    },
    Command {
        name: "graph",
        arity: 3,
        flags: ADMIN,
        group: Group::Server,
        since: "2.8.13",
        summary: "Draws an event's delays.",
        syntax: "event",
        parent: "latency",
        handler: Handler::Node(NodeCommand::LatencyGraph),
        tips: &[
            "nondeterministic_output",
            "request_policy:all_nodes",
            "response_policy:special",
        ],
        ..DEFAULT
    },
    Command {
        name: "help",
        arity: 2,
        flags: ANYTIME,
        group: Group::Server,
        since: "2.8.13",
        summary: "Lists the subcommands.",
        parent: "latency",
        handler: Handler::Node(NodeCommand::Help),
        ..DEFAULT
    },
    Command {
        name: "histogram",
        arity: -2,
        flags: ADMIN,
        group: Group::Server,
        since: "7.0.0",
        complexity: "O(N) where N is the number of commands shown",
        summary: "Shows how commands' durations are distributed.",
        syntax: "[command [command ...]]",
        parent: "latency",
        handler: Handler::Node(NodeCommand::LatencyHistogram),
        tips: &[
            "nondeterministic_output",
            "request_policy:all_nodes",
            "response_policy:special",
        ],
        ..DEFAULT
    },
    Command {
        name: "history",
        arity: 3,
        flags: ADMIN,
        group: Group::Server,
        since: "2.8.13",
        summary: "Lists the delays of an event.",
        syntax: "event",
        parent: "latency",
        handler: Handler::Node(NodeCommand::LatencyHistory),
        tips: &[
            "nondeterministic_output",
            "request_policy:all_nodes",
            "response_policy:special",
        ],
        ..DEFAULT
    },
    Command {
        name: "latest",
        arity: 2,
        flags: ADMIN,
        group: Group::Server,
        since: "2.8.13",
        summary: "Shows the latest delay of each event.",
        parent: "latency",
        handler: Handler::Node(NodeCommand::LatencyLatest),
        tips: &[
            "nondeterministic_output",
            "request_policy:all_nodes",
            "response_policy:special",
        ],
        ..DEFAULT
    },
    Command {
        name: "reset",
        arity: -2,
        flags: ADMIN,
        group: Group::Server,
        since: "2.8.13",
        summary: "Forgets the delays of the named events, or all.",
        syntax: "[event [event ...]]",
        parent: "latency",
        handler: Handler::Node(NodeCommand::LatencyReset),
        tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
        ..DEFAULT
    },
];
