//! Table rows of the commands on channels.
//!
//! This module only has the rows; the `node` module runs these commands.

use crate::commands::flags::{ANYTIME, FAST};
use crate::commands::{Command, DEFAULT, Flag, Group, Keys, NodeCommand, key_uses};

const PUBSUB: u64 = Flag::Pubsub as u64 | ANYTIME;
const SUBSCRIBES: u64 = Flag::Noscript as u64 | PUBSUB;
const PUBLISHES: u64 = FAST | PUBSUB;

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "subscribe",
        arity: -2,
        flags: SUBSCRIBES,
        group: Group::Pubsub,
        since: "2.0.0",
        complexity: "O(N) where N is the number of channels",
        summary: "Listens to channels.",
        syntax: "channel [channel ...]",
        ..DEFAULT.node(NodeCommand::Subscribe)
    },
    Command {
        name: "unsubscribe",
        arity: -1,
        flags: SUBSCRIBES,
        group: Group::Pubsub,
        since: "2.0.0",
        complexity: "O(N) where N is the number of channels",
        summary: "Stops listening to channels, or to all.",
        syntax: "[channel [channel ...]]",
        ..DEFAULT.node(NodeCommand::Unsubscribe)
    },
    Command {
        name: "psubscribe",
        arity: -2,
        flags: SUBSCRIBES,
        group: Group::Pubsub,
        since: "2.0.0",
        complexity: "O(N) where N is the number of patterns",
        summary: "Listens to all channels that match patterns.",
        syntax: "pattern [pattern ...]",
        ..DEFAULT.node(NodeCommand::Psubscribe)
    },
    Command {
        name: "punsubscribe",
        arity: -1,
        flags: SUBSCRIBES,
        group: Group::Pubsub,
        since: "2.0.0",
        complexity: "O(N) where N is the number of patterns",
        summary: "Stops listening to patterns, or to all.",
        syntax: "[pattern [pattern ...]]",
        ..DEFAULT.node(NodeCommand::Punsubscribe)
    },
    Command {
        name: "ssubscribe",
        arity: -2,
        flags: SUBSCRIBES,
        keys: Keys::ALL,
        group: Group::Pubsub,
        since: "7.0.0",
        complexity: "O(N) where N is the number of channels",
        summary: "Listens to shard channels.",
        syntax: "shardchannel [shardchannel ...]",
        key_uses: &[key_uses::CHANNEL],
        ..DEFAULT.node(NodeCommand::Ssubscribe)
    },
    Command {
        name: "sunsubscribe",
        arity: -1,
        flags: SUBSCRIBES,
        keys: Keys::ALL,
        group: Group::Pubsub,
        since: "7.0.0",
        complexity: "O(N) where N is the number of channels",
        summary: "Stops listening to shard channels, or to all.",
        syntax: "[shardchannel [shardchannel ...]]",
        key_uses: &[key_uses::CHANNEL],
        ..DEFAULT.node(NodeCommand::Sunsubscribe)
    },
    Command {
        name: "publish",
        arity: 3,
        flags: PUBLISHES | Flag::Publishes as u64,
        group: Group::Pubsub,
        since: "2.0.0",
        complexity: "O(N+M) where N is the number of receivers and M the number of patterns",
        summary: "Sends a message to a channel, and counts who receives it on this node.",
        syntax: "channel message",
        ..DEFAULT.node(NodeCommand::Publish)
    },
    Command {
        name: "spublish",
        arity: 3,
        flags: PUBLISHES | Flag::Publishes as u64,
        keys: Keys::FIRST,
        group: Group::Pubsub,
        since: "7.0.0",
        complexity: "O(N) where N is the number of receivers",
        summary: "Sends a message to a shard channel, and counts who receives it on this node.",
        syntax: "shardchannel message",
        key_uses: &[key_uses::CHANNEL],
        ..DEFAULT.node(NodeCommand::Spublish)
    },
    Command {
        name: "pubsub",
        arity: -2,
        group: Group::Pubsub,
        since: "2.8.0",
        complexity: "Depends on subcommand.",
        summary: "Tells who listens on this node.",
        ..DEFAULT.container(SUBCOMMANDS)
    },
];

static SUBCOMMANDS: &[Command] = &[
    Command {
        name: "channels",
        arity: -2,
        flags: PUBSUB,
        group: Group::Pubsub,
        since: "2.8.0",
        complexity: "O(N) where N is the number of channels",
        summary: "Lists the channels that have subscribers.",
        syntax: "[pattern]",
        parent: "pubsub",
        ..DEFAULT.node(NodeCommand::PubsubChannels)
    },
    Command {
        name: "help",
        arity: 2,
        flags: ANYTIME,
        group: Group::Pubsub,
        since: "6.2.0",
        summary: "Lists the subcommands.",
        parent: "pubsub",
        ..DEFAULT.node(NodeCommand::Help)
    },
    Command {
        name: "numpat",
        arity: 2,
        flags: PUBSUB,
        group: Group::Pubsub,
        since: "2.8.0",
        summary: "Counts the patterns that have subscribers.",
        parent: "pubsub",
        ..DEFAULT.node(NodeCommand::PubsubNumpat)
    },
    Command {
        name: "numsub",
        arity: -2,
        flags: PUBSUB,
        group: Group::Pubsub,
        since: "2.8.0",
        complexity: "O(N) where N is the number of channels",
        summary: "Counts the subscribers of channels.",
        syntax: "[channel [channel ...]]",
        parent: "pubsub",
        ..DEFAULT.node(NodeCommand::PubsubNumsub)
    },
    Command {
        name: "shardchannels",
        arity: -2,
        flags: PUBSUB,
        group: Group::Pubsub,
        since: "7.0.0",
        complexity: "O(N) where N is the number of channels",
        summary: "Lists the shard channels that have subscribers.",
        syntax: "[pattern]",
        parent: "pubsub",
        ..DEFAULT.node(NodeCommand::PubsubShardchannels)
    },
    Command {
        name: "shardnumsub",
        arity: -2,
        flags: PUBSUB,
        group: Group::Pubsub,
        since: "7.0.0",
        complexity: "O(N) where N is the number of channels",
        summary: "Counts the subscribers of shard channels.",
        syntax: "[shardchannel [shardchannel ...]]",
        parent: "pubsub",
        ..DEFAULT.node(NodeCommand::PubsubShardnumsub)
    },
];
