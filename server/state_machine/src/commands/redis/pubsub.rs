//! Table rows of the commands on channels.
//!
//! This module only has the rows; the `node` module runs these commands.

use crate::commands::flags::{ANYTIME, FAST, NOSCRIPT};
use crate::commands::{Command, DEFAULT, Family, Flag, Group, Keys, NodeCommand, key_uses};

const PUBSUB: u64 = Flag::Pubsub as u64 | ANYTIME;
const SUBSCRIBES: u64 = NOSCRIPT | PUBSUB;
const PUBLISHES: u64 = FAST | PUBSUB | Flag::Publishes as u64;

const ROW: Family = Family {
    group: Group::Pubsub,
    since: "2.0.0",
    ..DEFAULT
};

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "subscribe",
        arity: -2,
        flags: SUBSCRIBES,
        complexity: "O(N) where N is the number of channels",
        summary: "Listens to channels.",
        syntax: "channel [channel ...]",
        ..ROW.node(NodeCommand::Subscribe)
    },
    Command {
        name: "unsubscribe",
        arity: -1,
        flags: SUBSCRIBES,
        complexity: "O(N) where N is the number of channels",
        summary: "Stops listening to channels, or to all.",
        syntax: "[channel [channel ...]]",
        ..ROW.node(NodeCommand::Unsubscribe)
    },
    Command {
        name: "psubscribe",
        arity: -2,
        flags: SUBSCRIBES,
        complexity: "O(N) where N is the number of patterns",
        summary: "Listens to all channels that match patterns.",
        syntax: "pattern [pattern ...]",
        ..ROW.node(NodeCommand::Psubscribe)
    },
    Command {
        name: "punsubscribe",
        arity: -1,
        flags: SUBSCRIBES,
        complexity: "O(N) where N is the number of patterns",
        summary: "Stops listening to patterns, or to all.",
        syntax: "[pattern [pattern ...]]",
        ..ROW.node(NodeCommand::Punsubscribe)
    },
    Command {
        name: "ssubscribe",
        arity: -2,
        flags: SUBSCRIBES,
        keys: Keys::ALL,
        since: "7.0.0",
        complexity: "O(N) where N is the number of channels",
        summary: "Listens to shard channels.",
        syntax: "shardchannel [shardchannel ...]",
        key_uses: &[key_uses::CHANNEL],
        ..ROW.node(NodeCommand::Ssubscribe)
    },
    Command {
        name: "sunsubscribe",
        arity: -1,
        flags: SUBSCRIBES,
        keys: Keys::ALL,
        since: "7.0.0",
        complexity: "O(N) where N is the number of channels",
        summary: "Stops listening to shard channels, or to all.",
        syntax: "[shardchannel [shardchannel ...]]",
        key_uses: &[key_uses::CHANNEL],
        ..ROW.node(NodeCommand::Sunsubscribe)
    },
    Command {
        name: "publish",
        arity: 3,
        flags: PUBLISHES,
        complexity: "O(N+M) where N is the number of receivers and M the number of patterns",
        summary: "Sends a message to a channel, and counts who receives it on this node.",
        syntax: "channel message",
        ..ROW.node(NodeCommand::Publish)
    },
    Command {
        name: "spublish",
        arity: 3,
        flags: PUBLISHES,
        keys: Keys::FIRST,
        since: "7.0.0",
        complexity: "O(N) where N is the number of receivers",
        summary: "Sends a message to a shard channel, and counts who receives it on this node.",
        syntax: "shardchannel message",
        key_uses: &[key_uses::CHANNEL],
        ..ROW.node(NodeCommand::Spublish)
    },
    Command {
        name: "pubsub",
        since: "2.8.0",
        summary: "Tells who listens on this node.",
        ..ROW.container(SUBCOMMANDS)
    },
];

const SUB: Family = Family {
    arity: -2,
    flags: PUBSUB,
    group: Group::Pubsub,
    since: "2.8.0",
    parent: "pubsub",
    ..DEFAULT
};

static SUBCOMMANDS: &[Command] = &[
    Command {
        name: "channels",
        complexity: "O(N) where N is the number of channels",
        summary: "Lists the channels that have subscribers.",
        syntax: "[pattern]",
        ..SUB.node(NodeCommand::PubsubChannels)
    },
    SUB.help("6.2.0"),
    Command {
        name: "numpat",
        arity: 2,
        summary: "Counts the patterns that have subscribers.",
        ..SUB.node(NodeCommand::PubsubNumpat)
    },
    Command {
        name: "numsub",
        complexity: "O(N) where N is the number of channels",
        summary: "Counts the subscribers of channels.",
        syntax: "[channel [channel ...]]",
        ..SUB.node(NodeCommand::PubsubNumsub)
    },
    Command {
        name: "shardchannels",
        since: "7.0.0",
        complexity: "O(N) where N is the number of channels",
        summary: "Lists the shard channels that have subscribers.",
        syntax: "[pattern]",
        ..SUB.node(NodeCommand::PubsubShardchannels)
    },
    Command {
        name: "shardnumsub",
        since: "7.0.0",
        complexity: "O(N) where N is the number of channels",
        summary: "Counts the subscribers of shard channels.",
        syntax: "[shardchannel [shardchannel ...]]",
        ..SUB.node(NodeCommand::PubsubShardnumsub)
    },
];
