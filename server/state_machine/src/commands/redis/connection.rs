//! Table rows of commands that only concern the connection, except those of CLIENT, which are in
//! [`client`](super::client).
//!
//! This module only has the rows; the `node` module has the connections and runs these commands.

use crate::commands::flags::{ALLOW_BUSY, ANYTIME, FAST, NO_AUTH, UNSCRIPTED};
use crate::commands::{Category, Command, DEFAULT, Family, Group, NodeCommand};

const ROW: Family = Family {
    categories: Category::Connection as u32,
    group: Group::Connection,
    ..DEFAULT
};

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "ping",
        arity: -1,
        flags: FAST,
        summary: "Answers, to show that the server is there.",
        syntax: "[message]",
        tips: &["request_policy:all_shards", "response_policy:all_succeeded"],
        ..ROW.node(NodeCommand::Ping)
    },
    Command {
        name: "echo",
        arity: 2,
        flags: FAST | ANYTIME,
        summary: "Sends the message back.",
        syntax: "message",
        ..ROW.node(NodeCommand::Echo)
    },
    Command {
        name: "hello",
        arity: -1,
        flags: FAST | NO_AUTH | ALLOW_BUSY | UNSCRIPTED,
        since: "6.0.0",
        summary: "Chooses the protocol version, and may authenticate and name the connection.",
        syntax: "[protover [AUTH username password] [SETNAME clientname]]",
        ..ROW.node(NodeCommand::Hello)
    },
    Command {
        name: "auth",
        arity: -2,
        flags: FAST | NO_AUTH | ALLOW_BUSY | UNSCRIPTED,
        complexity: "O(N) where N is the number of the user's passwords",
        summary: "Authenticates the connection.",
        syntax: "[username] password",
        ..ROW.node(NodeCommand::Auth)
    },
    Command {
        name: "select",
        arity: 2,
        flags: FAST | ANYTIME,
        summary: "Chooses the database of the connection.",
        syntax: "index",
        ..ROW.node(NodeCommand::Select)
    },
    Command {
        name: "quit",
        arity: -1,
        flags: FAST | NO_AUTH | ALLOW_BUSY | UNSCRIPTED,
        summary: "Closes the connection.",
        ..ROW.node(NodeCommand::Quit)
    },
    Command {
        name: "reset",
        flags: FAST | NO_AUTH | ALLOW_BUSY | UNSCRIPTED,
        since: "6.2.0",
        summary: "Brings the connection back to the state in which it began.",
        ..ROW.node(NodeCommand::Reset)
    },
    Command {
        name: "readonly",
        arity: -1,
        flags: FAST | ANYTIME,
        group: Group::Cluster,
        since: "3.0.0",
        summary: "Lets reads show what a copy in this region has, which may be behind the leader.",
        syntax: "[MAXAGE milliseconds]",
        ..ROW.node(NodeCommand::Readonly)
    },
    Command {
        name: "readwrite",
        flags: FAST | ANYTIME,
        group: Group::Cluster,
        since: "3.0.0",
        summary: "Takes READONLY back: reads show the latest state.",
        ..ROW.node(NodeCommand::Readwrite)
    },
    Command {
        name: "asking",
        flags: FAST,
        group: Group::Cluster,
        since: "3.0.0",
        summary: "Announces that the next command follows a redirect.",
        ..ROW.node(NodeCommand::Asking)
    },
];
