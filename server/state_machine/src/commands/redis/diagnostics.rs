//! Table rows of MEMORY, SLOWLOG, LATENCY and HOTKEYS: diagnostics of the node.
//!
//! This module only has the rows; the `node` module runs these commands, except MEMORY USAGE, which
//! reads a key.

use super::cluster::{ASKS_NODES, SINCE_OPERATING};
use super::memory_usage::memory_usage;
use crate::commands::flags::{ADMIN, ANYTIME, NOSCRIPT, READONLY};
use crate::commands::{
    Command, DEFAULT, Family, Flag, Group, Keys, NodeCommand, Pages, Returns, key_uses,
};

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "memory",
        group: Group::Server,
        since: "4.0.0",
        summary: "Reports on memory.",
        ..DEFAULT.container(MEMORY_SUBCOMMANDS)
    },
    Command {
        name: "slowlog",
        group: Group::Server,
        since: "2.2.12",
        summary: "Looks after the log of slow commands.",
        ..DEFAULT.container(SLOWLOG_SUBCOMMANDS)
    },
    Command {
        name: "latency",
        group: Group::Server,
        since: "2.8.13",
        summary: "Reports on delays.",
        ..DEFAULT.container(LATENCY_SUBCOMMANDS)
    },
    Command {
        name: "hotkeys",
        group: Group::Server,
        since: "8.6.0",
        summary: "Finds the keys that take most time and traffic.",
        ..DEFAULT.container(HOTKEYS_SUBCOMMANDS)
    },
];

/// The tips of a report that clients get from each shard, and cannot merge.
const REPORT_OF_SHARDS: &[&str] = &[
    "nondeterministic_output",
    "request_policy:all_shards",
    "response_policy:special",
];

/// The same for each node.
const REPORT_OF_NODES: &[&str] = &[
    "nondeterministic_output",
    "request_policy:all_nodes",
    "response_policy:special",
];

const MEMORY_SUB: Family = Family {
    arity: 2,
    group: Group::Server,
    since: "4.0.0",
    parent: "memory",
    ..DEFAULT
};

static MEMORY_SUBCOMMANDS: &[Command] = &[
    Command {
        name: "doctor",
        summary: "Says whether the memory figures look sound.",
        tips: REPORT_OF_SHARDS,
        ..MEMORY_SUB.node(NodeCommand::MemoryDoctor)
    },
    MEMORY_SUB.help("4.0.0"),
    Command {
        name: "malloc-stats",
        summary: "Shows the allocator's own figures.",
        tips: REPORT_OF_SHARDS,
        ..MEMORY_SUB.node(NodeCommand::MemoryMallocStats)
    },
    Command {
        name: "patterns",
        arity: -2,
        flags: ASKS_NODES,
        since: SINCE_OPERATING,
        complexity: "O(N) where N is the size of the sample",
        summary: "Estimates the memory of all keys by their patterns, from a sample, as JSON.",
        syntax: "[SAMPLES count]",
        tips: &["nondeterministic_output"],
        ..MEMORY_SUB.node(NodeCommand::MemoryPatterns)
    },
    Command {
        name: "purge",
        complexity: "Depends on the allocator",
        summary: "Asks the allocator to give memory back.",
        tips: &["request_policy:all_shards", "response_policy:all_succeeded"],
        ..MEMORY_SUB.node(NodeCommand::MemoryPurge)
    },
    Command {
        name: "stats",
        summary: "Lists memory figures.",
        tips: REPORT_OF_SHARDS,
        ..MEMORY_SUB.node(NodeCommand::MemoryStats)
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
        summary: "Estimates the bytes that a key and its value take.",
        syntax: "key [SAMPLES count]",
        key_uses: &[key_uses::INSPECT],
        ..MEMORY_SUB.read(Returns::Short, Pages::None, memory_usage)
    },
];

const SLOWLOG_SUB: Family = Family {
    flags: Flag::Admin as u64 | ANYTIME,
    group: Group::Server,
    since: "2.2.12",
    parent: "slowlog",
    ..DEFAULT
};

static SLOWLOG_SUBCOMMANDS: &[Command] = &[
    Command {
        name: "get",
        arity: -2,
        complexity: "O(N) where N is the number of entries shown",
        summary: "Shows the log's latest entries.",
        syntax: "[count]",
        tips: &["request_policy:all_nodes", "nondeterministic_output"],
        ..SLOWLOG_SUB.node(NodeCommand::SlowlogGet)
    },
    SLOWLOG_SUB.help("6.2.0"),
    Command {
        name: "len",
        arity: 2,
        summary: "Counts the log's entries.",
        tips: &[
            "request_policy:all_nodes",
            "response_policy:agg_sum",
            "nondeterministic_output",
        ],
        ..SLOWLOG_SUB.node(NodeCommand::SlowlogLen)
    },
    Command {
        name: "reset",
        arity: 2,
        complexity: "O(N) where N is the number of entries",
        summary: "Empties the log.",
        tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
        ..SLOWLOG_SUB.node(NodeCommand::SlowlogReset)
    },
];

const HOTKEYS_SUB: Family = Family {
    arity: 2,
    flags: Flag::Admin as u64 | NOSCRIPT,
    group: Group::Server,
    since: "8.6.0",
    parent: "hotkeys",
    ..DEFAULT
};

static HOTKEYS_SUBCOMMANDS: &[Command] = &[
    Command {
        name: "get",
        summary: "Shows the hottest keys, and the totals.",
        complexity: "O(K) where K is the number of keys shown",
        tips: &[
            "nondeterministic_output",
            "request_policy:special",
            "response_policy:special",
        ],
        ..HOTKEYS_SUB.node(NodeCommand::HotkeysGet)
    },
    HOTKEYS_SUB.help("8.6.1"),
    Command {
        name: "reset",
        summary: "Drops the counts, after they were stopped.",
        tips: &["request_policy:special"],
        ..HOTKEYS_SUB.node(NodeCommand::HotkeysReset)
    },
    Command {
        name: "start",
        arity: -2,
        summary: "Begins to count time and bytes by key.",
        syntax: "<METRICS count [CPU] [NET]> [COUNT k] [DURATION seconds] [SAMPLE ratio] \
                 [SLOTS count slot [slot ...]]",
        tips: &["request_policy:special"],
        ..HOTKEYS_SUB.node(NodeCommand::HotkeysStart)
    },
    Command {
        name: "stop",
        summary: "Ends the counting, and keeps the counts.",
        tips: &["request_policy:special"],
        ..HOTKEYS_SUB.node(NodeCommand::HotkeysStop)
    },
];

const LATENCY_SUB: Family = Family {
    flags: ADMIN,
    group: Group::Server,
    since: "2.8.13",
    parent: "latency",
    ..DEFAULT
};

static LATENCY_SUBCOMMANDS: &[Command] = &[
    Command {
        name: "doctor",
        arity: 2,
        summary: "Says what the recorded delays may mean.",
        tips: REPORT_OF_NODES,
        ..LATENCY_SUB.node(NodeCommand::LatencyDoctor)
    },
    Command {
        name: "graph",
        arity: 3,
        summary: "Draws an event's delays.",
        syntax: "event",
        tips: REPORT_OF_NODES,
        ..LATENCY_SUB.node(NodeCommand::LatencyGraph)
    },
    LATENCY_SUB.help("2.8.13"),
    Command {
        name: "histogram",
        arity: -2,
        since: "7.0.0",
        complexity: "O(N) where N is the number of commands shown",
        summary: "Shows how commands' durations are distributed.",
        syntax: "[command [command ...]]",
        tips: REPORT_OF_NODES,
        ..LATENCY_SUB.node(NodeCommand::LatencyHistogram)
    },
    Command {
        name: "history",
        arity: 3,
        summary: "Lists the delays of an event.",
        syntax: "event",
        tips: REPORT_OF_NODES,
        ..LATENCY_SUB.node(NodeCommand::LatencyHistory)
    },
    Command {
        name: "latest",
        arity: 2,
        summary: "Shows the latest delay of each event.",
        tips: REPORT_OF_NODES,
        ..LATENCY_SUB.node(NodeCommand::LatencyLatest)
    },
    Command {
        name: "reset",
        arity: -2,
        summary: "Forgets the delays of the named events, or all.",
        syntax: "[event [event ...]]",
        tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
        ..LATENCY_SUB.node(NodeCommand::LatencyReset)
    },
];
