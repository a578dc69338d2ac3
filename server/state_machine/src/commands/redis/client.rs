//! Table rows of the CLIENT commands: connections and their settings.
//!
//! This module only has the rows; the `node` module has the connections and runs these commands.

use crate::commands::flags::{ADMIN, ANYTIME, UNSCRIPTED};
use crate::commands::{Category, Command, DEFAULT, Group, NodeCommand};

pub(crate) static COMMANDS: &[Command] = &[Command {
    name: "client",
    arity: -2,
    group: Group::Connection,
    since: "2.4.0",
    complexity: "Depends on subcommand.",
    summary: "Looks after connections.",
    ..DEFAULT.container(CLIENT_SUBCOMMANDS)
}];

static CLIENT_SUBCOMMANDS: &[Command] = &[
    Command {
        name: "caching",
        arity: 3,
        flags: UNSCRIPTED,
        categories: Category::Connection as u32,
        group: Group::Connection,
        since: "6.0.0",
        summary: "Says whether the keys of the next command are to be tracked.",
        syntax: "<YES | NO>",
        parent: "client",
        ..DEFAULT.node(NodeCommand::ClientCaching)
    },
    Command {
        name: "getname",
        arity: 2,
        flags: UNSCRIPTED,
        categories: Category::Connection as u32,
        group: Group::Connection,
        since: "2.6.9",
        summary: "Tells the connection's name.",
        parent: "client",
        ..DEFAULT.node(NodeCommand::ClientGetname)
    },
    Command {
        name: "getredir",
        arity: 2,
        flags: UNSCRIPTED,
        categories: Category::Connection as u32,
        group: Group::Connection,
        since: "6.0.0",
        summary: "Tells to which connection invalidations are redirected.",
        parent: "client",
        ..DEFAULT.node(NodeCommand::ClientGetredir)
    },
    Command {
        name: "help",
        arity: 2,
        flags: ANYTIME,
        categories: Category::Connection as u32,
        group: Group::Connection,
        since: "5.0.0",
        summary: "Lists the subcommands.",
        parent: "client",
        ..DEFAULT.node(NodeCommand::Help)
    },
    Command {
        name: "id",
        arity: 2,
        flags: UNSCRIPTED,
        categories: Category::Connection as u32,
        group: Group::Connection,
        since: "5.0.0",
        summary: "Tells the connection's number.",
        parent: "client",
        ..DEFAULT.node(NodeCommand::ClientId)
    },
    Command {
        name: "info",
        arity: 2,
        flags: UNSCRIPTED,
        categories: Category::Connection as u32,
        group: Group::Connection,
        since: "6.2.0",
        summary: "Describes this connection.",
        parent: "client",
        tips: &["nondeterministic_output"],
        ..DEFAULT.node(NodeCommand::ClientInfo)
    },
    Command {
        name: "kill",
        arity: -3,
        flags: ADMIN,
        categories: Category::Connection as u32,
        group: Group::Connection,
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
        parent: "client",
        ..DEFAULT.node(NodeCommand::ClientKill)
    },
    Command {
        name: "list",
        arity: -2,
        flags: ADMIN,
        categories: Category::Connection as u32,
        group: Group::Connection,
        since: "2.4.0",
        complexity: "O(N) where N is the number of connections",
        summary: "Describes all connections, or those that match filters.",
        syntax: "[TYPE <NORMAL | MASTER | REPLICA | PUBSUB>] [ID client-id [client-id ...]] \
                 [USER username] [ADDR ip:port] [LADDR ip:port] [SKIPME <YES | NO>] \
                 [MAXAGE seconds] [IDLE seconds] [NAME name] [FLAGS flags] [DB db] [IP ip] \
                 [LIB-NAME libname] [LIB-VER libver]",
        parent: "client",
        tips: &["nondeterministic_output"],
        ..DEFAULT.node(NodeCommand::ClientList)
    },
    Command {
        name: "no-evict",
        arity: 3,
        flags: ADMIN,
        categories: Category::Connection as u32,
        group: Group::Connection,
        since: "7.0.0",
        summary: "Exempts the connection from being closed when clients take too much memory.",
        syntax: "<ON | OFF>",
        parent: "client",
        ..DEFAULT.node(NodeCommand::ClientNoEvict)
    },
    Command {
        name: "no-touch",
        arity: 3,
        flags: UNSCRIPTED,
        categories: Category::Connection as u32,
        group: Group::Connection,
        since: "7.2.0",
        summary: "Keeps the connection's reads from counting as accesses.",
        syntax: "<ON | OFF>",
        parent: "client",
        ..DEFAULT.node(NodeCommand::ClientNoTouch)
    },
    Command {
        name: "pause",
        arity: -3,
        flags: ADMIN,
        categories: Category::Connection as u32,
        group: Group::Connection,
        since: "2.9.50",
        summary: "Holds commands back for a time.",
        syntax: "timeout [WRITE | ALL]",
        parent: "client",
        ..DEFAULT.node(NodeCommand::ClientPause)
    },
    Command {
        name: "reply",
        arity: 3,
        flags: UNSCRIPTED,
        categories: Category::Connection as u32,
        group: Group::Connection,
        since: "3.2.0",
        summary: "Switches replies on or off.",
        syntax: "<ON | OFF | SKIP>",
        parent: "client",
        ..DEFAULT.node(NodeCommand::ClientReply)
    },
    Command {
        name: "setinfo",
        arity: 4,
        flags: UNSCRIPTED,
        categories: Category::Connection as u32,
        group: Group::Connection,
        since: "7.2.0",
        summary: "Records the name and version of the client library, or the trace of the next commands.",
        syntax: "<LIB-NAME libname | LIB-VER libver | TRACEPARENT traceparent>",
        parent: "client",
        tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
        ..DEFAULT.node(NodeCommand::ClientSetinfo)
    },
    Command {
        name: "setname",
        arity: 3,
        flags: UNSCRIPTED,
        categories: Category::Connection as u32,
        group: Group::Connection,
        since: "2.6.9",
        summary: "Names the connection.",
        syntax: "connection-name",
        parent: "client",
        ..DEFAULT.node(NodeCommand::ClientSetname)
    },
    Command {
        name: "tracking",
        arity: -3,
        flags: UNSCRIPTED,
        categories: Category::Connection as u32,
        group: Group::Connection,
        since: "6.0.0",
        complexity: "O(N) where N is the number of prefixes",
        summary: "Lets the connection be told when keys change of which it keeps copies.",
        syntax: "<ON | OFF> [REDIRECT client-id] [PREFIX prefix [PREFIX prefix ...]] [BCAST] \
                 [OPTIN] [OPTOUT] [NOLOOP]",
        parent: "client",
        ..DEFAULT.node(NodeCommand::ClientTracking)
    },
    Command {
        name: "trackinginfo",
        arity: 2,
        flags: UNSCRIPTED,
        categories: Category::Connection as u32,
        group: Group::Connection,
        since: "6.2.0",
        summary: "Tells how the connection is told of changed keys.",
        parent: "client",
        ..DEFAULT.node(NodeCommand::ClientTrackinginfo)
    },
    Command {
        name: "unblock",
        arity: -3,
        flags: ADMIN,
        categories: Category::Connection as u32,
        group: Group::Connection,
        since: "5.0.0",
        complexity: "O(log N) where N is the number of connections",
        summary: "Wakes a connection that waits in a blocking command.",
        syntax: "client-id [TIMEOUT | ERROR]",
        parent: "client",
        ..DEFAULT.node(NodeCommand::ClientUnblock)
    },
    Command {
        name: "unpause",
        arity: 2,
        flags: ADMIN,
        categories: Category::Connection as u32,
        group: Group::Connection,
        since: "6.2.0",
        complexity: "O(N) where N is the number of held connections",
        summary: "Lets held commands go on.",
        parent: "client",
        ..DEFAULT.node(NodeCommand::ClientUnpause)
    },
];
