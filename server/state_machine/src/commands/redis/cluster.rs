//! Table rows of CLUSTER, GROUP and ROUTE: this node's relations to the others.
//!
//! This module only has the rows; the `node` module runs these commands. GROUP and ROUTE do not
//! exist in Redis.

use crate::commands::flags::{
    ANYTIME, LEVEL_7, LEVEL_9, NO_ASYNC_LOADING, NO_MULTI, NOSCRIPT, STALE,
};
use crate::commands::{Category, Command, DEFAULT, Family, Flag, Group, NodeCommand};

/// Flags of commands that change a group: for administrators, at any time, but not where others
/// would have to wait for the end of the change.
pub(crate) const CHANGES_GROUP: u64 = Flag::Admin as u64 | NOSCRIPT | NO_MULTI | ANYTIME;
/// Flags of commands that ask all nodes. They take long, but hold up nobody.
pub(super) const ASKS_NODES: u64 = CHANGES_GROUP | Flag::SkipSlowlog as u64 | LEVEL_9;
/// Bailiwick version that introduced the commands that Redis does not have.
pub(crate) const SINCE: &str = "0.1.0";
/// The version that introduced the planner.
const SINCE_PLANNER: &str = "0.2.0";

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "cluster",
        group: Group::Cluster,
        since: "3.0.0",
        summary: "Reports on the cluster.",
        ..DEFAULT.container(CLUSTER_SUBCOMMANDS)
    },
    Command {
        name: "group",
        group: Group::Cluster,
        since: SINCE,
        summary: "Reports on replicated groups, and changes who takes part in them.",
        ..DEFAULT.container(GROUP_SUBCOMMANDS)
    },
    Command {
        name: "sentinel",
        arity: -2,
        flags: crate::commands::flags::UNSCRIPTED,
        group: Group::Cluster,
        since: "2.8.4",
        summary: "Tells clients of Redis Sentinel which node leads.",
        syntax: "subcommand [name]",
        ..DEFAULT.node(NodeCommand::Sentinel)
    },
    Command {
        name: "route",
        group: Group::Cluster,
        since: SINCE,
        summary: "Tells where keys live, and whether clients are sent there.",
        ..DEFAULT.container(ROUTE_SUBCOMMANDS)
    },
];

/// Common fields of Redis's commands for managing slots and nodes. Here slots follow from prefixes,
/// and nodes are members of groups, so all of these are refused.
const REFUSED: Family = Family {
    flags: Flag::Admin as u64 | STALE | NO_ASYNC_LOADING,
    group: Group::Cluster,
    summary: "Refused: slots follow from prefixes, and nodes are members of groups.",
    parent: "cluster",
    since: "3.0.0",
    ..DEFAULT
};

/// Common fields of the commands that add and remove nodes, which wait for other nodes.
const CHANGES_NODES: Family = Family {
    flags: REFUSED.flags | NOSCRIPT | NO_MULTI,
    ..REFUSED
};

const CLUSTER_SUB: Family = Family {
    arity: 2,
    flags: ANYTIME,
    group: Group::Cluster,
    parent: "cluster",
    since: "3.0.0",
    ..DEFAULT
};

static CLUSTER_SUBCOMMANDS: &[Command] = &[
    Command {
        name: "activity",
        arity: -2,
        flags: ASKS_NODES,
        since: SINCE_OPERATING,
        complexity: "O(N) where N is the number of nodes and of their clients",
        summary: "Measures the rates and latencies of all nodes for a moment, and their busiest keys, commands and clients, as JSON.",
        syntax: "[milliseconds]",
        tips: &["nondeterministic_output"],
        ..CLUSTER_SUB.node(NodeCommand::ClusterActivity)
    },
    Command {
        name: "addslots",
        arity: -3,
        syntax: "slot [slot ...]",
        ..REFUSED.node(NodeCommand::ClusterRefused)
    },
    Command {
        name: "addslotsrange",
        arity: -4,
        since: "7.0.0",
        syntax: "start-slot end-slot [start-slot end-slot ...]",
        ..REFUSED.node(NodeCommand::ClusterRefused)
    },
    Command {
        name: "bumpepoch",
        arity: 2,
        tips: &["nondeterministic_output"],
        ..REFUSED.node(NodeCommand::ClusterRefused)
    },
    Command {
        name: "count-failure-reports",
        arity: 3,
        flags: Flag::Admin as u64 | STALE,
        complexity: "O(N) where N is the number of nodes of the cluster",
        summary: "Counts the reports that a node has failed: none, because each node sees its own links.",
        syntax: "node-id",
        tips: &["nondeterministic_output"],
        ..CLUSTER_SUB.node(NodeCommand::ClusterCountfailurereports)
    },
    Command {
        name: "countkeysinslot",
        arity: 3,
        flags: STALE,
        complexity: "O(N) where N is the number of keys of the groups that this node leads",
        summary: "Counts the keys of a slot in the groups that this node leads.",
        syntax: "slot",
        ..CLUSTER_SUB.node(NodeCommand::ClusterCountkeysinslot)
    },
    Command {
        name: "credentials",
        flags: ASKS_NODES,
        since: SINCE_OPERATING,
        complexity: "O(N) where N is the number of nodes",
        summary: "Has all nodes read their secret and their certificates again, and returns digests of those in force, as JSON.",
        tips: &["nondeterministic_output"],
        ..CLUSTER_SUB.node(NodeCommand::ClusterCredentials)
    },
    Command {
        name: "delslots",
        arity: -3,
        syntax: "slot [slot ...]",
        ..REFUSED.node(NodeCommand::ClusterRefused)
    },
    Command {
        name: "delslotsrange",
        arity: -4,
        since: "7.0.0",
        syntax: "start-slot end-slot [start-slot end-slot ...]",
        ..REFUSED.node(NodeCommand::ClusterRefused)
    },
    Command {
        name: "drain",
        arity: -3,
        flags: CHANGES_GROUP | LEVEL_7,
        since: SINCE_PLANNER,
        summary: "Has the planner move everything off a node, so that it can be forgotten.",
        syntax: "node-id [CANCEL]",
        ..CHANGES_NODES.node(NodeCommand::ClusterDrain)
    },
    Command {
        name: "events",
        arity: -2,
        flags: ASKS_NODES,
        since: SINCE_OPERATING,
        complexity: "O(N) where N is the number of recorded events",
        summary: "Lists the recorded events of all nodes, as JSON.",
        syntax: "[SINCE unix-time-ms] [UNTIL unix-time-ms] [KIND kinds] [USER username] [NODE node-id] [MATCH text] [AFTER cursor] [COUNT count]",
        tips: &["nondeterministic_output"],
        ..CLUSTER_SUB.node(NodeCommand::ClusterEvents)
    },
    Command {
        name: "failover",
        arity: -2,
        syntax: "[FORCE | TAKEOVER]",
        ..REFUSED.node(NodeCommand::ClusterRefused)
    },
    Command {
        name: "flushslots",
        arity: 2,
        ..REFUSED.node(NodeCommand::ClusterRefused)
    },
    Command {
        name: "forget",
        arity: -3,
        summary: "Removes a node that holds nothing from the cluster, for good.",
        syntax: "node-id [ERASED]",
        ..CHANGES_NODES.node(NodeCommand::ClusterForget)
    },
    Command {
        name: "found",
        arity: -2,
        since: SINCE,
        summary: "Makes a node that runs alone the first member of a cluster, with its data.",
        syntax: "[name]",
        ..CHANGES_NODES.node(NodeCommand::ClusterFound)
    },
    Command {
        name: "getkeysinslot",
        arity: 4,
        flags: STALE,
        complexity: "O(N) where N is the number of keys of the groups that this node leads",
        summary: "Lists keys of a slot in the groups that this node leads.",
        syntax: "slot count",
        tips: &["nondeterministic_output"],
        ..CLUSTER_SUB.node(NodeCommand::ClusterGetkeysinslot)
    },
    CLUSTER_SUB.help("5.0.0"),
    Command {
        name: "info",
        complexity: "O(N) where N is the number of groups",
        summary: "Reports how many slots and nodes there are, and how many of them can be reached.",
        tips: &["nondeterministic_output"],
        ..CLUSTER_SUB.node(NodeCommand::ClusterInfo)
    },
    Command {
        name: "keyslot",
        arity: 3,
        complexity: "O(N) where N is the length of the key",
        summary: "Tells the slot of a key.",
        syntax: "key",
        ..CLUSTER_SUB.node(NodeCommand::ClusterKeyslot)
    },
    Command {
        name: "links",
        since: "7.0.0",
        complexity: "O(N) where N is the number of nodes of the cluster",
        summary: "Shows the state and the counters of the link to each other node.",
        tips: &["nondeterministic_output"],
        ..CLUSTER_SUB.node(NodeCommand::ClusterLinks)
    },
    Command {
        name: "meet",
        arity: -4,
        syntax: "ip port [cluster-bus-port]",
        summary: "Brings this node and another into one cluster; one of them must be empty and alone.",
        ..CHANGES_NODES.node(NodeCommand::ClusterMeet)
    },
    Command {
        name: "members",
        since: SINCE,
        complexity: "O(N) where N is the number of nodes of the cluster",
        summary: "Shows what nodes say of themselves, and whether they seem to be there.",
        ..CLUSTER_SUB.node(NodeCommand::ClusterMembers)
    },
    Command {
        name: "myid",
        summary: "Tells the name of this node.",
        ..CLUSTER_SUB.node(NodeCommand::ClusterMyid)
    },
    Command {
        name: "myshardid",
        since: "7.2.0",
        summary: "Tells the name of the group whose slots this node serves or copies.",
        tips: &["nondeterministic_output"],
        ..CLUSTER_SUB.node(NodeCommand::ClusterMyshardid)
    },
    Command {
        name: "nodes",
        complexity: "O(N) where N is the number of nodes of the cluster",
        summary: "Lists the nodes with their roles and slots.",
        tips: &["nondeterministic_output"],
        ..CLUSTER_SUB.node(NodeCommand::ClusterNodes)
    },
    Command {
        name: "note",
        arity: -3,
        flags: CHANGES_GROUP | LEVEL_9,
        since: SINCE_OPERATING,
        summary: "Adds a text to the recorded events.",
        syntax: "text [RESTORE]",
        ..CLUSTER_SUB.node(NodeCommand::ClusterNote)
    },
    Command {
        name: "plan",
        arity: -2,
        flags: CHANGES_GROUP | LEVEL_7,
        since: SINCE_PLANNER,
        complexity: "O(N) where N is the number of groups",
        summary: "Shows what the planner does and why, or pauses and resumes it.",
        syntax: "[PAUSE | RESUME]",
        tips: &["nondeterministic_output"],
        ..CHANGES_NODES.node(NodeCommand::ClusterPlan)
    },
    Command {
        name: "replicas",
        arity: 3,
        flags: Flag::Admin as u64 | ANYTIME,
        since: "5.0.0",
        complexity: "O(N) where N is the number of nodes of the cluster",
        summary: "Lists the nodes that keep copies for a node.",
        syntax: "node-id",
        tips: &["nondeterministic_output"],
        ..CLUSTER_SUB.node(NodeCommand::ClusterReplicas)
    },
    Command {
        name: "replicate",
        arity: 3,
        syntax: "node-id",
        ..REFUSED.node(NodeCommand::ClusterRefused)
    },
    Command {
        name: "reset",
        arity: -2,
        flags: REFUSED.flags | NOSCRIPT,
        syntax: "[HARD | SOFT]",
        ..REFUSED.node(NodeCommand::ClusterRefused)
    },
    Command {
        name: "ring",
        since: SINCE,
        complexity: "O(N) where N is the number of nodes of the cluster",
        summary: "Shows the ring of nodes, and this node's neighbours on it.",
        ..CLUSTER_SUB.node(NodeCommand::ClusterRing)
    },
    Command {
        name: "saveconfig",
        arity: 2,
        ..REFUSED.node(NodeCommand::ClusterRefused)
    },
    Command {
        name: "set-config-epoch",
        arity: 3,
        syntax: "config-epoch",
        ..REFUSED.node(NodeCommand::ClusterRefused)
    },
    Command {
        name: "setslot",
        arity: -4,
        syntax: "slot <IMPORTING node-id | MIGRATING node-id | NODE node-id | STABLE>",
        ..REFUSED.node(NodeCommand::ClusterRefused)
    },
    Command {
        name: "shards",
        since: "7.0.0",
        complexity: "O(N) where N is the number of groups",
        summary: "Lists the groups with their slots and members.",
        tips: &["nondeterministic_output"],
        ..CLUSTER_SUB.node(NodeCommand::ClusterShards)
    },
    Command {
        name: "slaves",
        arity: 3,
        flags: Flag::Admin as u64 | ANYTIME,
        complexity: "O(N) where N is the number of nodes of the cluster",
        summary: "Lists the nodes that keep copies for a node.",
        syntax: "node-id",
        tips: &["nondeterministic_output"],
        ..CLUSTER_SUB.node(NodeCommand::ClusterReplicas)
    },
    Command {
        name: "slot-stats",
        arity: -4,
        since: "8.2.0",
        complexity: "O(N) where N is the number of keys in the groups that this node leads",
        summary: "Counts the keys in this node's slots.",
        syntax: "<SLOTSRANGE start-slot end-slot | ORDERBY metric [LIMIT limit] [ASC | DESC]>",
        tips: &["nondeterministic_output", "request_policy:all_shards"],
        ..CLUSTER_SUB.node(NodeCommand::ClusterSlotStats)
    },
    Command {
        name: "slots",
        complexity: "O(N) where N is the number of slot ranges",
        summary: "Lists the ranges of slots with the nodes that serve them.",
        tips: &["nondeterministic_output"],
        ..CLUSTER_SUB.node(NodeCommand::ClusterSlots)
    },
    Command {
        name: "status",
        // It waits for other nodes, which a transaction must not, and which holds nobody up.
        flags: NOSCRIPT | NO_MULTI | Flag::SkipSlowlog as u64 | LEVEL_7 | ANYTIME,
        // It shows what INFO shows.
        categories: Category::Dangerous as u32,
        since: "0.2.0",
        complexity: "O(N) where N is the number of nodes and groups",
        summary: "Describes nodes, groups, prefixes and what needs attention, as JSON.",
        tips: &["nondeterministic_output"],
        ..CLUSTER_SUB.node(NodeCommand::ClusterStatus)
    },
    Command {
        name: "stop",
        arity: -3,
        flags: ASKS_NODES,
        since: SINCE_OPERATING,
        complexity: "O(N) where N is the number of nodes and groups",
        summary: "Hands over the leadership of a node and stops it, unless a group would lose its majority.",
        syntax: "node-id [FORCE]",
        tips: &["nondeterministic_output"],
        ..CLUSTER_SUB.node(NodeCommand::ClusterStop)
    },
    Command {
        name: "transactions",
        flags: CHANGES_GROUP | Flag::SkipSlowlog as u64 | LEVEL_7,
        since: "0.2.0",
        complexity: "O(N) where N is the number of groups and of their transactions",
        summary: "Lists the transactions across groups that are under way or in doubt.",
        tips: &["nondeterministic_output"],
        ..CLUSTER_SUB.node(NodeCommand::ClusterTransactions)
    },
    Command {
        name: "trends",
        flags: ASKS_NODES,
        since: SINCE_OPERATING,
        complexity: "O(N) where N is the number of nodes",
        summary: "Returns the rates, latencies, memory and clients of all nodes during the last hour, as JSON.",
        tips: &["nondeterministic_output"],
        ..CLUSTER_SUB.node(NodeCommand::ClusterTrends)
    },
    Command {
        name: "upgrade",
        arity: -2,
        flags: CHANGES_GROUP | LEVEL_7,
        since: "0.2.0",
        complexity: "O(N) where N is the number of nodes and groups",
        summary: "Shows how far an upgrade is, or finishes it, after which no node can return to the older version.",
        syntax: "[STATUS | FINISH]",
        tips: &["nondeterministic_output"],
        ..CLUSTER_SUB.node(NodeCommand::ClusterUpgrade)
    },
];

/// The version that brought the commands for operating a cluster as one server.
pub(super) const SINCE_OPERATING: &str = "0.4.0";

const ROUTE_SUB: Family = Family {
    group: Group::Cluster,
    since: SINCE,
    parent: "route",
    ..DEFAULT
};

static ROUTE_SUBCOMMANDS: &[Command] = &[
    Command {
        name: "atomic",
        arity: 3,
        flags: ANYTIME | NOSCRIPT,
        since: "0.2.0",
        summary: "Chooses whether this connection's requests for keys of several groups run as transactions, or are split or refused.",
        syntax: "<ON | OFF>",
        ..ROUTE_SUB.node(NodeCommand::RouteAtomic)
    },
    Command {
        name: "explain",
        arity: 3,
        flags: ANYTIME,
        complexity: "O(N) where N is the number of groups",
        summary: "Tells which prefix a key belongs to, who owns it, and how far that is from here.",
        syntax: "key",
        ..ROUTE_SUB.node(NodeCommand::RouteExplain)
    },
    ROUTE_SUB.help(SINCE),
    Command {
        name: "mode",
        arity: 3,
        flags: ANYTIME | NOSCRIPT,
        summary: "Chooses whether this connection's requests for other groups are passed on, or answered with where they belong.",
        syntax: "<PROXY | REDIRECT>",
        ..ROUTE_SUB.node(NodeCommand::RouteMode)
    },
    Command {
        name: "scope",
        arity: 3,
        flags: ANYTIME | NOSCRIPT | LEVEL_9,
        since: SINCE_OPERATING,
        summary: "Chooses whether this connection's commands about clients, slow commands and settings cover one node or all.",
        syntax: "<NODE | CLUSTER>",
        ..ROUTE_SUB.node(NodeCommand::RouteScope)
    },
    Command {
        name: "token",
        arity: -2,
        flags: ANYTIME | NOSCRIPT | LEVEL_7,
        since: "0.2.0",
        complexity: "O(N) where N is the number of groups",
        summary: "Returns a token of what this connection has seen and written, after adding that of another one.",
        syntax: "[token]",
        ..ROUTE_SUB.node(NodeCommand::RouteToken)
    },
];

/// Returns the row of a subcommand that changes a group.
const fn change(name: &'static str, summary: &'static str, what: NodeCommand) -> Command {
    Command {
        name,
        arity: 4,
        flags: CHANGES_GROUP,
        group: Group::Cluster,
        since: SINCE,
        complexity: "O(N) where N is the number of keys that a joining node lacks",
        summary,
        syntax: "group node-id",
        parent: "group",
        ..DEFAULT.node(what)
    }
}

const GROUP_SUB: Family = Family {
    flags: ANYTIME,
    group: Group::Cluster,
    since: SINCE,
    parent: "group",
    ..DEFAULT
};

static GROUP_SUBCOMMANDS: &[Command] = &[
    change(
        "add",
        "Makes a node a member of the group, once it has caught up.",
        NodeCommand::GroupAdd,
    ),
    Command {
        name: "create",
        arity: -5,
        flags: CHANGES_GROUP,
        complexity: "O(N) where N is the number of nodes",
        summary: "Creates a group of these nodes or by a rule, which can be given prefixes then.",
        syntax: "group <NODES node-id [node-id ...] | REGIONS region:count [region:count ...] [LEADER region [region ...]]>",
        ..GROUP_SUB.node(NodeCommand::GroupCreate)
    },
    Command {
        name: "drop",
        arity: -3,
        flags: CHANGES_GROUP | LEVEL_7,
        complexity: "O(N) where N is the number of groups and prefixes",
        summary: "Drops a group that has no prefixes.",
        syntax: "group [EVACUATE]",
        ..GROUP_SUB.node(NodeCommand::GroupDrop)
    },
    GROUP_SUB.help(SINCE),
    Command {
        name: "info",
        arity: -2,
        complexity: "O(N) where N is the number of members",
        summary: "Reports on a group as this node or a member sees it, and on each of its members.",
        syntax: "[group]",
        tips: &["nondeterministic_output"],
        ..GROUP_SUB.node(NodeCommand::GroupInfo)
    },
    Command {
        name: "list",
        arity: 2,
        complexity: "O(N) where N is the number of groups",
        summary: "Lists all groups with their leaders, members, regions and rules.",
        tips: &["nondeterministic_output"],
        ..GROUP_SUB.node(NodeCommand::GroupList)
    },
    Command {
        name: "recover",
        arity: -3,
        flags: CHANGES_GROUP,
        complexity: "O(1)",
        summary: "Goes on with this node as the only member if most are lost for good; without FORCE, tells what is lost.",
        syntax: "group [FORCE]",
        ..GROUP_SUB.node(NodeCommand::GroupRecover)
    },
    change(
        "remove",
        "Ends a node's membership of the group.",
        NodeCommand::GroupRemove,
    ),
    Command {
        arity: -4,
        syntax: "group node-id [WITH other-id]",
        ..change(
            "replace",
            "Makes a member that has lost its data directory a new member, or puts another node in its place.",
            NodeCommand::GroupReplace,
        )
    },
    Command {
        arity: -4,
        flags: CHANGES_GROUP | LEVEL_7,
        since: SINCE_PLANNER,
        complexity: "O(1)",
        syntax: "group <REGIONS region:count [region:count ...] [LEADER region [region ...]] | MANUAL>",
        ..change(
            "set",
            "Gives a group a rule by which the planner keeps it, or removes the rule.",
            NodeCommand::GroupSet,
        )
    },
    Command {
        complexity: "O(1)",
        ..change(
            "transfer",
            "Makes a member the leader of the group.",
            NodeCommand::GroupTransfer,
        )
    },
];
