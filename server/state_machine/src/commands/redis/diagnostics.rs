//! Table rows of MEMORY, SLOWLOG, LATENCY and HOTKEYS: diagnostics of the node.
//!
//! This module only has the rows; the `node` module runs these commands, except MEMORY USAGE, which
//! reads a key.

use super::memory_usage::memory_usage;
use crate::commands::flags::{ADMIN, ANYTIME, READONLY};
use crate::commands::{Command, DEFAULT, Flag, Group, Keys, NodeCommand, Pages, Returns, key_uses};

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "memory",
        arity: -2,
        group: Group::Server,
        since: "4.0.0",
        complexity: "Depends on subcommand.",
        summary: "Reports on memory.",
        ..DEFAULT.container(MEMORY_SUBCOMMANDS)
    },
    Command {
        name: "slowlog",
        arity: -2,
        group: Group::Server,
        since: "2.2.12",
        complexity: "Depends on subcommand.",
        summary: "Looks after the log of slow commands.",
        ..DEFAULT.container(SLOWLOG_SUBCOMMANDS)
    },
    Command {
        name: "latency",
        arity: -2,
        group: Group::Server,
        since: "2.8.13",
        complexity: "Depends on subcommand.",
        summary: "Reports on delays.",
        ..DEFAULT.container(LATENCY_SUBCOMMANDS)
    },
    Command {
        name: "hotkeys",
        arity: -2,
        group: Group::Server,
        since: "8.6.0",
        complexity: "Depends on subcommand.",
        summary: "Finds the keys that take most time and traffic.",
        ..DEFAULT.container(HOTKEYS_SUBCOMMANDS)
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
        tips: &[
            "nondeterministic_output",
            "request_policy:all_shards",
            "response_policy:special",
        ],
        ..DEFAULT.node(NodeCommand::MemoryDoctor)
    },
    Command {
        name: "help",
        arity: 2,
        flags: ANYTIME,
        group: Group::Server,
        since: "4.0.0",
        summary: "Lists the subcommands.",
        parent: "memory",
        ..DEFAULT.node(NodeCommand::Help)
    },
    Command {
        name: "malloc-stats",
        arity: 2,
        group: Group::Server,
        since: "4.0.0",
        summary: "Shows the allocator's own figures.",
        parent: "memory",
        tips: &[
            "nondeterministic_output",
            "request_policy:all_shards",
            "response_policy:special",
        ],
        ..DEFAULT.node(NodeCommand::MemoryMallocStats)
    },
    Command {
        name: "purge",
        arity: 2,
        group: Group::Server,
        since: "4.0.0",
        complexity: "Depends on the allocator",
        summary: "Asks the allocator to give memory back.",
        parent: "memory",
        tips: &["request_policy:all_shards", "response_policy:all_succeeded"],
        ..DEFAULT.node(NodeCommand::MemoryPurge)
    },
    Command {
        name: "stats",
        arity: 2,
        group: Group::Server,
        since: "4.0.0",
        summary: "Lists memory figures.",
        parent: "memory",
        tips: &[
            "nondeterministic_output",
            "request_policy:all_shards",
            "response_policy:special",
        ],
        ..DEFAULT.node(NodeCommand::MemoryStats)
    },
    Command {
        name: "usage",
        arity: -3,
        flags: READONLY | Flag::Estimated as u64,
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
        key_uses: &[key_uses::INSPECT],
        ..DEFAULT.read(Returns::Short, Pages::None, memory_usage)
    },
];

static SLOWLOG_SUBCOMMANDS: &[Command] = &[
    Command {
        name: "get",
        arity: -2,
        flags: Flag::Admin as u64 | ANYTIME,
        group: Group::Server,
        since: "2.2.12",
        complexity: "O(N) where N is the number of entries shown",
        summary: "Shows the log's latest entries.",
        syntax: "[count]",
        parent: "slowlog",
        tips: &["request_policy:all_nodes", "nondeterministic_output"],
        ..DEFAULT.node(NodeCommand::SlowlogGet)
    },
    Command {
        name: "help",
        arity: 2,
        flags: ANYTIME,
        group: Group::Server,
        since: "6.2.0",
        summary: "Lists the subcommands.",
        parent: "slowlog",
        ..DEFAULT.node(NodeCommand::Help)
    },
    Command {
        name: "len",
        arity: 2,
        flags: Flag::Admin as u64 | ANYTIME,
        group: Group::Server,
        since: "2.2.12",
        summary: "Counts the log's entries.",
        parent: "slowlog",
        tips: &[
            "request_policy:all_nodes",
            "response_policy:agg_sum",
            "nondeterministic_output",
        ],
        ..DEFAULT.node(NodeCommand::SlowlogLen)
    },
    Command {
        name: "reset",
        arity: 2,
        flags: Flag::Admin as u64 | ANYTIME,
        group: Group::Server,
        since: "2.2.12",
        complexity: "O(N) where N is the number of entries",
        summary: "Empties the log.",
        parent: "slowlog",
        tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
        ..DEFAULT.node(NodeCommand::SlowlogReset)
    },
];

static HOTKEYS_SUBCOMMANDS: &[Command] = &[
    Command {
        name: "get",
        arity: 2,
        flags: Flag::Admin as u64 | Flag::Noscript as u64,
        group: Group::Server,
        since: "8.6.0",
        summary: "Shows the hottest keys, and the totals.",
        complexity: "O(K) where K is the number of keys shown",
        parent: "hotkeys",
        tips: &[
            "nondeterministic_output",
            "request_policy:special",
            "response_policy:special",
        ],
        ..DEFAULT.node(NodeCommand::HotkeysGet)
    },
    Command {
        name: "help",
        arity: 2,
        flags: ANYTIME,
        group: Group::Server,
        since: "8.6.1",
        summary: "Lists the subcommands.",
        parent: "hotkeys",
        ..DEFAULT.node(NodeCommand::Help)
    },
    Command {
        name: "reset",
        arity: 2,
        flags: Flag::Admin as u64 | Flag::Noscript as u64,
        group: Group::Server,
        since: "8.6.0",
        summary: "Drops the counts, after they were stopped.",
        parent: "hotkeys",
        tips: &["request_policy:special"],
        ..DEFAULT.node(NodeCommand::HotkeysReset)
    },
    Command {
        name: "start",
        arity: -2,
        flags: Flag::Admin as u64 | Flag::Noscript as u64,
        group: Group::Server,
        since: "8.6.0",
        summary: "Begins to count time and bytes by key.",
        syntax: "<METRICS count [CPU] [NET]> [COUNT k] [DURATION seconds] [SAMPLE ratio] \
                 [SLOTS count slot [slot ...]]",
        parent: "hotkeys",
        tips: &["request_policy:special"],
        ..DEFAULT.node(NodeCommand::HotkeysStart)
    },
    Command {
        name: "stop",
        arity: 2,
        flags: Flag::Admin as u64 | Flag::Noscript as u64,
        group: Group::Server,
        since: "8.6.0",
        summary: "Ends the counting, and keeps the counts.",
        parent: "hotkeys",
        tips: &["request_policy:special"],
        ..DEFAULT.node(NodeCommand::HotkeysStop)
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
        tips: &[
            "nondeterministic_output",
            "request_policy:all_nodes",
            "response_policy:special",
        ],
        ..DEFAULT.node(NodeCommand::LatencyDoctor)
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
        tips: &[
            "nondeterministic_output",
            "request_policy:all_nodes",
            "response_policy:special",
        ],
        ..DEFAULT.node(NodeCommand::LatencyGraph)
    },
    Command {
        name: "help",
        arity: 2,
        flags: ANYTIME,
        group: Group::Server,
        since: "2.8.13",
        summary: "Lists the subcommands.",
        parent: "latency",
        ..DEFAULT.node(NodeCommand::Help)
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
        tips: &[
            "nondeterministic_output",
            "request_policy:all_nodes",
            "response_policy:special",
        ],
        ..DEFAULT.node(NodeCommand::LatencyHistogram)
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
        tips: &[
            "nondeterministic_output",
            "request_policy:all_nodes",
            "response_policy:special",
        ],
        ..DEFAULT.node(NodeCommand::LatencyHistory)
    },
    Command {
        name: "latest",
        arity: 2,
        flags: ADMIN,
        group: Group::Server,
        since: "2.8.13",
        summary: "Shows the latest delay of each event.",
        parent: "latency",
        tips: &[
            "nondeterministic_output",
            "request_policy:all_nodes",
            "response_policy:special",
        ],
        ..DEFAULT.node(NodeCommand::LatencyLatest)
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
        tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
        ..DEFAULT.node(NodeCommand::LatencyReset)
    },
];
