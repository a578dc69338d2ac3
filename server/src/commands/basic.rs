//! Commands about the connection itself: PING, ECHO, HELLO, AUTH, SELECT, QUIT, RESET and the
//! cluster modes.

use bailiwick_cluster::routing::topology::Role;
use bailiwick_directory::cluster_file::Port;
use bailiwick_frame::{Args, Protocol};
use bailiwick_state_machine::acl::DEFAULT_USER;
use bailiwick_state_machine::commands::{
    CommandError, NodeCommand, int32, is_option, write_modules,
};

use super::acl::note_failed_login;
use super::client::tracking;
use super::cluster::links::NO_CLUSTER;
use super::{Flow, NodeContext, NodeOutcome, pubsub};
use crate::clients::{ClientFlag, ReadSession};
use crate::session::ReplyMode;

/// The Redis version whose behaviour clients can expect.
pub const REDIS_VERSION: &str = "8.4.0";

const WRONG_PASSWORD: CommandError =
    CommandError::text("WRONGPASS invalid username-password pair or user is disabled.");

pub(super) fn ping(context: &mut NodeContext<'_>) -> NodeOutcome {
    let args = context.args;
    if args.len() > 2 {
        return Err(CommandError::arity("ping"));
    }
    context.node.check_started()?;
    match args.get(1) {
        message if context.session.only_listens() => {
            let mut out = context.encoder();
            out.array(2);
            out.bulk(b"pong");
            out.bulk(message.unwrap_or_default());
        }
        Some(message) => context.encoder().bulk(message),
        None => context.encoder().simple("PONG"),
    }
    Ok(Flow::Continue)
}

pub(super) fn echo(context: &mut NodeContext<'_>) -> NodeOutcome {
    let message = context.args.arg(1);
    context.encoder().bulk(message);
    Ok(Flow::Continue)
}

pub(super) fn hello(context: &mut NodeContext<'_>) -> NodeOutcome {
    let args = context.args;
    let protocol = match args.get(1) {
        None => None,
        Some(b"2") => Some(Protocol::Resp2),
        Some(b"3") => Some(Protocol::Resp3),
        Some(version) => {
            let is_number =
                std::str::from_utf8(version).is_ok_and(|text| text.parse::<i64>().is_ok());
            return Err(if is_number {
                CommandError::text("NOPROTO unsupported protocol version")
            } else {
                CommandError::text("ERR Protocol version is not an integer or out of range")
            });
        }
    };
    let (credentials, name) = hello_options(context)?;
    if let Some((user, password)) = credentials {
        authenticate(context, user, password)?;
    }
    if !context.session.login.is_authenticated {
        return Err(CommandError::text(
            "NOAUTH HELLO must be called with the client already authenticated, otherwise the \
             HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and \
             select the RESP protocol version at the same time",
        ));
    }
    if let Some(name) = name {
        *context.session.client.name.lock() = String::from_utf8_lossy(name).into_owned();
    }
    if let Some(protocol) = protocol {
        context.session.set_protocol(protocol);
    }
    write_hello(context);
    Ok(Flow::Continue)
}

type Credentials<'a> = (&'a [u8], &'a [u8]);

fn hello_options<'a>(
    context: &NodeContext<'a>,
) -> Result<(Option<Credentials<'a>>, Option<&'a [u8]>), CommandError> {
    let args = context.args;
    let (mut credentials, mut name) = (None, None);
    let mut next = 2;
    while let Some(option) = args.get(next) {
        if option.eq_ignore_ascii_case(b"auth") && next + 2 < args.len() {
            credentials = Some((args.arg(next + 1), args.arg(next + 2)));
            next += 3;
        } else if option.eq_ignore_ascii_case(b"setname") && next + 1 < args.len() {
            check_name(args.arg(next + 1))?;
            name = Some(args.arg(next + 1));
            next += 2;
        } else {
            let option = String::from_utf8_lossy(option);
            let text = format!("ERR Syntax error in HELLO option '{option}'");
            return Err(CommandError::composed(text));
        }
    }
    Ok((credentials, name))
}

fn write_hello(context: &mut NodeContext<'_>) {
    let id = context.session.client.id as i64;
    let protocol = context.session.protocol;
    let mode = mode_name(context.session.port);
    let role = if is_replica(context) {
        "replica"
    } else {
        "master"
    };
    let mut encoder = context.encoder();
    encoder.map(7);
    for (field, value) in [("server", "redis"), ("version", REDIS_VERSION)] {
        encoder.bulk(field.as_bytes());
        encoder.bulk(value.as_bytes());
    }
    encoder.bulk(b"proto");
    encoder.integer(if protocol == Protocol::Resp3 { 3 } else { 2 });
    encoder.bulk(b"id");
    encoder.integer(id);
    for (field, value) in [("mode", mode), ("role", role)] {
        encoder.bulk(field.as_bytes());
        encoder.bulk(value.as_bytes());
    }
    encoder.bulk(b"modules");
    write_modules(&mut encoder);
}

/// Whether HELLO calls the node a replica. With `client-view member`, the plain port never does.
fn is_replica(context: &NodeContext<'_>) -> bool {
    let node = context.node;
    if context.session.port.is_for_clusters() {
        return node
            .topology()
            .is_some_and(|it| it.role(it.me) != Role::Master);
    }
    node.has_standalone_view() && !node.following.masters().is_empty()
}

/// Returns the server's mode, in the words of HELLO and INFO.
pub(super) fn mode_name(port: Port) -> &'static str {
    if port.is_for_clusters() {
        "cluster"
    } else {
        "standalone"
    }
}

/// Checks a name. Names are shown in space-separated lists, so they have no spaces and no invisible
/// characters.
pub(super) fn check_name(name: &[u8]) -> Result<(), CommandError> {
    if name.iter().all(|byte| (b'!'..=b'~').contains(byte)) {
        return Ok(());
    }
    Err(CommandError::text(
        "ERR Client names cannot contain spaces, newlines or special characters.",
    ))
}

pub(super) fn auth(context: &mut NodeContext<'_>) -> NodeOutcome {
    let args = context.args;
    let (user, password) = match args.len() {
        2 => {
            if context.node.users.default_user().needs_no_password() {
                return Err(CommandError::text(
                    "ERR AUTH <password> called without any password configured for the default \
                     user. Are you sure your configuration is correct?",
                ));
            }
            (DEFAULT_USER.as_bytes(), args.arg(1))
        }
        3 => (args.arg(1), args.arg(2)),
        _ => return Err(CommandError::Syntax),
    };
    authenticate(context, user, password)?;
    context.ok()
}

fn authenticate(
    context: &mut NodeContext<'_>,
    user: &[u8],
    password: &[u8],
) -> Result<(), CommandError> {
    let Some(found) = context.node.users.authenticate(user, password) else {
        note_failed_login(context, user);
        return Err(WRONG_PASSWORD);
    };
    context.session.log_in(found);
    Ok(())
}

pub(super) fn select(context: &mut NodeContext<'_>) -> NodeOutcome {
    let number = int32(context.args.arg(1))?;
    let database = usize::try_from(number).map_err(|_| CommandError::DatabaseOutOfRange)?;
    // Until the log is loaded, only the first database is certain.
    let group = context.node.core.group();
    let databases = match group {
        None => 0,
        Some(group) => group.databases().ok_or_else(|| group.busy_error())?,
    };
    // The node may have no log, and another node may have raised the number.
    let databases = match database < databases {
        true => databases,
        false => databases.max(context.node.core.published_databases()),
    };
    if database >= databases.max(1) {
        return Err(match databases {
            0 => CommandError::Loading,
            _ => CommandError::DatabaseOutOfRange,
        });
    }
    context.session.set_database(database);
    context.ok()
}

pub(super) fn quit(context: &mut NodeContext<'_>) -> NodeOutcome {
    context.encoder().ok();
    Ok(Flow::Close)
}

pub(super) fn reset(context: &mut NodeContext<'_>) -> NodeOutcome {
    let session = &mut *context.session;
    session.discard();
    pubsub::leave(context.node, &mut session.subscriptions, &session.client);
    tracking::disable(context.node, session);
    session.set_database(0);
    session.set_protocol(Protocol::Resp2);
    session.reply_mode = ReplyMode::On;
    session.no_touch = false;
    session.redirects_all = false;
    session.is_atomic = true;
    session.scope = None;
    *session.client.traceparent.lock() = None;
    session.client.reads.lock().max_age_ms = None;
    let user = context.node.users.default_user().clone();
    let needs_no_password = user.needs_no_password();
    session.log_in(user);
    session.login.is_authenticated = needs_no_password;
    session.client.name.lock().clear();
    if session.client.has(ClientFlag::Monitor) {
        let node = context.node;
        node.monitors.remove(session.client.id, &node.attention);
    }
    for flag in [
        ClientFlag::Monitor,
        ClientFlag::NoEvict,
        ClientFlag::NoTouch,
        ClientFlag::Readonly,
    ] {
        session.client.set(flag, false);
    }
    context.encoder().simple("RESET");
    Ok(Flow::Continue)
}

pub(super) fn cluster_mode(which: NodeCommand, context: &mut NodeContext<'_>) -> NodeOutcome {
    let client = &context.session.client;
    match which {
        NodeCommand::Readonly | NodeCommand::Readwrite => {
            let max_age_ms = max_age_of(context.args)?;
            // With a bound, this node's own state is of no use: it does not know its age.
            let is_unbounded = which == NodeCommand::Readonly && max_age_ms.is_none();
            client.set(ClientFlag::Readonly, is_unbounded);
            client.reads.lock().max_age_ms = max_age_ms;
        }
        _ if context.node.shows_standalone(client) => return Err(NO_CLUSTER),
        // ASKING matters while a slot migrates, together with a redirect that does not exist here.
        // Requests wait while a prefix moves, so there is nothing to remember.
        _ => {}
    }
    context.ok()
}

fn max_age_of(args: Args<'_>) -> Result<Option<u32>, CommandError> {
    match args.len() {
        1 => Ok(None),
        3 if is_option(args, 1, "maxage") => ReadSession::parse_max_age(args.arg(2)).map(Some),
        _ => Err(CommandError::arity("readonly")),
    }
}
