//! Table rows of the CLIENT commands: connections and their settings.
//!
//! This module only has the rows; the `node` module has the connections and runs these commands.

use crate::commands::flags::{ADMIN, UNSCRIPTED};
use crate::commands::{Category, Command, DEFAULT, Family, Group, NodeCommand};

pub(crate) static COMMANDS: &[Command] = &[Command {
    name: "client",
    group: Group::Connection,
    since: "2.4.0",
    summary: "Looks after connections.",
    ..DEFAULT.container(CLIENT_SUBCOMMANDS)
}];

const CLIENT_SUB: Family = Family {
    arity: 2,
    flags: UNSCRIPTED,
    categories: Category::Connection as u32,
    group: Group::Connection,
    parent: "client",
    ..DEFAULT
};

static CLIENT_SUBCOMMANDS: &[Command] = &[
    Command {
        name: "caching",
        arity: 3,
        since: "6.0.0",
        summary: "Says whether the keys of the next command are to be tracked.",
        syntax: "<YES | NO>",
        ..CLIENT_SUB.node(NodeCommand::ClientCaching)
    },
    Command {
        name: "getname",
        since: "2.6.9",
        summary: "Tells the connection's name.",
        ..CLIENT_SUB.node(NodeCommand::ClientGetname)
    },
    Command {
        name: "getredir",
        since: "6.0.0",
        summary: "Tells to which connection invalidations are redirected.",
        ..CLIENT_SUB.node(NodeCommand::ClientGetredir)
    },
    CLIENT_SUB.help("5.0.0"),
    Command {
        name: "id",
        since: "5.0.0",
        summary: "Tells the connection's number.",
        ..CLIENT_SUB.node(NodeCommand::ClientId)
    },
    Command {
        name: "info",
        since: "6.2.0",
        summary: "Describes this connection.",
        tips: &["nondeterministic_output"],
        ..CLIENT_SUB.node(NodeCommand::ClientInfo)
    },
    Command {
        name: "kill",
        arity: -3,
        flags: ADMIN,
        since: "2.4.0",
        complexity: "O(N) where N is the number of connections",
        summary: "Closes connections by address or by filters.",
        syntax: "<ip:port \
                 | <ID client-id [client-id ...] | TYPE <NORMAL | MASTER | REPLICA | PUBSUB> \
                 | USER username | ADDR ip:port | LADDR ip:port | SKIPME <YES | NO> \
                 | MAXAGE seconds | IDLE seconds | NAME name | FLAGS flags | DB db | IP ip \
                 | LIB-NAME libname | LIB-VER libver> \
                 [<ID client-id [client-id ...] | TYPE <NORMAL | MASTER | REPLICA | PUBSUB> \
                 | USER username | ADDR ip:port | LADDR ip:port | SKIPME <YES | NO> \
                 | MAXAGE seconds | IDLE seconds | NAME name | FLAGS flags | DB db | IP ip \
                 | LIB-NAME libname | LIB-VER libver> ...]>",
        ..CLIENT_SUB.node(NodeCommand::ClientKill)
    },
    Command {
        name: "list",
        arity: -2,
        flags: ADMIN,
        since: "2.4.0",
        complexity: "O(N) where N is the number of connections",
        summary: "Describes all connections, or those that match filters.",
        syntax: "[TYPE <NORMAL | MASTER | REPLICA | PUBSUB>] [ID client-id [client-id ...]] \
                 [USER username] [ADDR ip:port] [LADDR ip:port] [SKIPME <YES | NO>] \
                 [MAXAGE seconds] [IDLE seconds] [NAME name] [FLAGS flags] [DB db] [IP ip] \
                 [LIB-NAME libname] [LIB-VER libver]",
        tips: &["nondeterministic_output"],
        ..CLIENT_SUB.node(NodeCommand::ClientList)
    },
    Command {
        name: "no-evict",
        arity: 3,
        flags: ADMIN,
        since: "7.0.0",
        summary: "Exempts the connection from being closed when clients take too much memory.",
        syntax: "<ON | OFF>",
        ..CLIENT_SUB.node(NodeCommand::ClientNoEvict)
    },
    Command {
        name: "no-touch",
        arity: 3,
        since: "7.2.0",
        summary: "Keeps the connection's reads from counting as accesses.",
        syntax: "<ON | OFF>",
        ..CLIENT_SUB.node(NodeCommand::ClientNoTouch)
    },
    Command {
        name: "pause",
        arity: -3,
        flags: ADMIN,
        since: "2.9.50",
        summary: "Holds commands back for a time.",
        syntax: "timeout [WRITE | ALL]",
        ..CLIENT_SUB.node(NodeCommand::ClientPause)
    },
    Command {
        name: "reply",
        arity: 3,
        since: "3.2.0",
        summary: "Switches replies on or off.",
        syntax: "<ON | OFF | SKIP>",
        ..CLIENT_SUB.node(NodeCommand::ClientReply)
    },
    Command {
        name: "setinfo",
        arity: 4,
        since: "7.2.0",
        summary: "Records the name and version of the client library, or the trace of the next commands.",
        syntax: "<LIB-NAME libname | LIB-VER libver | TRACEPARENT traceparent>",
        tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
        ..CLIENT_SUB.node(NodeCommand::ClientSetinfo)
    },
    Command {
        name: "setname",
        arity: 3,
        since: "2.6.9",
        summary: "Names the connection.",
        syntax: "connection-name",
        ..CLIENT_SUB.node(NodeCommand::ClientSetname)
    },
    Command {
        name: "tracking",
        arity: -3,
        since: "6.0.0",
        complexity: "O(N) where N is the number of prefixes",
        summary: "Lets the connection be told when keys change of which it keeps copies.",
        syntax: "<ON | OFF> [REDIRECT client-id] [PREFIX prefix [PREFIX prefix ...]] [BCAST] \
                 [OPTIN] [OPTOUT] [NOLOOP]",
        ..CLIENT_SUB.node(NodeCommand::ClientTracking)
    },
    Command {
        name: "trackinginfo",
        since: "6.2.0",
        summary: "Tells how the connection is told of changed keys.",
        ..CLIENT_SUB.node(NodeCommand::ClientTrackinginfo)
    },
    Command {
        name: "unblock",
        arity: -3,
        flags: ADMIN,
        since: "5.0.0",
        complexity: "O(log N) where N is the number of connections",
        summary: "Wakes a connection that waits in a blocking command.",
        syntax: "client-id [TIMEOUT | ERROR]",
        ..CLIENT_SUB.node(NodeCommand::ClientUnblock)
    },
    Command {
        name: "unpause",
        flags: ADMIN,
        since: "6.2.0",
        complexity: "O(N) where N is the number of held connections",
        summary: "Lets held commands go on.",
        ..CLIENT_SUB.node(NodeCommand::ClientUnpause)
    },
];

/// Whether this is CLIENT or one of its subcommands.
#[must_use]
pub fn is_client_command(command: &Command) -> bool {
    [command.parent, command.name].contains(&"client")
}
