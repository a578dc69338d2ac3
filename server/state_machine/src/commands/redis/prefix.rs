//! Table rows of the PREFIX commands: ownership of keys by groups.
//!
//! This module only has the rows; the `node` module runs these commands. PREFIX does not exist in
//! Redis.

use super::cluster::{CHANGES_GROUP, SINCE};
use crate::commands::flags::{ANYTIME, LEVEL_7};
use crate::commands::{Command, DEFAULT, Family, Group, NodeCommand};

pub(crate) static COMMANDS: &[Command] = &[Command {
    name: "prefix",
    group: Group::Cluster,
    since: SINCE,
    summary: "Reports on prefixes and the groups that own them, and changes that.",
    ..DEFAULT.container(SUBCOMMANDS)
}];

/// Common fields of all subcommands.
const SUB: Family = Family {
    arity: 3,
    flags: ANYTIME,
    group: Group::Cluster,
    since: SINCE,
    parent: "prefix",
    ..DEFAULT
};

static SUBCOMMANDS: &[Command] = &[
    Command {
        name: "advise",
        arity: -2,
        flags: CHANGES_GROUP | LEVEL_7,
        complexity: "O(N) where N is the number of prefixes and children in use",
        summary: "Counts requests on all nodes for a while, and tells which prefixes to move or gather.",
        syntax: "[under] [SECONDS seconds] [COUNT count]",
        tips: &["nondeterministic_output"],
        ..SUB.node(NodeCommand::PrefixAdvise)
    },
    Command {
        name: "check",
        flags: CHANGES_GROUP | LEVEL_7,
        complexity: "O(N) where N is the number of nodes",
        summary: "Lists the nodes that hold keys of a prefix, or may still have them in old files.",
        syntax: "prefix",
        tips: &["nondeterministic_output"],
        ..SUB.node(NodeCommand::PrefixCheck)
    },
    Command {
        name: "create",
        arity: -4,
        flags: CHANGES_GROUP,
        complexity: "O(N) where N is the number of keys with the prefix",
        summary: "Hands out a prefix to a group, to a new group of these nodes, or makes it open.",
        syntax: "prefix <GROUP group | NODES node-id [node-id ...] | OPEN | \
                 SPREAD <GROUPS group [group ...] | REGION region>> [AS group] \
                 [NODES node-id [node-id ...] | REGIONS region [region ...]] \
                 [COPIES copies] [READ quorum] [WRITE quorum] \
                 [CONFLICTS rule] [WITHIN region [region ...]] \
                 [READERS region [region ...] [FRESH]] [EACH delimiter [FOLLOW seconds]] \
                 [FEED stream [MAXLEN count] [MAXBYTES size] [VALUES [bytes]]] [MAXMEMORY size] \
                 [MAXMEMORY-POLICY policy] [MAXOPS rate] [STORE tier] [MAXDISK size] [LITERAL]",
        ..SUB.node(NodeCommand::PrefixCreate)
    },
    Command {
        name: "drop",
        arity: -3,
        flags: CHANGES_GROUP,
        complexity: "O(N) where N is the number of keys with the prefix",
        summary: "Makes a prefix a part of its parent prefix again, with its keys.",
        syntax: "prefix [CONFLICTS rule]",
        ..SUB.node(NodeCommand::PrefixDrop)
    },
    SUB.help(SINCE),
    Command {
        name: "info",
        complexity: "O(N) where N is the number of prefixes directly below it",
        summary: "Reports on a prefix: owner, parent, children, size, and how far a move is.",
        syntax: "prefix",
        tips: &["nondeterministic_output"],
        ..SUB.node(NodeCommand::PrefixInfo)
    },
    Command {
        name: "list",
        arity: -2,
        complexity: "O(N) where N is the number of prefixes listed",
        summary: "Lists prefixes with their owners, or those that begin with some bytes.",
        syntax: "[under] [CURSOR cursor] [COUNT count]",
        tips: &["nondeterministic_output"],
        ..SUB.node(NodeCommand::PrefixList)
    },
    Command {
        name: "move",
        arity: -4,
        flags: CHANGES_GROUP,
        complexity: "O(N) where N is the number of keys with the prefix",
        summary: "Moves a prefix or some of its slots to another group, or makes it open or strong.",
        syntax: "prefix [SLOTS slots] <GROUP group | OPEN> [NODES node-id [node-id ...] | REGIONS region \
                 [region ...]] [COPIES copies] [READ quorum] [WRITE quorum] \
                 [CONFLICTS rule]",
        ..SUB.node(NodeCommand::PrefixMove)
    },
    Command {
        name: "owner",
        summary: "Tells which prefix decides about a key, and which group owns it.",
        syntax: "name",
        tips: &["nondeterministic_output"],
        ..SUB.node(NodeCommand::PrefixOwner)
    },
    Command {
        name: "policies",
        arity: -2,
        flags: ANYTIME | LEVEL_7,
        complexity: "O(N) where N is the number of prefixes listed",
        summary: "Lists the prefixes that have rules, or those of them that begin with some bytes.",
        syntax: "[under]",
        tips: &["nondeterministic_output"],
        ..SUB.node(NodeCommand::PrefixPolicies)
    },
    Command {
        name: "purge",
        flags: CHANGES_GROUP | LEVEL_7,
        complexity: "O(N) where N is the number of keys in the cluster",
        summary: "Removes what old files of all nodes still have of moved or deleted keys.",
        syntax: "prefix",
        ..SUB.node(NodeCommand::PrefixPurge)
    },
    Command {
        name: "reclaim",
        arity: -3,
        flags: CHANGES_GROUP,
        complexity: "O(N) where N is the number of prefixes below it",
        summary: "Takes a prefix back from a group that is lost for good; without FORCE, tells what is lost.",
        syntax: "prefix [FORCE]",
        ..SUB.node(NodeCommand::PrefixReclaim)
    },
    Command {
        name: "set",
        arity: -5,
        flags: CHANGES_GROUP,
        complexity: "O(N) where N is the number of keys that get other nodes",
        summary: "Sets the rules of a prefix, spreads it, or changes the settings of an open one.",
        syntax: "prefix <NODES node-id [node-id ...] | REGIONS region [region ...] | \
                 FORGET node-id [node-id ...] | COPIES copies | READ quorum | WRITE quorum | \
                 CONFLICTS rule | SPREAD <GROUPS group [group ...] | REGION region | NO> | \
                 WITHIN region [region ...] | READERS region [region ...] [FRESH] | \
                 EACH delimiter | FOLLOW seconds | FEED stream [MAXLEN count] [MAXBYTES size] [VALUES [bytes]] | \
                 MAXMEMORY size | MAXMEMORY-POLICY policy | MAXOPS rate | STORE tier | MAXDISK size> \
                 [option [option ...]]",
        ..SUB.node(NodeCommand::PrefixSet)
    },
    Command {
        name: "stats",
        arity: 2,
        complexity: "O(N) where N is the number of prefixes listed",
        summary: "Reports the requests and bytes of this node's clients for each prefix.",
        tips: &["nondeterministic_output"],
        ..SUB.node(NodeCommand::PrefixStats)
    },
];
